package form_test

import (
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/server/form"
)

func TestOnlyEditsAreChanges(t *testing.T) {
	t.Parallel()
	values := form.Shown(url.Values{"weight": {"2"}, "rate": {"5"}, "on": {"a", "b"}})
	values.Set("weight", "3")
	values.Set("rate", " 5 ")
	values["on"] = []string{"b", "c"}

	require.True(t, form.Changed(values, "weight"))
	require.False(t, form.Changed(values, "rate"))
	require.False(t, form.Changed(values, "absent"))
	require.Equal(t, []string{"c"}, form.Added(values, "on"))
	require.Equal(t, []string{"a"}, form.Removed(values, "on"))
}

// redirect returns the location and the cookie of a redirect with the given result.
func redirect(t *testing.T, result form.Result) (string, *http.Cookie) {
	t.Helper()
	w := httptest.NewRecorder()
	form.Redirect(w, httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/save", nil), "../page?name=a", result)
	require.Equal(t, http.StatusSeeOther, w.Code)
	require.Less(t, len(w.Header().Get("Set-Cookie")), 4096)

	cookie, err := http.ParseSetCookie(w.Header().Get("Set-Cookie"))
	require.NoError(t, err)
	return w.Header().Get("Location"), cookie
}

func take(t *testing.T, location string, cookie *http.Cookie) (result form.Result, setCookie string) {
	t.Helper()
	r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, strings.TrimPrefix(location, ".."), nil)
	r.AddCookie(cookie)

	w := httptest.NewRecorder()
	return form.TakeResult(w, r), w.Header().Get("Set-Cookie")
}

func TestResultReachesOnlyItsOwnPageOnce(t *testing.T) {
	t.Parallel()
	want := form.Result{Text: `Größe; "3"`, Warning: "a\nb", Unchanged: true}
	location, cookie := redirect(t, want)
	require.Regexp(t, `^\.\./page\?name=a&done=\w+$`, location)

	otherTab, _ := redirect(t, form.Result{Text: "Saved."})
	got, setCookie := take(t, otherTab, cookie)
	require.Zero(t, got)
	require.Empty(t, setCookie)

	got, setCookie = take(t, location, cookie)
	require.Equal(t, want, got)
	require.Regexp(t, "^"+cookie.Name+"=;.* Max-Age=0", setCookie)
}

func TestLongWarningIsShortenedToFitACookie(t *testing.T) {
	t.Parallel()
	location, cookie := redirect(t, form.Result{Text: "Saved", Warning: strings.Repeat("ü", 5000)})

	got, _ := take(t, location, cookie)
	require.Equal(t, "Saved", got.Text)
	require.True(t, utf8.ValidString(got.Warning))
	require.True(t, strings.HasSuffix(got.Warning, "ü…"))
}
