package notifyq

import (
	"bufio"
	"context"
	"database/sql"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"reflect"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/intake/fingerprint"
	"github.com/notifyq/notifyq/internal/relay"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/wire/httpclient"
)

// FuzzNotification checks that accepted input is within the documented bounds and has a stable fingerprint, and that a
// rejection names the field without quoting the input.
func FuzzNotification(f *testing.F) {
	f.Add("order-1", "ann@example.test", "EMAIL", "acme", []byte(`{"subject":"hi"}`))
	f.Add("k\x00", "ann\r\nBcc: eve@example.test", "EMAIL", "", []byte(`{"a":1,"a":2}`))
	f.Add("\u202ek", " ", "1", "\xff", []byte(`{"\ud800":1}`))
	f.Add(strings.Repeat("k", MaxIdempotencyKeyBytes+1), "r", "E-M.A_1", "t", []byte("[]"))
	f.Fuzz(func(t *testing.T, key, recipient, channel, tenant string, payload []byte) {
		n := Notification{
			IdempotencyKey: key, Recipient: recipient, Channel: Channel(channel), Tenant: tenant, Payload: payload,
			Priority: PriorityNormal, MaxAttempts: 1, OnAmbiguous: AmbiguousRetry,
		}
		err := n.check(MaxPayloadBytes)
		if err != nil {
			var refused *InvalidError
			require.True(t, errors.As(err, &refused), "%v", err)
			require.NotEmpty(t, refused.Field)
			require.NotEmpty(t, refused.Rule)
			for _, given := range []string{key, recipient, tenant, string(payload)} {
				if len(given) > 40 { // shorter input may match the error's own text
					require.NotContains(t, err.Error(), given)
				}
			}
			return
		}
		for text, most := range map[string]int{key: MaxIdempotencyKeyBytes, recipient: MaxRecipientBytes, channel: MaxChannelBytes} {
			require.NotEmpty(t, strings.TrimSpace(text))
			require.LessOrEqual(t, len(text), most)
		}
		for _, text := range []string{key, recipient, channel, tenant} {
			require.True(t, utf8.ValidString(text))
			require.False(t, strings.ContainsAny(text, "\x00\r\n\u2028\u2029\u202e"))
		}
		job := store.NewJob{Channel: channel, Recipient: recipient, Payload: payload, Priority: 2, MaxAttempts: 1}
		first := fingerprint.Of(&job)
		require.NoError(t, n.check(MaxPayloadBytes))
		require.Equal(t, first, fingerprint.Of(&job))
	})
}

func TestJSONLinesWritesToAPipe(t *testing.T) {
	t.Parallel()
	r, w, err := os.Pipe()
	require.NoError(t, err)
	defer r.Close()
	type syncer interface {
		io.Writer
		Sync() error
	}
	for _, to := range []io.Writer{w, struct{ syncer }{w}, bufio.NewWriter(w)} {
		require.NoError(t, JSONLines(to)(t.Context(), nil, make([]ArchivedJob, 1)))
	}
	require.NoError(t, w.Close())
	lines, err := io.ReadAll(r)
	require.NoError(t, err)
	require.Equal(t, 3, strings.Count(string(lines), "\n"))
	require.Error(t, JSONLines(w)(t.Context(), nil, make([]ArchivedJob, 1)))
}

type unsyncable struct {
	io.Writer
	err error
}

func (w unsyncable) Sync() error { return &os.PathError{Op: "sync", Err: w.err} }

func TestJSONLinesAcceptsThePipesAndTerminalsOfMacOS(t *testing.T) {
	t.Parallel()
	write := func(syncErr error) error {
		return JSONLines(unsyncable{io.Discard, syncErr})(t.Context(), nil, make([]ArchivedJob, 1))
	}
	require.NoError(t, write(syscall.EBADF))
	require.NoError(t, write(syscall.ENOTTY))
	require.ErrorIs(t, write(syscall.EIO), syscall.EIO)
}

// passer is an outside LISTEN session.
type passer struct {
	t      *testing.T
	db     *dbtest.DB
	conn   *pgx.Conn
	client *Client
}

func newPasser(t *testing.T) *passer {
	t.Helper()
	return passerOn(t, dbtest.New(t))
}

func passerOn(t *testing.T, db *dbtest.DB) *passer {
	t.Helper()
	p := &passer{t: t, db: db}
	var err error
	p.client, err = NewClient(p.db.Pool, dbtest.WithMargins(ClientConfig{Schema: p.db.Schema}))
	require.NoError(t, err)
	p.conn, err = pgx.Connect(t.Context(), p.db.URL)
	require.NoError(t, err)
	t.Cleanup(func() { _ = p.conn.Close(context.WithoutCancel(t.Context())) })
	_, err = p.conn.Exec(t.Context(), `listen notifyq; listen notifyq_events`)
	require.NoError(t, err)
	return p
}

