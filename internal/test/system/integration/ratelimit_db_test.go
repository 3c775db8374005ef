package integration

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/test/level"
)

// limitRun runs rate-limited workers with a provider that records when each delivery began.
type limitRun struct {
	*bundle
	began time.Time

	mu      sync.Mutex
	starts  []limitStart
	updates chan struct{}
	fail    func(d notifyq.Delivery) error // the result of a delivery
}

type limitStart struct {
	job       uuid.UUID
	recipient string
	attempt   int
	at        time.Duration // on this process's monotonic clock
}

func newLimitRun(t *testing.T) *limitRun {
	t.Helper()
	return &limitRun{
		bundle: newBundle(t), began: time.Now(), updates: make(chan struct{}, 1),
		fail: func(notifyq.Delivery) error { return nil },
	}
}

func (r *limitRun) deliver(_ context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	at := time.Since(r.began)
	r.mu.Lock()
	r.starts = append(r.starts, limitStart{d.Key, d.Recipient, d.Attempt, at})
	r.mu.Unlock()
	select {
	case r.updates <- struct{}{}:
	default:
	}
	return notifyq.Receipt{}, r.fail(d)
}

// work starts n workers under limits and returns a function that stops them.
func (r *limitRun) work(n int, cfg notifyq.WorkerConfig, limits ...notifyq.RateLimit) (stop func()) {
	r.t.Helper()
	cfg.RateLimits = limits
	if cfg.PollInterval == 0 {
		cfg.PollInterval = 100 * time.Millisecond
	}
	if cfg.RecoveryInterval == 0 {
		cfg.RecoveryInterval = 100 * time.Millisecond
	}
	if cfg.Providers == nil {
		cfg.Providers = map[notifyq.Channel]notifyq.ProviderConfig{
			notifyq.ChannelEmail: {Provider: notifyq.ProviderFunc(r.deliver)},
			notifyq.ChannelSMS:   {Provider: notifyq.ProviderFunc(r.deliver)},
		}
	}
	cfg.Schema = r.Schema
	cfg.Client = r.client
	cfg.Logger = r.logs.logger()
	setHeuristics(&cfg, false)
	var running []*runningWorker
	for range n {
		running = append(running, r.start(cfg))
	}
	return func() {
		for _, w := range running {
			require.NoError(r.t, w.stop())
		}
	}
}

func (r *limitRun) started() []limitStart {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.starts)
}

// await returns the starts once they satisfy enough.
func (r *limitRun) await(enough func(starts []limitStart) bool) []limitStart {
	r.t.Helper()
	deadline := time.After(patience)
	for {
		if starts := r.started(); enough(starts) {
			return starts
		}
		select {
		case <-r.updates:
		case <-deadline:
			require.FailNow(r.t, "too few deliveries", "%d", len(r.started()))
		}
	}
}

func (r *limitRun) awaitStarts(n int) []limitStart {
	r.t.Helper()
	return r.await(func(starts []limitStart) bool { return len(starts) >= n })
}

// awaitCount waits until n rows match.
func (r *limitRun) awaitCount(n int, from string, args ...any) {
	r.t.Helper()
	deadline := time.Now().Add(patience)
	for got := r.count(from, args...); got != n; got = r.count(from, args...) {
		if time.Now().After(deadline) {
			require.Equal(r.t, n, got, from)
		}
		time.Sleep(poll)
	}
}

// firsts returns the first attempts, ordered by time.
func firsts(starts []limitStart) []limitStart {
	var out []limitStart
	seen := make(map[uuid.UUID]bool)
	for _, s := range starts {
		if !seen[s.job] {
			seen[s.job] = true
			out = append(out, s)
		}
	}
	slices.SortFunc(out, func(a, b limitStart) int { return int(a.at - b.at) })
	return out
}

// requireWindow checks the limit in every sliding window.
func requireWindow(t *testing.T, starts []limitStart, most int, window time.Duration) {
	t.Helper()
	starts = firsts(starts)
	for i := range starts {
		if i+most < len(starts) {
			span := starts[i+most].at - starts[i].at
			require.GreaterOrEqual(t, span, window, "%d deliveries from %v on", most+1, starts[i].at)
		}
	}
}

