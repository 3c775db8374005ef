package users_test

import (
	"bytes"
	"context"
	"encoding/json"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/metrics"
	"github.com/notifyq/notifyq/notifyqtest"
	"github.com/notifyq/notifyq/providers/apns"
	"github.com/notifyq/notifyq/providers/slack"
	"github.com/notifyq/notifyq/providers/smtp"
	"github.com/notifyq/notifyq/providers/tracing"
	"github.com/notifyq/notifyq/templates"
	"github.com/notifyq/notifyq/users"
)

type (
	providersByChannel  = map[notifyq.Channel]notifyq.ProviderConfig
	validatorsByChannel = map[notifyq.Channel]func(json.RawMessage) error
)

// newSetup declares "news" for the inbox, email and push, which has a provider for PUSH.ios.
func newSetup(t *testing.T, db *dbtest.DB, edits ...func(*users.Setup, *users.Declaration)) users.Setup {
	t.Helper()
	set, err := templates.New(templates.Config{FS: fstest.MapFS{
		"news/email.tmpl": {Data: []byte(`{{define "subject"}}News{{end}}{{define "text"}}{{.Data.text}}{{end}}`)},
		"news/push.tmpl":  {Data: []byte(`{{define "body"}}{{.Data.text}}{{end}}`)},
		"news/inbox.tmpl": {Data: []byte(`{{define "title"}}{{.Data.text}}{{end}}`)},
	}})
	require.NoError(t, err)
	p := notifyq.ProviderConfig{Provider: new(notifyqtest.Provider)}
	s := users.Setup{
		Config:     users.Config{Templates: set, URL: "https://example.com"},
		Client:     dbtest.WithMargins(notifyq.ClientConfig{Schema: db.Schema, Logger: slog.New(slog.DiscardHandler)}),
		Worker:     notifyq.WorkerConfig{Providers: providersByChannel{email: p, "PUSH.ios": p}},
		Categories: map[string]users.Declaration{},
	}
	d := users.Declaration{Via: []users.Via{{Channel: users.Inbox}, {Channel: email}, {Channel: push}}, Policy: &notifyq.Policy{Unsubscribe: true}}
	for _, edit := range edits {
		edit(&s, &d)
	}
	s.Categories["news"] = d
	return s
}

func openApp(t *testing.T, db *dbtest.DB, edits ...func(*users.Setup, *users.Declaration)) *users.App {
	t.Helper()
	app, err := users.Open(t.Context(), db.Pool, newSetup(t, db, edits...))
	require.NoError(t, err)
	return app
}

// audited returns the audit log, oldest first.
func audited(t *testing.T, queue *notifyq.Client) (all []string) {
	t.Helper()
	entries, _, err := queue.AuditLog(t.Context(), notifyq.AuditParams{})
	require.NoError(t, err)
	for _, e := range slices.Backward(entries) {
		all = append(all, strings.TrimSpace(e.Action+" "+e.Category+" "+e.Actor))
	}
	return all
}

