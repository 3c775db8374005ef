package e2e_test

import (
	"bufio"
	"bytes"
	"io"
	"net/http"
	"net/mail"
	"os"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"
)

func TestSystemUsersWorkWithTheBinariesAlone(t *testing.T) {
	begin(t)
	const public, key, id = "https://notify.example", "people-0123456789abcdef", "01890000-0000-7000-8000-00000000a111"
	dir, mails := t.TempDir(), make(chan []byte, 10)
	require.NoError(t, os.CopyFS(dir, fstest.MapFS{
		"mention/email.tmpl": {Data: []byte(`{{define "subject"}}{{.User.Name}}, see {{.Data.issue}}{{end}}{{define "text"}}Hello{{end}}`)},
		"mention/inbox.tmpl": {Data: []byte(`{{define "title"}}{{.Data.issue}}{{end}}`)},
	}))
	s := assemble(t, 1, append(newMailbox(t, func(string) string { return "" }, func(message []byte) { mails <- message }),
		"USERS=true", "TEMPLATES_DIR="+dir, "PUBLIC_URL="+public, "CHANNELS=EMAIL", "API_KEYS="+apiKeys+","+key+":shop:schedule+read+operate+users")...)
	app := s.as(key)
	operator := s.as(owner)
	user := "/users/" + id
	put := func(address string) {
		app.do(http.MethodPut, user, `{"name":"Ann","addresses":{"EMAIL":"`+address+`"}}`).want(http.StatusOK)
	}
	notify := func(issue string) []string {
		var result struct{ Jobs []string }
		app.post("/notices", `{"idempotencyKey":"`+issue+`","category":"mention","to":["`+id+`"],"data":{"issue":"`+issue+`"}}`).want(http.StatusOK).into(&result)
		return result.Jobs
	}
	operator.do(http.MethodPut, "/categories/mention", `{"via":[{"channel":"INBOX"},{"channel":"EMAIL"}]}`).want(http.StatusOK)
	operator.do(http.MethodPut, "/policies/mention", `{"unsubscribe":true}`).want(http.StatusOK)
	s.as(shop).get(user).refused(http.StatusForbidden, "missing_scope")
	put("old@example.test")

	operator.post("/channels/EMAIL/pause", "").want(http.StatusOK)
	jobs := notify("first")
	put("new@example.test")
	operator.post("/channels/EMAIL/resume", "").want(http.StatusOK)
	app.ends(jobs[0], "SENT")
	message, err := mail.ReadMessage(bytes.NewReader(<-mails))
	require.NoError(t, err)
	require.Contains(t, message.Header.Get("To"), "new@example.test")
	require.Equal(t, "Ann, see first", message.Header.Get("Subject"))

	link, found := strings.CutPrefix(strings.Trim(message.Header.Get("List-Unsubscribe"), "<>"), public)
	require.True(t, found)
	s.as("").do(http.MethodPost, link, "List-Unsubscribe=One-Click", "Content-Type", "application/x-www-form-urlencoded").want(http.StatusOK)
	var issued struct{ Token string }
	app.post(user+"/tokens", "").want(http.StatusOK).into(&issued)
	browser := s.as(issued.Token)
	events := browser.stream()
	awaitLine(t, events, `"unread":1`)
	require.Empty(t, notify("second"), "the email is off")
	awaitLine(t, events, `"unread":2`)
	require.Regexp(t, `"title":"second".*"title":"first"`, browser.get("/me/inbox").want(http.StatusOK).body)

	second := s.start("notifyq-api")
	other := s.probe(second)
	other.key = issued.Token
	open := other.stream()
	awaitLine(t, open, `"unread":2`)
	second.stopping()
	require.Zero(t, second.code(), "an open stream must not delay the shutdown")

	app.post(user+"/erase", "").want(http.StatusOK)
	_, err = io.Copy(io.Discard, events)
	require.NoError(t, err, "the erasure ends the stream")
	app.get(user).refused(http.StatusNotFound, "not_found")
	browser.get("/me/inbox").refused(http.StatusUnauthorized, "unauthorized")
	require.NotContains(t, app.get("/notifications/"+jobs[0]).want(http.StatusOK).body, "example.test")

	metrics := s.as(owner).get("/metrics").want(http.StatusOK).body
	require.Contains(t, metrics, `route="/users/{user}/erase"`)
	for _, private := range []string{id, issued.Token, link, "@example.test"} {
		require.NotContains(t, metrics+s.api.log()+s.workers[0].log(), private)
	}
}

// stream opens the caller's inbox stream. Reading it fails after patience.
func (c *caller) stream() *bufio.Reader {
	c.t.Helper()
	r, err := http.NewRequestWithContext(c.t.Context(), http.MethodGet, c.base+"/me/stream", nil)
	require.NoError(c.t, err)
	r.Header.Set("Authorization", "Bearer "+c.key)
	response, err := c.http.Do(r) //nolint:bodyclose // the cleanup closes it
	require.NoError(c.t, err)
	c.t.Cleanup(func() { _ = response.Body.Close() })
	require.Equal(c.t, http.StatusOK, response.StatusCode)
	return bufio.NewReader(response.Body)
}

func awaitLine(t *testing.T, from *bufio.Reader, part string) {
	t.Helper()
	for line := ""; !strings.Contains(line, part); {
		var err error
		line, err = from.ReadString('\n')
		require.NoError(t, err, "waiting for "+part)
	}
}
