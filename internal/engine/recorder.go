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
	writeback.Queue[outcome]
	engine *Engine
}

// outcome describes how a claim ends.
type outcome struct {
	job      *Job
	kind     outcomeKind
	result   Result
	decision Decision
	endedAt  time.Time
	resumeOn string // see store.Retried
	why      string // the reason for a release
}

type outcomeKind uint8

const (
	sent outcomeKind = iota
	retried
	finished      // FAILED or DEAD_LETTERED
	expiredUnsent // expired before the call
	released      // returned to the queue, attempt refunded
	stopped       // cancelled or delayed by the pre-send checks; see Job.verdict
	failedByCheck // failed by the pre-send checks, which writes an event
)

// whySurplus is the reason of routine releases, which are logged only at debug level.
const whySurplus = "not starting soon"

// releaseSurplus releases jobs that will not start soon.
func (e *Engine) releaseSurplus(jobs []*Job) { e.release(jobs, whySurplus) }

// release returns jobs that hold no slot to their places in the queue, unless the pre-send checks have decided otherwise.
func (e *Engine) release(jobs []*Job, why string) {
	for _, j := range jobs {
		if j.stopped() {
			e.stopJob(j)
		} else {
			e.record(outcome{job: j, kind: released, why: why})
		}
	}
}