func TestOpenRefusesWhatCannotWork(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	type (
		setup       = users.Setup
		declaration = users.Declaration
	)
	for want, edit := range map[string]func(*setup, *declaration){
		`Via\[2\].Channel.*"push".*did you mean "PUSH"`:    func(_ *setup, d *declaration) { d.Via[2].Channel = "push" },
		`Via\[2\].Channel.*did you mean "PUSH.ios"`:        func(_ *setup, d *declaration) { d.Via[2].Channel = "PUSH.iOS" },
		`Via\[0\].Channel.*did you mean "INBOX"`:           func(_ *setup, d *declaration) { d.Via[0].Channel = "inbox" },
		`Via\[1\].Channel.*"EMAIL", which is in neither`:   func(s *setup, _ *declaration) { delete(s.Worker.Providers, email) },
		`Via\[2\].Fallback.*"SMS"`:                         func(_ *setup, d *declaration) { d.Via[2].Fallback = sms },
		`news\].Templates.*news/sms.tmpl.*Notice.Template`: func(s *setup, d *declaration) { d.Via[2].Fallback, s.Remote = sms, validatorsByChannel{sms: nil} },
		`news\].Templates.*other/inbox.tmpl`:               func(_ *setup, d *declaration) { d.Templates = []string{"news", "other"} },
		`Templates.*requires Config.Templates`:             func(s *setup, d *declaration) { d.Templates, s.Config.Templates = []string{"news"}, nil },
		`news\].Policy.*is required`:                       func(_ *setup, d *declaration) { d.Policy = nil },
		`Policy.Unsubscribe.*requires Config.URL`:          func(s *setup, _ *declaration) { s.Config.URL = "" },
		`Policy.Unsubscribe.*essential`:                    func(_ *setup, d *declaration) { d.Policy.Essential = true },
		`Via\[1\].Digest.*ExpireAfter`:                     func(_ *setup, d *declaration) { d.Via[1].Digest, d.Policy.ExpireAfter = time.Hour, time.Hour },
		`Policy.Limits\[0\].Channel.*did you mean "PUSH"`: func(_ *setup, d *declaration) {
			d.Policy.Limits = []notifyq.CategoryLimit{{Max: 1, Window: time.Hour, Channel: "push"}}
		},
		`Client.Payloads.*did you mean "EMAIL"`: func(s *setup, _ *declaration) { s.Client.Payloads = validatorsByChannel{"email": smtp.Check} },
		`Worker.Providers\[SMS\].Provider`:      func(s *setup, _ *declaration) { s.Worker.Providers[sms] = notifyq.ProviderConfig{} },
		`Worker.Client.*same schema`:            func(s *setup, _ *declaration) { s.Worker.Schema = "other" },
		`Via.*must have 1 to 8`:                 func(_ *setup, d *declaration) { d.Via = []users.Via{} },
		`Via.*is required with title`:           func(_ *setup, d *declaration) { d.Via, d.Title = nil, "News" },
		`Via.*is required with priority`:        func(_ *setup, d *declaration) { d.Via, d.Sensitive = nil, true },
		`news\].Name.*other entries in more than case`: func(s *setup, _ *declaration) {
			s.Categories["NEWS"] = declaration{Policy: &notifyq.Policy{}}
		},
		`news\].Name.*more than case`: func(s *setup, d *declaration) {
			d.Templates = []string{"news"}
			s.Categories["News"] = *d
		},
	} {
		_, err := users.Open(t.Context(), db.Pool, newSetup(t, db, edit))
		require.ErrorIs(t, err, notifyq.ErrInvalid, want)
		require.Regexp(t, want, err.Error())
	}
	_, err := users.Open(t.Context(), db.Pool, newSetup(t, db, func(s *setup, _ *declaration) { s.Client.Schema = "not_migrated" }))
	require.ErrorIs(t, err, notifyq.ErrSchema)
	require.Empty(t, audited(t, newAppOn(t, db, db.Pool).queue), "nothing was stored")
}

func TestOpenGivesEveryProcessItsValidators(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)
	fake, mail := notifyq.ProviderConfig{Name: "fake", Provider: new(notifyqtest.Provider)}, tracing.Provider(new(smtp.Provider), tracing.Config{})
	for name, edit := range map[string]func(*users.Setup, *users.Declaration){
		"wrapped providers": func(s *users.Setup, _ *users.Declaration) {
			s.Worker.Providers = providersByChannel{email: {Provider: mail}, "PUSH.ios": {Provider: new(apns.Provider)}}
		},
		"a route and a remote channel": func(s *users.Setup, _ *users.Declaration) {
			s.Worker.Providers = providersByChannel{email: {Route: &notifyq.Route{Failover: []notifyq.ProviderConfig{fake, {Name: "smtp", Provider: mail}}}}}
			s.Remote = validatorsByChannel{"PUSH.ios": apns.Check}
		},
		"only scheduling": func(s *users.Setup, _ *users.Declaration) {
			s.Worker.Providers, s.Remote = nil, validatorsByChannel{email: smtp.Check, "PUSH.ios": apns.Check}
		},
		"keyed by PUSH": func(s *users.Setup, _ *users.Declaration) {
			s.Client.Payloads = validatorsByChannel{email: smtp.Check, push: apns.Check}
		},
	} {
		app := openApp(t, db, edit)
		for _, channel := range []notifyq.Channel{email, "PUSH.ios"} {
			n := notifyq.Notification{IdempotencyKey: name + string(channel), Channel: channel, Recipient: "ann@example.com", Payload: []byte(`{}`)}
			_, err := app.Queue.Schedule(t.Context(), n)
			require.ErrorIs(t, err, notifyq.ErrInvalid, "%s: %s", name, channel)
			n.Payload, _ = templates.Payload("news", "", map[string]string{"text": "a"})
			_, err = app.Queue.Schedule(t.Context(), n)
			require.NoError(t, err, "%s: %s", name, channel)
		}
	}
}

