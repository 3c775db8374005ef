// Package resolve is the pre-send check for jobs that need the application's hooks: Resolve for a user, and Prepare for a
// template.
//
// The pre-send checks must not wait for the application. The engine therefore calls Check.Resolve on a goroutine of its own,
// and the checks only apply the result.
package resolve

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/base/guard"
	"github.com/notifyq/notifyq/internal/policy/category"
	"github.com/notifyq/notifyq/internal/policy/presend"
	"github.com/notifyq/notifyq/internal/policy/suppression"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

const (
	// MaxTimeout limits one call of the hook.
	MaxTimeout = 5 * time.Second
	// maxTargets limits the calls that are not bounded by a claim.
	maxTargets = 1000
	// maxRunning bounds the calls of one priority, including those that ignored their context and were abandoned.
	maxRunning = 256
	// After a failure, jobs wait between one and three times retryAfter. That separates them from a job that fails its batch.
	retryAfter = time.Second
	// An unrendered job waits longer with each minute of its age, up to maxSlowdown times.
	maxSlowdown = 20
	// invalidFor is how long a job waits after an invalid result.
	invalidFor = 30 * time.Second
	// logEvery limits each event that is about a single job.
	logEvery = 10 * time.Second
)

// Target is a job as the hook sees it, and the hook's result.
type Target struct {
	Job       store.Claimed // a copy, because the hook may be abandoned
	Exemption suppression.Exemption
	HasLink   bool // its category has unsubscribe links

	presend.Resolution        // without a Verdict
	Unreachable        string // the error code
	Invalid            string // the field that the hook set to an invalid value
	InvalidZone        bool   // the job keeps its own zone, because a bad zone must not stop a login code
}

// Check implements presend.Check. It must precede the checks that depend on the address or the time zone.
type Check struct {
	Store      *store.Store
	Pool       *pgxpool.Pool
	Logger     *slog.Logger
	Categories *category.Check
	Canonical  func(channel, address string) string
	Hooks      store.Hooks // the hooks that this worker has

	// Hook fills in the targets' results. It may panic, exit its goroutine or ignore ctx.
	Hook func(ctx context.Context, targets []Target) error

	// OffersQuietHours, unless it is nil, reports whether users' own quiet hours apply to a job's category and channel.
	OffersQuietHours func(ctx context.Context, job *store.Claimed) (bool, error)
	Timeout          time.Duration
	StartedAt        time.Time

	running       [store.HighPriority + 1]atomic.Int32
	failedAt      atomic.Pointer[time.Time]
	invalidLog    atomic.Pointer[time.Time]
	unrenderedLog atomic.Pointer[time.Time]
}

// Resolve returns the result for each of the jobs, which have a user and the same priority. It returns as soon as ctx is done.
func (c *Check) Resolve(ctx context.Context, jobs []*store.Claimed) []presend.Resolution {
	callCtx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()

	policies, err := c.Categories.Policies(callCtx, jobs)
	if err != nil {
		return c.delayAll(ctx, len(jobs), err)
	}

	needed, err := c.whichNeedHook(callCtx, jobs, policies)
	if err != nil {
		return c.delayAll(ctx, len(jobs), err)
	}

	results := c.resolveJobs(ctx, callCtx, jobs, policies, needed)
	c.joinBuckets(ctx, callCtx, jobs, policies, results)
	return results
}

// delayAll returns the results for jobs that a database error has kept from the hook.
func (c *Check) delayAll(ctx context.Context, jobs int, err error) []presend.Resolution {
	c.logStoreFailure(ctx, err, jobs)

	result := presend.Resolution{Verdict: c.failureVerdict(ctx, store.WaitsForPolicy)}
	return slices.Repeat([]presend.Resolution{result}, jobs)
}

// whichNeedHook reports for each job whether the hook must see it. A digest is resolved in place of its items, unless they
// can wait in quiet hours.
func (c *Check) whichNeedHook(ctx context.Context, jobs []*store.Claimed, policies []*category.Policy) ([]bool, error) {
	needed := make([]bool, len(jobs))
	for i, j := range jobs {
		if j.DigestWindow == 0 || policies[i].HasQuietHours(j) {
			needed[i] = true
			continue
		}
		if j.Category == "" || c.OffersQuietHours == nil {
			continue
		}

		offered, err := c.OffersQuietHours(ctx, j)
		if err != nil {
			return nil, err
		}
		needed[i] = offered
	}

	return needed, nil
}

