package console_test

import (
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func TestAUsersFormsKeepTheirEntriesAndCountTheResult(t *testing.T) {
	t.Parallel()
	b, path, _ := openWithUsers(t)
	_, page := b.post("users", url.Values{"q": {"u42"}, "tenant": {"acme "}})
	require.Contains(t, page, path)

	tooLong := strings.Repeat("x", 2000)
	for _, action := range []string{"/reveal?cursor=", "/export", "/erase"} {
		status, page := b.post(path+action, url.Values{"reason": {tooLong}})
		require.Equal(t, http.StatusBadRequest, status, action)
		require.Contains(t, page, `id="contacts"`, action)
		require.Contains(t, page, `value="`+tooLong+`"`, action)
		require.NotContains(t, page, "wlee", action)
	}

	_, page = b.post(path+"/erase", nil)
	require.Contains(t, page, "User erased. 1 job erased, 1 pending job cancelled.")
	left, err := b.client.List(t.Context(), notifyq.ListParams{Recipient: "wlee@example.com"})
	require.NoError(t, err)
	require.Empty(t, left.Jobs)

	status, page := b.post(path+"/erase", nil)
	require.Equal(t, http.StatusNotFound, status)
	require.NotContains(t, page, "User erased.")
}
