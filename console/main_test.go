package console_test

import (
	"cmp"
	"context"
	"html"
	"io"
	"log/slog"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/console"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/webhooktest"
	"github.com/notifyq/notifyq/notifyqtest"
)

func TestMain(m *testing.M) {
	dbtest.ExtendTimeouts()
	dbtest.Main(m)
}

// browser is an HTTP client for a console under test.
type browser struct {
	t      *testing.T
	db     *dbtest.DB
	client *notifyq.Client
	server *httptest.Server
}

// operator has every permission.
func operator(*http.Request) (console.Viewer, error) {
	return console.Viewer{Actor: "ann", AllTenants: true, MayOperate: true}, nil
}

// open serves a console under a prefix, as an operator unless o sets another viewer.
func open(t *testing.T, o console.Options, webhookTopics ...string) *browser {
	t.Helper()
	b := &browser{t: t, db: dbtest.New(t)}
	silent := slog.New(slog.DiscardHandler)
	webhooks := webhooktest.Config()
	webhooks.Topics = webhookTopics
	var err error
	b.client, err = notifyq.NewClient(b.db.Pool, dbtest.WithMargins(notifyq.ClientConfig{TenantWebhooks: webhooks, Schema: b.db.Schema, Logger: silent}))
	require.NoError(t, err)
	if o.Viewer == nil {
		o.Viewer = operator
	}
	if o.Logger == nil {
		o.Logger = silent
	}
	mux := http.NewServeMux()
	mux.Handle("/x/y/", http.StripPrefix("/x/y", console.Handler(b.client, o)))
	b.server = httptest.NewServer(mux)
	t.Cleanup(b.server.Close)
	b.server.Client().Jar, err = cookiejar.New(nil)
	require.NoError(t, err)
	return b
}

// get returns a page.
func (b *browser) get(path string) string {
	b.t.Helper()
	status, body := b.send(http.MethodGet, path, nil)
	require.Equal(b.t, http.StatusOK, status, body)
	return body
}

// post submits a same-origin form and follows the redirect.
func (b *browser) post(path string, form url.Values) (status int, body string) {
	b.t.Helper()
	return b.send(http.MethodPost, path, form)
}

func (b *browser) send(method, path string, form url.Values) (status int, body string) {
	b.t.Helper()
	r, err := http.NewRequestWithContext(b.t.Context(), method, b.server.URL+"/x/y/"+path, strings.NewReader(form.Encode()))
	require.NoError(b.t, err)
	if method == http.MethodPost {
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		r.Header.Set("Sec-Fetch-Site", "same-origin")
	}
	response, err := b.server.Client().Do(r)
	require.NoError(b.t, err)
	defer func() { _ = response.Body.Close() }()
	text, err := io.ReadAll(response.Body)
	require.NoError(b.t, err)
	return response.StatusCode, string(text)
}

// follow opens the link whose content starts with text. The page must be directly below the console's root.
func (b *browser) follow(page, text string) string {
	b.t.Helper()
	link := regexp.MustCompile(`href="(?:\./)?([^"]*)">` + regexp.QuoteMeta(text)).FindStringSubmatch(page)
	require.NotNil(b.t, link, "no link %q in %s", text, page)
	return b.get(html.UnescapeString(link[1]))
}

// hiddenFields returns a page's hidden inputs, plus name-value pairs.
func hiddenFields(page string, pairs ...string) url.Values {
	form := url.Values{}
	for _, field := range regexp.MustCompile(`type="hidden" name="([\w.]+)" value="([^"]*)"`).FindAllStringSubmatch(page, -1) {
		form.Set(field[1], html.UnescapeString(field[2]))
	}
	for i := 0; i < len(pairs); i += 2 {
		form.Set(pairs[i], pairs[i+1])
	}
	return form
}

// schedule fills in a missing recipient, channel and payload.
func (b *browser) schedule(n notifyq.Notification) notifyq.Job {
	b.t.Helper()
	n.Recipient, n.Channel = cmp.Or(n.Recipient, "ann@example.com"), cmp.Or(n.Channel, notifyq.ChannelEmail)
	n.Payload = []byte(cmp.Or(string(n.Payload), `{}`))
	made, err := b.client.Schedule(b.t.Context(), n)
	require.NoError(b.t, err)
	return made.Job
}

// scheduleEmail schedules a job whose payload must be escaped.
func (b *browser) scheduleEmail(key, recipient string) notifyq.Job {
	b.t.Helper()
	made, err := b.client.Schedule(b.t.Context(), notifyq.Notification{
		IdempotencyKey: key, Recipient: recipient, Channel: notifyq.ChannelEmail, Payload: []byte(`{"subject":"` + hostile + `"}`), MaxAttempts: 1,
	})
	require.NoError(b.t, err)
	return made.Job
}

const hostile = `<script>alert('subject')</script>`

// deliver runs all due jobs against a provider that returns the given error.
func (b *browser) deliver(response error) {
	b.t.Helper()
	provider := notifyq.ProviderFunc(func(context.Context, notifyq.Delivery) (notifyq.Receipt, error) {
		return notifyq.Receipt{ProviderID: "msg-1", Warning: "cc carl@example.com was refused"}, response
	})
	require.NoError(b.t, notifyqtest.RunDue(b.t.Context(), b.db.Pool, dbtest.WithMargins(notifyq.WorkerConfig{
		Schema: b.db.Schema, Client: b.client, Providers: map[notifyq.Channel]notifyq.ProviderConfig{notifyq.ChannelEmail: {Provider: provider}},
	})))
}
