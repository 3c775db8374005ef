package users_test

import (
	"cmp"
	"context"
	"encoding/json"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/engine/testmode"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/notifyqtest"
	"github.com/notifyq/notifyq/templates"
	"github.com/notifyq/notifyq/users"
)

func TestMain(m *testing.M) {
	dbtest.ExcludeOnCitus(map[string][]string{
		"transaction settings do not reach the nodes": {
			"TestStreamsUseTheirOwnContextsUnderRowLevelSecurity",
			"TestRelatedNoticesWaitInABulkTransaction",
		},
		"a distributed table cannot have a trigger": {
			"TestRequestThatExpiresWhileItIsAppliedKeepsItsItem",
			"TestStopCancelsTheJobOfARequestThatAWorkerIsApplying",
		},
		"a node takes its snapshot when the transaction first reaches it": {
			"TestRetractAndNotifyTakeTurns",
			"TestRetractForUserAndNotifyTakeTurns",
		},
	})
	dbtest.ExtendTimeouts()
	dbtest.Main(m)
}

const (
	email, sms, push = notifyq.ChannelEmail, notifyq.ChannelSMS, notifyq.ChannelPush

	patience = time.Minute
)

const endpoint = "https://push.example/1"

var subscription = json.RawMessage(`{"endpoint":"` + endpoint + `","keys":{"p256dh":"key","auth":"secret"}}`)

var op = notifyq.Operation{Actor: "test"}

// An app is a users client with a schema, a fake provider and the template "news", which shows the variable "text".
type app struct {
	*users.Client
	t         *testing.T
	db        *dbtest.DB
	pool      *pgxpool.Pool
	queue     *notifyq.Client
	provider  *notifyqtest.Provider
	templates *templates.Set
	worker    notifyq.WorkerConfig
	seen      int // deliveries that run has returned
}

// newApp declares the category "news" with the given channels.
func newApp(t *testing.T, via ...users.Via) *app {
	t.Helper()
	db := dbtest.New(t)
	return newAppOn(t, db, db.Pool, via...)
}

func newAppOn(t *testing.T, db *dbtest.DB, pool *pgxpool.Pool, via ...users.Via) *app {
	t.Helper()
	const text, title = `{{range .Items}}[{{.Data.text}}]{{end}}`, `{{define "title"}}For {{.User.Name}}{{end}}`
	quiet := slog.New(slog.DiscardHandler)
	set, err := templates.New(templates.Config{Logger: quiet, FS: fstest.MapFS{
		"news/email.tmpl":    {Data: []byte(`{{define "subject"}}For {{.User.Name}}{{end}}{{define "text"}}` + text + `{{end}}`)},
		"news/email.de.tmpl": {Data: []byte(`{{define "subject"}}Hallo {{.User.Name}}{{end}}{{define "text"}}` + text + `{{end}}`)},
		"news/push.tmpl":     {Data: []byte(title + `{{define "body"}}` + text + `{{end}}`)},
		"news/inbox.tmpl":    {Data: []byte(title + `{{define "body"}}{{.Data.text}}{{end}}`)},
		"news/sms.tmpl":      {Data: []byte(text)},
	}})
	require.NoError(t, err)
	a := &app{t: t, db: db, pool: pool, provider: &notifyqtest.Provider{}, templates: set}
	a.queue, err = notifyq.NewClient(pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: db.Schema, Logger: quiet, ReportEvents: true}))
	require.NoError(t, err)
	a.Client, err = users.New(pool, a.queue, users.Config{Templates: set, URL: "https://example.com"})
	require.NoError(t, err)
	a.worker = notifyq.WorkerConfig{
		Schema: db.Schema, RecordEvents: true, Providers: map[notifyq.Channel]notifyq.ProviderConfig{},
	}
	for _, channel := range []notifyq.Channel{email, sms, push, "PUSH.web"} {
		a.worker.Providers[channel] = notifyq.ProviderConfig{Provider: a.provider}
	}
	testmode.Set(&a.worker, testmode.Options{KeepPrefetched: true}) // a stall of the machine must not change the order
	a.Attach(&a.worker)
	if len(via) > 0 {
		require.NoError(t, a.SetCategory(t.Context(), "news", users.Category{Via: via}))
	}
	return a
}

