package engine

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/lease/writeback"
	"github.com/notifyq/notifyq/internal/policy/presend"
	"github.com/notifyq/notifyq/internal/store"
)

// recorder writes outcomes; see package writeback. While writes fail, claiming stops and the leases of unrecorded jobs
// are renewed.
type recorder struct {
	*writeback.Writer[outcome]
	e *Engine
}

// outcome describes how a claim ends.
type outcome struct {
	job      *Job
	kind     kind
	result   Result
	decision Decision
	ended    time.Time
	resumeOn string // see store.Retried
	why      string // of a release
}

type kind uint8

const (
	sent kind = iota
	retried
	finished      // FAILED or DEAD_LETTERED
	expiredUnsent // before the call
	released      // returned to the queue, attempt refunded
	stopped       // by the pre-send checks; see Job.verdict
	failedByCheck // likewise, but it has an event
)

// whySurplus is the reason of routine releases, which are logged only at debug level.
const whySurplus = "not starting soon"

// releaseSurplus releases jobs that will not start soon.
func (e *Engine) releaseSurplus(jobs []*Job) { e.release(jobs, whySurplus) }

// release returns jobs that hold no slot to their places in the queue, unless the pre-send checks have decided otherwise.
func (e *Engine) release(jobs []*Job, why string) {
	for _, j := range jobs {
		if j.stopped() {
			e.stop(j)
		} else {
			e.record(outcome{job: j, kind: released, why: why})
		}
	}
}

func newRecorder(e *Engine) *recorder {
	r := &recorder{e: e}
	r.Writer = writeback.New(writeback.Config[outcome]{
		Write:      r.write,
		Done:       r.done,
		Strip:      stripped,
		Unstorable: r.unstorable,
		Failed:     r.writeFailed,
		Responded:  r.responded,
		MayWait:    func(queued []outcome) bool { return e.jobs.expectsMore(queued) },
		MaxWait:    gatherFor,
		Random:     e.cfg.Random,
	})

	return r
}

// A write costs as much as several SMTP deliveries, so successes wait for each other. The limits are low, because a crash repeats
// the unrecorded calls.
const (
	gatherFor   = 10 * time.Millisecond
	maxGathered = 25
)

// expectsMore reports whether queued is a few successes whose channels have further calls in progress. They must leave enough
// capacity for the next claim.
func (cj *claimedJobs) expectsMore(queued []outcome) bool {
	cj.mu.Lock()
	defer cj.mu.Unlock()

	endsSoon := func(j *Job) bool { return !j.slow && !j.concluded.Load() }
	for i := range queued {
		if queued[i].kind != sent {
			return false
		}

		ch := queued[i].job.channel
		capacity := min(cj.batch.size-cj.slots.concurrency, ch.share.maxClaimed)
		if len(queued) >= min(maxGathered, capacity/3) || !slices.ContainsFunc(ch.slots, endsSoon) {
			return false
		}
	}
	return true
}

// stripped removes what the provider supplied from an outcome that the database refuses. It reports whether there was any.
func stripped(o *outcome) bool {
	r := &o.result
	had := r.Error+r.ErrorCode+r.ProviderID+r.Warning != "" || r.Suppressions != nil
	r.Error = ""
	r.ErrorCode = ""
	r.ProviderID = ""
	r.Warning = ""
	r.Suppressions = nil
	return had
}

func (r *recorder) unstorable(o *outcome, cause error) {
	r.e.log.Error("worker.record_refused", "jobId", o.job.ID, "error", store.Describe(cause))
	r.e.jobs.removeRecorded([]outcome{*o})
}

// writeFailed stops claiming and triggers a lease renewal for unrecorded jobs.
func (r *recorder) writeFailed(jobs int, err error, wait time.Duration) {
	r.e.jobs.stall(true)
	r.e.renewer.renewNow()
	r.e.databaseFailed()
	r.e.log.Warn("worker.record_failed", "jobs", jobs, "error", store.Describe(err), "retryInMs", wait.Milliseconds())
}

func (r *recorder) responded(jobs, failures int) {
	if failures > 0 {
		r.e.log.Info("worker.record_recovered", "jobs", jobs)
	}
	r.e.jobs.stall(false)
}

func (r *recorder) write(ctx context.Context, batch []outcome) (writeback.Written, error) {
	r.applyReports(ctx, batch)

	now := time.Now()
	rows := store.Batch{Worker: r.e.cfg.ID, Events: r.e.cfg.Events, Sent: make([]store.Sent, 0, len(batch))}
	for i := range batch {
		batch[i].addTo(&rows, now)
	}

	ctx, cancel := r.e.call(ctx)
	defer cancel()

	if err := r.suppress(ctx, batch); err != nil {
		return writeback.Written{}, err
	}

	done, err := r.e.claimer.queue.Record(ctx, r.e.cfg.Pool, &rows)
	if err != nil {
		return writeback.Written{}, err
	}

	if len(rows.Fallbacks) > 0 && len(rows.Sent) < len(batch) { // a fallback may have become due
		r.e.jobs.requestClaim()
	}

	return writeback.NewWritten(done, len(batch)), nil
}

