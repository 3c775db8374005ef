package forward

import (
	"context"
	"database/sql"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/policy/digest"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
	"github.com/notifyq/notifyq/notifyqtest"
)

const day = 24 * time.Hour

var operator = notifyq.Operation{Actor: "ops"}

// destination is a database that receives requests.
type destination struct {
	t      *testing.T
	db     *dbtest.DB
	client *notifyq.Client
	cfg    Config
}

func newDestination(t *testing.T) *destination {
	t.Helper()
	db := dbtest.New(t)
	client, err := notifyq.NewClient(db.Pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: db.Schema}))
	require.NoError(t, err)
	return &destination{t: t, db: db, client: client, cfg: Config{MaxAge: 7 * day}}
}

// receive passes the requests to a new receiver.
func (d *destination) receive(requests ...notifyq.Event) []error {
	receiver, err := NewReceiver(d.client, d.cfg)
	require.NoError(d.t, err)
	return receiver.Store(d.t.Context(), requests)
}

func (d *destination) store(requests ...notifyq.Event) {
	d.t.Helper()
	require.Equal(d.t, make([]error, len(requests)), d.receive(requests...))
}

func (d *destination) exec(text string) {
	d.t.Helper()
	_, err := d.db.Pool.Exec(d.t.Context(), strings.ReplaceAll(text, "@", d.db.Schema+"."))
	require.NoError(d.t, err)
}

func (d *destination) count(from string) (rows int) {
	d.t.Helper()
	text := "select count(*) from " + strings.ReplaceAll(from, "@", d.db.Schema+".")
	require.NoError(d.t, d.db.Pool.QueryRow(d.t.Context(), text).Scan(&rows))
	return rows
}

func (d *destination) job(tenant, key string) notifyq.Job {
	d.t.Helper()
	job, err := d.client.ForTenant(tenant).GetByKey(d.t.Context(), key)
	require.NoError(d.t, err)
	return job
}

func (d *destination) advance(by time.Duration) {
	d.t.Helper()
	require.NoError(d.t, notifyqtest.Advance(d.t.Context(), d.db.Pool, d.db.Schema, by))
}

func (d *destination) cancel(group notifyq.Group) {
	d.t.Helper()
	_, err := group.Cancel(d.t.Context(), operator)
	require.NoError(d.t, err)
}

func (d *destination) sale() notifyq.Group { return d.client.Group("sale").InTenant("acme") }

// catches reports whether a new request of the group is cancelled on arrival.
func (d *destination) catches(age time.Duration) bool {
	d.t.Helper()
	n := offer(fmt.Sprint("probe-", rand.Uint64()))
	d.store(aged(age, n))
	return d.job(n.Tenant, n.IdempotencyKey).Reason == notifyq.ReasonGroupCancelled
}

func offer(key string) notifyq.Notification {
	return notifyq.Notification{
		IdempotencyKey: key,
		Recipient:      "ann@example.test",
		Channel:        notifyq.ChannelEmail,
		Payload:        []byte(`{"text":"` + key + `"}`),
		Tenant:         "acme",
		Group:          "sale",
	}
}

func aged(age time.Duration, n notifyq.Notification) notifyq.Event {
	return notifyq.Event{Body: encode(request{Notification: n, writtenAt: time.Now().Add(-age)})}
}

func TestCancellationCatchesRequestsBehindAFullBacklog(t *testing.T) {
	t.Parallel()
	d := newDestination(t)
	require.NoError(t, d.client.Limits().Set(t.Context(), "acme", notifyq.TenantLimits{Backlog: 20}, operator))

	var campaign []notifyq.Event
	for i := range 100 {
		campaign = append(campaign, aged(time.Minute, offer(fmt.Sprint(i))))
	}
	require.ErrorIs(t, d.receive(campaign...)[20], notifyq.ErrBacklogFull)

	d.cancel(d.sale())

	// Another group fills the backlog again.
	for i := range 20 {
		n := offer(fmt.Sprint("other-", i))
		n.Group = "other"
		d.store(aged(time.Minute, n))
	}

	for range 2 {
		d.store(campaign...)
		require.Equal(t, 100, d.count("@notification_outcomes where reason = 'group_cancelled'"))
		require.Equal(t, 20, d.count("@notification_queue"))
	}
	require.ErrorIs(t, d.receive(aged(0, offer("later")))[0], notifyq.ErrBacklogFull)
}

