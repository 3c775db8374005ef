package scenarios

// A notice with the argument sql goes through notify_json. Its result must be that of a direct call at the time when it is applied,
// except that a withdrawal during its wait covers it:
//
//	notify key=r1 users=una group=sale sql new-users=ann
//	cancel-group group=sale
//
// Running workers apply it at once. Otherwise, it waits during the steps that may pass it. Its new users exist
// from its commit on, as if a step had stored them.

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/users"
)

// addSQL sends some notices from SQL, and adds others that something overtakes.
func (g *generator) addSQL() {
	if g.users == nil || g.script[0].has("no-templates") {
		return
	}

	for i, s := range g.script {
		if (s.verb == "notify" || s.verb == "replay") && g.IntN(3) == 0 {
			g.script[i] = newStep("%v %s", s, g.sqlOptions())
		}
	}

	for i := len(g.script) - 1; i > 0; i-- {
		s := g.script[i]
		switch {
		case s.verb == "purge":
			g.script = slices.Insert(g.script, i, g.sqlNotice(i, user{s.text("tenant"), userIDs[0]}))
		case s.verb == "advance" && g.IntN(3) == 0:
			g.script = slices.Insert(g.script, i+1, g.overtakenNotice(i)...)
		}
	}
}

func (g *generator) sqlOptions() string {
	return "sql" + g.maybe("new-users="+g.pick(people...)) + g.pick("", "", "", " rollback", " rollback", " worker-dies")
}

func (g *generator) sqlNotice(number int, u user) step {
	return newStep("notify key=sql%d tenant=%s category=%s users=%s group=%s %s %s", number, u.tenant, g.pick(categories...),
		g.pick(u.id, strings.Join(userIDs, ",")), g.pick(groups...), g.pick("", "", "ahead=10m", "replace"), g.sqlOptions())
}

func (g *generator) overtakenNotice(number int) script {
	u := g.users[g.IntN(len(g.users))]
	notice := g.sqlNotice(number, u)
	group := "group=" + notice.text("group")
	retract := "retract key=" + notice.text("key") + g.maybe("whole-group")

	return append(script{notice}, parseScript(g.pick(
		retract,
		retract+" user="+u.id,
		g.pick("cancel-group tenant="+u.tenant, "cancel-group-all")+" "+group,
		fmt.Sprintf("notify key=newer%d tenant=%s category=%s users=%s %s replace", number, u.tenant, g.pick(categories...), u.id, group),
		fmt.Sprintf("erase-user %v\n%s", u, g.put(u)),
		fmt.Sprintf("backlog tenant=%s max=1\nrun\nremove-backlog tenant=%[1]s", cmp.Or(u.tenant, tenants[0])),
	))...)
}

// addSignUp adds a user who comes from SQL. Other steps name her before a worker has applied her request.
func (g *generator) addSignUp() {
	if g.users == nil || g.script[0].has("no-templates") {
		return
	}

	var steps script
	u := user{g.users[2].tenant, userIDs[1]} // no step stores this one
	if g.IntN(3) == 0 {
		u = g.users[g.IntN(len(g.users))]
		steps = append(steps, newStep("erase-user %v", u))
	}

	to := g.pick(people...)
	category := settings(g.script).category(g.pick(categories...))
	notice := fmt.Sprintf("tenant=%s category=%s users=%s", u.tenant, category.text("category"), u.id)
	signUp := newStep("notify key=signup0 %s sql new-users=%s", notice, to)

	next := []string{
		fmt.Sprintf("send key=signup2 %v to=%s channel=%s template\nrun", u, to, g.pick("EMAIL", "SMS")),
		"notify key=signup6 " + notice + g.maybe("tx"),
		g.prefer(newStep("%v %v", category, u), g.pick("", "", "on")),
		g.pick(g.put(u), fmt.Sprintf("device %v to=%s", u, to), fmt.Sprintf("mute %v channel=%s", u, category.text("channel"))),
	}

	var later script
	for _, i := range g.Perm(len(next))[:2] {
		later = append(later, parseScript(next[i])...)
	}

	if g.IntN(2) == 0 { // she opts out, and a job names only her address
		channel := category.text("channel")
		signUp = newStep("%v opt-out=%s", signUp, channel)
		job := newStep("send key=signup1 tenant=%s category=%s to=%s channel=%s", u.tenant, category.text("category"), to, channel)
		later = slices.Insert(later, 0, job, newStep("run"))
	}
	steps = slices.Concat(steps, script{signUp}, later)

	for i, s := range slices.Backward(g.script) {
		if s.verb == "advance" { // no worker runs then
			g.script = slices.Insert(g.script, i+1, steps...)
			return
		}
	}
}

