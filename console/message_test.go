package console_test

import (
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/console"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/notifyqtest"
	"github.com/notifyq/notifyq/templates"
	"github.com/notifyq/notifyq/users"
)

// templatedApp is a console whose client has the template "news".
type templatedApp struct {
	browser
	users *users.Client
}

// withTemplates serves another console on b's schema. It has the user u42.
func (b *browser) withTemplates(html string) *templatedApp {
	t, a := b.t, &templatedApp{browser: *b}
	t.Helper()
	set, err := templates.New(templates.Config{FS: fstest.MapFS{
		"news/email.tmpl": {Data: []byte(`{{define "subject"}}News for {{.User.Name}}{{end}}{{define "html"}}` + html + `{{end}}`)},
		"news/sms.tmpl":   {Data: []byte(`Short {{.Data.text}}`)},
	}})
	require.NoError(t, err)
	cfg := notifyq.ClientConfig{Schema: b.db.Schema, Logger: slog.New(slog.DiscardHandler)}
	set.Attach(&cfg)
	a.client, err = notifyq.NewClient(b.db.Pool, dbtest.WithMargins(cfg))
	require.NoError(t, err)
	a.users, err = users.New(b.db.Pool, a.client, users.Config{Templates: set, URL: "https://app.example"})
	require.NoError(t, err)
	require.NoError(t, a.users.Put(t.Context(), users.User{
		ID: "u42", Name: "Maria", Addresses: map[notifyq.Channel]string{"EMAIL": "maria@example.com", "SMS": "+15550100001"},
	}))
	require.NoError(t, a.client.Policies().Set(t.Context(), "news", notifyq.Policy{Unsubscribe: true}, notifyq.Operation{}))
	a.server = httptest.NewServer(http.StripPrefix("/x/y", console.Handler(a.client, console.Options{Viewer: operator, Logger: cfg.Logger})))
	t.Cleanup(a.server.Close)
	return a
}

func (a *templatedApp) notify(key string, via users.Via) uuid.UUID {
	a.t.Helper()
	require.NoError(a.t, a.users.SetCategory(a.t.Context(), "news", users.Category{Via: []users.Via{via}}))
	result, err := a.users.Notify(a.t.Context(), users.Notice{Key: key, Category: "news", To: []string{"u42"}, Data: []byte(`{"text":"<b>hi"}`)})
	require.NoError(a.t, err)
	return result.Jobs[0]
}

// work lets two hours pass, and sends what is due.
func (a *templatedApp) work() []notifyq.Delivery {
	a.t.Helper()
	p := &notifyqtest.Provider{}
	cfg := notifyq.WorkerConfig{Schema: a.db.Schema, Providers: map[notifyq.Channel]notifyq.ProviderConfig{"EMAIL": {Provider: p}, "SMS": {Provider: p}}}
	a.users.Attach(&cfg)
	require.NoError(a.t, notifyqtest.Advance(a.t.Context(), a.db.Pool, a.db.Schema, 2*time.Hour))
	require.NoError(a.t, notifyqtest.RunDue(a.t.Context(), a.db.Pool, dbtest.WithMargins(cfg)))
	return p.Deliveries()
}

func (b *browser) revealed(id uuid.UUID) string {
	b.t.Helper()
	status, page := b.post("jobs/"+id.String()+"/reveal", url.Values{"reason": {"ticket"}})
	require.Equal(b.t, http.StatusOK, status)
	return page
}

func TestRevealShowsTheRenderedMessage(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	bare := open(t, console.Options{})
	a := bare.withTemplates(`<p>Original</p><img src="https://tracker.example/p.gif"><a href="{{.UnsubscribeURL}}">Stop</a>`)
	mail := a.notify("mail", users.Via{Channel: "EMAIL"})
	require.Regexp(t, `Message preview</h2>.*has not been sent`, a.revealed(mail))
	link := a.work()[0].UnsubscribeURL

	page := a.revealed(mail)
	require.Regexp(t, `(?s)<h2>Message</h2>.*has not changed.*<strong>News for Maria<.*srcdoc="[^"]*Original`, page)
	require.NotRegexp(t, `srcdoc="[^"]*(tracker.example|href)`, page)
	require.NotContains(t, page, link)
	require.NotContains(t, a.get("jobs/"+mail.String()), "Maria")
	require.Contains(t, bare.withTemplates("<p>Edited</p>").revealed(mail), "The template has changed")
	require.Contains(t, bare.revealed(mail), "does not have the templates")
	require.Contains(t, a.revealed(a.notify("sms", users.Via{Channel: "SMS"})), ">Short &lt;b&gt;hi</pre>")

	item := a.notify("item", users.Via{Channel: "EMAIL", Digest: time.Hour})
	a.work()
	page = a.revealed(item)
	require.Contains(t, page, "not sent as a message of its own")
	require.NotRegexp(t, "<iframe|Cancelled", page)
}