func mails(prefix, recipient string, n int) []notifyq.Notification {
	ns := emails(prefix, n)
	for i := range ns {
		ns[i].Recipient = recipient
	}
	return ns
}

const (
	limitSent      = "@notification_outcomes where status = 2"
	limitBooked    = "@rate_limit_reservations where booked and reserved_at > now()"
	limitUntouched = "@notification_queue where status = 0 and attempt_count = 0 and first_attempt_at is null and next_attempt_at > now()"
)

func TestRateLimitHoldsOverTenWorkers(t *testing.T) {
	t.Parallel()
	r := newLimitRun(t)
	r.scheduleAll(mails("m", "hot@example.test", 40))
	stop := r.work(10, notifyq.WorkerConfig{BatchSize: 4, Concurrency: 4}, notifyq.RateLimit{Max: 5, Window: time.Hour})
	r.awaitCount(5, limitSent)
	r.awaitCount(35, limitBooked)
	r.awaitCount(35, limitUntouched) // no attempt is used up
	stop()
	require.Len(t, r.started(), 5)
	// Each remaining job has its own booked time, five per window.
	require.Equal(t, 7, r.count(`(select from @rate_limit_reservations where booked
		group by round(extract(epoch from reserved_at - now()) / 3600) having count(*) = 5) w`))
	require.Equal(t, 35, r.count("@notification_queue q join @rate_limit_reservations s on s.job_id = q.id and s.reserved_at = q.next_attempt_at"))
}

func TestRateLimitHoldsInEverySlidingWindow(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	r := newLimitRun(t)
	r.scheduleAll(mails("m", "hot@example.test", 12))
	r.work(4, notifyq.WorkerConfig{BatchSize: 5}, notifyq.RateLimit{Max: 4, Window: time.Second})
	starts := r.awaitStarts(12)
	requireWindow(t, starts, 4, time.Second)
	require.Len(t, firsts(starts), 12, "none was delivered twice")
}

func TestRateLimitRetryKeepsItsSlot(t *testing.T) {
	t.Parallel()
	r := newLimitRun(t)
	r.fail = func(d notifyq.Delivery) error {
		if d.Attempt == 1 {
			return errors.New("not yet")
		}
		return nil
	}
	first := r.scheduleAll(mails("first", "hot@example.test", 1))[0]
	r.work(2, notifyq.WorkerConfig{Retry: notifyq.RetryPolicy{BaseDelay: 20 * time.Millisecond, MaxDelay: 40 * time.Millisecond}}, notifyq.RateLimit{Max: 1, Window: time.Hour})
	r.awaitCount(1, limitSent)
	slot := one[time.Time](r.bundle, "select reserved_at from @rate_limit_reservations where not booked")
	second := r.scheduleAll(mails("second", "hot@example.test", 1))[0]
	r.awaitCount(1, limitBooked)
	require.Equal(t, slot.Add(time.Hour+50*time.Millisecond), one[time.Time](r.bundle, "select next_attempt_at from @notification_queue where id = $1", second))
	starts := r.started()
	require.Len(t, starts, 2)
	require.Equal(t, []uuid.UUID{first, first}, []uuid.UUID{starts[0].job, starts[1].job})
}

func TestRateLimitCountsFailedAttempts(t *testing.T) {
	t.Parallel()
	r := newLimitRun(t)
	r.fail = func(notifyq.Delivery) error { return notifyq.Permanent(errors.New("no such address")) }
	r.scheduleAll(mails("m", "hot@example.test", 4))
	r.work(2, notifyq.WorkerConfig{}, notifyq.RateLimit{Max: 2, Window: time.Hour})
	r.awaitCount(2, "@notification_outcomes where status = 3")
	r.awaitCount(2, limitBooked)
	require.Len(t, r.started(), 2)
}

// takeSlot delivers a notification to the hot recipient, which stores the key that reserve uses.
func (r *limitRun) takeSlot(limit notifyq.RateLimit) {
	r.t.Helper()
	r.scheduleAll(mails("earlier", "hot@example.test", 1))
	stop := r.work(1, notifyq.WorkerConfig{}, limit)
	r.awaitCount(1, limitSent)
	stop()
}