// sqlRequest is a notice that goes through notify_json.
type sqlRequest struct {
	step
	options  step // the step that sends or repeats it
	notice   users.Notice
	newUsers []string
	optsOut  []string // those of newUsers who turn off the notice's category on the channel opt-out
	stored   bool
	versions int // how often its group had been replaced when it was stored

	withdrawn bool // a step has covered it, so it waits no longer
	postponed bool // workers leave it alone

	erasedUser user // the latest of its new users to be erased
	groupEnd
}

// groupEnd says what has happened to a notice's group since the notice was written.
type groupEnd struct {
	outdated bool // it was cancelled or replaced
	held     bool // it was paused until its cancellation
}

// newUser returns the step that would store one of the request's users.
func (q *sqlRequest) newUser(id string) step {
	return newStep("user %v EMAIL=%s SMS=%[2]s zone=UTC", user{q.text("tenant"), id}, q.options.text("new-users"))
}

func (q *sqlRequest) body() map[string]any {
	n := q.notice
	body := map[string]any{
		"tenant":         q.text("tenant"),
		"idempotencyKey": n.Key,
		"category":       n.Category,
		"to":             n.To,
		"template":       n.Template,
		"data":           n.Data,
		"extra":          n.Extra,
		"priority":       cmp.Or(q.text("priority"), "normal"),
		"group":          n.Group,
		"replace":        n.Replace,
	}

	if n.Channels != nil {
		body["channels"] = n.Channels
	}
	if !n.SendAt.IsZero() {
		body["sendAt"] = n.SendAt
	}
	if !n.ExpiresAt.IsZero() {
		body["expiresAt"] = n.ExpiresAt
	}

	newUsers := []map[string]any{}
	for _, id := range q.newUsers {
		u := storedUser(q.newUser(id))
		entry := map[string]any{"id": id, "locale": u.Locale, "timeZone": u.TimeZone, "addresses": u.Addresses}
		if slices.Contains(q.optsOut, id) {
			entry["preferences"] = []map[string]any{{"category": n.Category, "channel": q.options.text("opt-out"), "enabled": false}}
		}
		newUsers = append(newUsers, entry)
	}

	body["newUsers"] = newUsers
	return body
}

// sendFromSQL sends or repeats the notice s.
func (r *runner) sendFromSQL(ctx context.Context, s, options step, n users.Notice) error {
	now := r.current()
	q := &sqlRequest{step: s, options: options, notice: n, versions: len(now.versions(s))}
	if options.has("new-users") {
		q.newUsers = filter(n.To, func(id string) bool { return !now.find("erasing %v", user{s.text("tenant"), id}).exists() })
	}

	if options.has("rollback") {
		lost := q.body()
		lost["data"] = map[string]string{"key": "lost"}
		if err := r.callNotifyJSON(ctx, lost, pgx.Tx.Rollback); err != nil {
			return err
		}
		r.reach("a request is rolled back")
	}

	r.noteNewUsers(ctx, q)
	if r.fleet != nil || options.verb == "replay" {
		return r.applyRequest(ctx, q)
	}

	q.stored = true
	r.waiting = q
	return r.callNotifyJSON(ctx, q.body(), pgx.Tx.Commit)
}