func TestOnlyCancellingAWholeGroupCatchesItsRequests(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	byFilter := func(edit func(p *notifyq.CancelParams)) func(d *destination) {
		return func(d *destination) {
			p := notifyq.CancelParams{Filter: notifyq.ListParams{Tenant: "acme", Group: "sale"}}
			edit(&p)
			_, err := d.client.CancelMany(d.t.Context(), p)
			require.NoError(d.t, err)
		}
	}
	inSQLTx := func(end func(*sql.Tx) error) func(d *destination) {
		return func(d *destination) {
			db := stdlib.OpenDBFromPool(d.db.Pool)
			defer db.Close()

			tx, err := db.BeginTx(d.t.Context(), nil)
			require.NoError(d.t, err)
			_, err = d.sale().CancelSQLTx(d.t.Context(), tx, operator)
			require.NoError(d.t, err)
			require.NoError(d.t, end(tx))
		}
	}

	for name, c := range map[string]struct {
		act     func(d *destination)
		catches bool
	}{
		"one tenant":   {func(d *destination) { d.cancel(d.sale()) }, true},
		"all tenants":  {func(d *destination) { d.cancel(d.sale().InAllTenants()) }, true},
		"commit":       {inSQLTx((*sql.Tx).Commit), true},
		"group filter": {byFilter(func(*notifyq.CancelParams) {}), true},
		"last page":    {byFilter(func(p *notifyq.CancelParams) { p.Filter.Limit = 10 }), true},
		"until now":    {byFilter(func(p *notifyq.CancelParams) { p.Filter.Until = time.Now() }), true},
		"then paused": {func(d *destination) {
			d.cancel(d.sale())
			require.NoError(d.t, d.sale().Pause(d.t.Context(), operator))
		}, true},

		"rollback":      {inSQLTx((*sql.Tx).Rollback), false},
		"other tenant":  {func(d *destination) { d.cancel(d.client.Group("sale")) }, false},
		"other group":   {func(d *destination) { d.cancel(d.client.Group("Sale").InAllTenants()) }, false},
		"dry run":       {byFilter(func(p *notifyq.CancelParams) { p.DryRun = true }), false},
		"one channel":   {byFilter(func(p *notifyq.CancelParams) { p.Filter.Channel = notifyq.ChannelSMS }), false},
		"first page":    {byFilter(func(p *notifyq.CancelParams) { p.Filter.Limit = 1 }), false},
		"until earlier": {byFilter(func(p *notifyq.CancelParams) { p.Filter.Until = time.Now().Add(-time.Hour) }), false},
		"pause":         {func(d *destination) { require.NoError(d.t, d.sale().Pause(d.t.Context(), operator)) }, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newDestination(t)
			d.store(aged(0, offer("a")), aged(0, offer("b")), aged(0, offer("c")))

			c.act(d)
			require.Equal(t, c.catches, d.catches(time.Minute))
			require.False(t, d.catches(0))
		})
	}
}

func TestFilterCoversRequestsBeforeItFreesTheBacklog(t *testing.T) {
	t.Parallel()
	d := newDestination(t)
	d.exec(`create function @check() returns trigger language plpgsql as $$
		begin assert exists (select from @groups where cancelled_at is not null); return new; end $$`)
	d.exec(`create trigger noted before insert on @notification_outcomes for each row execute function @check()`)

	for _, limit := range []int{0, 10} {
		d.exec(`delete from @groups`)
		d.store(aged(0, offer(fmt.Sprint(limit))))

		filter := notifyq.ListParams{Tenant: "acme", Group: "sale", Limit: limit}
		done, err := d.client.CancelMany(t.Context(), notifyq.CancelParams{Filter: filter})
		require.NoError(t, err)
		require.Equal(t, 1, done.Count)
	}
}

