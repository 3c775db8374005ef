package httpapi

import (
	"bytes"
	"encoding/json"
	"maps"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// A PATCH is decoded twice, and a client may repeat it.
func FuzzDecodeLimitsIsIdempotent(f *testing.F) {
	f.Add([]byte(limitsExample))
	f.Add([]byte(`{"quotas":{"sms":null,"x":{"monthly":1e3}},"horizonSeconds":-1e18,"paused":null}`))
	f.Fuzz(func(t *testing.T, body []byte) {
		a, first := &api{}, notifyq.TenantLimits{Quotas: map[notifyq.Channel]notifyq.Quota{}}
		if body = bytes.TrimSpace(body); !json.Valid(body) || checkItem(body) != nil {
			return
		}
		_, firstErr := a.decodeLimits(body, &first)
		second := first
		second.Quotas = maps.Clone(first.Quotas)
		_, secondErr := a.decodeLimits(body, &second)
		require.Equal(t, firstErr, secondErr)
		require.Equal(t, first, second)
	})
}
