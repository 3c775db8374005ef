package scenarios

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/engine"
	"github.com/notifyq/notifyq/internal/engine/testmode"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/store/schema"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/users"
)

// Every configured wait is a minute or more, so the real time that a script takes rarely matters.
const (
	callTimeout = 4 * time.Minute
	baseDelay   = time.Minute
	maxDelay    = 10 * time.Minute
	giveUpAfter = 6 * time.Hour
	day         = 24 * time.Hour
)

// sendRate is the calls per second of a tenant or channel with a rate. Rates use real time.
const sendRate = 50

// How many polls of every worker without progress end a wait.
const (
	briefly   = 4 // for jobs that a quota, a circuit or a blocked call may be holding
	patiently = 200
)

// runner plays one script.
type runner struct {
	ledger
	db            *dbtest.DB
	store         *store.Store
	app, operator *notifyq.Client
	users         *users.Client
	plainUsers    *users.Client           // without templates
	notices       map[string]users.Notice // by key
	sends         map[string]step         // by key
	waiting       *sqlRequest             // nil unless a request from SQL has yet to be applied
	overtaken     []string                // the keys of replacements that came too late; the ledger cannot predict a repeat
	fleet         *fleet                  // nil between runs
	purged        string                  // a tenant that the ledger has forgotten
	backup        []string                // the rows of each table
	damage        *damage                 // nil unless the script has deleted rows

	// These require mu.
	draining bool // providers accept everything
	snoozed  map[uuid.UUID]bool
	logged   []string // the workers' SQL errors
}

// play empties the schema, plays a script that starts at noon UTC, and returns the violations.
func play(ctx context.Context, db *dbtest.DB, s script) (*ledger, []violation) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	r := &runner{db: db, store: store.New(db.Schema, store.Guards{}), sends: map[string]step{}, snoozed: map[uuid.UUID]bool{}}
	r.store.Margin = dbtest.Margins().Timeout
	r.notices = map[string]users.Notice{}
	for _, st := range s {
		if st.verb == "setup" {
			r.setup = st
		} else if st.verb == "send" || st.verb == "notify" {
			r.sends[st.text("key")] = st
		}
	}
	began := time.Now()
	found, err := r.play(ctx, s)
	if err = errors.Join(err, r.stop()); err != nil {
		found = append(found, violation{"error", err.Error()})
	}
	if !time.Now().Truncate(day).Equal(began.Truncate(day)) { // the real midnight has reset the quotas
		return play(ctx, db, s)
	}
	return &r.ledger, found
}

func (r *runner) play(ctx context.Context, s script) ([]violation, error) {
	if err := r.reset(ctx); err != nil {
		return nil, err
	}
	r.history = []settingsAt{{nil, r.mark()}}
	for _, st := range s {
		if err := r.do(ctx, st); err != nil {
			return nil, fmt.Errorf("%v: %w", st, err)
		}
	}
	if err := r.applyBefore(ctx, step{}); err != nil {
		return nil, err
	}
	if r.damage != nil {
		return r.checkDamage(ctx)
	}
	if err := r.drain(ctx); err != nil {
		return nil, fmt.Errorf("drain: %w", err)
	}
	if err := r.drainOutbox(ctx); err != nil {
		return nil, fmt.Errorf("outbox: %w", err)
	}
	if err := r.drainWebhooks(ctx); err != nil {
		return nil, fmt.Errorf("webhooks: %w", err)
	}
	if err := r.checkWebhookLogs(ctx); err != nil {
		return nil, fmt.Errorf("delivery log: %w", err)
	}
	if found, err := r.check(ctx); err != nil || len(found) > 0 || r.backup == nil {
		return found, err
	}
	return r.checkRestore(ctx)
}

func (r *runner) do(ctx context.Context, s step) error {
	if verbs[s.verb] == nil {
		return errors.New("unknown verb")
	}
	if err := r.applyBefore(ctx, s); err != nil {
		return err
	}
	r.actions = append(r.actions, action{s, r.mark()})
	return verbs[s.verb](r, ctx, s)
}