// notified returns the wake-ups that the client has sent since the last call.
func (p *passer) notified() (kinds []string) {
	p.t.Helper()
	p.client.base().JobWakers.Others.Wait()
	p.client.base().RelayWakers.Others.Wait()
	_, err := p.db.Pool.Exec(p.t.Context(), `select pg_notify('notifyq', $1)`, p.db.Schema+" fence")
	require.NoError(p.t, err)
	ctx, cancel := context.WithTimeout(p.t.Context(), 20*time.Second)
	defer cancel()
	for {
		n, err := p.conn.WaitForNotification(ctx)
		require.NoError(p.t, err)
		switch kind, ours := strings.CutPrefix(n.Payload, p.db.Schema+" "); {
		case ours && kind == "fence":
			return kinds
		case ours:
			kinds = append(kinds, kind)
		}
	}
}

func email(key string) Notification {
	return Notification{IdempotencyKey: key, Recipient: "u@example.test", Channel: ChannelEmail, Payload: []byte(`{}`)}
}

// Only changes that make jobs or events due send a wake-up, and only after they commit.
func TestClientWakesOtherProcessesWhenWorkIsDue(t *testing.T) {
	t.Parallel()
	p := newPasser(t)
	c, ctx := p.client, t.Context()
	later := email("later")
	later.Delay = time.Hour
	var id uuid.UUID
	park := func() (event uuid.UUID, err error) {
		err = p.db.Pool.QueryRow(ctx, fmt.Sprintf(`select %s.publish('t', 'x')`, p.db.Schema)).Scan(&event) // PublishTx would wake
		if err == nil {
			_, err = p.db.Pool.Exec(ctx, fmt.Sprintf(
				`update %s.outbox_events set parked_at = now(), parked_reason = 'exhausted', failure_count = 1 where id = $1`, p.db.Schema), event)
		}
		return event, err
	}
	kill := func() error {
		_, err := p.db.Pool.Exec(ctx, fmt.Sprintf(`with gone as (delete from %[1]s.notification_queue where id = $1 returning *)
			insert into %[1]s.notification_outcomes (id, tenant, status, finished_at, attempt_count, max_attempts, reason)
			select id, tenant, 4, now(), 0, max_attempts, 'exhausted' from gone`, p.db.Schema), id)
		return err
	}
	for _, step := range []struct {
		name string
		want []string
		do   func() error
	}{
		{"due now", []string{"jobs"}, func() error { s, err := c.Schedule(ctx, email("now")); id = s.ID; return err }},
		{"a replay", nil, func() error { _, err := c.Schedule(ctx, email("now")); return err }},
		{"due later", nil, func() error { _, err := c.Schedule(ctx, later); return err }},
		{"many", []string{"jobs"}, func() error { _, err := c.ScheduleMany(ctx, []Notification{later, email("many")}); return err }},
		{"due later in a caller's transaction", nil, func() error {
			later.IdempotencyKey = "tx"
			return pgx.BeginFunc(ctx, p.db.Pool, func(tx pgx.Tx) error { _, err := c.ScheduleTx(ctx, tx, later); return err })
		}},
		{"a resumption", []string{"jobs"}, func() error { return c.ResumeChannel(ctx, ChannelEmail, Operation{}) }},
		{"a redrive", []string{"jobs"}, func() error {
			if err := kill(); err != nil {
				return err
			}
			_, err := c.Redrive(ctx, id, Operation{})
			return err
		}},
		{"a bulk redrive of nothing", nil, func() error { _, err := c.RedriveMany(ctx, RedriveParams{}); return err }},
		{"a redrive of an event", []string{"events"}, func() error {
			event, err := park()
			if err != nil {
				return err
			}
			return c.RedriveEvent(ctx, event, Operation{})
		}},
		{"a bulk redrive of events", []string{"events"}, func() error {
			if _, err := park(); err != nil {
				return err
			}
			_, err := c.RedriveEvents(ctx, RedriveEventsParams{})
			return err
		}},
		{"a cancellation", nil, func() error { _, err := c.Cancel(ctx, id, Operation{}); return err }},
		{"reading", nil, func() error { _, err := c.Stats(ctx); return err }},
		{"Wake", []string{"events", "jobs"}, func() error { c.ForTenant("acme").Wake(); return nil }},
	} {
		require.NoError(t, step.do(), step.name)
		require.ElementsMatch(t, step.want, p.notified(), step.name)
	}
	require.ErrorIs(t, c.ForTenant("\x00").WakeTx(ctx, nil), ErrInvalid)
}