// addTo adds the rows that record o to b.
func (o *outcome) addTo(b *store.Batch, now time.Time) {
	j := o.job
	if j.Category != "" && j.startedAt.IsZero() {
		b.Unused.Add(j.ID, j.Token)
	}
	b.Webhooks = b.Webhooks || o.mayHaveWebhooks(now)

	location := j.location()
	if fallback := cmp.Or(j.FallbackID, j.SharedFallback); fallback != uuid.Nil {
		b.Fallbacks = append(b.Fallbacks, fallback)
		location = store.RowLocation{}
	}

	switch o.kind {
	case sent:
		b.Sent = append(b.Sent, o.sentRow(location))
	case retried:
		b.Retried = append(b.Retried, o.retriedRow(now))
	case finished:
		b.Ended = append(b.Ended, o.finishedRow(now))
	case released:
		b.Released = append(b.Released, o.releasedRow())
	case expiredUnsent:
		b.Ended = append(b.Ended, store.Ended{ID: j.ID, Token: j.Token, Status: statusFailed, Reason: "expired"})
	case failedByCheck, stopped:
		o.addVerdictTo(b)
	}
}

// addVerdictTo adds the row of a job that the pre-send checks have failed, cancelled or made to wait.
func (o *outcome) addVerdictTo(b *store.Batch) {
	j := o.job

	switch {
	case o.kind == failedByCheck:
		b.Ended = append(b.Ended, store.Ended{
			ID:        j.ID,
			Token:     j.Token,
			Status:    statusFailed,
			Reason:    j.verdict.Reason,
			Error:     j.verdict.Error,
			ErrorCode: j.verdict.Reason, // replaces the code of an earlier attempt
		})
	case j.verdict.Action == presend.Cancel:
		b.Ended = append(b.Ended, store.Ended{
			ID:        j.ID,
			Token:     j.Token,
			Status:    store.StatusCancelled,
			Reason:    j.verdict.Reason,
			ErrorCode: j.verdict.Code,
		})
	default:
		b.Waiting = append(b.Waiting, store.Waiting{
			ID:      j.ID,
			Token:   j.Token,
			For:     j.verdict.Reason,
			Delay:   j.verdict.Delay,
			Until:   j.verdict.Until,
			Premise: j.verdict.Premise,
		})
	}
}

func (o *outcome) sentRow(location store.RowLocation) store.Sent {
	return store.Sent{
		ID:           o.job.ID,
		Token:        o.job.Token,
		RedriveCount: o.job.RedriveCount,
		ProviderID:   o.result.ProviderID,
		Warning:      o.result.Warning,
		Location:     location,
		Rendering:    o.job.sentRendering(),
	}
}

func (o *outcome) retriedRow(now time.Time) store.Retried {
	return store.Retried{
		ID:         o.job.ID,
		Token:      o.job.Token,
		Delay:      o.decision.Delay,
		Refused:    o.result.Class == ClassMisconfigured,
		Unanswered: o.result.Unanswered,
		ResumeOn:   o.resumeOn,
		Subqueue:   o.job.routedSubqueue(),
		Effect:     o.result.effect(),
		Error:      o.result.Error,
		ErrorCode:  o.result.ErrorCode,
		Class:      string(o.result.recorded()),
		StartedAgo: now.Sub(o.job.startedAt),
		Lasted:     o.ended.Sub(o.job.startedAt),
	}
}

func (o *outcome) finishedRow(now time.Time) store.Ended {
	return store.Ended{
		ID:         o.job.ID,
		Token:      o.job.Token,
		Status:     o.decision.Status,
		Reason:     o.decision.Reason,
		Effect:     o.result.effect(),
		OptOut:     o.result.OptOut,
		Error:      o.result.Error,
		ErrorCode:  o.result.ErrorCode,
		Class:      string(o.result.recorded()),
		StartedAgo: now.Sub(o.job.startedAt),
		Lasted:     o.ended.Sub(o.job.startedAt),
	}
}

func (o *outcome) releasedRow() store.Released {
	return store.Released{
		ID:        o.job.ID,
		Token:     o.job.Token,
		Error:     o.result.Error,
		ErrorCode: o.result.ErrorCode,
		Refused:   o.result.Class == ClassMisconfigured,
		Delay:     o.decision.Delay,
		Subqueue:  o.job.moveTo,
	}
}

// suppress stores the suppressions of a batch before its outcomes, so that none is lost. It is safe to repeat.
func (r *recorder) suppress(ctx context.Context, batch []outcome) error {
	var entries []store.Suppression
	for i := range batch {
		entries = append(entries, batch[i].result.Suppressions...)
	}

	if entries == nil {
		return nil
	}

	return r.e.cfg.Store.RecordSuppressions(ctx, r.e.cfg.Pool, entries)
}

// unknown reports whether the provider may have accepted the job although the call failed.
func (o *outcome) unknown() bool {
	return (o.kind == retried || o.kind == finished) && !o.result.NotAccepted
}

