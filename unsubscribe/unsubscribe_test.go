package unsubscribe_test

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/fstest"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/policy/optout"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/notifyqtest"
	"github.com/notifyq/notifyq/notifyqtype"
	"github.com/notifyq/notifyq/templates"
	"github.com/notifyq/notifyq/unsubscribe"
)

func TestMain(m *testing.M) { dbtest.Main(m) }

const base, oneClick = "https://shop.example/u/", "List-Unsubscribe=One-Click"

var silent = slog.New(slog.DiscardHandler)

// shop is a service whose news category has unsubscribe links. It is also its own provider.
type shop struct {
	*testing.T
	db      *dbtest.DB
	client  *notifyq.Client
	worker  notifyq.WorkerConfig
	handler http.Handler

	mu      sync.Mutex
	sent    []notifyq.Delivery
	batched int
	failure error // of the next call
}

func open(t *testing.T) *shop {
	t.Parallel()
	s := &shop{T: t, db: dbtest.New(t)}
	var err error
	s.client, err = notifyq.NewClient(s.db.Pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: s.db.Schema, Logger: silent, ReportEvents: true}))
	require.NoError(t, err)
	require.NoError(t, s.client.Policies().Set(t.Context(), "news", notifyq.Policy{Unsubscribe: true}, notifyq.Operation{}))
	s.worker = notifyq.WorkerConfig{
		Schema: s.db.Schema, Logger: silent, UnsubscribeURL: base, Concurrency: 1,
		Providers: map[notifyq.Channel]notifyq.ProviderConfig{notifyq.ChannelEmail: {Provider: s}},
	}
	s.handler = unsubscribe.Handler(s.client, unsubscribe.Options{})
	return s
}

func (s *shop) Deliver(_ context.Context, d notifyq.Delivery) (_ notifyq.Receipt, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sent = append(s.sent, d)
	err = s.failure
	s.failure = nil
	return notifyq.Receipt{}, err
}

func (*shop) MaxBatch() int                  { return 10 }
func (*shop) CanBatch(notifyq.Delivery) bool { return true }

func (s *shop) DeliverBatch(_ context.Context, batch []notifyq.Delivery) []notifyq.DeliveryResult {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sent, s.batched = append(s.sent, batch...), s.batched+len(batch)
	return make([]notifyq.DeliveryResult, len(batch))
}

type mail struct{ tenant, category, to, text string }

func (s *shop) schedule(mails ...mail) {
	for _, m := range mails {
		_, err := s.client.ForTenant(cmp.Or(m.tenant, "yoga club")).Schedule(s.Context(), notifyq.Notification{
			IdempotencyKey: uuid.NewString(), Channel: notifyq.ChannelEmail, Category: cmp.Or(m.category, "news"),
			Recipient: cmp.Or(m.to, "ann@example.com"), Payload: []byte(`{"text":"` + m.text + `"}`),
		})
		require.NoError(s, err)
	}
}

// send returns the attempts that the mails cause.
func (s *shop) send(mails ...mail) []notifyq.Delivery {
	s.schedule(mails...)
	s.sent = nil
	require.NoError(s, notifyqtest.RunDue(s.Context(), s.db.Pool, s.worker))
	return s.sent
}

func (s *shop) request(method, link, body string, status int) string {
	s.Helper()
	w := httptest.NewRecorder()
	s.handler.ServeHTTP(w, httptest.NewRequest(method, link, strings.NewReader(body)))
	require.Equal(s, status, w.Code, w.Body.String())
	return w.Body.String()
}

func (s *shop) entries() []notifyq.Suppression {
	page, _, err := s.client.Suppressions().List(s.Context(), notifyq.SuppressionFilter{}, 0, "")
	require.NoError(s, err)
	return page
}

func TestOneClickStopsOnlyItsCategoryAndTenantUntilUndone(t *testing.T) {
	s := open(t)
	link := s.send(mail{to: "Ann <ANN@example.com>"})[0].UnsubscribeURL
	s.request("HEAD", link, "", 200)
	require.Contains(t, s.request("GET", link+").?"+oneClick, "", 200), "Unsubscribe from news emails?")
	require.Empty(t, s.entries())

	multipart := "--b\r\nContent-Disposition: form-data; name=\"List-Unsubscribe\"\r\n\r\nOne-Click\r\n--b--\r\n"
	for _, body := range []string{multipart, oneClick, ""} {
		require.NotContains(t, s.request("POST", link, body, 200), "example.com")
		require.Len(t, s.entries(), 1)
	}
	require.Equal(t, "ann@example.com", s.entries()[0].Address)
	require.Contains(t, s.request("GET", link+"?action=undo", "", 200), "You are unsubscribed")
	require.Empty(t, s.send(mail{}))
	require.Len(t, s.send(mail{category: "receipt"}, mail{tenant: "other"}, mail{to: "bob@example.com"}), 3)

	s.request("POST", link, "action=undo", 200)
	require.Len(t, s.send(mail{}), 1)
}

