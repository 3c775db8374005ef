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
		c := newCrowd(1, nil)
		first, second := net.Pipe()
		c.changed(first, http.StateNew)
		c.changed(first, http.StateActive)
		if done := Evictable(c.with(t.Context(), first)); finished {
			done()
		}
		c.changed(second, http.StateNew)
		_, kept := c.all[first]
		require.Equal(t, finished, kept)
	}
}
