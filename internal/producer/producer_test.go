package producer

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/intake/groupcommit"
	"github.com/notifyq/notifyq/internal/store"
)

func TestCallerMayReusePayloadAfterCancellation(t *testing.T) {
	t.Parallel()
	p := New(Config{})
	taken := make(chan bool)
	reused := make(chan bool)
	stored := make(chan string)
	p.unlimited.(*groupcommit.Group[store.NewJob, Result]).Run = func(_ context.Context, calls []*commitCall) []*commitCall {
		taken <- true
		<-reused
		stored <- string(calls[0].Request.Payload)
		return nil
	}

	ctx, leave := context.WithCancel(t.Context())
	go func() {
		<-taken
		leave()
	}()
	payload := []byte(`{"to":"ann"}`)
	_, err := p.Schedule(ctx, store.NewJob{Key: "k", Recipient: "ann", Channel: "EMAIL", Payload: payload})
	require.ErrorIs(t, err, context.Canceled)
	copy(payload, `{"to":"bob"}`)
	reused <- true
	require.JSONEq(t, `{"to":"ann"}`, <-stored)
}