func TestOptOutIsPublishedOnceAndSurvivesErasure(t *testing.T) {
	s := open(t)
	var events notifyqtest.Publisher
	s.worker.Publisher = &events
	s.worker.Relay.Topics = "*"
	link := s.send(mail{})[0].UnsubscribeURL
	s.request("POST", link, oneClick, 200)
	s.request("POST", link, oneClick, 200)
	s.send()
	require.Len(t, events.Of(notifyqtype.TopicSuppressionAdded), 1)

	_, err := s.client.EraseRecipient(t.Context(), "ann@example.com")
	require.NoError(t, err)
	require.Empty(t, s.entries()[0].Address)
	require.Empty(t, s.send(mail{}))
}

func TestUndoKeepsAComplaint(t *testing.T) {
	s := open(t)
	link := s.send(mail{})[0].UnsubscribeURL
	s.request("POST", link, oneClick, 200)
	complaint := s.entries()[0]
	complaint.Reason = notifyq.SuppressionComplaint
	_, err := s.client.Suppressions().Add(t.Context(), complaint, notifyq.Operation{})
	require.NoError(t, err)
	s.request("POST", link, "action=undo", 200)
	require.Empty(t, s.send(mail{}))
}

func TestLinkOutlivesItsJob(t *testing.T) {
	erase := func(s *shop) {
		_, err := s.client.EraseRecipient(s.Context(), "ann@example.com")
		require.NoError(s, err)
	}
	for name, remove := range map[string]func(*shop){
		"erased": erase,
		"pruned": func(s *shop) {
			_, err := s.db.Pool.Exec(s.Context(), strings.ReplaceAll(
				`delete from @notification_attempts; delete from @notification_outcomes; delete from @notifications`, "@", s.db.Schema+"."))
			require.NoError(s, err)
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := open(t)
			link := s.send(mail{to: "Ann@Example.com"})[0].UnsubscribeURL
			remove(s)
			s.request("POST", link, oneClick, 200)
			require.Empty(t, s.entries()[0].Address)
			require.Empty(t, s.send(mail{}))
			s.request("POST", link, "action=undo", 200)
			require.Len(t, s.send(mail{}), 1)
		})
	}
}

func TestEveryAttemptHasTheSameLink(t *testing.T) {
	s := open(t)
	s.failure = errors.New("try again")
	s.worker.Prepare = func(_ context.Context, d *notifyq.Delivery) error {
		d.Payload = []byte(`"` + d.UnsubscribeURL + ` {{unsubscribe_url}} %7b%7bunsubscribe_url%7d%7d "`)
		return nil
	}
	sent := s.send(mail{})
	require.Len(t, sent, 2)
	require.Regexp(t, "^"+base+`[\w-]+$`, sent[0].UnsubscribeURL)
	for _, d := range sent {
		require.Equal(t, `"`+strings.Repeat(sent[0].UnsubscribeURL+" ", 3)+`"`, string(d.Payload))
	}
}

func TestBatchesAndSharedContentGetEachRecipientsLink(t *testing.T) {
	s := open(t)
	for _, size := range []int{1, 1, 1, 1, 100_000, 100_000} {
		s.schedule(mail{to: uuid.NewString() + "@example.com", text: strings.Repeat(" ", size) + "{{unsubscribe_url}}"})
	}
	worker, err := notifyq.NewWorker(s.db.Pool, s.worker) // RunDue never batches
	require.NoError(t, err)
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- worker.Run(ctx) }()
	defer stop()
	require.Eventually(t, func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		return len(s.sent) == 6
	}, time.Minute, 5*time.Millisecond)
	stop()
	require.NoError(t, <-done)
	for _, d := range s.sent {
		require.Equal(t, `{"text":"`+d.UnsubscribeURL+`"}`, strings.ReplaceAll(string(d.Payload), " ", ""))
		s.request("POST", d.UnsubscribeURL, oneClick, 200)
		require.Equal(t, d.Recipient, s.entries()[0].Address)
	}
	require.Positive(t, s.batched)
}

func TestPolicyDecidesWhichJobsGetLinks(t *testing.T) {
	s := open(t)
	require.Empty(t, s.send(mail{category: "receipt"})[0].UnsubscribeURL)
	require.NoError(t, s.client.ForTenant("a").Policies().Set(t.Context(), "news", notifyq.Policy{}, notifyq.Operation{}))
	require.NotEmpty(t, s.send(mail{tenant: "a"})[0].UnsubscribeURL, "an override must not remove the link")
	err := s.client.Policies().Set(t.Context(), "login", notifyq.Policy{Essential: true, Unsubscribe: true}, notifyq.Operation{})
	require.ErrorIs(t, err, notifyq.ErrInvalid)
}