func TestOpenRefusesARecipientThatAProviderRefuses(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)

	webhook, err := slack.New(slack.Config{WebhookURL: "http://127.0.0.1:1/hook"})
	require.NoError(t, err)
	bot, err := slack.New(slack.Config{Token: "xoxb-1", URL: "http://127.0.0.1:1"})
	require.NoError(t, err)
	both := []notifyq.ProviderConfig{{Name: "bot", Provider: bot}, {Name: "webhook", Provider: webhook}}
	botForTenants := &notifyq.Route{Failover: both[1:], Accounts: both[:1], ForTenant: func(string) string { return "bot" }}

	for name, c := range map[string]struct {
		chat    notifyq.ProviderConfig
		refused bool
	}{
		"webhook":         {chat: notifyq.ProviderConfig{Provider: webhook}, refused: true},
		"wrapped webhook": {chat: notifyq.ProviderConfig{Provider: tracing.Provider(webhook, tracing.Config{})}, refused: true},
		"bot":             {chat: notifyq.ProviderConfig{Provider: bot}},
		"failover":        {chat: notifyq.ProviderConfig{Route: &notifyq.Route{Failover: both}}, refused: true},
		"tenant's bot":    {chat: notifyq.ProviderConfig{Route: botForTenants}},
	} {
		app := openApp(t, db, func(s *users.Setup, _ *users.Declaration) {
			s.Worker.Providers["CHAT"] = c.chat
			s.Client.ValidateRecipient = func(n notifyq.Notification) error {
				if n.Recipient == "SECRETS" {
					return notifyq.ErrInvalid
				}
				return nil
			}
		})
		schedule := func(recipient string) error {
			n := notifyq.Notification{IdempotencyKey: name + recipient, Channel: "CHAT", Recipient: recipient, Payload: []byte(`{"text":"Hi"}`)}
			_, err := app.Queue.Schedule(t.Context(), n)
			return err
		}

		require.NoError(t, schedule("UPDATES"), name)
		require.ErrorIs(t, schedule("SECRETS"), notifyq.ErrInvalid, "the application's check still runs")
		if c.refused {
			require.ErrorContains(t, schedule("U024BE7LH"), "Slack user", name)
		} else {
			require.NoError(t, schedule("U024BE7LH"), name)
		}
	}
}

func TestAnAppSendsWorkingLinksAndIsMeasured(t *testing.T) {
	t.Parallel()
	db, sent := dbtest.New(t), make(chan notifyq.Delivery, 2)
	app := openApp(t, db, func(s *users.Setup, _ *users.Declaration) {
		s.Worker.Providers[email] = notifyq.ProviderConfig{Route: &notifyq.Route{Failover: []notifyq.ProviderConfig{{
			Name: "a", Provider: notifyq.ProviderFunc(func(_ context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
				sent <- d
				return notifyq.Receipt{}, nil
			}),
		}}}}
	})
	collector, err := metrics.New(metrics.Config{Client: app.Queue})
	require.NoError(t, err)
	require.NoError(t, app.Users.Put(t.Context(), person("ann", "ann@example.com")))
	_, err = app.Users.Notify(t.Context(), news("a", "ann"))
	require.NoError(t, err)
	_, err = app.Queue.Schedule(t.Context(), notifyq.Notification{
		IdempotencyKey: "plain", Category: "news", Channel: email, Recipient: "ben@example.com", Payload: []byte(`{"text":"a"}`),
	})
	require.NoError(t, err)
	ctx, stop := context.WithTimeout(t.Context(), patience)
	defer stop()
	ended, mux := make(chan error, 1), http.NewServeMux()
	go func() { ended <- app.Run(ctx, collector) }()
	app.Mount(mux)
	for range 2 {
		select {
		case d := <-sent:
			require.JSONEq(t, `"a"`, string(mustMember(t, d.Payload, "text")))
			w := httptest.NewRecorder()
			mux.ServeHTTP(w, httptest.NewRequest(http.MethodGet, d.UnsubscribeURL, nil))
			require.Equal(t, http.StatusOK, w.Code, d.Recipient)
		case err := <-ended:
			t.Fatalf("Run ended: %v", err)
		}
	}
	stop()
	require.NoError(t, <-ended)
	require.Equal(t, 2, testutil.CollectAndCount(collector, "notifyq_provider_call_duration_seconds"), "one for each channel")
}

