package httpapi

import (
	"bytes"
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func FuzzPolicyRoundTrips(f *testing.F) {
	f.Add([]byte(policyExample))
	f.Add([]byte(`{"quietHours":[{"days":["Mon"]}],"limits":[ ]}`))
	f.Fuzz(func(t *testing.T, body []byte) {
		if violation(body) != nil {
			return
		}
		p, _, err := new(api).decodePolicy(bytes.TrimSpace(body))
		if err != nil {
			return
		}
		stored := encodePolicy(&notifyq.StoredPolicy{Policy: p})
		body, err = json.Marshal(policyBody{Limits: stored.Limits, QuietHours: stored.QuietHours})
		require.NoError(t, err)
		again, _, err := new(api).decodePolicy(body)
		require.NoError(t, err)
		require.Equal(t, p.QuietHours, again.QuietHours)
		require.Len(t, again.Limits, len(p.Limits))
	})
}
