package httpserver

import (
	"net"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestConnectionIsEvictableOnlyWhileItsBodyIsRead(t *testing.T) {
	t.Parallel()
	for _, finished := range []bool{false, true} {
		c := newConnLimiter(1, nil)
		first, second := net.Pipe()
		c.setState(first, http.StateNew)
		c.setState(first, http.StateActive)
		if done := Evictable(c.connContext(t.Context(), first)); finished {
			done()
		}
		c.setState(second, http.StateNew)
		_, kept := c.conns[first]
		require.Equal(t, finished, kept)
	}
}