func (r *runner) noteNewUsers(ctx context.Context, q *sqlRequest) {
	for _, id := range q.newUsers {
		s := q.newUser(id)
		if r.current().knows(userOf(s)) {
			continue
		}

		r.keepSharedOptOuts(ctx, s)
		r.noteUser(ctx, s)
		r.reach("a request stores a new user")

		name := q.notice.Category
		channel := q.options.text("opt-out")
		if now := r.current(); slices.Contains(channelsOf(now.category(name)), channel) && !now.essentialCategory(name) {
			q.optsOut = append(q.optsOut, id)
			r.note(ctx, "prefer %v category=%s channel=%s", userOf(s), name, channel)
		}
	}
}

func (r *runner) callNotifyJSON(ctx context.Context, body map[string]any, end func(pgx.Tx, context.Context) error) error {
	text, err := json.Marshal(body)
	if err != nil {
		return err
	}

	tx, err := r.db.Pool.Begin(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback(ctx) }()

	var refusal *string
	if err := tx.QueryRow(ctx, r.qualify(`select detail from @try_notify_json($1::text::jsonb)`), string(text)).Scan(&refusal); err != nil {
		return err
	}
	if refusal != nil {
		return fmt.Errorf("notify_json refused it: %s", *refusal)
	}
	return end(tx, ctx)
}

// mayPass reports whether a step can come between a request's commit and its application.
func (q *sqlRequest) mayPass(s step) bool {
	switch s.verb {
	case "retract", "cancel-group", "cancel-group-all", "erase-user":
		return true
	case "user", "device", "remove-device", "prefer", "mute", "suppress", "pause-group", "pause-tenant", "backlog", "quota":
		return true
	case "notify":
		return !s.has("sql")
	case "send":
		return s.has("user") || q.optsOut != nil
	case "run":
		return q.postponed
	case "purge":
		return s.text("tenant") == q.text("tenant")
	}
	return false
}

// applyBefore applies the waiting request, unless the next step passes it.
func (r *runner) applyBefore(ctx context.Context, next step) error {
	q := r.waiting
	if q == nil {
		return nil
	}

	if len(r.current().versions(q.step)) > q.versions {
		q.outdated = true
		r.reach("a replacement overtakes a request")
	}

	if q.withdrawn || q.outdated || !q.mayPass(next) {
		r.waiting = nil
		r.actions = append(r.actions, action{q.step, r.mark()})
		if err := r.applyRequest(ctx, q); err != nil {
			return fmt.Errorf("applying %s: %w", q.notice.Key, err)
		}
		return nil
	}

	r.notePassing(q, next)
	if err := r.noteFirstMeeting(ctx, q, next); err != nil {
		return err
	}
	if next.verb != "send" {
		return nil
	}

	// The workers must meet the job first.
	q.postponed = true
	_, err := r.db.Pool.Exec(ctx, r.qualify(`update @notice_requests set next_attempt_at = now() + interval '1 day'`))
	return err
}

// firstMeetings has the situations in which a step names a user who is only in a request, by the step's verb.
var firstMeetings = map[string]string{
	"send":   "a job meets a waiting sign-up",
	"notify": "a notice meets a waiting sign-up",
	"prefer": "a preference meets a waiting sign-up",
}

func (r *runner) noteFirstMeeting(ctx context.Context, q *sqlRequest, s step) error {
	if s.verb == "send" && !s.has("user") && s.text("to") == q.options.text("new-users") {
		r.reach("a job by address meets a waiting opt-out")
	}

	id := cmp.Or(s.text("user"), s.text("users"))
	if firstMeetings[s.verb] == "" || s.text("tenant") != q.text("tenant") || !slices.Contains(q.newUsers, id) {
		return nil
	}

	stored, err := r.count(ctx, `@users where tenant = $1 and id = $2`, s.text("tenant"), id)
	if err != nil {
		return err
	}
	if stored == 0 {
		r.reach(firstMeetings[s.verb])
	}
	return nil
}