func TestAnAppSendsOnlyToAllowedRecipients(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	app := openApp(t, dbtest.New(t), func(s *users.Setup, _ *users.Declaration) { s.Worker.AllowedRecipients = []string{"@example.com"} })
	require.NoError(t, app.Users.Put(t.Context(), person("ann", "ann@example.com"), person("ben", "ben@example.com")))
	_, err := app.Users.Notify(t.Context(), news("a", "ann", "ben"))
	require.NoError(t, err)
	require.NoError(t, app.Users.Put(t.Context(), person("ben", "ben@customer.test")))
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- app.Run(ctx) }()
	defer func() { stop(); require.NoError(t, <-ended) }()
	require.Eventually(t, func() bool {
		page, _ := app.Queue.List(ctx, notifyq.ListParams{})
		return slices.ContainsFunc(page.Jobs, func(j notifyq.Job) bool { return j.User == "ann" && j.Status == notifyq.StatusSent }) &&
			slices.ContainsFunc(page.Jobs, func(j notifyq.Job) bool { return j.User == "ben" && j.Reason == notifyq.ReasonNotAllowed })
	}, patience, 10*time.Millisecond)
}

func TestOpenKeepsTheApplicationsHooks(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)
	var validated, resolved string
	s := newSetup(t, db)
	s.Client.Validate = func(n notifyq.Notification) error {
		validated = string(n.Payload)
		return nil
	}
	s.Worker.Resolve = func(_ context.Context, targets []*notifyq.Target) error {
		resolved = targets[0].Unreachable
		return nil
	}
	opened, err := users.Open(t.Context(), db.Pool, s)
	require.NoError(t, err)
	a := &app{
		Client: opened.Users, t: t, db: db, pool: db.Pool, worker: opened.WorkerConfig(),
		provider: s.Worker.Providers[email].Provider.(*notifyqtest.Provider),
	}
	a.put(person("ann", "ann@example.com"))
	a.notify(news("a", "ann"))
	require.Contains(t, validated, `"subject":"News"`)
	a.prefer("ann", email, false)
	require.Empty(t, a.run(0))
	require.Equal(t, notifyq.UnreachablePreference, resolved)
}

func mustMember(t *testing.T, object []byte, name string) json.RawMessage {
	t.Helper()
	var members map[string]json.RawMessage
	require.NoError(t, json.Unmarshal(object, &members))
	return members[name]
}

func TestARestartKeepsAnOperatorsChange(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db, ctx := dbtest.New(t), t.Context()
	var app *users.App
	start := func(title, zone string) {
		app = openApp(t, db, func(_ *users.Setup, d *users.Declaration) { d.Title, d.Policy.TimeZone = title, zone })
	}
	requireStored := func(title, zone, why string) {
		t.Helper()
		all, err := app.Users.Categories(ctx)
		require.NoError(t, err)
		p, err := app.Queue.Policies().Get(ctx, "news")
		if zone == "" {
			require.ErrorIs(t, err, notifyq.ErrNotFound, why)
		}
		require.Equal(t, []string{title, zone}, []string{all["news"].Title, p.TimeZone}, why)
	}
	start("v1", "UTC")
	start("v2", "Asia/Tokyo")
	requireStored("v2", "Asia/Tokyo", "a new declaration")
	start("v1", "UTC")
	requireStored("v1", "UTC", "a rollback")

	require.NoError(t, app.Users.SetCategory(ctx, "news", users.Category{Title: "operator", Via: []users.Via{{Channel: email}}}))
	require.NoError(t, app.Queue.Policies().Set(ctx, "news", notifyq.Policy{TimeZone: "Europe/Berlin"}, op))
	before := audited(t, app.Queue)
	for range 2 {
		start("v1", "UTC")
		start("v2", "Asia/Tokyo")
	}
	requireStored("operator", "Europe/Berlin", "two versions start in turn")
	require.Equal(t, before, audited(t, app.Queue))
	start("v3", "Asia/Tokyo")
	requireStored("v3", "Europe/Berlin", "only the category's declaration changed")

	require.NoError(t, app.Users.DeleteCategory(ctx, "news"))
	require.NoError(t, app.Queue.Policies().Delete(ctx, "news", op))
	ctx, warnings := app.Queue.WithWarnings(ctx)
	_, err := users.Open(ctx, db.Pool, newSetup(t, db, func(_ *users.Setup, d *users.Declaration) { d.Title, d.Policy.TimeZone = "v3", "UTC" }))
	require.NoError(t, err)
	requireStored("", "", "deletions stay too")
	require.Regexp(t, `category "news" differs.*policy "news" differs`, warnings())
}

