package dev

import (
	"io"
	"net/http"
	"os"
	"regexp"
	"testing"
	"testing/fstest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/users"
)

// inbox requests the page whose URL -dev printed.
func (r *running) inbox(t *testing.T, change func(*http.Request)) (status int, body string) {
	t.Helper()
	r.shows(t, "/inbox")
	req, err := http.NewRequest(http.MethodGet, regexp.MustCompile(`http://\S+/inbox`).FindString(r.screen.String()), nil)
	require.NoError(t, err)
	req.Close = true
	change(req)
	response, err := http.DefaultClient.Do(req)
	require.NoError(t, err)
	defer response.Body.Close()
	page, err := io.ReadAll(response.Body)
	require.NoError(t, err)
	return response.StatusCode, string(page)
}

func TestInboxShowsWhatRealProvidersWouldRefuse(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	r, client := run(t, db), newClient(t, db)
	r.shows(t, "/inbox")
	for _, c := range []struct {
		channel                  notifyq.Channel
		recipient, payload, want string
	}{
		{"EMAIL", "a@example.com", `{"subject":"s","text":"t"}`, ""},
		{"EMAIL", "b@example.com", `{"text":"t"}`, `Real providers.*Payload.subject is required \(smtp, resend`},
		{"EMAIL", "c@example.com", `{"template":{"id":"1"}}`, `Some providers.*Payload.template .*\(smtp\)`},
		{"EMAIL", "d@example,com", `{"subject":"s","text":"t"}`, `Real providers.*Recipient `},
		{"SMS", "020 7946 0123", `{"text":"t"}`, `Real providers.*Recipient .*twilio`},
		{"PUSH", "token", `{"title":"t"}`, `Some providers.*\(webpush\)`},
	} {
		scheduled, err := client.Schedule(t.Context(), notifyq.Notification{
			IdempotencyKey: c.recipient, Channel: c.channel, Recipient: c.recipient, Payload: []byte(c.payload),
		})
		require.NoError(t, err)
		require.Eventually(t, func() bool {
			job, err := client.Get(t.Context(), scheduled.Job.ID)
			return err == nil && job.Status == notifyq.StatusSent
		}, patience, 5*time.Millisecond)
		_, page := r.inbox(t, func(*http.Request) {})
		require.Contains(t, page, "<dd>"+scheduled.Job.Recipient)
		refusals := regexp.MustCompile(`(?s)<section.*</section>`).FindString(page)
		require.Equal(t, c.want == "", refusals == "", refusals)
		require.Regexp(t, "(?s)"+c.want, refusals)
	}
	status, _ := r.inbox(t, func(req *http.Request) { req.Host = "other.example" })
	require.Equal(t, http.StatusForbidden, status)
}

func TestInboxNeedsAnUnrestrictedKey(t *testing.T) {
	t.Parallel()
	const operator, reader, tenant = "operator-0123456789", "reader-0123456789", "tenant-0123456789"
	r := run(t, dbtest.New(t), "API_KEYS="+operator+":*:operate,"+reader+":*:read,"+tenant+":shop:read+operate")
	for key, want := range map[string]int{operator: 200, reader: 401, tenant: 401, "": 401} {
		status, _ := r.inbox(t, func(req *http.Request) { req.SetBasicAuth("", key) })
		require.Equal(t, want, status, key)
	}
}

func TestUsersGetABellAndANamedPreferencePage(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	dir := t.TempDir()
	require.NoError(t, os.CopyFS(dir, fstest.MapFS{
		"news/email.tmpl":    {Data: []byte(`{{define "subject"}}Hi{{end}}Hi`)},
		"notifyq-brand.json": {Data: []byte(`{"footer": "Tracker Ltd", "tenants": {"acme": {"name": "Other", "footer": "Acme Ltd"}}}`)},
	}))

	r := run(t, db, "USERS=true", "PUBLIC_NAME=Tracker;acme=Acme", "TEMPLATES_DIR="+dir)
	r.shows(t, "/inbox?bell=u1")
	_, page := r.inbox(t, func(req *http.Request) { req.URL.RawQuery = "bell" })
	require.Contains(t, page, "<notifyq-inbox>")
	_, script := r.inbox(t, func(req *http.Request) { req.URL.Path = "/me/inbox.js" })
	require.Contains(t, script, "customElements.define")

	people, err := users.New(db.Pool, newClient(t, db), users.Config{})
	require.NoError(t, err)
	for tenant, name := range map[string]string{"": "Tracker", "acme": "Acme"} {
		require.NoError(t, people.ForTenant(tenant).Put(t.Context(), users.User{ID: "u1"}))
		path, err := people.ForTenant(tenant).PreferencesURL(t.Context(), "u1")
		require.NoError(t, err)
		_, page = r.inbox(t, func(req *http.Request) { req.URL.Path = path })
		require.Contains(t, page, "<bdi>"+name+"</bdi>")
		require.Contains(t, page, name+" Ltd</footer>")
	}
}
