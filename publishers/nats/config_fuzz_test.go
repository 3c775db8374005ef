package nats

import (
	"net/url"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// FuzzServers checks that each part of an accepted value names a host, and that errors do not quote the value.
func FuzzServers(f *testing.F) {
	for _, list := range []string{"", "a", "a:4222, tls://u:p@b", "nats://", "a,", "http://s@a", "nats://u:sec%ret@a", "nats://u:s@a:b", "[::1]:4222", "://a"} {
		f.Add(list)
	}
	f.Fuzz(func(t *testing.T, list string) {
		servers, err := parseServers(list)
		if err == nil {
			require.Len(t, servers, 1+strings.Count(list, ","))
			for _, server := range servers {
				require.NotEmpty(t, server.Hostname())
				_, err := url.Parse(server.String())
				require.NoError(t, err, "the client reads it again")
			}
			return
		}
		var refused *notifyq.InvalidError
		require.ErrorAs(t, err, &refused)
		require.Equal(t, "nats URL", refused.Field)
		require.Contains(t, []string{
			"is required", "is malformed; special characters in user and password must be percent-encoded",
			"must begin with nats://, tls://, ws:// or wss://", "must include a host for every server",
		}, refused.Rule)
	})
}