func TestFilterForAGroupNoticesAWrongTenant(t *testing.T) {
	t.Parallel()
	d := newDestination(t)
	d.store(aged(0, offer("a")))

	ctx, warnings := d.client.WithWarnings(t.Context())
	_, err := d.client.CancelMany(ctx, notifyq.CancelParams{Filter: notifyq.ListParams{Tenant: "acmee", Group: "sale"}})
	require.NoError(t, err)
	require.Contains(t, warnings(), `No job has the tenant "acmee"`)

	require.NoError(t, d.client.Limits().Set(t.Context(), "bolt", notifyq.TenantLimits{Backlog: 1}, operator))
	d.exec(`update @tenant_limits set moved_at = now() where tenant = 'bolt'`)
	_, err = d.client.CancelMany(ctx, notifyq.CancelParams{Filter: notifyq.ListParams{Tenant: "bolt", Group: "sale"}})
	require.ErrorIs(t, err, notifyq.ErrTenantMoved)
	require.Zero(t, d.count("@groups where tenant = 'bolt'"))
}

func TestCancellationCoversRequestsWrittenOverFiveSecondsBefore(t *testing.T) {
	t.Parallel()
	d := newDestination(t)
	early := aged(6*time.Second, offer("early"))
	d.cancel(d.sale().InAllTenants()) // no tenant has a job yet
	d.store(early)
	require.Equal(t, notifyq.StatusCancelled, d.job("acme", "early").Status)

	d.cancel(d.sale())
	d.store(aged(4*time.Second, offer("close")))
	require.Equal(t, notifyq.StatusPending, d.job("acme", "close").Status)

	d.advance(time.Hour)
	require.False(t, d.catches(time.Minute))
	d.cancel(d.sale())
	require.True(t, d.catches(time.Minute), "a later cancellation moves the time")

	older := notifyq.ListParams{Tenant: "acme", Group: "sale", Until: time.Now().Add(-day)}
	_, err := d.client.CancelMany(t.Context(), notifyq.CancelParams{Filter: older})
	require.NoError(t, err)
	require.True(t, d.catches(time.Minute), "the time never moves back")
}

func TestCaughtRequestEndsLikeAnyCancelledJob(t *testing.T) {
	t.Parallel()
	d := newDestination(t)
	d.exec(`insert into @worker_options (name) values ('request_events'), ('record_events')`)
	limits := notifyq.TenantLimits{Caps: notifyq.Caps{ContentBytes: 1}}
	require.NoError(t, d.client.Limits().Set(t.Context(), "acme", limits, operator))
	d.cancel(d.sale())

	primary := offer("primary")
	primary.Fallback = &notifyq.Fallback{Channel: notifyq.ChannelSMS, Recipient: "+14155550123", Payload: primary.Payload}
	item := offer("item")
	item.Digest = &notifyq.Digest{Window: time.Second}
	large := offer("large")
	large.Payload = strictjson.Quote(strings.Repeat("x", 100_000))

	d.store(aged(time.Minute, primary), aged(time.Minute, item), aged(time.Minute, large))
	require.Equal(t, 4, d.count("@notification_outcomes where reason = 'group_cancelled' and attempt_count = 0"))
	require.Equal(t, 4, d.count("@finished_jobs"), "for the request events")
	require.Zero(t, d.count("@notification_queue")+d.count("@outbox_events")+d.count("@tenant_usage_log"))

	d.exec(`update @tenant_limits set moved_at = now(), backlog = 1 where tenant = 'acme'`)
	require.ErrorIs(t, d.receive(aged(time.Minute, offer("moved")))[0], notifyq.ErrTenantMoved)
}

// holdAt makes a receiver's transaction stop in a trigger on its jobs until release is called. It returns once one has stopped.
func (d *destination) holdAt(timing string, arrival notifyq.Event) (release func() error) {
	d.t.Helper()
	ctx := d.t.Context()
	d.exec(`create function @hold() returns trigger language plpgsql set lock_timeout = 0 as $$
		begin perform pg_advisory_xact_lock(1); return null; end $$`)
	d.exec(`create constraint trigger hold after insert on @notifications ` + timing + ` for each row execute function @hold()`)

	gate, err := d.db.Pool.Begin(ctx)
	require.NoError(d.t, err)
	d.t.Cleanup(func() { _ = gate.Rollback(context.WithoutCancel(ctx)) })
	_, err = gate.Exec(ctx, `select pg_advisory_xact_lock(1)`)
	require.NoError(d.t, err)

	stored := make(chan error, 1)
	go func() { stored <- d.receive(arrival)[0] }()
	d.await(func() bool { return d.waiting() == 1 })

	return func() error {
		require.NoError(d.t, gate.Rollback(ctx))
		return <-stored
	}
}

func (d *destination) waiting() int {
	return d.count(`pg_stat_activity where datname = current_database() and wait_event_type = 'Lock'`)
}