// reset deletes rows instead of truncating tables, which would discard the sessions' plans.
func (r *runner) reset(ctx context.Context) (err error) {
	sql := "create table if not exists @notifyqtest_advances (micros bigint not null); delete from @notifyqtest_advances;"
	for _, table := range schema.Tables() {
		sql += "delete from @" + table + ";"
	}
	sql += "insert into @worker_options (name) values ('request_events')" // as a worker does when it first starts
	if _, err := r.db.Pool.Exec(ctx, r.qualify(sql)); err != nil {
		return err
	}
	cfg := notifyq.ClientConfig{Schema: r.db.Schema, Logger: slog.New(slog.DiscardHandler)}
	if r.operator, err = notifyq.NewClient(r.db.Pool, dbtest.WithMargins(cfg)); err != nil {
		return err
	}
	if r.setup.has("recipient-keys") {
		cfg.RecipientKey = func(_ notifyq.Channel, recipient string) string { return fmt.Sprintf("key-%x", recipient) }
	}
	cfg.ValidateRecipient = func(n notifyq.Notification) error {
		if n.Payload != nil || n.Recipient == "" {
			return errors.New("ValidateRecipient must get the recipient, and no payload")
		}
		return nil
	}
	set, err := newTemplates(r.setup)
	if err != nil {
		return err
	}
	if err := loadBrands(ctx, set); err != nil {
		return err
	}
	if r.setup.has("no-templates") {
		set = nil
	} else if r.needsHooks() {
		set.Attach(&cfg)
	}
	cfg.TenantWebhooks = r.tenantWebhooks(fakeSender{})
	testmode.Set(&cfg, testmode.Options{AlwaysShare: true})
	if r.app, err = notifyq.NewClient(r.db.Pool, dbtest.WithMargins(cfg)); err != nil {
		return err
	}
	if r.plainUsers, err = users.New(r.db.Pool, r.app, users.Config{URL: "https://app.example"}); err != nil {
		return err
	}
	if r.users, err = users.New(r.db.Pool, r.app, users.Config{URL: "https://app.example", Templates: set}); err != nil {
		return err
	}
	return r.advance(ctx, newStep("advance by=%v", time.Until(time.Now().Truncate(day).Add(day+12*time.Hour))))
}

func (r *runner) needsHooks() bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(r.sends)), func(s step) bool { return s.verb == "notify" || s.has("template") })
}

func (r *runner) qualify(sql string) string { return strings.ReplaceAll(sql, "@", r.db.Schema+".") }

func (r *runner) count(ctx context.Context, from string, args ...any) (n int, err error) {
	err = r.db.Pool.QueryRow(ctx, r.qualify("select count(*) from "+from), args...).Scan(&n)
	return n, err
}

// advance lets time pass while no worker runs.
func (r *runner) advance(ctx context.Context, s step) error {
	if err := r.finishRun(ctx); err != nil {
		return err
	}
	d := r.pastDueItems(s.duration("by").Truncate(time.Microsecond))
	r.mu.Lock()
	r.advanced += d
	r.mu.Unlock()
	if err := r.store.Advance(ctx, r.db.Pool, d); err != nil {
		return err
	}
	return r.showDueItems(ctx)
}

// fleet is the workers of one run.
type fleet struct {
	*runner
	index   int
	workers []*notifyq.Worker
	open    chan struct{} // calls return once it is closed; it requires mu
	blocked bool
	cancel  context.CancelFunc
	stopped sync.WaitGroup
	errs    []error
}

// start starts workers, unless some are running. The following steps race with them.
func (r *runner) start(ctx context.Context, s step) error {
	if r.fleet != nil {
		return nil
	}
	f := &fleet{runner: r, index: len(r.runs), open: make(chan struct{}), blocked: s.verb == "block" || s.verb == "crash"}
	if !f.blocked {
		close(f.open)
	}
	r.mu.Lock()
	r.running, r.runs = true, append(r.runs, &run{settings: []settings{r.settings}})
	r.runs[f.index].start = r.now()
	r.mu.Unlock()
	ctx, f.cancel = context.WithCancel(ctx)
	r.fleet, f.errs = f, make([]error, max(s.number("workers"), 1))
	for i := range f.errs {
		w, err := notifyq.NewWorker(r.db.Pool, dbtest.WithMargins(f.config(i)))
		if err != nil {
			return err
		}
		f.workers = append(f.workers, w)
		f.stopped.Go(func() { f.errs[i] = w.Run(ctx) })
	}
	return nil
}