func TestDeclaredExpiryIsStoredOnce(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)
	for _, after := range []time.Duration{0, time.Hour, time.Hour, 0} {
		app := openApp(t, db, func(_ *users.Setup, d *users.Declaration) { d.Policy.ExpireAfter = after })
		stored, err := app.Queue.Policies().Get(t.Context(), "news")
		require.NoError(t, err)
		require.Equal(t, after, stored.ExpireAfter)
	}
	require.Len(t, audited(t, openApp(t, db).Queue), 4)
}

func TestCategoryChangesAreAuditedOnce(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db, ctx := dbtest.New(t), t.Context()
	var starts errgroup.Group
	for range 4 {
		s := newSetup(t, db)
		starts.Go(func() error {
			_, err := users.Open(ctx, db.Pool, s)
			return err
		})
	}
	require.NoError(t, starts.Wait())
	app := openApp(t, db)
	for range 2 {
		require.NoError(t, app.Users.SetCategory(ctx, "other", users.Category{Via: []users.Via{{Channel: email}}}))
	}
	require.NoError(t, app.Users.DeleteCategory(ctx, "other"))
	require.ErrorIs(t, app.Users.DeleteCategory(ctx, "other"), notifyq.ErrNotFound)
	require.Equal(t, []string{"set_category news users.Open", "set_policy news users.Open", "set_category other", "delete_category other"}, audited(t, app.Queue))

	// Other hashes would make every stored declaration count as new after an upgrade.
	entries, _, err := app.Queue.AuditLog(ctx, notifyq.AuditParams{Actor: "users.Open"})
	require.NoError(t, err)
	require.Equal(t, []string{"declaration bb96142e119ab34f", "declaration 341d7837e0c35430"}, []string{entries[0].Reason, entries[1].Reason})
}

func TestMisspelledNamesGetAWarning(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	a := newApp(t, users.Via{Channel: email}, users.Via{Channel: push})
	a.put(person("ann", "ann@example.com"))
	a.put(person("cy", "cy@example.com")) // her misplaced devices would add to the warnings of a notice
	var logs bytes.Buffer
	queue, err := notifyq.NewClient(a.pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: a.db.Schema, Logger: slog.New(slog.NewJSONHandler(&logs, nil))}))
	require.NoError(t, err)
	misplaced, err := users.New(a.pool, queue, users.Config{URL: "https://example.com/me/"})
	require.NoError(t, err)
	require.Contains(t, logs.String(), "ends in /me")
	plain, err := users.New(a.pool, queue, users.Config{URL: "https://example.com/home"})
	require.NoError(t, err)
	opened := openApp(t, a.db).Users

	type call = func(context.Context) error
	via := func(channel notifyq.Channel) call {
		return func(ctx context.Context) error {
			return plain.SetCategory(ctx, "other", users.Category{Via: []users.Via{{Channel: email, Fallback: channel}}})
		}
	}
	device := func(c *users.Client, channel notifyq.Channel) call {
		return func(ctx context.Context) error {
			return c.AddDevice(ctx, "cy", users.Device{Channel: channel, Token: "token"})
		}
	}
	extra := func(channel notifyq.Channel) call {
		return func(ctx context.Context) error {
			n := news(string(channel), "ann")
			n.Extra = map[notifyq.Channel]json.RawMessage{channel: []byte(`{}`)}
			_, err := opened.Notify(ctx, n)
			return err
		}
	}
	address := func(ctx context.Context) error {
		return plain.Put(ctx, users.User{ID: "ben", Addresses: map[notifyq.Channel]string{"email": "ben@example.com"}})
	}
	warningOf := func(do call) string {
		ctx, warnings := queue.WithWarnings(t.Context())
		require.NoError(t, do(ctx))
		return warnings()
	}
	for _, correct := range []call{via(push), via("SLACK"), extra(email), extra(push), extra("PUSH.ios"), extra(users.Inbox), device(opened, "PUSH.ios")} {
		require.Empty(t, warningOf(correct))
	}
	for want, do := range map[string]call{
		`"push" in Via.*Did you mean "PUSH"`:              via("push"),
		`"email" in Addresses.*Did you mean "EMAIL"`:      address,
		`"push.ios" in Device.*Did you mean "PUSH.ios"`:   device(plain, "push.ios"),
		`"PUSH.isos" in Device.*Did you mean "PUSH.ios"`:  device(opened, "PUSH.isos"),
		`Extra\[email\] is ignored.*Did you mean "EMAIL"`: extra("email"),
		`Extra\[SMS\] is ignored.*channel.$`:              extra(sms),
		`"PUSH.iOS" in Extra.*Did you mean "PUSH.ios"`:    extra("PUSH.iOS"),
		`ends in /me`: func(ctx context.Context) error {
			return misplaced.SetCategory(ctx, "another", users.Category{Via: []users.Via{{Channel: email}}})
		},
	} {
		for range 2 {
			require.Regexp(t, want, warningOf(do))
		}
	}
	require.Equal(t, 4, strings.Count(logs.String(), "operation.warning"), "each mistake is logged once")
	require.Contains(t, warningOf(device(plain.In(a.begin()), "push")), `Did you mean "PUSH"`)
}