func (d *destination) await(condition func() bool) {
	d.t.Helper()
	require.Eventually(d.t, condition, time.Minute, 5*time.Millisecond)
}

func TestCancellationThatRacesWithAnArrivalCatchesIt(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	for _, timing := range []string{"not deferrable", "initially deferred"} { // after the insert, or in the commit
		for _, allTenants := range []bool{false, true} {
			t.Run(fmt.Sprint(timing, " ", allTenants), func(t *testing.T) {
				t.Parallel()
				d := newDestination(t)
				group := d.sale()
				if allTenants {
					group = group.InAllTenants()
				}

				release := d.holdAt(timing, aged(time.Minute, offer("a")))
				cancelled := make(chan error, 1)
				go func() {
					_, err := group.Cancel(t.Context(), operator)
					cancelled <- err
				}()
				d.await(func() bool { return len(cancelled) == 1 || d.waiting() == 2 })

				require.NoError(t, release())
				require.NoError(t, <-cancelled)
				require.Equal(t, notifyq.ReasonGroupCancelled, d.job("acme", "a").Reason)
			})
		}
	}
}

func TestRequestWaitsForAnUncommittedCancellation(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	d := newDestination(t)
	other := offer("other")
	other.Group = "other"
	requests := []notifyq.Event{aged(time.Minute, offer("a")), aged(time.Minute, other)}

	require.NoError(t, pgx.BeginFunc(t.Context(), d.db.Pool, func(tx pgx.Tx) error {
		_, err := d.sale().CancelTx(t.Context(), tx, operator)
		require.NoError(t, err)

		results := d.receive(requests...)
		require.Error(t, results[0])
		require.False(t, notifyq.IsPermanent(results[0]))
		return results[1]
	}))

	d.store(requests...)
	require.Equal(t, notifyq.ReasonGroupCancelled, d.job("acme", "a").Reason)
}

func TestGroupKeepsItsCancellationWhileRequestsCanArrive(t *testing.T) {
	t.Parallel()
	d := newDestination(t)
	pruneAfter := func(days int) {
		d.advance(time.Duration(days) * day)
		_, err := core.Of(d.client).Store.PruneGroups(t.Context(), d.db.Pool, 10)
		require.NoError(t, err)
	}

	d.cancel(d.sale())
	pruneAfter(6)
	require.True(t, d.catches(6*day+time.Minute), "although no receiver had run")
	pruneAfter(2)
	require.Zero(t, d.count("@groups"))

	d.cfg.MaxAge = 30 * day
	require.False(t, d.catches(0))
	d.cancel(d.sale().InAllTenants())
	pruneAfter(29)
	require.True(t, d.catches(29*day+time.Minute))
	pruneAfter(2)
	require.Zero(t, d.count("@groups"))
}

// digest returns the texts of the items in the only digest that is sent.
func (d *destination) digest() (texts []string) {
	d.t.Helper()
	deliveries := make(chan notifyq.Delivery, 10)
	provider := notifyq.ProviderFunc(func(_ context.Context, delivery notifyq.Delivery) (notifyq.Receipt, error) {
		deliveries <- delivery
		return notifyq.Receipt{}, nil
	})
	cfg := notifyq.WorkerConfig{
		Schema:    d.db.Schema,
		Providers: map[notifyq.Channel]notifyq.ProviderConfig{notifyq.ChannelEmail: {Provider: provider}},
	}
	require.NoError(d.t, notifyqtest.RunDue(d.t.Context(), d.db.Pool, dbtest.WithMargins(cfg)))
	require.Len(d.t, deliveries, 1)

	list := strictjson.Member(strictjson.Member((<-deliveries).Payload, "digest"), "items")
	for _, item := range strictjson.Elements(list) {
		text := strictjson.Member(strictjson.Member(item, "payload"), "text")
		texts = append(texts, string(strictjson.Unquote(text)))
	}
	return texts
}

func comment(key string) notifyq.Notification {
	n := offer(key)
	n.Digest = &notifyq.Digest{Window: time.Hour}
	return n
}