// notePassing records what a step must do to the waiting request. retractWaiting does that for a retraction.
func (r *runner) notePassing(q *sqlRequest, s step) {
	erased := func(id string) bool { return s.verb == "erase-user" && userOf(s) == user{q.text("tenant"), id} }

	switch {
	case s.verb == "purge":
		r.waiting = nil
		r.reach("a purge overtakes a request")
	case q.has("group") && cancelsWholeGroup(s, q.step):
		q.outdated = true
		q.held = r.current().pausesGroupOf(q.step)
		r.reach("a cancellation overtakes a request from SQL")
	case slices.ContainsFunc(q.notice.To, erased):
		q.notice.To = slices.DeleteFunc(slices.Clone(q.notice.To), erased)
		if slices.ContainsFunc(q.newUsers, erased) {
			q.erasedUser = userOf(s)
		}
		q.newUsers = slices.DeleteFunc(q.newUsers, erased)
		q.withdrawn = len(q.notice.To) == 0
		r.reach("an erasure overtakes a request")
	}
}

// jobsToSignUpAddress returns the jobs without a user that go to the address of u's waiting sign-up. Her erasure may cover them,
// even if she was stored with other addresses.
func (r *runner) jobsToSignUpAddress(u user) (jobs []uuid.UUID) {
	q := r.waiting
	if q == nil || q.erasedUser != u {
		return nil
	}

	for _, req := range filter(r.requests, func(req *request) bool { return req.text("tenant") == u.tenant && !req.has("user") }) {
		for _, channel := range []string{"EMAIL", "SMS"} {
			found, _ := r.atAddress(req, channel, q.options.text("new-users"))
			jobs = append(jobs, found...)
		}
	}
	return jobs
}

// retractWaiting returns the keys that a retraction finds in the waiting request, one for each user.
func (r *runner) retractWaiting(from user, named func(step) bool) (keys []string) {
	q := r.waiting
	if q == nil || !named(q.step) {
		return nil
	}

	for range filter(q.notice.To, func(id string) bool { return from.id == "" || from.id == id }) {
		keys = append(keys, q.notice.Key)
		q.withdrawn = true
		r.reach("a retraction overtakes a request")
	}
	return keys
}

// applyRequest compares a request's result with the ledger.
func (r *runner) applyRequest(ctx context.Context, q *sqlRequest) error {
	if q.postponed {
		if _, err := r.db.Pool.Exec(ctx, r.qualify(`update @notice_requests set next_attempt_at = now()`)); err != nil {
			return err
		}
	}

	if q.outdated && q.notice.Replace {
		r.overtaken = append(r.overtaken, q.notice.Key)
	}

	return r.checkNotice(ctx, q.step, q.notice, q.groupEnd, func() (noticeResult, error) {
		if !q.stored {
			if err := r.callNotifyJSON(ctx, q.body(), pgx.Tx.Commit); err != nil {
				return noticeResult{}, err
			}
		}
		return r.awaitRequest(ctx, q)
	})
}

// awaitRequest returns the request's new jobs. A request that remains is discarded, so that no later worker applies it.
func (r *runner) awaitRequest(ctx context.Context, q *sqlRequest) (result noticeResult, err error) {
	if r.fleet == nil {
		if q.options.has("worker-dies") {
			if err := r.dieBeforeCommit(ctx); err != nil {
				return result, err
			}
		}

		stop := r.startApplying(ctx, r.db.Pool)
		defer stop()
	}

	remains, err := r.discardTried(ctx)
	if err != nil {
		return result, err
	}

	const newJobs = `
		select id from @notifications
		 where tenant = $1 and starts_with(idempotency_key, $2 || '/') and fallback_for is null order by fallback_id is null, id`
	rows, _ := r.db.Pool.Query(ctx, r.qualify(newJobs), q.text("tenant"), q.notice.Key)
	jobs, err := pgx.CollectRows(rows, pgx.RowTo[uuid.UUID])
	if err != nil {
		return result, err
	}

	result.Jobs = filter(jobs, func(id uuid.UUID) bool {
		return !slices.ContainsFunc(r.requests, func(req *request) bool { return req.id == id })
	})

	switch {
	case remains == "":
		return result, nil
	case len(result.Jobs) > 0:
		return result, fmt.Errorf("it has jobs, but remains as %q", remains)
	case remains == "unreached":
		return result, nil
	case remains == "tenant: has reached its backlog limit" && r.current().backlog(q.text("tenant")).exists():
		r.reach("a request waits for room")
		return result, notifyq.ErrBacklogFull
	}
	return result, fmt.Errorf("it remains as %q", remains)
}

