package vendorsdk

import (
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// copied is the templated payload with a cc and a bcc.
var copied = `{"cc":"cc@example.test","bcc":"bcc@example.test",` + templated[1:]

// deliverTwice sends a batch of two equal emails and returns the request.
func (r *recorder) deliverTwice(p notifyq.BatchProvider, payload string, a response) request {
	d := notifyq.Delivery{Key: key, Recipient: "ann@example.test", Payload: []byte(payload)}
	return r.sent(a, func() {
		for _, result := range p.DeliverBatch(r.t.Context(), []notifyq.Delivery{d, d}) {
			require.NoError(r.t, result.Err)
		}
	})
}