func TestDigestListsRequestsInTheOrderOfWriting(t *testing.T) {
	t.Parallel()
	for name, sendAt := range map[string]time.Time{"now": {}, "same time": time.Now().Add(time.Hour)} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newDestination(t)

			var want []string
			var requests []notifyq.Event
			for i := range 10 {
				n := comment(fmt.Sprint(9 - i))
				n.SendAt = sendAt
				want = append(want, n.IdempotencyKey)
				requests = append(requests, aged(time.Duration(20-i)*time.Minute, n))
			}

			// A local item is the newest, but is stored first.
			local := comment("local")
			local.SendAt = sendAt
			_, err := d.client.Schedule(t.Context(), local)
			require.NoError(t, err)

			slices.Reverse(requests[3:])
			d.store(requests[2:6]...)
			d.store(requests[6:]...)
			d.store(requests[1])
			d.store(requests...)

			// The time of writing is not part of the fingerprint.
			repeated := comment("9")
			repeated.SendAt = sendAt
			scheduled, err := d.client.Schedule(t.Context(), repeated)
			require.NoError(t, err)
			require.True(t, scheduled.Replayed)

			d.advance(3 * time.Hour)
			require.Equal(t, append(want, "local"), d.digest())
		})
	}
}

func TestFullDigestTakesTheRequestsThatWereWrittenFirst(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	d := newDestination(t)

	var requests []notifyq.Event
	for i := range 1001 {
		requests = append(requests, aged(time.Duration(i)*time.Second, comment(fmt.Sprint(i))))
	}
	d.store(requests...)
	d.advance(2 * time.Hour)

	cfg := notifyq.WorkerConfig{
		Schema:    d.db.Schema,
		Providers: map[notifyq.Channel]notifyq.ProviderConfig{notifyq.ChannelEmail: {Provider: &notifyqtest.Provider{}}},
	}
	require.NoError(t, notifyqtest.RunDue(t.Context(), d.db.Pool, dbtest.WithMargins(cfg)))
	require.Equal(t, 1000, d.count(`@notifications where digest_id = (select digest_id from @notifications where idempotency_key = '1000')`))
	require.NotEqual(t, d.job("acme", "1000").DigestID, d.job("acme", "0").DigestID)
}

// storeReversed stores two items, of which the second was written first. It returns their IDs in the order of arrival.
func (d *destination) storeReversed() []uuid.UUID {
	d.t.Helper()
	d.store(aged(time.Minute, comment("newer")))
	d.store(aged(time.Hour, comment("older")))
	return []uuid.UUID{d.job("acme", "newer").ID, d.job("acme", "older").ID}
}

func TestRestoredDigestListsRequestsInTheOrderOfWriting(t *testing.T) {
	t.Parallel()
	d := newDestination(t)
	ids := d.storeReversed()

	const address = "ann@example.test"
	bucket := store.DigestBucket{Tenant: "acme", Channel: "EMAIL", Recipient: address, RecipientKey: address}
	require.NoError(t, pgx.BeginFunc(t.Context(), d.db.Pool, func(tx pgx.Tx) error {
		lost := digest.Lost{ID: uuid.Must(uuid.NewV7()), Bucket: bucket, Items: ids}
		return digest.Restore(t.Context(), core.Of(d.client).Store, tx, []digest.Lost{lost})
	}))
	require.Equal(t, []string{"older", "newer"}, d.digest())
}

func TestDigestIsNotBuiltWithAnItemThatASweepHasYetToCancel(t *testing.T) {
	t.Parallel()
	d := newDestination(t)
	ids := d.storeReversed()
	d.exec(fmt.Sprintf(`update @groups set cancel_through = '%s' where tenant = 'acme'`, ids[0]))

	built := &store.NewDigest{Items: []uuid.UUID{ids[1], ids[0]}}
	built.Job.Tenant = "acme"
	built.Job.Group = "sale"
	require.NoError(t, pgx.BeginFunc(t.Context(), d.db.Pool, func(tx pgx.Tx) error {
		return core.Of(d.client).Store.InsertDigests(t.Context(), tx, []*store.NewDigest{built})
	}))
	require.Zero(t, built.ID)
}

func TestItemFromAClockThatIsAheadIsAccepted(t *testing.T) {
	t.Parallel()
	d := newDestination(t)
	require.NoError(t, d.client.Limits().Set(t.Context(), "acme", notifyq.TenantLimits{Horizon: time.Second}, operator))
	d.store(aged(-4*time.Second, comment("a")))
}