func TestOpenNamesTheValuesThatItLoses(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	type edit = func(*users.Declaration)
	same := func(*users.Declaration) {}
	zone := func(d *users.Declaration) { d.Policy.TimeZone = "UTC" }
	expiry := func(d *users.Declaration) { d.Policy.ExpireAfter = 10 * time.Minute }
	title := func(d *users.Declaration) { d.Title = "News" }
	digest := func(d *users.Declaration) { d.Via[1].Digest = time.Hour }
	noPush := func(d *users.Declaration) { d.Via = d.Via[:2] }
	for name, c := range map[string]struct {
		before         []edit // deployments after the first
		operator, last edit
		want           string
	}{
		"an ordinary deployment":     {[]edit{expiry}, nil, zone, ""},
		"a dropped expiry":           {nil, expiry, zone, `policy \"news\" replaced an operator's change. It had expireAfterSeconds: 600.`},
		"an adopted expiry":          {nil, expiry, func(d *users.Declaration) { expiry(d); zone(d) }, ""},
		"another expiry":             {nil, expiry, func(d *users.Declaration) { d.Policy.ExpireAfter = time.Hour }, "It had expireAfterSeconds: 600."},
		"a dropped digest":           {nil, digest, title, "It had via.EMAIL.digest: 1h0m0s."},
		"a channel that comes back":  {nil, noPush, title, "It had via: without {channel: PUSH}."},
		"an old process":             {[]edit{expiry}, nil, same, "used before. It had expireAfterSeconds: 600."},
		"an old process's channel":   {[]edit{noPush}, nil, same, "used before. It had via: without {channel: PUSH}."},
		"a new process after an old": {[]edit{expiry, same}, nil, expiry, ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := dbtest.New(t)
			var logs bytes.Buffer
			start := func(e edit) *users.App {
				logs.Reset()
				return openApp(t, db, func(s *users.Setup, d *users.Declaration) {
					s.Client.Logger = slog.New(slog.NewJSONHandler(&logs, &slog.HandlerOptions{Level: slog.LevelWarn}))
					e(d)
				})
			}
			app := start(same)
			require.Empty(t, logs.String())
			for _, e := range c.before {
				start(e)
			}
			if c.operator != nil {
				d := newSetup(t, db).Categories["news"]
				c.operator(&d)
				require.NoError(t, app.Queue.Policies().Set(t.Context(), "news", *d.Policy, op))
				require.NoError(t, app.Users.SetCategory(t.Context(), "news", users.Category{Title: d.Title, Via: d.Via}))
			}
			start(c.last)
			if c.want == "" {
				require.Empty(t, logs.String())
			} else {
				require.Contains(t, logs.String(), c.want)
			}
		})
	}
}