func TestManyCallsShareANotification(t *testing.T) {
	t.Parallel()
	p := newPasser(t)
	began := time.Now()
	var calls sync.WaitGroup
	for i := range 500 {
		calls.Go(func() {
			if _, err := p.client.Schedule(t.Context(), email(fmt.Sprint(i))); err != nil {
				t.Error(err)
			}
		})
	}
	calls.Wait()
	p.client.base().JobWakers.Others.Wait()
	most := int(time.Since(began)/(10*time.Millisecond)) + 1
	notified := len(p.notified())
	t.Logf("%d notifications of 500 calls", notified)
	require.Positive(t, notified)
	require.LessOrEqual(t, notified, most)
}

// Wake-ups work regardless of the pooler's query mode and the role's transaction defaults.
func TestWakeUpWorksInEveryModeAndForEveryRole(t *testing.T) {
	t.Parallel()
	type change = func(cfg *pgxpool.Config)
	changes := map[string]change{
		"strict role": func(cfg *pgxpool.Config) {
			for _, name := range []string{"default_transaction_read_only", "default_transaction_deferrable"} {
				cfg.ConnConfig.RuntimeParams[name] = "on"
			}
			cfg.ConnConfig.RuntimeParams["default_transaction_isolation"] = "serializable"
		},
	}
	for _, mode := range []pgx.QueryExecMode{
		pgx.QueryExecModeCacheStatement, pgx.QueryExecModeCacheDescribe, pgx.QueryExecModeDescribeExec,
		pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol,
	} {
		changes[mode.String()] = func(cfg *pgxpool.Config) { cfg.ConnConfig.DefaultQueryExecMode = mode }
	}
	for name, change := range changes {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := newPasser(t)
			cfg := p.db.Pool.Config()
			change(cfg)
			pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
			require.NoError(t, err)
			t.Cleanup(pool.Close)
			p.client, err = NewClient(pool, dbtest.WithMargins(ClientConfig{Schema: p.db.Schema}))
			require.NoError(t, err)
			p.client.Wake()
			require.ElementsMatch(t, []string{"jobs", "events"}, p.notified())
			require.NoError(t, pgx.BeginFunc(t.Context(), pool, func(tx pgx.Tx) error { return p.client.WakeTx(t.Context(), tx) }))
			require.ElementsMatch(t, []string{"jobs", "events"}, p.notified())
		})
	}
}

// NOTIFY holds its lock until the commit completes, so waiting for a standby would block every other NOTIFY on the
// server.
func TestWakeUpDoesNotWaitForStandby(t *testing.T) {
	t.Parallel()
	server := dbtest.NewServer(t)
	p := passerOn(t, server.New(t))
	p.client.Wake()
	require.ElementsMatch(t, []string{"jobs", "events"}, p.notified())
	_, err := p.db.Pool.Exec(t.Context(), `alter system set synchronous_standby_names = 'away'`)
	require.NoError(t, err)
	_, err = p.db.Pool.Exec(t.Context(), `select pg_reload_conf()`)
	require.NoError(t, err)
	require.Eventually(t, func() bool { // a commit does wait
		ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
		defer cancel()
		_, err := p.db.Pool.Exec(ctx, `select lo_create(0)`)
		return err != nil
	}, 20*time.Second, time.Millisecond)
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	require.NoError(t, p.client.base().Store.Notify(ctx, p.db.Pool, store.KindJobs))
	require.Equal(t, []string{"jobs"}, p.notified())
}