func TestChannelsMatchAsInSQL(t *testing.T) {
	t.Parallel()
	d := newDestination(t)
	d.exec(`insert into @workers (id, lock_key, beats, draining, name, version, channels, left_alone, left_until, left_for)
		values (gen_random_uuid(), 1, false, false, 'w', '', '{Slack,push,fax,FAX}', '{}', '{}', '{}')`)

	for i, c := range []struct {
		allowed []notifyq.Channel
		given   notifyq.Channel
		want    notifyq.Channel
	}{
		{given: "email", want: "EMAIL"},
		{given: " Email\t", want: "EMAIL"},
		{given: "SLACK", want: "Slack"},
		{given: "push", want: "push"},
		{given: "PUSH", want: "PUSH"},
		{given: "Fax", want: "Fax"},
		{given: " teams ", want: "teams"},
		{allowed: []notifyq.Channel{"EMAIL", "Teams"}, given: "teams", want: "Teams"},
		{allowed: []notifyq.Channel{"email"}, given: "email", want: "email"},
	} {
		n := offer(fmt.Sprint(i))
		n.Channel = c.given
		n.Fallback = &notifyq.Fallback{Channel: c.given, Recipient: "bob@example.test", Payload: n.Payload}
		d.cfg.Channels = c.allowed
		d.store(aged(0, n), aged(0, n))

		job := d.job("acme", n.IdempotencyKey)
		fallback, err := d.client.Get(t.Context(), job.FallbackID)
		require.NoError(t, err)
		require.Equal(t, []notifyq.Channel{c.want, c.want}, []notifyq.Channel{job.Channel, fallback.Channel}, c.given)

		if c.allowed == nil {
			var inSQL notifyq.Channel
			text := `select ` + d.db.Schema + `.resolve_recipient(jsonb_build_object('channel', $1::text, 'recipient', 'r'), '', '') ->> 'channel'`
			require.NoError(t, d.db.Pool.QueryRow(t.Context(), text, strings.TrimSpace(string(c.given))).Scan(&inSQL))
			require.Equal(t, inSQL, job.Channel)
		}
	}

	// A repeated request matches its job while no worker has the channel.
	d.exec(`delete from @workers`)
	d.cfg.Channels = nil
	n := offer("2")
	n.Channel = "SLACK"
	n.Fallback = &notifyq.Fallback{Channel: "slack", Recipient: "bob@example.test", Payload: n.Payload}
	d.store(aged(0, n))
}

func TestRequestThatWasStoredWithItsOwnSpellingCanBeRepeated(t *testing.T) {
	t.Parallel()
	d := newDestination(t)
	n := offer("a")
	n.Channel = "email"
	n.Fallback = &notifyq.Fallback{Channel: "sms", Recipient: "+1 415 555 0123", Payload: n.Payload}
	_, err := d.client.Schedule(t.Context(), n) // as a receiver of 0.8.0 did
	require.NoError(t, err)

	d.store(aged(0, n))
	d.cfg.Channels = []notifyq.Channel{notifyq.ChannelEmail, notifyq.ChannelSMS}
	d.store(aged(0, n))

	n.Channel = notifyq.ChannelEmail
	require.ErrorIs(t, d.receive(aged(0, n))[0], notifyq.ErrKeyReused, "the stored job would never be sent")
}

func TestOwnChannelKeepsItsNameWhileItsWorkerRestarts(t *testing.T) {
	t.Parallel()
	d := newDestination(t)
	n := offer("before")
	n.Channel = "email"
	_, err := d.client.Schedule(t.Context(), n)
	require.NoError(t, err)

	cfg := notifyq.WorkerConfig{
		Schema:    d.db.Schema,
		Providers: map[notifyq.Channel]notifyq.ProviderConfig{n.Channel: {Provider: &notifyqtest.Provider{}}},
	}
	worker, err := notifyq.NewWorker(d.db.Pool, dbtest.WithMargins(cfg))
	require.NoError(t, err)

	ctx, stop := context.WithCancel(t.Context())
	stopped := make(chan error, 1)
	go func() { stopped <- worker.Run(ctx) }()
	d.await(func() bool { return d.job("acme", "before").Status == notifyq.StatusSent })
	stop()
	require.NoError(t, <-stopped)
	require.Zero(t, d.count("@workers"))

	n.IdempotencyKey = "during"
	d.store(aged(0, n))
	require.Equal(t, n.Channel, d.job("acme", "during").Channel)
}