func TestReplacingACategoryOrUserNamesWhatItRemoved(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	app := openApp(t, dbtest.New(t))
	ctx, warnings := app.Queue.WithWarnings(t.Context())
	ann := person("ann", "ann@example.com")
	ann.Locale = "de"
	require.NoError(t, app.Users.Put(ctx, ann))
	require.Empty(t, warnings())
	require.NoError(t, app.Users.Put(ctx, users.User{ID: "ann", Name: "Ann", Addresses: map[notifyq.Channel]string{notifyq.ChannelSMS: "+14155550123"}}))
	require.NoError(t, app.Users.SetCategory(ctx, "news", users.Category{Via: []users.Via{{Channel: users.Inbox}, {Channel: email, Delay: time.Hour}}}))
	require.Equal(t, `This replaced a stored user and removed addresses.EMAIL; locale. `+
		`This replaced the whole category "news" and removed via: {channel: PUSH}.`, warnings())
}

func TestMountWorksBesideTheApplicationsRoutes(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	app := openApp(t, dbtest.New(t))
	own := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusTeapot) })
	muxWith := func(patterns ...string) *http.ServeMux {
		mux := http.NewServeMux()
		for _, pattern := range patterns {
			mux.Handle(pattern, own)
		}
		app.Mount(mux)
		return mux
	}
	respond := func(mux *http.ServeMux, request string) string {
		method, path, _ := strings.Cut(request, " ")
		response := httptest.NewRecorder()
		mux.ServeHTTP(response, httptest.NewRequestWithContext(t.Context(), method, path, nil))
		return http.StatusText(response.Code) + " " + response.Header().Get("Content-Type")
	}

	alone := muxWith()
	for _, patterns := range [][]string{
		{"/"},
		{"/me/profile"},
		{"GET /"},
		{"GET /", "GET /me/profile"},
		{"GET /{path...}", "POST /", "OPTIONS /"},
		{"/{owner}/{project}"},
		{"/{owner}/{project}", "/{owner}/{project}/{tab}"},
	} {
		mux := muxWith(patterns...)
		for _, request := range []string{
			"GET /me/inbox.js", "HEAD /me/inbox.js", "GET /me/stream", "PATCH /me/timing", "OPTIONS /me/inbox", "POST /me/page/link",
			"GET /unsubscribe/token", "POST /unsubscribe/token", "GET /unsubscribe/token/", "POST /me/page/link/",
		} {
			require.Equal(t, respond(alone, request), respond(mux, request), "%s beside %s", request, patterns)
		}
	}

	require.Contains(t, respond(muxWith("/me/profile"), "POST /me/profile"), "teapot")
	require.Contains(t, respond(muxWith("GET /", "GET /me/profile"), "GET /me/profile"), "teapot")
	require.Contains(t, respond(muxWith("GET /"), "GET /about"), "teapot")
	require.Equal(t, respond(alone, "DELETE /me/other"), respond(muxWith("/"), "DELETE /me/other"))
	require.Panics(t, func() { muxWith("/unsubscribe/") }, "the application's own links must not be taken over")
	require.Panics(t, func() { muxWith("GET /", "POST /unsubscribe/") })
}

func TestOpenDeclaresAPolicyAlone(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	app := openApp(t, db, func(s *users.Setup, _ *users.Declaration) {
		s.Categories["receipt"] = users.Declaration{Policy: &notifyq.Policy{Essential: true}}
	})

	policy, err := app.Queue.Policies().Get(t.Context(), "receipt")
	require.NoError(t, err)
	require.True(t, policy.Essential)

	categories, err := app.Users.Categories(t.Context())
	require.NoError(t, err)
	require.NotContains(t, categories, "receipt")
}

func TestOpenWarnsOfUnsubscribeLinksWithoutHTTPS(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	for url, warns := range map[string]bool{"https://example.com": false, "http://example.com": true, "http://127.0.0.1:8080": true} {
		var log strings.Builder
		openApp(t, db, func(s *users.Setup, _ *users.Declaration) {
			s.Config.URL = url
			s.Client.Logger = slog.New(slog.NewTextHandler(&log, nil))
		})
		require.Equal(t, warns, strings.Contains(log.String(), "does not begin with https://"), url)
	}
}