// Only calls that make jobs due wake the workers that share the client, and only after the commit.
func TestClientWakesWorkersForDueJobs(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	c, err := NewClient(db.Pool, dbtest.WithMargins(ClientConfig{Schema: db.Schema}))
	require.NoError(t, err)
	acme := c.ForTenant("acme")
	woken := 0
	remove := c.base().JobWakers.Add(func() { woken++ })
	ctx := t.Context()
	n := func(key string, delay time.Duration) Notification {
		return Notification{IdempotencyKey: key, Recipient: "u@example.test", Channel: ChannelEmail, Payload: []byte(`{}`), Delay: delay}
	}
	kill := func() {
		_, err := db.Pool.Exec(ctx, fmt.Sprintf(`with gone as (delete from %[1]s.notification_queue where redrive_count = 0 returning *)
			insert into %[1]s.notification_outcomes (id, tenant, status, finished_at, attempt_count, max_attempts, reason)
			select id, tenant, 4, now(), 0, max_attempts, 'exhausted' from gone`, db.Schema))
		require.NoError(t, err)
	}
	var id uuid.UUID
	for _, step := range []struct {
		name string
		want int
		do   func() error
	}{
		{"due now", 1, func() error {
			scheduled, err := c.Schedule(ctx, n("now", 0))
			id = scheduled.ID
			return err
		}},
		{"a replay", 0, func() error { _, err := c.Schedule(ctx, n("now", 0)); return err }},
		{"due later", 0, func() error { _, err := c.Schedule(ctx, n("later", time.Hour)); return err }},
		{"some due now", 1, func() error {
			_, err := c.ScheduleMany(ctx, []Notification{n("later 2", time.Hour), n("now 2", 0)})
			return err
		}},
		{"due later in a caller's transaction", 0, func() error {
			return pgx.BeginFunc(ctx, db.Pool, func(tx pgx.Tx) error { _, err := c.ScheduleTx(ctx, tx, n("tx", time.Hour)); return err })
		}},
		{"Wake", 1, func() error { c.Wake(); return nil }},
		{"Wake of a tenant's client", 1, func() error { acme.Wake(); return nil }},
		{"a pause", 0, func() error { return c.PauseChannel(ctx, ChannelEmail, Operation{}) }},
		{"a resumption", 1, func() error { return c.ResumeChannel(ctx, ChannelEmail, Operation{}) }},
		{"a redrive", 1, func() error { kill(); _, err := c.Redrive(ctx, id, Operation{}); return err }},
		{"a bulk redrive", 1, func() error { _, err := c.RedriveMany(ctx, RedriveParams{}); return err }},
		{"a bulk redrive of nothing", 0, func() error { _, err := c.RedriveMany(ctx, RedriveParams{}); return err }},
		{"reading", 0, func() error { _, err := c.Stats(ctx); return err }},
		{"no worker", 0, func() error { remove(); c.Wake(); return nil }},
	} {
		woken = 0
		require.NoError(t, step.do(), step.name)
		require.Equal(t, step.want, woken, step.name)
	}
}

// clientMethods visits each method of c and of its handles that takes a context, so that new methods are covered too.
func clientMethods(t *testing.T, c *Client, pgxTx pgx.Tx, sqlTx SQLTx, each func(name string, takesTx bool, call func() error)) {
	valid := map[reflect.Type]reflect.Value{
		reflect.TypeFor[context.Context]():   reflect.ValueOf(t.Context()),
		reflect.TypeFor[pgx.Tx]():            reflect.ValueOf(&pgxTx).Elem(),
		reflect.TypeFor[SQLTx]():             reflect.ValueOf(&sqlTx).Elem(),
		reflect.TypeFor[string]():            reflect.ValueOf("name"),
		reflect.TypeFor[Event]():             reflect.ValueOf(Event{Topic: "order.placed", Body: []byte("{}")}),
		reflect.TypeFor[WebhookEvent]():      reflect.ValueOf(WebhookEvent{Topic: "order.placed", Data: []byte("{}")}),
		reflect.TypeFor[Suppression]():       reflect.ValueOf(Suppression{Channel: ChannelEmail, Address: "ann@example.com"}),
		reflect.TypeFor[SuppressionFilter](): reflect.ValueOf(SuppressionFilter{Address: "ann@example.com"}),
	}
	receivers := []reflect.Value{reflect.ValueOf(c), reflect.ValueOf(c.Group("campaign"))}
	for method, value := range reflect.ValueOf(c).Methods() {
		if method.Type.NumIn() == 1 && method.Type.NumOut() == 1 { // a handle such as Policies
			receivers = append(receivers, value.Call(nil)[0])
		}
	}
	for _, receiver := range receivers {
		for method, value := range receiver.Methods() {
			var args []reflect.Value
			takesTx := false
			for in := range value.Type().Ins() {
				arg, ok := valid[in]
				if !ok {
					arg = reflect.Zero(in)
				}
				args, takesTx = append(args, arg), takesTx || in == reflect.TypeFor[pgx.Tx]() || in == reflect.TypeFor[SQLTx]()
			}
			if len(args) == 0 || value.Type().In(0) != reflect.TypeFor[context.Context]() || method.Name == "WithWarnings" { // it cannot fail
				continue
			}
			each(receiver.Type().String()+"."+method.Name, takesTx, func() error {
				call := value.Call
				if value.Type().IsVariadic() {
					call = value.CallSlice
				}
				results := call(args)
				err, _ := results[len(results)-1].Interface().(error)
				return err
			})
		}
	}
}