func (f *fleet) config(i int) notifyq.WorkerConfig {
	cfg := notifyq.WorkerConfig{
		Schema: f.db.Schema, ID: fmt.Sprintf("run%d-%d", f.index, i), Client: f.app, Logger: slog.New(sqlErrors{slog.DiscardHandler, f.runner}),
		Providers: f.providers(), RateLimits: rateLimits(f.current()), DisableAutoSuppress: !f.suppressesRefusals(),
		Retry: notifyq.RetryPolicy{BaseDelay: baseDelay, MaxDelay: maxDelay, GiveUpAfter: giveUpAfter}, RecordEvents: true, RequestEvents: true,
		Concurrency: 100, PollOnly: f.index%2 == 0, PollInterval: 30 * time.Millisecond, RecoveryInterval: 500 * time.Millisecond,
		ShutdownTimeout: time.Millisecond, // stop waits for the calls that it does not abandon
	}
	setAllowed(&cfg, f.current())
	cfg.TenantWebhooks = f.tenantWebhooks(fakeSender{f})
	if !f.blocked {
		cfg.ShutdownTimeout = callTimeout
	}
	if !f.blocked && f.setup.has("few-slots") { // due jobs then wait in the queue
		cfg.Concurrency, cfg.BatchSize = len(channels), len(channels)
	}
	for _, s := range f.sends {
		if s.has("prepare") {
			cfg.Prepare = f.prepare
		}
	}
	if f.setup.has("links") {
		cfg.UnsubscribeURL = "https://app.example/unsubscribe"
	}
	// A bare worker must leave users' jobs and templates to the first one.
	if bare := i > 0 && f.setup.has("bare-worker") && cfg.Prepare == nil; f.needsHooks() && !bare {
		f.users.Attach(&cfg)
	}
	withoutJitter := func(decide engine.RetryPolicy) engine.RetryPolicy {
		return func(j *engine.Job, r engine.Result, tried time.Duration, _ float64) engine.Decision {
			return decide(j, r, tried, 0.5)
		}
	}
	testmode.Set(&cfg, testmode.Options{
		Advanced: f.advanced, Retry: withoutJitter, SharePool: true, KeepPrefetched: true, DisableHeartbeat: true,
		DisableBreaker: !f.setup.has("breaker"), Cooldown: 20 * time.Millisecond, RecoveryGrace: time.Millisecond,
	})
	return cfg
}

// block starts workers whose calls do not return before the next run or crash, so the following steps find jobs in flight.
func (r *runner) block(ctx context.Context, s step) error {
	if err := r.start(ctx, s); err != nil || !r.fleet.blocked {
		return err
	}
	_, err := r.fleet.settle(ctx, briefly)
	return err
}

// run lets workers work until they have nothing to do, and stops them.
func (r *runner) run(ctx context.Context, s step) error {
	return cmp.Or(r.start(ctx, s), r.finishRun(ctx))
}

func (r *runner) finishRun(ctx context.Context) (err error) {
	f := r.fleet
	if f == nil {
		return nil
	}
	polls := patiently
	if !r.draining && (r.setup.has("breaker") || len(r.current().all("quota"))+len(r.current().all("budget")) > 0 || r.current().find("defaults").has("daily-email")) {
		polls = briefly
	}
	wasBlocked := f.blocked
	if f.blocked {
		f.blocked = false
		close(f.open)
	}
	if r.runs[f.index].complete, err = f.settle(ctx, polls); err != nil {
		return cmp.Or(err, r.stop())
	}

	webhooksComplete, err := f.settleWebhooks(ctx)
	if err != nil || !wasBlocked {
		r.runs[f.index].webhooksComplete = webhooksComplete
		return cmp.Or(err, r.stop())
	}

	// These workers abandon their calls when they stop, so a call that starts from now on must not return.
	r.mu.Lock()
	f.open, f.blocked = make(chan struct{}), true
	r.mu.Unlock()
	return r.crash(ctx, step{})
}