func TestJobWaitsForAWorkerWithAURL(t *testing.T) {
	s := open(t)
	for _, bad := range []string{"/u", "shop.example", "https://a:b@shop.example", base + "?a", base + `"`, base + "\r\nX: y"} {
		s.worker.UnsubscribeURL = bad
		_, err := notifyq.NewWorker(s.db.Pool, s.worker)
		require.ErrorContains(t, err, "UnsubscribeURL")
	}
	s.worker.UnsubscribeURL = ""
	require.Empty(t, s.send(mail{}))
	s.worker.UnsubscribeURL = base
	require.NoError(t, notifyqtest.Advance(t.Context(), s.db.Pool, s.db.Schema, time.Minute))
	require.Equal(t, 1, s.send()[0].Attempt)
}

func TestBadRequestsChangeNothing(t *testing.T) {
	s := open(t)
	s.request("POST", base+optout.NewKey(store.Secret{}).Seal(optout.Token{Channel: "EMAIL"}), oneClick, 404)
	link := s.send(mail{})[0].UnsubscribeURL
	for _, bad := range []string{base, link[:len(link)-4], link + "AAAA", strings.ToLower(link), base + strings.Repeat("A", 5000)} {
		s.request("POST", bad, oneClick, 404)
	}
	s.request("PUT", link, oneClick, 405)
	s.request("POST", link, strings.Repeat("x", 9000), 413)
	_, err := s.client.ForTenant("other").Suppressions().Unsubscribe(t.Context(), path.Base(link))
	require.ErrorIs(t, err, notifyq.ErrNotFound)
	require.Empty(t, s.entries())
}

func TestUnavailableDatabaseIsNotAcknowledged(t *testing.T) {
	s := open(t)
	pool, err := pgxpool.NewWithConfig(t.Context(), s.db.Pool.Config())
	require.NoError(t, err)
	pool.Close()
	client, err := notifyq.NewClient(pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: s.db.Schema}))
	require.NoError(t, err)
	s.handler = unsubscribe.Handler(client, unsubscribe.Options{Logger: silent})
	s.request("POST", s.send(mail{})[0].UnsubscribeURL, oneClick, 503)
}

func TestDescriptionIsEscaped(t *testing.T) {
	s := open(t)
	s.handler = unsubscribe.Handler(s.client, unsubscribe.Options{Describe: func(s notifyq.Subscription) string { return s.Tenant }})
	require.Contains(t, s.request("GET", s.send(mail{tenant: "<b>"})[0].UnsubscribeURL, "", 200), "from &lt;b&gt;?")
}

func TestThePageIsInTheBrowsersLanguage(t *testing.T) {
	s := open(t)
	link := s.send(mail{})[0].UnsubscribeURL
	get := func(o unsubscribe.Options, link, language string) string {
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, link, nil)
		r.Header.Set("Accept-Language", language)
		unsubscribe.Handler(s.client, o).ServeHTTP(w, r)
		require.Equal(t, "Accept-Language", w.Header().Get("Vary"))
		return w.Body.String()
	}
	page := get(unsubscribe.Options{}, link, "de-AT,en;q=0.5")
	require.Contains(t, page, `<html lang="de" dir="ltr">`)
	require.Contains(t, page, "<h1>„news (E-Mail)“ abbestellen?</h1>")
	require.Contains(t, page, ">Abbestellen</button>")
	require.Contains(t, get(unsubscribe.Options{}, base+"x", "es"), "Este enlace no es válido")
	described := unsubscribe.Options{Describe: func(notifyq.Subscription) string { return "Wochenpost" }}
	require.Contains(t, get(described, link, "de"), "„Wochenpost“ abbestellen?")

	set, err := templates.New(templates.Config{Locale: "de", FS: fstest.MapFS{
		"news/email.tmpl":  {Data: []byte(`{{define "subject"}}Hi{{end}}Hi`)},
		"messages.de.json": {Data: []byte(`{"category.news": "<b>Neues"}`)},
		"messages.he.json": {Data: []byte(`{"page.confirm.title": "להסיר?"}`)},
	}})
	require.NoError(t, err)
	require.Contains(t, get(unsubscribe.Options{Templates: set}, link, "ja"), "„&lt;b&gt;Neues (E-Mail)“ abbestellen?")
	require.Contains(t, get(unsubscribe.Options{Templates: set}, link, "he"), `<html lang="he" dir="rtl">`)
}

func TestPageNamesTheSender(t *testing.T) {
	s := open(t)
	s.handler = unsubscribe.Handler(s.client, unsubscribe.Options{SenderName: func(_ context.Context, tenant string) string { return "Shop " + tenant }})
	require.Contains(t, s.request("GET", s.send(mail{tenant: "<b>"})[0].UnsubscribeURL, "", 200), "<bdi>Shop &lt;b&gt;</bdi>")
	require.NotContains(t, s.request("GET", base+"x", "", 404), "Shop")
}