// reserve puts a job into a window as if a worker had admitted it.
func (r *limitRun) reserve(job uuid.UUID, ago string) {
	r.t.Helper()
	// The key is a hash, so it is copied from one of the recipient's reservations.
	r.exec(`insert into @rate_limit_reservations (job_id, limit_key, reserved_at, channel)
		select $1, limit_key, now() - $2::interval, channel from @rate_limit_reservations limit 1
		on conflict (job_id) do update set reserved_at = excluded.reserved_at, booked = false`, job, ago)
}

func TestRateLimitRecoveryKeepsTheSlotOfADeadWorker(t *testing.T) {
	t.Parallel()
	r := newLimitRun(t)
	limit := notifyq.RateLimit{Max: 2, Window: time.Hour}
	r.takeSlot(limit)
	ids := r.scheduleAll(mails("m", "hot@example.test", 2))
	// A worker claimed and admitted the second job, then crashed.
	r.reserve(ids[1], "10 minutes")
	r.exec(`update @notification_queue set status = 1, attempt_count = 1, first_attempt_at = now() - interval '10 minutes',
		claim_token = gen_random_uuid(), locked_by = 'dead', locked_at = now() - interval '10 minutes', leased_until = now() - interval '1 minute'
		where id = $1`, ids[1])
	r.work(2, notifyq.WorkerConfig{}, limit)
	r.awaitCount(2, limitSent)
	r.awaitCount(1, limitBooked) // the other one waits: the slot was not given to it
	starts := r.started()
	require.Len(t, starts, 2)
	require.Equal(t, ids[1], starts[1].job)
	require.Equal(t, 2, starts[1].attempt)
	// The crashed worker may not have made the call. The slot is kept but its time is updated, or the next job would
	// follow too soon.
	require.Equal(t, 1, r.count("@rate_limit_reservations where job_id = $1 and not booked and reserved_at > now() - interval '1 minute'", ids[1]))
}

// A job that was admitted, released and then ended has used no slot.
func TestRateLimitIgnoresJobsThatNeverStarted(t *testing.T) {
	t.Parallel()
	r := newLimitRun(t)
	limit := notifyq.RateLimit{Max: 1, Window: time.Hour}
	r.takeSlot(limit)
	ns := mails("m", "hot@example.test", 3)
	ns[1].ExpiresAt = time.Now().Add(time.Hour)
	ids := r.scheduleAll(ns)
	r.reserve(ids[0], "1 minute")
	r.reserve(ids[1], "1 minute")
	r.reserve(ids[2], "1 minute")

	// One expires while a worker holds it.
	token := uuid.New()
	r.exec(`update @notification_queue set status = 1, attempt_count = 1, first_attempt_at = now(), claim_token = $2, locked_by = 'w',
		locked_at = now(), leased_until = now() + interval '1 minute' where id = $1`, ids[2], token)
	done, err := r.store.Record(t.Context(), r.Pool, &store.Batch{
		Ended: []store.Ended{{ID: ids[2], Token: token, Status: 3, Reason: notifyq.ReasonExpired}},
	})
	require.NoError(t, err)
	require.Len(t, done, 1)

	_, err = r.client.Cancel(t.Context(), ids[0], notifyq.Operation{})
	require.NoError(t, err)
	r.exec("update @notification_queue set expires_at = now() where id = $1", ids[1])
	r.work(1, notifyq.WorkerConfig{}, limit)
	r.awaitCount(1, "@notification_outcomes where id = $1 and reason = 'expired'", ids[1])
	require.Equal(t, 1, r.count("@rate_limit_reservations"))
}

// A claim that was released before its delivery began has used no slot: the later start is the one that counts.
func TestRateLimitCountsTheStartOfAJobThatWasHandedBack(t *testing.T) {
	t.Parallel()
	r := newLimitRun(t)
	limit := notifyq.RateLimit{Max: 2, Window: time.Hour}
	r.takeSlot(limit)
	job := r.scheduleAll(mails("m", "hot@example.test", 1))[0]
	r.reserve(job, "59 minutes")
	r.work(1, notifyq.WorkerConfig{}, limit)
	r.awaitCount(2, limitSent)
	require.Equal(t, 1, r.count("@rate_limit_reservations where job_id = $1 and not booked and reserved_at > now() - interval '1 minute'", job))
}