// crash stops the workers during their calls, whose results are lost. Workers that were started without a block finish instead.
func (r *runner) crash(ctx context.Context, s step) error {
	if err := r.block(ctx, s); err != nil || !r.fleet.blocked {
		return cmp.Or(err, r.finishRun(ctx))
	}
	return r.stop()
}

func (r *runner) stop() error {
	f := r.fleet
	if f == nil {
		return nil
	}
	f.cancel()
	f.stopped.Wait()
	var claimed []uuid.UUID
	const sql = `select coalesce(array_agg(id), '{}') from @notification_queue where status = 1 and starts_with(locked_by, $1)`
	err := r.db.Pool.QueryRow(context.Background(), r.qualify(sql), f.prefix()).Scan(&claimed)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.runs[f.index].end = r.now()
	r.running, r.fleet = false, nil
	for _, c := range f.openCalls() {
		c.end, claimed = r.runs[f.index].end, slices.DeleteFunc(claimed, func(id uuid.UUID) bool { return id == c.Key })
	}
	r.lostClaims = append(r.lostClaims, claimed...)
	for _, workerErr := range f.errs {
		err = cmp.Or(err, ignore(workerErr, notifyq.ErrDrainTimeout))
	}
	return err
}

func (f *fleet) prefix() string { return fmt.Sprintf("run%d-", f.index) }

// openCalls requires mu.
func (f *fleet) openCalls() []*call {
	return filter(f.calls, func(c *call) bool { return c.start.run == f.index && c.lost })
}

// settle waits until the workers hold no jobs except in blocked calls, and no job is due. It also returns, as incomplete,
// if the workers leave due jobs alone for some polls. A primary counts as due during the two seconds of real time for which it
// lets an overdue fallback go first.
func (f *fleet) settle(ctx context.Context, polls int) (complete bool, err error) {
	const sql = `
		select count(*) filter (where status = 1 and starts_with(locked_by, $1)),
		       count(*) filter (where status = 1 and not starts_with(locked_by, $1) and leased_until <= now()
		           or status = 0 and (expires_at <= now() or due and channel <> all($2) and tenant <> all($3)))
		  from (select q.*, q.next_attempt_at <= now() + case when n.fallback_id is not null and n.fallback_state = 'overdue'
		                                                      then interval '2 s' else '0' end as due
		          from @notification_queue q join @notifications n on n.id = q.id) q`
	paused := func(name string) []string {
		values := []string{}
		for _, s := range f.current().all("pause-" + name) {
			values = append(values, s.text(name))
		}
		return values
	}
	var last [2]int
	idle := pollCounter{fleet: f}
	for ; ; time.Sleep(6 * time.Millisecond) {
		var claimed, due, blocked int
		f.mu.Lock()
		calls := len(f.calls)
		if f.blocked {
			blocked = len(filter(f.openCalls(), func(c *call) bool { return c.open == f.open }))
		}
		f.mu.Unlock()
		idle.count()
		if ctx.Err() == nil && f.held() > blocked && idle.polls < patiently { // saves the query
			continue
		}
		if err := f.db.Pool.QueryRow(ctx, f.qualify(sql), f.prefix(), paused("channel"), paused("tenant")).Scan(&claimed, &due); err != nil {
			return false, err
		}
		if progress := [2]int{calls, claimed + due}; progress != last {
			last, idle.polls = progress, 0
		}
		if claimed <= blocked && f.held() <= blocked && (due == 0 || idle.polls >= polls) || idle.polls >= 2*patiently {
			return due == 0 && claimed == 0, nil
		}
	}
}