// resolveJobs asks the hook about the jobs themselves. callCtx is ctx with the hook's timeout.
func (c *Check) resolveJobs(
	ctx, callCtx context.Context, jobs []*store.Claimed, policies []*category.Policy, needed []bool,
) []presend.Resolution {
	results := make([]presend.Resolution, len(jobs))
	targets := make([]Target, 0, len(jobs))
	positions := make([]int, 0, len(jobs))
	for i, j := range jobs {
		results[i].TimeZone = j.TimeZone
		if needed[i] {
			targets = append(targets, newTarget(j, policies[i]))
			positions = append(positions, i)
		}
	}

	if len(targets) == 0 {
		return results
	}

	failed := func(err error) []presend.Resolution {
		c.logHookFailure(ctx, err, len(positions))
		for _, i := range positions {
			results[i].Verdict = c.failureVerdict(ctx, store.WaitsForResolve)
			results[i].CallFailed = true
		}
		return results
	}

	refused, err := c.refusedPrimaries(callCtx, jobs, policies)
	if err != nil {
		return failed(err)
	}
	if err := c.callHook(callCtx, targets); err != nil {
		return failed(err)
	}

	for n, i := range positions {
		results[i] = c.resultOf(&targets[n])
		if refused[jobs[i].FallbackFor] && results[i].Verdict.Action != presend.Cancel {
			results[i].Verdict = presend.Verdict{Action: presend.Cancel, Reason: notifyqtype.ReasonFallbackUnused}
		}
	}
	return results
}

// joinBuckets moves a user's digest items to the current address, if some of them have another address than the claimed ones.
// One bucket then has them all. The hook leaves a device's items where they are.
func (c *Check) joinBuckets(
	ctx, callCtx context.Context, jobs []*store.Claimed, policies []*category.Policy, results []presend.Resolution,
) {
	items, claimed := passingItems(jobs, policies, results)
	delay := func(targets []Target, reason string) {
		for i := range targets {
			for _, n := range items[bucketWithoutAddress(&targets[i].Job)] {
				results[n] = presend.Resolution{Verdict: c.failureVerdict(ctx, reason), CallFailed: reason == store.WaitsForResolve}
			}
		}
	}

	targets, err := c.withOtherAddresses(callCtx, claimed)
	if err != nil {
		c.logStoreFailure(ctx, err, len(claimed))
		delay(claimed, store.WaitsForPolicy)
		return
	}

	if err := c.callInChunks(callCtx, targets); err != nil {
		delay(targets, store.WaitsForResolve)
		c.logHookFailure(ctx, err, len(targets))
		return
	}

	outdated := slices.DeleteFunc(targets, func(target Target) bool { return target.Recipient == "" || target.Invalid != "" })
	if len(outdated) == 0 {
		return
	}

	moves := make([]store.BucketMove, len(outdated))
	for i := range outdated {
		target := &outdated[i]
		moves[i] = store.BucketMove{From: bucketOf(&target.Job), Recipient: target.Recipient, RecipientKey: target.RecipientKey}

		for _, n := range items[bucketWithoutAddress(&target.Job)] {
			if jobs[n].Recipient == target.Job.Recipient { // its next claim has the new address
				results[n].Recipient = target.Recipient
				results[n].RecipientKey = target.RecipientKey
			}
		}
	}

	if err := c.Store.MoveBuckets(callCtx, c.Pool, moves); err != nil {
		c.logStoreFailure(ctx, err, len(outdated))
		delay(outdated, store.WaitsForPolicy)
	}
}