func TestRateLimitIsPerTenantRecipientAndChannel(t *testing.T) {
	t.Parallel()
	r := newLimitRun(t)
	folded := r.newClient(r.Pool, notifyq.ClientConfig{
		RecipientKey: func(_ notifyq.Channel, recipient string) string { return strings.ToLower(recipient) },
	})
	schedule := func(c *notifyq.Client, key, tenant, recipient string, channel notifyq.Channel) {
		n := email(key)
		n.Tenant = tenant
		n.Recipient = recipient
		n.Channel = channel
		_, err := c.Schedule(t.Context(), n)
		require.NoError(t, err)
	}
	for i := range 2 { // one of each pair is sent
		schedule(r.client, fmt.Sprint("a", i), "", "u@example.test", "EMAIL")
		schedule(r.client, fmt.Sprint("b", i), "t1", "u@example.test", "EMAIL")
		schedule(r.client, fmt.Sprint("c", i), "t2", "u@example.test", "EMAIL")
		schedule(r.client, fmt.Sprint("d", i), "", "w@example.test", "EMAIL")
		schedule(folded, fmt.Sprint("e", i), "t3", []string{"V@example.test", "v@EXAMPLE.test"}[i], "EMAIL")
		schedule(r.client, fmt.Sprint("f", i), "", "u@example.test", "SMS") // not limited
	}
	r.work(2, notifyq.WorkerConfig{}, notifyq.RateLimit{Max: 1, Window: time.Hour, Channel: "EMAIL"})
	r.awaitCount(7, limitSent)
	r.awaitCount(5, limitBooked)
	require.Zero(t, r.count("@rate_limit_reservations where channel = 'SMS'"))
}

func TestRateLimitReusesFreedReservations(t *testing.T) {
	t.Parallel()
	r := newLimitRun(t)
	r.work(1, notifyq.WorkerConfig{}, notifyq.RateLimit{Max: 1, Window: time.Hour})
	limited := 0
	awaitDeferred := func(id uuid.UUID) {
		t.Helper()
		limited++
		require.Eventually(t, func() bool { return strings.Count(r.logs.written(), "job.rate_limited") == limited }, patience, poll)
		r.awaitCount(1, "@notification_queue where id = $1 and status = 0", id) // the log can precede the commit
	}
	next := func(n notifyq.Notification) (uuid.UUID, time.Time) {
		t.Helper()
		n.Recipient = "hot@example.test"
		id := r.scheduled(n).ID
		awaitDeferred(id)
		return id, one[time.Time](r.bundle, "select next_attempt_at from @notification_queue where id = $1", id)
	}
	n := email("first")
	n.Recipient = "hot@example.test"
	r.scheduled(n)
	r.awaitCount(1, limitSent)
	const w = time.Hour + 50*time.Millisecond
	second, atSecond := next(email("second"))
	_, atThird := next(email("third"))
	require.Equal(t, atSecond.Add(w), atThird)

	_, atFourth := next(email("fourth"))
	require.Equal(t, atThird.Add(w), atFourth, "a later job takes the next free slot")

	_, err := r.client.Cancel(t.Context(), second, notifyq.Operation{})
	require.NoError(t, err)
	_, at := next(email("after the cancel"))
	require.Equal(t, atSecond, at, "which may be one that was given up")

	// A job whose slot would come too late books none, and ends.
	late := email("late")
	late.ExpiresAt = time.Now().Add(30 * time.Minute)
	expiring, due := next(late)
	require.True(t, store.DeferredPastExpiry(due, one[time.Time](r.bundle, "select expires_at from @notification_queue where id = $1", expiring)))
	require.Zero(t, r.count("@rate_limit_reservations where job_id = $1", expiring))
	r.exec("update @notification_queue set expires_at = now() where id = $1", expiring)
	r.awaitCount(1, "@notification_outcomes where id = $1 and reason = 'expired'", expiring)

	// A job that missed its booked slot and would expire before the next one releases its booking.
	ends := email("ends")
	ends.ExpiresAt = time.Now().Add(24 * time.Hour)
	ending, at := next(ends)
	require.Equal(t, atFourth.Add(w), at)
	r.exec("update @rate_limit_reservations set reserved_at = now() - interval '1 s' where job_id = $1", ending)
	r.exec("update @notifications set expires_at = now() + interval '10 min', scheduled_at = now() where id = $1", ending)
	r.exec(`update @notification_queue q set expires_at = n.expires_at, next_attempt_at = now() from @notifications n
		where n.id = q.id and q.id = $1`, ending)
	awaitDeferred(ending)
	require.Zero(t, r.count("@rate_limit_reservations where job_id = $1", ending))
	require.Equal(t, 1, r.count("@notification_queue where id = $1 and next_attempt_at > expires_at", ending))
}