func TestListsShowTheReasonTheCallersKeyAndTheUser(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	a := open(t, console.Options{}).withTemplates("<p>News</p>")
	a.notify("comment-31", users.Via{Channel: "EMAIL", Digest: time.Hour})
	primary := a.notify("for-maria", users.Via{Channel: "EMAIL", Fallback: "SMS"})
	_, err := a.client.Cancel(t.Context(), a.notify("mistake", users.Via{Channel: "SMS"}), notifyq.Operation{Reason: "maria@example.com asked"})
	require.NoError(t, err)
	off := a.notify("off", users.Via{Channel: "SMS"})
	_, err = a.users.SetPreferences(t.Context(), "u42", users.Preference{Category: "news", Channel: "SMS"})
	require.NoError(t, err)
	a.work()

	_, found := a.post("find", url.Values{"q": {"u42"}})
	for _, page := range []string{a.get("activity"), found} {
		for _, want := range []string{">comment-31<", ">u42<", ">In digest<", "Digest of 1 item", "Turned off in", "was not needed", "••• asked"} {
			require.Contains(t, page, want)
		}
		require.NotRegexp(t, "/notice:|digest:|fallback:|maria", page)
	}
	require.Contains(t, a.get("activity?channel=SMS"), ">for-•••<", "the primary is not listed")
	job, err := a.client.Get(t.Context(), primary)
	require.NoError(t, err)
	require.Contains(t, a.get("jobs/"+job.FallbackID.String()), "<code>for-•••</code>")
	require.Contains(t, a.revealed(off), "has not been sent")
	require.Regexp(t, `(?s)Cancelled: Turned off.*<code>off</code>`, a.get("jobs/"+off.String()))
}

func TestATenantsViewerSeesNoWrittenReason(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, acmeViewer(false))
	job := b.schedule(notifyq.Notification{IdempotencyKey: "k", Tenant: "acme"})
	require.NoError(t, notifyqtest.RunDue(t.Context(), b.db.Pool, dbtest.WithMargins(notifyq.WorkerConfig{
		Schema: b.db.Schema, Providers: map[notifyq.Channel]notifyq.ProviderConfig{"EMAIL": {Provider: &notifyqtest.Provider{}}},
		Prepare: func(context.Context, *notifyq.Delivery) error { return notifyq.Skip("suspected fraud") },
	})))
	for _, page := range []string{b.get("activity"), b.get("jobs/" + job.ID.String())} {
		require.Contains(t, page, "Cancelled on request")
		require.NotContains(t, page, "fraud")
	}
}

func TestAUsersPageSaysOnceWhatSentMeans(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	a := open(t, console.Options{}).withTemplates("<p>News</p>")
	support := func(*http.Request) (console.Viewer, error) {
		return console.Viewer{Actor: "ann", AllTenants: true, MayViewUsers: true}, nil
	}
	a.server = httptest.NewServer(http.StripPrefix("/x/y", console.Handler(a.client, console.Options{Viewer: support})))
	t.Cleanup(a.server.Close)
	const caveat = "This does not confirm that it reached the recipient."
	user := "jobs/" + a.notify("first", users.Via{Channel: "EMAIL"}).String() + "/user"
	require.NotContains(t, a.get(user), caveat)
	a.notify("item", users.Via{Channel: "EMAIL", Digest: time.Hour})
	a.notify("with-fallback", users.Via{Channel: "EMAIL", Fallback: "SMS"})
	a.work()
	page := a.get(user)
	require.Equal(t, 3, strings.Count(page, ">Sent</span>"))
	require.Equal(t, 1, strings.Count(page, caveat))
	require.Contains(t, page, ">Not needed</span>")
	require.NotContains(t, page, "Cancelled")
}