// applyReports turns an unknown outcome into a success if a report arrived during the call, so that the job is not
// dead-lettered first. If the lookup fails, the pre-send checks or the report's recheck settle the job.
func (r *recorder) applyReports(ctx context.Context, batch []outcome) {
	var ids []uuid.UUID
	for i := range batch {
		if batch[i].unknown() {
			ids = append(ids, batch[i].job.ID)
		}
	}

	if len(ids) == 0 || r.e.cfg.Evidence == nil {
		return
	}

	ctx, cancel := r.e.call(ctx)
	defer cancel()

	evidence, err := r.e.cfg.Evidence(ctx, ids)
	if err != nil {
		return
	}

	for i := range batch {
		if o := &batch[i]; o.unknown() && evidence[o.job.ID].Proven {
			o.kind = sent
			o.result = Result{Class: ClassSent, ProviderID: evidence[o.job.ID].ProviderID}
		}
	}
}

// statusFailed is the stored value of FAILED.
const statusFailed = 3

// done forgets the jobs of a written batch, and counts and logs its outcomes. A missing claim is expected if an
// earlier try may have committed.
func (r *recorder) done(batch []outcome, written writeback.Written, uncertain bool) {
	for i := range batch {
		if o := &batch[i]; o.kind == stopped && o.job.verdict.Recorded != nil {
			o.job.verdict.Recorded()
		}
	}

	r.e.jobs.removeRecorded(batch)
	if r.e.cfg.Written != nil {
		r.e.cfg.Written()
	}
	if r.e.cfg.Recorded != nil && r.wroteEvents(batch, written, uncertain) {
		r.e.cfg.Recorded()
	}

	debug := r.e.log.Enabled(r.e.calls, slog.LevelDebug)
	for i := range batch {
		o := &batch[i]
		if !written.Has(o.job.ID) {
			if !uncertain && o.job.DigestWindow == 0 { // any worker may put a claimed item into a digest
				r.e.counts.leaseLost.Add(1)
				r.e.log.Warn("job.claim_lost", "jobId", o.job.ID, "attempt", o.job.AttemptCount)
			}
			continue
		}

		r.e.counts.count(o)
		o.job.channel.stats.count(o)

		routine := o.kind == sent || o.kind == stopped || o.why == whySurplus
		if debug || !routine {
			r.log(o)
		}
	}
}

// hasEvent reports whether the outcome is of a kind that has an event.
func (o *outcome) hasEvent() bool {
	return o.kind != retried && o.kind != released && o.kind != stopped
}

// mayHaveWebhooks reports whether a tenant's endpoint may need the outcome's event. An old claim may predate the schema's
// first endpoint.
func (o *outcome) mayHaveWebhooks(now time.Time) bool {
	const oldClaim = 3 * time.Second

	if !o.hasEvent() {
		return false
	}
	return o.job.Rules.Has(store.RuleWebhookEndpoints) || now.Sub(o.job.claimedAt) > oldClaim
}

// wroteEvents reports whether the batch may have written events, in this try or an earlier one.
func (r *recorder) wroteEvents(batch []outcome, written writeback.Written, uncertain bool) bool {
	return slices.ContainsFunc(batch, func(o outcome) bool {
		mayBeWritten := written.Has(o.job.ID) || uncertain
		if !mayBeWritten || !o.hasEvent() {
			return false
		}
		return r.e.cfg.Events || o.job.Rules.Has(store.RuleWebhookEndpoints)
	})
}

// longWait is the delay after an unanswered call from which an operator should decide whether to risk a duplicate sooner.
const longWait = time.Hour

func (r *recorder) log(o *outcome) {
	log := r.e.log.With("jobId", o.job.ID, "attempt", o.job.AttemptCount, "channel", o.job.Channel)
	lasted := o.ended.Sub(o.job.startedAt).Milliseconds()
	switch o.kind {
	case sent:
		log.Debug("job.sent", "durationMs", lasted)
	case retried:
		log.Info("job.retry", "durationMs", lasted, "class", o.result.recorded(), "delayMs", o.decision.Delay.Milliseconds())
		if o.decision.Resumable && o.decision.Delay > longWait {
			log.Warn("job.long_wait", "unanswered", o.job.Unanswered+1, "delayMs", o.decision.Delay.Milliseconds())
		}
	case finished:
		log.Warn(o.decision.LogEvent, "durationMs", lasted, "class", o.result.recorded(), "reason", o.decision.Reason)
	case expiredUnsent:
		log.Warn("job.fail", "reason", "expired")
	case failedByCheck:
		log.Warn("job.fail", "reason", o.job.verdict.Reason)
	case stopped:
		log.Debug("job.gated", "cancelled", o.job.verdict.Action == presend.Cancel, "delayMs", o.job.verdict.Delay.Milliseconds())
	case released:
		if o.why == whySurplus {
			log.Debug("job.released", "why", o.why)
		} else {
			log.Info("job.released", "why", o.why)
		}
	}
}