// discardTried waits until no request is left. It returns why it had to discard one, or "". A wait for a lock ends by itself.
func (r *runner) discardTried(ctx context.Context) (remains string, err error) {
	const sql = `
		with gone as (
		    delete from @notice_requests where last_error not like '%open transaction%'
		    returning case when outcome = 'unreached' then outcome else concat_ws(' ', outcome, nullif(failures, 0), last_error) end as why)
		select coalesce((select why from gone), ''), exists (select from @notice_requests)`

	for left := true; left && remains == ""; {
		time.Sleep(3 * time.Millisecond)
		if err := r.db.Pool.QueryRow(ctx, r.qualify(sql)).Scan(&remains, &left); err != nil {
			return "", err
		}
	}
	return remains, nil
}

// startApplying runs only that part of a worker which applies requests, because jobs may change only during a run.
func (r *runner) startApplying(ctx context.Context, pool *pgxpool.Pool) (stop func()) {
	var cfg notifyq.WorkerConfig
	r.users.Attach(&cfg)

	due := make(chan struct{})
	worker := core.NoticeWorker{
		Concurrency: 1,
		Pool:        pool,
		Logger:      slog.New(sqlErrors{slog.DiscardHandler, r}),
		Due:         due,
		Taken:       func() {},
	}

	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() { core.Of(&cfg).Users.ApplyNotices(ctx, worker) })
	running.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(5 * time.Millisecond) {
			select {
			case due <- struct{}{}:
			default:
			}
		}
	})

	return func() {
		cancel()
		running.Wait()
	}
}

// dieBeforeCommit lets a worker apply the request, and cuts its connection before the commit.
func (r *runner) dieBeforeCommit(ctx context.Context) error {
	ctx, die := context.WithCancelCause(ctx)
	defer die(nil)

	cfg := r.db.Pool.Config()
	cfg.ConnConfig.Tracer = commitCutter{die: die}
	pool, err := pgxpool.NewWithConfig(ctx, cfg)
	if err != nil {
		return err
	}
	defer pool.Close()

	stop := r.startApplying(ctx, pool)
	defer stop()

	<-ctx.Done()
	r.reach("a worker dies with a request")
	return ignore(context.Cause(ctx), errDied)
}

var errDied = errors.New("the worker died")

// commitCutter closes a connection before it can commit.
type commitCutter struct {
	die context.CancelCauseFunc
}

func (c commitCutter) TraceBatchStart(ctx context.Context, conn *pgx.Conn, data pgx.TraceBatchStartData) context.Context {
	if slices.ContainsFunc(data.Batch.QueuedQueries, func(q *pgx.QueuedQuery) bool { return q.SQL == "commit" }) {
		c.die(errDied)
		_ = conn.PgConn().Conn().Close()
	}
	return ctx
}

func (commitCutter) TraceBatchQuery(context.Context, *pgx.Conn, pgx.TraceBatchQueryData) {}
func (commitCutter) TraceBatchEnd(context.Context, *pgx.Conn, pgx.TraceBatchEndData)     {}
func (commitCutter) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData)     {}

func (commitCutter) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	return ctx
}