// passingItems groups the positions of the digest items that pass by their bucket without its address. It also returns a
// target for the first item of each group.
func passingItems(
	jobs []*store.Claimed, policies []*category.Policy, results []presend.Resolution,
) (map[store.DigestBucket][]int, []Target) {
	items := make(map[store.DigestBucket][]int)
	var first []Target
	for i, j := range jobs {
		if j.DigestWindow <= 0 || results[i].Verdict.Action != presend.Pass {
			continue
		}

		key := bucketWithoutAddress(j)
		if items[key] == nil {
			first = append(first, newTarget(j, policies[i]))
		}
		items[key] = append(items[key], i)
	}
	return items, first
}

// callInChunks runs the hook on copies of the targets, so that they are safe to use even if the hook is abandoned.
func (c *Check) callInChunks(ctx context.Context, targets []Target) error {
	for chunk := range slices.Chunk(targets, maxTargets) {
		given := slices.Clone(chunk)
		if err := c.callHook(ctx, given); err != nil {
			return err
		}
		copy(chunk, given)
	}
	return nil
}

// withOtherAddresses returns a target for each address of the claimed items' digests, omitting those with only one address.
func (c *Check) withOtherAddresses(ctx context.Context, claimed []Target) ([]Target, error) {
	if len(claimed) == 0 {
		return nil, nil
	}

	buckets := make([]store.DigestBucket, len(claimed))
	for i := range claimed {
		buckets[i] = bucketOf(&claimed[i].Job)
	}

	others, err := c.Store.OtherAddresses(ctx, c.Pool, buckets)
	if err != nil {
		return nil, err
	}

	var targets []Target
	for i, item := range others {
		target := claimed[item.Bucket]

		// The claimed item's own address comes first in each bucket.
		if i == 0 || others[i-1].Bucket != item.Bucket {
			targets = append(targets, target)
		}

		target.Job.ID = item.ID
		target.Job.IdempotencyKey = item.IdempotencyKey
		target.Job.Recipient = item.Recipient
		target.Job.RecipientKey = item.RecipientKey
		targets = append(targets, target)
	}

	return targets, nil
}

func bucketWithoutAddress(j *store.Claimed) store.DigestBucket {
	return store.DigestBucket{
		Tenant:   j.Tenant,
		User:     j.User,
		Channel:  j.Channel,
		Category: j.Category,
		Key:      j.DigestKey,
	}
}

func bucketOf(j *store.Claimed) store.DigestBucket {
	b := bucketWithoutAddress(j)
	b.Recipient = j.Recipient
	b.RecipientKey = j.RecipientKey
	return b
}

func newTarget(j *store.Claimed, p *category.Policy) Target {
	return Target{
		Job:       *j,
		Exemption: suppression.ExemptionOf(j.Priority == store.HighPriority, j.Sensitive, p),
		HasLink:   p != nil && p.Unsubscribe,
	}
}

// refusedPrimaries returns the primaries of fallbacks among jobs for which the hook gives a code that cancels both. A primary may be
// held, or may have failed before its user opted out, so its own check would come too late.
func (c *Check) refusedPrimaries(ctx context.Context, jobs []*store.Claimed, policies []*category.Policy) (map[uuid.UUID]bool, error) {
	policyOf := map[uuid.UUID]*category.Policy{}
	for i, j := range jobs {
		if j.FallbackFor != uuid.Nil && !j.FallbackStarted {
			policyOf[j.FallbackFor] = policies[i]
		}
	}

	if len(policyOf) == 0 {
		return nil, nil
	}

	primaries, err := c.Store.Jobs(ctx, c.Pool, nil, slices.Collect(maps.Keys(policyOf))...)
	if err != nil {
		return nil, err
	}

	var targets []Target
	for i := range primaries {
		p := &primaries[i]

		// A removed device's job is cancelled, but it still stands for the user's other devices.
		cancelled := p.Status == notifyqtype.StatusCancelled && p.SharedFallback == uuid.Nil
		if p.User == "" || cancelled {
			continue
		}

		primary := &store.Claimed{
			ID:             p.ID,
			Tenant:         p.Tenant,
			Channel:        string(p.Channel),
			Recipient:      p.Recipient,
			IdempotencyKey: p.IdempotencyKey,
			Priority:       int16(p.Priority), //nolint:gosec // a CHECK bounds it
			Options:        *p.Options(),
		}
		targets = append(targets, newTarget(primary, policyOf[p.ID]))
	}
	if len(targets) == 0 {
		return nil, nil
	}

	if err := c.callHook(ctx, targets); err != nil {
		return nil, err
	}

	refused := map[uuid.UUID]bool{}
	for i := range targets {
		refused[targets[i].Job.ID] = targets[i].cancelsFallback()
	}
	return refused, nil
}