// offlineClient fails every database call with an error other than ErrInvalid.
func offlineClient(t *testing.T) *Client {
	pool, err := pgxpool.New(t.Context(), "host="+t.TempDir())
	require.NoError(t, err)
	pool.Close()

	webhooks := &TenantWebhooks{
		EncryptionKeys: []string{base64.StdEncoding.EncodeToString(make([]byte, 32))},
		Sender:         unusedSender{},
		Topics:         []string{"order.placed"},
	}
	c, err := NewClient(pool, dbtest.WithMargins(ClientConfig{TenantWebhooks: webhooks}))
	require.NoError(t, err)
	return c
}

type unusedSender struct{ WebhookSender }

func TestEveryMethodRejectsANilTransaction(t *testing.T) {
	t.Parallel()
	checked := 0
	check := func(name string, takesTx bool, call func() error) {
		if takesTx {
			checked++
			require.Equal(t, &InvalidError{Field: "tx", Rule: "must not be nil"}, call(), name)
		}
	}
	clientMethods(t, offlineClient(t), nil, nil, check)
	clientMethods(t, offlineClient(t), (*pgxpool.Tx)(nil), (*sql.Tx)(nil), check)
	require.GreaterOrEqual(t, checked, 2*26)
}

func TestEveryMethodRejectsAnInvalidTenant(t *testing.T) {
	t.Parallel()
	checked := 0
	c := offlineClient(t).ForTenant("acme").ForTenant("other")
	clientMethods(t, c, nil, nil, func(name string, _ bool, call func() error) {
		checked++
		assert.ErrorIs(t, call(), ErrInvalid, name)
	})
	require.Greater(t, checked, 90)
}

func TestOnlyTheApplicationsPrepareHookSeesEveryJob(t *testing.T) {
	t.Parallel()
	// attach does what users.Client.Attach does.
	attach := func(cfg *WorkerConfig) {
		users := &core.UserStages[Client, Target, Delivery]{NeedsPrepare: func(*store.Claimed) bool { return false }}
		core.Of(cfg).Users = users
	}
	setHook := func(cfg *WorkerConfig) { cfg.Prepare = func(context.Context, *Delivery) error { return nil } }
	seesEveryJob := func(steps ...func(*WorkerConfig)) bool {
		var cfg WorkerConfig
		for _, step := range steps {
			step(&cfg)
		}
		cfg, err := cfg.withDefaults()
		require.NoError(t, err)
		require.True(t, cfg.hasPrepareHook())
		return cfg.needsPrepare() == nil
	}
	require.False(t, seesEveryJob(attach))
	require.True(t, seesEveryJob(setHook, attach))
	require.True(t, seesEveryJob(attach, setHook))
}

func TestWorkersAndRelaysInheritTheMarginsOfTheirClient(t *testing.T) {
	t.Parallel()
	pool, err := pgxpool.New(t.Context(), "postgres://127.0.0.1:1/unused")
	require.NoError(t, err)
	defer pool.Close()

	var cfg ClientConfig
	timing.SetMargins(&cfg, timing.Margins{Timeout: time.Minute})
	client, err := NewClient(pool, cfg)
	require.NoError(t, err)

	publisher := PublisherFunc(func(context.Context, Event) error { return nil })
	worker, err := NewWorker(pool, WorkerConfig{Client: client, Publisher: publisher, Relay: RelayConfig{Topics: "*"}})
	require.NoError(t, err)

	require.Equal(t, time.Minute, worker.store.Margin)
	require.Equal(t, time.Minute, worker.engineConfig(pool, nil).Margin)
	require.Equal(t, time.Minute, worker.relay.engineConfig(pool).Margin)
}

func TestBlockedAddressIsLoggedOnceWithItsSetting(t *testing.T) {
	t.Parallel()
	blocked := NotSent(fmt.Errorf("http://canary.example: %w", httpclient.ErrAddress))
	for name, c := range map[string]struct {
		err      error
		warnings int
	}{
		"the operator's webhook": {err: blocked, warnings: 1},
		"another failure":        {err: NotSent(context.DeadlineExceeded)},
	} {
		var logged strings.Builder
		r := &Relay{
			cfg: RelayConfig{Publisher: PublisherFunc(func(context.Context, Event) error { return c.err })},
			log: slog.New(slog.NewTextHandler(&logged, nil)),
		}

		for range 3 {
			require.Equal(t, relay.NotSent, r.publish(t.Context(), &relay.Event{}).Class, name)
		}

		require.Equal(t, c.warnings, strings.Count(logged.String(), "WEBHOOK_ALLOW_CIDRS"), name)
		require.NotContains(t, logged.String(), "canary", name)
	}
}