// countClaims makes the schema record each claim.
func (r *limitRun) countClaims() {
	r.t.Helper()
	r.exec(`create table @claims (id uuid, at timestamptz)`)
	r.exec(`create function @count_claim() returns trigger language plpgsql as $$
		begin insert into ` + r.Schema + `.claims values (new.id, clock_timestamp()); return new; end $$`)
	r.exec(`create trigger count_claim after update on @notification_queue for each row
		when (old.status = 0 and new.status = 1) execute function @count_claim()`)
}

// A hot recipient's backlog is deferred, is claimed no more often than necessary, and delays no other recipient.
func TestRateLimitHotRecipientDelaysNoOther(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	hotRecipient(t, 600, 60, notifyq.RateLimit{Max: 5, Window: time.Second}, 5)
}

// hotRecipient delivers to other recipients while one recipient's backlog is deferred, and runs until more of that
// backlog is sent.
func hotRecipient(t *testing.T, hot, others int, limit notifyq.RateLimit, more int) {
	r := newLimitRun(t)
	r.countClaims()
	r.scheduleAll(mails("hot", "hot@example.test", hot))
	rest := emails("other", others)
	for i := range rest {
		rest[i].Recipient = fmt.Sprintf("u%d@example.test", i)
	}
	r.scheduleAll(rest)
	var cfg notifyq.WorkerConfig
	stop := r.work(2, cfg, limit)
	of := func(starts []limitStart, hot bool) []limitStart {
		return slices.DeleteFunc(starts, func(s limitStart) bool { return (s.recipient == "hot@example.test") != hot })
	}
	starts := r.await(func(starts []limitStart) bool { return len(of(slices.Clone(starts), false)) == others })
	before := len(of(slices.Clone(starts), true))
	require.Less(t, before, max(hot/20, 100), "the others did not wait for the hot ones")
	starts = r.await(func(starts []limitStart) bool { return len(starts)-others >= before+more })
	stop()
	sent := of(starts, true)
	requireWindow(t, sent, limit.Max, limit.Window)

	// Each job is claimed once to be deferred. Only those whose slot has come are claimed again, repeatedly if the worker is late.
	elapsed := one[time.Duration](r.bundle, "select max(at) - min(at) from @claims")
	slots := max(len(sent), limit.Max*int(elapsed/limit.Window+1))
	claims := r.count("@claims c join @notifications n on n.id = c.id where n.recipient = $1", "hot@example.test")
	most := one[int](r.bundle, "select max(n) from (select count(*) n from @claims group by id) c")
	t.Logf("%d claims of %d hot jobs, %d sent; at most %d of one", claims, hot, len(sent), most)
	require.LessOrEqual(t, claims, hot+4*slots+20)
	require.Equal(t, others, r.count("@claims c join @notifications n on n.id = c.id where n.recipient <> $1", "hot@example.test"))
}

// slowConn delays each round trip.
type slowConn struct {
	net.Conn
	by time.Duration
}

func (c slowConn) Write(p []byte) (int, error) {
	time.Sleep(c.by)
	return c.Conn.Write(p)
}
