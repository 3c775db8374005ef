package console_test

import (
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/console"
	"github.com/notifyq/notifyq/internal/test/level"
)

func (b *browser) suppress(tenant, address string) notifyq.Suppression {
	s, err := b.client.Suppressions().Add(b.t.Context(), notifyq.Suppression{Tenant: tenant, Channel: "EMAIL", Address: address}, notifyq.Operation{})
	require.NoError(b.t, err)
	return s
}

func TestSuppressionsCanBeAddedFoundAndRemoved(t *testing.T) {
	t.Parallel()
	b := open(t, console.Options{})
	status, page := b.post("suppressions/new", url.Values{"Address": {"zoe@example.com"}, "Channel": {"1"}})
	require.Equal(t, http.StatusBadRequest, status)
	require.Contains(t, page, `value="1" aria-invalid`)
	status, page = b.post("suppressions/new", url.Values{"Address": {"*@example.com"}, "Channel": {"EMAIL"}})
	require.Equal(t, http.StatusBadRequest, status)
	require.Contains(t, page, "a domain or a pattern blocks nobody")
	_, page = b.post("suppressions/new", url.Values{"Address": {"zoe@example.com"}, "Channel": {"EMAIL"}, "Tenant": {hostile}})
	require.Contains(t, page, "Address suppressed.")
	require.NotContains(t, page, "zoe@")
	require.NotContains(t, page, hostile)

	for i := range 50 {
		b.suppress("", fmt.Sprint(i, "@example.com"))
	}
	_, older := b.post("suppressions", hiddenFields(b.get("suppressions")))
	require.Equal(t, 1, strings.Count(older, "/remove"))
	_, page = b.post("suppressions", url.Values{"Address": {"ZOE@example.com"}})
	remove := regexp.MustCompile(`suppressions/\S+/remove\?added=\d+`).FindString(page)
	require.Contains(t, older, remove)
	for _, want := range []int{http.StatusOK, http.StatusNotFound} {
		status, _ = b.post(remove, nil)
		require.Equal(t, want, status)
	}
}

func TestSuppressionsRespectTheViewersAccess(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	for operates, want := range map[bool]int{true: http.StatusNotFound, false: http.StatusForbidden} {
		b := open(t, console.Options{Viewer: func(*http.Request) (console.Viewer, error) {
			return console.Viewer{Actor: "ann", Tenant: new("a"), MayOperate: operates}, nil
		}})
		other := b.suppress("b", "zoe@example.com")
		require.Contains(t, b.get("suppressions"), "No addresses are suppressed.")
		status, _ := b.post("suppressions/"+other.ID.String()+"/remove", nil)
		require.Equal(t, want, status)
	}
}