// cancelsFallback reports whether the hook refused a primary for a reason other than its address.
func (t *Target) cancelsFallback() bool {
	if t.Invalid != "" || t.Unreachable == "" || t.AwaitsSignUp {
		return false
	}
	return t.Unreachable != store.CodeNoContact && t.Unreachable != store.CodeAddressChanged
}

var (
	errCrashed = errors.New("panic")
	errStuck   = errors.New("stuck")
)

// callHook runs the hook. After an error, the hook may still be using the targets.
func (c *Check) callHook(ctx context.Context, targets []Target) error {
	running := &c.running[targets[0].Job.Priority]
	if running.Add(1) > maxRunning {
		running.Add(-1)
		return errStuck
	}

	report := func(panicType, stack string) {
		c.Logger.Error("provider.hook_panicked",
			"channel", targets[0].Job.Channel,
			"hook", "Resolve",
			"panicType", panicType,
			"stack", stack,
		)
	}
	call := guard.Go(guard.Hook{Name: "Resolve", Report: report}, func() (struct{}, error) {
		defer running.Add(-1)
		return struct{}{}, c.Hook(ctx, targets)
	})

	_, err := call.Wait(ctx)
	if guard.Crash(err) != nil {
		return errCrashed
	}
	return err
}

// logStoreFailure logs a database error, except during a shutdown.
func (c *Check) logStoreFailure(ctx context.Context, err error, jobs int) {
	if ctx.Err() == nil {
		c.Logger.Warn("worker.gate_failed", "jobs", jobs, "error", store.Describe(err))
	}
}

// logHookFailure is like logStoreFailure, but omits the error's text, which could name a user or an address.
func (c *Check) logHookFailure(ctx context.Context, err error, jobs int) {
	if ctx.Err() != nil {
		return
	}

	cause := "error"
	switch {
	case errors.Is(err, errCrashed), errors.Is(err, errStuck):
		cause = err.Error()
	case errors.Is(err, context.DeadlineExceeded):
		cause = "timeout"
	}

	c.Logger.Warn("worker.resolve_failed",
		"jobs", jobs,
		"cause", cause,
		"errorType", fmt.Sprintf("%T", err),
		"sqlState", store.Code(err),
	)
}

// failureVerdict returns the verdict after a failure. During a shutdown, the job keeps its place.
func (c *Check) failureVerdict(ctx context.Context, reason string) presend.Verdict {
	if errors.Is(ctx.Err(), context.Canceled) {
		return presend.Verdict{Action: presend.Release}
	}
	c.failedAt.Store(new(time.Now()))
	return presend.Verdict{Action: presend.Wait, Reason: reason, Delay: retryAfter + rand.N(2*retryAfter)}
}

func (c *Check) resultOf(target *Target) presend.Resolution {
	j := &target.Job
	resolution := target.Resolution

	if (target.Invalid != "" || target.InvalidZone) && takeLogTurn(&c.invalidLog) {
		c.Logger.Error("job.resolve_invalid", "jobId", j.ID, "channel", j.Channel, "field", cmp.Or(target.Invalid, "TimeZone"))
	}
	if j.Sensitive || j.Priority == store.HighPriority { // a login code never waits for its user's choice
		resolution.QuietHours = presend.QuietHours{}
	}

	switch {
	case resolution.AwaitsSignUp:
		return presend.Resolution{Verdict: presend.AwaitSignUp(j, store.WaitsForSignUp)}
	case j.DigestWindow > 0:
		return presend.Resolution{TimeZone: resolution.TimeZone, UserFacts: resolution.UserFacts}
	case target.Invalid != "":
		return presend.Resolution{Verdict: presend.Verdict{
			Action: presend.Wait,
			Reason: store.WaitsForResolve,
			Delay:  invalidFor,
		}}
	case target.Unreachable != "":
		resolution.Verdict = presend.Verdict{Action: presend.Cancel, Reason: notifyqtype.ReasonUnreachable, Code: target.Unreachable}
	case resolution.Recipient != "" && !canMove(j):
		resolution.Verdict = presend.Verdict{
			Action: presend.Cancel,
			Reason: notifyqtype.ReasonUnreachable,
			Code:   store.CodeAddressChanged,
		}
	}

	return resolution
}