// held counts the jobs in the workers' memory.
func (f *fleet) held() (jobs int) {
	for _, w := range f.workers {
		s := w.Stats()
		jobs += s.Waiting + s.Running + s.Unrecorded
	}
	return jobs
}

// pollCounter measures a wait in the workers' polls, which slow down with the machine.
type pollCounter struct {
	fleet *fleet
	polls int
	since time.Time
}

func (p *pollCounter) count() {
	if !slices.ContainsFunc(p.fleet.workers, func(w *notifyq.Worker) bool { return !w.Stats().PolledAt.After(p.since) }) {
		p.polls, p.since = p.polls+1, time.Now().Add(10*time.Millisecond)
	}
}

// drain lifts every hold, repairs the providers and lets time pass until the queue is empty.
func (r *runner) drain(ctx context.Context) error {
	if err := r.finishRun(ctx); err != nil {
		return err
	}
	for _, s := range r.current() {
		if inverses[s.verb] == "" || s.verb == "suppress" || s.verb == "connect" || s.verb == "policy" && !s.has("quiet") && !s.has("max") { // these hold nothing
			continue
		}

		err := verbs[inverses[s.verb]](r, ctx, inverse(s))
		if r.damage != nil {
			err = ignore(err, notifyq.ErrNotFound) // the setting's row may have been deleted
		}
		if err != nil {
			return err
		}
	}
	for i, wait := range []string{"3h", "9h", "48h", "48h", "96h", "1h", "1h", "1h"} {
		r.mu.Lock()
		r.draining = i > 0 // a job may fail once more after its hold
		r.mu.Unlock()
		if err := r.run(ctx, newStep("run workers=2")); err != nil {
			return err
		}
		if left, err := r.count(ctx, "@notification_queue"); err != nil || left == 0 {
			return err
		}
		if err := r.advance(ctx, newStep("advance by=%s", wait)); err != nil {
			return err
		}
	}
	return nil
}

// check reads the results and applies the invariants. A worker runs meanwhile, because maintenance writes the last events
// and applies early reports.
func (r *runner) check(ctx context.Context) (found []violation, err error) {
	for _, s := range r.current().all("user") {
		if _, err := r.checkInbox(ctx, userOf(s)); err != nil {
			return []violation{{"inbox", err.Error()}}, nil
		}
	}
	if err := r.start(ctx, step{}); err != nil {
		return nil, err
	}
	for idle := (pollCounter{fleet: r.fleet}); ; time.Sleep(time.Duration(6+4*min(idle.polls, 50)) * time.Millisecond) {
		idle.count()
		waiting, err := r.count(ctx, "@finished_jobs")
		if err != nil {
			return nil, err
		} else if waiting > 0 && idle.polls < patiently {
			continue
		}
		if found, err = r.violations(ctx); err != nil || !slices.ContainsFunc(found, violation.mayResolve) || idle.polls >= 30 {
			return found, err
		}
	}
}

// sqlErrors records the statements that failed, except for those that a slow machine can cause.
type sqlErrors struct {
	slog.Handler
	r *runner
}

func (sqlErrors) Enabled(_ context.Context, level slog.Level) bool { return level >= slog.LevelWarn }

func (h sqlErrors) WithAttrs([]slog.Attr) slog.Handler { return h }

func (h sqlErrors) Handle(_ context.Context, record slog.Record) error {
	h.r.mu.Lock()
	defer h.r.mu.Unlock()

	repaired := record.Message == "worker.dangling_rows_deleted" || record.Message == "worker.waitlist_lost"
	if repaired && h.r.damage == nil {
		h.r.logged = append(h.r.logged, record.Message+", although no row was deleted")
	}

	for attr := range record.Attrs {
		text := attr.Value.String()
		timedOut := slices.ContainsFunc([]string{"55P03", "57014", "25P03"}, func(code string) bool { return strings.Contains(text, code) })
		if attr.Key == "error" && strings.Contains(text, "database error") && !timedOut {
			h.r.logged = append(h.r.logged, record.Message+": "+text)
		}
	}
	return nil
}