// brandedBy gives the handler a Set with a brand file and a function.
func (s *shop) brandedBy(file string, find func(context.Context, string) (templates.Brand, error)) *templates.Set {
	set, err := templates.New(templates.Config{
		Brand:  find,
		Logger: silent,
		FS: fstest.MapFS{
			"news/email.tmpl":    {Data: []byte(`{{define "subject"}}Hi{{end}}Hi`)},
			"notifyq-brand.json": {Data: []byte(file)},
		},
	})
	require.NoError(s, err)

	s.handler = unsubscribe.Handler(s.client, unsubscribe.Options{Templates: set})
	return set
}

func TestPageShowsOnlyItsTenantsBrand(t *testing.T) {
	s := open(t)
	set := s.brandedBy(`{"name": "Platform", "logoUrl": "https://platform.example/logo.png", "footer": "Platform Ltd", "tenants": {
		"acme": {"name": "<Acme>", "url": "https://acme.example/", "logoUrl": "https://cdn.acme.example:8443/a;b.png?c=\"",
			"color": "#ffee00", "footer": "<b>Acme\nBerlin"},
		"nameless": {"url": "https://n.example/", "logoUrl": "https://n.example/logo.png"},
		"invalid": {"name": "Plain", "url": "javascript:x", "logoUrl": "https://a.example;script-src/", "color": "red;}"}}}`, nil)
	linkOf := func(tenant string) string { return s.send(mail{tenant: tenant})[0].UnsubscribeURL }
	get := func(link string) (page, policy string) {
		w := httptest.NewRecorder()
		s.handler.ServeHTTP(w, httptest.NewRequest(http.MethodGet, link, nil))
		require.Equal(t, "no-referrer", w.Header().Get("Referrer-Policy"))
		return w.Body.String(), w.Header().Get("Content-Security-Policy")
	}

	acme := linkOf("acme")
	page, policy := get(acme)
	require.Contains(t, policy, "; img-src data: https://cdn.acme.example:8443; form-action")
	require.Contains(t, page, `<a href="https://acme.example/" rel="noreferrer"><img src="https://cdn.acme.example:8443/a;b.png?c=%22" `+
		`alt="" referrerpolicy="no-referrer"><bdi>&lt;Acme&gt;</bdi></a>`)
	require.Contains(t, page, " · &lt;Acme&gt;</title>")
	require.Contains(t, page, "&lt;b&gt;Acme\nBerlin</footer>")
	require.Contains(t, page, "background: #ffee00; color: #000000;")
	require.Equal(t, 1, strings.Count(page, "#ffee00"), "the color only fills buttons")
	require.NotContains(t, page, "Platform")

	page, _ = get(linkOf("unlisted"))
	require.Contains(t, page, "Platform Ltd</footer>")
	page, _ = get(linkOf("nameless"))
	require.Contains(t, page, `aria-label="https://n.example/"><img`)

	page, policy = get(linkOf("invalid"))
	require.Contains(t, policy, "; img-src data:; ")
	require.Contains(t, page, `<p class="sender"><bdi>Plain</bdi></p>`)
	require.NotContains(t, page, "--edge")
	require.NotContains(t, page, "footer")

	page, policy = get(acme + "x")
	require.Contains(t, policy, "; img-src data:; ")
	require.NotRegexp(t, `(?i)acme|platform`, page)

	for name, want := range map[string]string{"Support": "Support", "": "&lt;Acme&gt;"} {
		s.handler = unsubscribe.Handler(s.client, unsubscribe.Options{
			Templates:  set,
			SenderName: func(context.Context, string) string { return name },
		})
		page, _ = get(acme)
		require.Contains(t, page, `"no-referrer"><bdi>`+want+"</bdi>")
	}
}

func TestOneClickDoesNotLookUpTheBrand(t *testing.T) {
	s := open(t)
	var calls atomic.Int32
	s.brandedBy(`{}`, func(context.Context, string) (templates.Brand, error) {
		calls.Add(1)
		return templates.Brand{}, errors.New("unavailable")
	})
	link := s.send(mail{})[0].UnsubscribeURL

	for _, body := range []string{oneClick, "", "--boundary\r\n;%"} {
		s.request("POST", link, body, 200)
	}
	s.request("GET", link+"x", "", 404)
	require.Len(t, s.entries(), 1)
	require.Zero(t, calls.Load())

	require.NotContains(t, s.request("POST", link, "action=undo", 200), `class="sender"`)
	require.Empty(t, s.entries(), "a failing function does not stop the page")
	require.Eventually(t, func() bool { return calls.Load() == 2 }, time.Minute, time.Millisecond, "a failed call is repeated")
}