// person returns a user with an email address, or a phone number if the address starts with a plus.
func person(id string, addresses ...string) users.User {
	u := users.User{ID: id, Name: strings.ToUpper(id), Addresses: map[notifyq.Channel]string{}}
	for _, address := range addresses {
		if address[0] == '+' {
			u.Addresses[sms] = address
		} else {
			u.Addresses[email] = address
		}
	}
	return u
}

// news returns a notice whose text is its key.
func news(key string, to ...string) users.Notice {
	data, _ := json.Marshal(map[string]string{"text": key})
	return users.Notice{Key: key, Category: "news", To: to, Data: data}
}

func (a *app) put(all ...users.User) {
	a.t.Helper()
	require.NoError(a.t, a.Put(a.t.Context(), all...))
}

func (a *app) addDevice(id, token string) {
	a.t.Helper()
	require.NoError(a.t, a.AddDevice(a.t.Context(), id, users.Device{Channel: push, Token: token}))
}

func (a *app) notify(n users.Notice) users.Result {
	a.t.Helper()
	result, err := a.Notify(a.t.Context(), n)
	require.NoError(a.t, err)
	return result
}

func (a *app) prefer(id string, channel notifyq.Channel, enabled bool) {
	a.t.Helper()
	_, err := a.SetPreferences(a.t.Context(), id, users.Preference{Category: "news", Channel: channel, Enabled: enabled})
	require.NoError(a.t, err)
}

// tenant returns the same app for a tenant.
func (a *app) tenant(name string) *app {
	scoped := *a
	scoped.Client, scoped.queue = a.ForTenant(name), a.queue.ForTenant(name)
	return &scoped
}

// run lets time pass and sends what is due. It returns the new calls, sorted, as "recipient [text]".
func (a *app) run(after time.Duration) (calls []string) {
	a.t.Helper()
	ctx, cancel := context.WithTimeout(a.t.Context(), patience)
	defer cancel()
	if after > 0 {
		require.NoError(a.t, notifyqtest.Advance(ctx, a.db.Pool, a.db.Schema, after))
	}

	cfg := a.worker
	if a.pool == a.db.Pool { // a test with another pool may be about the settings that the worker's sessions inherit
		testmode.AlwaysSharePool(&cfg)
	}
	require.NoError(a.t, notifyqtest.RunDue(ctx, a.pool, cfg))

	for _, d := range a.provider.Deliveries()[a.seen:] {
		var m struct{ Text, Body string }
		require.NoError(a.t, json.Unmarshal(d.Payload, &m))
		calls, a.seen = append(calls, d.Recipient+" "+cmp.Or(m.Text, m.Body)), a.seen+1
	}
	slices.Sort(calls)
	return calls
}

func (a *app) job(id uuid.UUID) notifyq.Job {
	a.t.Helper()
	job, err := a.queue.Get(a.t.Context(), id)
	require.NoError(a.t, err)
	return job
}

// count counts the rows of a table, whose name may be followed by a condition.
func (a *app) count(table string) (n int) {
	a.t.Helper()
	require.NoError(a.t, a.db.Pool.QueryRow(a.t.Context(), "select count(*) from "+a.db.Schema+"."+table).Scan(&n))
	return n
}

func (a *app) begin() pgx.Tx {
	a.t.Helper()
	tx, err := a.pool.Begin(a.t.Context())
	require.NoError(a.t, err)
	a.t.Cleanup(func() { _ = tx.Rollback(context.WithoutCancel(a.t.Context())) })
	return tx
}

// awaitLocks returns once n statements in the app's schema wait for a lock.
func (a *app) awaitLocks(n int) {
	a.t.Helper()
	const sql = `select count(*) >= $2 from pg_stat_activity where wait_event_type = 'Lock' and strpos(query, $1) > 0`
	require.Eventually(a.t, func() (waits bool) {
		return a.db.Storage().QueryRow(a.t.Context(), sql, a.db.Schema, n).Scan(&waits) == nil && waits ||
			a.pool.QueryRow(a.t.Context(), sql, a.db.Schema, n).Scan(&waits) == nil && waits // Citus takes advisory locks here
	}, patience, 5*time.Millisecond)
}

// requireInvalid checks that err is a refusal of field.
func requireInvalid(t *testing.T, field string, err error) {
	t.Helper()
	var refusal *notifyq.InvalidError
	require.ErrorAs(t, err, &refusal, field)
	require.Equal(t, field, refusal.Field, refusal.Rule)
}