// canMove keeps a code from verifying another address, and a delivery key from naming two recipients. A fallback that has not
// started has had no call, even if its claim was lost.
func canMove(j *store.Claimed) bool {
	if j.Sensitive {
		return false
	}

	mayHaveBeenSent := j.Provable || j.Recovered
	unstartedFallback := j.FallbackFor != uuid.Nil && !j.FallbackStarted
	return !mayHaveBeenSent || unstartedFallback
}

// Unrendered returns the verdict on a job whose payload is still a template after Prepare. Another worker may render it.
func (c *Check) Unrendered(ctx context.Context, j *store.Claimed) presend.Verdict {
	if takeLogTurn(&c.unrenderedLog) {
		c.Logger.Warn("job.unrendered", "jobId", j.ID, "channel", j.Channel)
	}

	v := c.failureVerdict(ctx, store.WaitsForTemplate)
	v.Delay *= min(max(j.Age()/time.Minute, 1), maxSlowdown)
	return v
}

// takeLogTurn returns true at most once in logEvery.
func takeLogTurn(last *atomic.Pointer[time.Time]) bool {
	at := last.Load()
	if at != nil && time.Since(*at) < logEvery {
		return false
	}
	return last.CompareAndSwap(at, new(time.Now()))
}

// DelayedUntil returns until when a missing or failing hook may have held a job, or zero. Workers skip the job's partition
// meanwhile, which leaves no trace in its row. now is by the database's clock.
func (c *Check) DelayedUntil(job *store.Claimed, now time.Time) time.Time {
	if job.Hooks() == 0 {
		return time.Time{}
	}
	if at := c.failedAt.Load(); at != nil {
		return now.Add(-time.Since(*at))
	}
	return now.Add(-time.Since(c.StartedAt))
}

// Applies implements presend.Check.
func (c *Check) Applies(job *store.Claimed) bool {
	return job.User != "" || (job.Templated && !c.Hooks.Has(store.HookPrepare))
}

// Decide applies the results of Resolve. A job without one needs a hook that this worker lacks, so it is left to the others.
func (c *Check) Decide(ctx context.Context, _ time.Time, jobs []*presend.Job) error {
	var moves []store.Move
	for _, j := range jobs {
		switch resolution := j.Resolved; {
		case resolution == nil:
			j.Verdict = presend.Verdict{Action: presend.Release}
		case resolution.Verdict.Action != presend.Pass:
			j.Verdict = resolution.Verdict
		case resolution.Recipient != "":
			moves = append(moves, store.Move{
				Job:          j.Claimed,
				Token:        j.Token,
				Recipient:    resolution.Recipient,
				RecipientKey: resolution.RecipientKey,
				From:         c.Canonical(j.Channel, j.Recipient),
			})
		default:
			j.SetTimeZone(resolution.TimeZone)
		}
	}

	if len(moves) == 0 {
		return nil
	}

	moved, err := c.Store.MoveJobs(ctx, c.Pool, moves)
	if err != nil {
		return err
	}

	for _, j := range jobs {
		if j.Action != presend.Pass || j.Resolved.Recipient == "" {
			continue
		}

		if slices.Contains(moved, j.ID) {
			c.Logger.Debug("job.moved", "jobId", j.ID, "channel", j.Channel)
			j.Verdict = presend.Verdict{Action: presend.Done, Until: j.NextAttemptAt}
		} else {
			// It was cancelled meanwhile, and its next claim ends it.
			j.Verdict = presend.Verdict{Action: presend.Release, Delay: time.Millisecond}
		}
	}

	return nil
}