func newRecorder(e *Engine) *recorder {
	r := &recorder{engine: e}
	r.Queue = writeback.New(writeback.Config[outcome]{
		Write:      r.write,
		Done:       r.finishBatch,
		Strip:      stripProviderData,
		Unstorable: r.dropUnstorable,
		Failed:     r.writeFailed,
		Responded:  r.noteResponse,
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

// stripProviderData removes what the provider supplied from an outcome that the database refuses. It reports whether there
// was any.
func stripProviderData(o *outcome) bool {
	r := &o.result
	had := r.Error+r.ErrorCode+r.ProviderID+r.Warning != "" || r.Suppressions != nil || r.Disproved != nil
	r.Error = ""
	r.ErrorCode = ""
	r.ProviderID = ""
	r.Warning = ""
	r.Suppressions = nil
	r.Disproved = nil
	return had
}

func (r *recorder) dropUnstorable(o *outcome, cause error) {
	r.engine.log.Error("worker.record_refused", "jobId", o.job.ID, "error", store.Describe(cause))
	r.engine.jobs.removeRecorded([]outcome{*o})
}

// writeFailed stops claiming and triggers a lease renewal for unrecorded jobs.
func (r *recorder) writeFailed(jobs int, err error, wait time.Duration) {
	r.engine.jobs.setStalled(true)
	r.engine.renewer.renewNow()
	r.engine.failures.add(time.Now(), wait)
	r.engine.log.Warn("worker.record_failed", "jobs", jobs, "error", store.Describe(err), "retryInMs", wait.Milliseconds())
}

func (r *recorder) noteResponse(jobs, failures int) {
	if failures > 0 {
		r.engine.log.Info("worker.record_recovered", "jobs", jobs)
	}
	r.engine.jobs.setStalled(false)
}

func (r *recorder) write(ctx context.Context, batch []outcome) (writeback.Written, error) {
	r.applyReports(ctx, batch)

	now := time.Now()
	rows := store.Batch{Worker: r.engine.cfg.ID, Events: r.engine.cfg.Events, Sent: make([]store.Sent, 0, len(batch))}
	for i := range batch {
		batch[i].addTo(&rows, now)
	}

	ctx, cancel := r.engine.callContext(ctx)
	defer cancel()

	if err := r.storeSuppressions(ctx, batch); err != nil {
		return writeback.Written{}, err
	}
	if err := r.removeDisproved(ctx, batch); err != nil {
		return writeback.Written{}, err
	}

	done, err := r.engine.claimer.queue.Record(ctx, r.engine.cfg.Pool, &rows)
	if err != nil {
		return writeback.Written{}, err
	}

	if len(rows.Fallbacks) > 0 && len(rows.Sent) < len(batch) { // a fallback may have become due
		r.engine.jobs.requestClaim()
	}

	return writeback.NewWritten(done, len(batch)), nil
}

// addTo adds the rows that record o to batch.
func (o *outcome) addTo(batch *store.Batch, now time.Time) {
	j := o.job
	if j.Category != "" && j.startedAt.IsZero() {
		batch.Unused.Add(j.ID, j.Token)
	}
	batch.Webhooks = batch.Webhooks || o.mayHaveWebhooks(now)

	location := j.location()
	if fallback := cmp.Or(j.FallbackID, j.SharedFallback); fallback != uuid.Nil {
		batch.Fallbacks = append(batch.Fallbacks, fallback)
		location = store.RowLocation{}
	}

	switch o.kind {
	case sent:
		batch.Sent = append(batch.Sent, o.sentRow(location))
	case retried:
		batch.Retried = append(batch.Retried, o.retriedRow(now))
	case finished:
		batch.Ended = append(batch.Ended, o.finishedRow(now))
	case released:
		batch.Released = append(batch.Released, o.releasedRow())
	case expiredUnsent:
		batch.Ended = append(batch.Ended, store.Ended{ID: j.ID, Token: j.Token, Status: statusFailed, Reason: "expired"})
	case failedByCheck, stopped:
		o.addVerdictTo(batch)
	}
}

// addVerdictTo adds the row of a job that the pre-send checks have failed, cancelled or made to wait.
func (o *outcome) addVerdictTo(batch *store.Batch) {
	j := o.job

	switch {
	case o.kind == failedByCheck:
		batch.Ended = append(batch.Ended, store.Ended{
			ID:        j.ID,
			Token:     j.Token,
			Status:    statusFailed,
			Reason:    j.verdict.Reason,
			Error:     j.verdict.Error,
			ErrorCode: cmp.Or(j.verdict.Code, j.verdict.Reason), // replaces the code of an earlier attempt
		})
	case j.verdict.Action == presend.Cancel:
		batch.Ended = append(batch.Ended, store.Ended{
			ID:        j.ID,
			Token:     j.Token,
			Status:    store.StatusCancelled,
			Reason:    j.verdict.Reason,
			ErrorCode: j.verdict.Code,
		})
	default:
		batch.Waiting = append(batch.Waiting, store.Waiting{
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
		Class:      string(o.result.storedClass()),
		StartedAgo: now.Sub(o.job.startedAt),
		Lasted:     o.endedAt.Sub(o.job.startedAt),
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
		Class:      string(o.result.storedClass()),
		StartedAgo: now.Sub(o.job.startedAt),
		Lasted:     o.endedAt.Sub(o.job.startedAt),
	}
}

func (o *outcome) releasedRow() store.Released {
	return store.Released{
		ID:        o.job.ID,
		Token:     o.job.Token,
		Error:     o.result.Error,
		ErrorCode: o.result.ErrorCode,
		Refused:   o.result.Class == ClassMisconfigured || o.job.isDeferredWithoutScope(&o.result),
		Delay:     o.decision.Delay,
		Subqueue:  o.job.moveTo,
	}
}

// storeSuppressions stores the suppressions of a batch before its outcomes, so that none is lost. It is safe to repeat.
func (r *recorder) storeSuppressions(ctx context.Context, batch []outcome) error {
	var entries []store.Suppression
	for i := range batch {
		entries = append(entries, batch[i].result.Suppressions...)
	}

	if entries == nil {
		return nil
	}

	return r.engine.cfg.Store.RecordSuppressions(ctx, r.engine.cfg.Pool, entries)
}

// removeDisproved follows storeSuppressions, so that an entry stays if the same batch repeats it. It is safe to repeat.
func (r *recorder) removeDisproved(ctx context.Context, batch []outcome) error {
	var refusals []store.DisprovedRefusal
	for i := range batch {
		refusals = append(refusals, batch[i].result.Disproved...)
	}

	if refusals == nil {
		return nil
	}
	return r.engine.cfg.Store.RemoveDisprovedRefusals(ctx, r.engine.cfg.Pool, refusals)
}

// mayBeAccepted reports whether the provider may have accepted the job although the call failed.
func (o *outcome) mayBeAccepted() bool {
	return (o.kind == retried || o.kind == finished) && !o.result.NotAccepted
}

// applyReports turns an unknown outcome into a success if a report arrived during the call, so that the job is not
// dead-lettered first. If the lookup fails, the pre-send checks or the report's recheck settle the job.
func (r *recorder) applyReports(ctx context.Context, batch []outcome) {
	var ids []uuid.UUID
	for i := range batch {
		if batch[i].mayBeAccepted() {
			ids = append(ids, batch[i].job.ID)
		}
	}

	if len(ids) == 0 || r.engine.cfg.Evidence == nil {
		return
	}

	ctx, cancel := r.engine.callContext(ctx)
	defer cancel()

	evidence, err := r.engine.cfg.Evidence(ctx, ids)
	if err != nil {
		return
	}

	for i := range batch {
		if o := &batch[i]; o.mayBeAccepted() && evidence[o.job.ID].Proven {
			o.kind = sent
			o.result = Result{Class: ClassSent, ProviderID: evidence[o.job.ID].ProviderID}
		}
	}
}

// statusFailed is the stored value of FAILED.
const statusFailed = 3

// finishBatch forgets the jobs of a written batch, and counts and logs its outcomes. A missing claim is expected if an
// earlier try may have committed.
func (r *recorder) finishBatch(batch []outcome, written writeback.Written, uncertain bool) {
	for i := range batch {
		if o := &batch[i]; o.kind == stopped && o.job.verdict.Recorded != nil {
			o.job.verdict.Recorded()
		}
	}

	r.engine.jobs.removeRecorded(batch)
	if r.engine.cfg.Written != nil {
		r.engine.cfg.Written()
	}
	if r.engine.cfg.Recorded != nil && r.wroteEvents(batch, written, uncertain) {
		r.engine.cfg.Recorded()
	}

	debug := r.engine.log.Enabled(r.engine.databaseCtx, slog.LevelDebug)
	for i := range batch {
		o := &batch[i]
		if !written.Has(o.job.ID) {
			// Losing a digest item is normal, because any worker may put a claimed item into a digest.
			if !uncertain && o.job.DigestWindow == 0 {
				r.engine.counts.leaseLost.Add(1)
				r.engine.log.Warn("job.claim_lost", "jobId", o.job.ID, "attempt", o.job.AttemptCount)
			}
			continue
		}

		r.engine.counts.countOutcome(o)
		o.job.channel.stats.countOutcome(o)

		routine := o.kind == sent || o.kind == stopped || o.why == whySurplus
		if debug || !routine {
			r.logOutcome(o)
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
		return r.engine.cfg.Events || o.job.Rules.Has(store.RuleWebhookEndpoints)
	})
}

// longWait is the delay after an unanswered call from which an operator should decide whether to risk a duplicate sooner.
const longWait = time.Hour

func (r *recorder) logOutcome(o *outcome) {
	log := r.engine.log.With("jobId", o.job.ID, "attempt", o.job.AttemptCount, "channel", o.job.Channel)
	lasted := o.endedAt.Sub(o.job.startedAt).Milliseconds()
	switch o.kind {
	case sent:
		log.Debug("job.sent", "durationMs", lasted)
	case retried:
		log.Info("job.retry", "durationMs", lasted, "class", o.result.storedClass(), "delayMs", o.decision.Delay.Milliseconds())
		if o.decision.Resumable && o.decision.Delay > longWait {
			log.Warn("job.long_wait", "unanswered", o.job.Unanswered+1, "delayMs", o.decision.Delay.Milliseconds())
		}
	case finished:
		log.Warn(o.decision.LogEvent, "durationMs", lasted, "class", o.result.storedClass(), "reason", o.decision.Reason)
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
