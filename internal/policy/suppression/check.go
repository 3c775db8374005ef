// Package suppression applies the suppression list in the pre-send checks.
//
// Each claim and handoff also returns store.Rules, which says whether the suppression list has any entry, or any user has
// opted out. An empty list therefore needs no lookup. Otherwise, a pre-send check looks up each address in an index of
// 64-bit keyed hashes.
//
// The hash key and address.Canonical must never change. An erased address leaves only its hash, so it cannot be hashed
// again.
package suppression

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/policy/category"
	"github.com/notifyq/notifyq/internal/policy/presend"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/wire/mailsyntax"
	"github.com/notifyq/notifyq/notifyqtype"
)

// Check cancels jobs to a suppressed address, and removes suppressed copy recipients from the others. It leaves a job to
// RefusalCheck if a redrive could send it.
type Check struct {
	Categories *category.Check
	Store      *store.Store
	Pool       *pgxpool.Pool
	Logger     *slog.Logger
	WarnedAt   *atomic.Pointer[time.Time] // when suppression.not_applied was last logged
	Canonical  func(channel, address string) string
	Clean      func(channel, address string) (clean, brokenRule string)

	// International returns the canonical international form of a national phone number, or "". It returns false if the
	// application's conversion has panicked.
	International func(channel, address string) (number string, ok bool)
}

// unconvertedWait is how long a job waits whose number could not be converted, and so may be suppressed.
const unconvertedWait = 10 * time.Second

// signUpWait is how long a job waits after a failed lookup of sign-ups. Each retry may cost its batch a timeout.
const signUpWait = 5 * time.Second

// Applies implements presend.Check. A user's digest item is exempt, because its digest may go to another address.
func (Check) Applies(job *store.Claimed) bool {
	return job.Rules.Has(store.RuleSuppressions|store.RuleOptOuts) && (job.User == "" || job.DigestWindow == 0)
}

// addressSpan locates a job's addresses in the lookup: the forms of its recipient from start, and the rest from copies.
type addressSpan struct{ start, copies, end int }

// Decide implements presend.Check.
func (c Check) Decide(ctx context.Context, _ time.Time, jobs []*presend.Job) error {
	found, err := c.lookUp(ctx, jobs)
	if err != nil {
		return err
	}
	if len(found.entries) == 0 {
		return nil
	}

	for i, j := range jobs {
		blocked := found.blockage(j, j.User, found.recipientOf(i)...)
		if blocked.redrivable {
			j.Refusal = blocked.reason
			continue
		}
		if blocked.reason != "" {
			j.Verdict = presend.Verdict{Action: presend.Cancel, Reason: notifyqtype.ReasonSuppressed, Code: blocked.reason}
			continue
		}

		if found.blockage(j, "", found.copiesOf(i)...).reason != "" {
			c.dropCopies(j, &found)
		}
		if j.Action == presend.Pass && j.Tenant != "" {
			c.warnOfTenantless(j, &found, found.addressesOf(i))
		}
	}

	return nil
}

// warnOfTenantless logs an entry that was probably meant for all tenants. An entry that a job or a user caused has the right
// tenant. The job gets no warning, because its tenant must not learn of the entry. It logs at most once a minute, because a
// campaign can pass thousands of entries.
func (c Check) warnOfTenantless(j *presend.Job, found *batchLookup, addresses []string) {
	last := c.WarnedAt.Load()
	if last != nil && time.Since(*last) < time.Minute {
		return
	}

	for _, address := range addresses {
		for _, e := range found.entries[address] {
			causedByJobOrUser := e.JobID != uuid.Nil || e.Provider == store.FromPreference
			if e.Tenant != "" || e.AllTenants || causedByJobOrUser {
				continue
			}

			// Test whether the entry would have stopped the job if it covered all tenants. e is a copy.
			e.AllTenants = true
			if Blocks(&e, j.Claimed, false) && c.WarnedAt.CompareAndSwap(last, new(time.Now())) {
				c.Logger.Warn("suppression.not_applied", "jobId", j.ID, "tenant", j.Tenant, "suppressionId", e.ID)
				return
			}
		}
	}
}

// StopFallbacks reports for each primary whether an entry for its address also stops its fallback.
func (c Check) StopFallbacks(ctx context.Context, primaries []*presend.Job) ([]bool, error) {
	found, err := c.lookUp(ctx, primaries)
	if err != nil {
		return nil, err
	}

	stopped := make([]bool, len(primaries))
	for i, j := range primaries {
		stopped[i] = found.blockage(j, j.User, found.recipientOf(i)...).stopsFallback
	}
	return stopped, nil
}

// lookUp reads the entries for the jobs' addresses, and the policies that may exempt a job from them.
func (c Check) lookUp(ctx context.Context, jobs []*presend.Job) (batchLookup, error) {
	found := c.collectAddresses(jobs)

	// These come first, so that a worker or an erasure that stores one meanwhile cannot hide it.
	waiting, err := c.signUpOptOuts(ctx, &found, jobs)
	if err != nil {
		return batchLookup{}, err
	}

	found.entries, err = c.Store.SuppressionsOf(ctx, c.Pool, found.addresses)
	if err != nil {
		return batchLookup{}, err
	}

	stored, err := c.userOptOuts(ctx, &found, jobs)
	if err != nil {
		return batchLookup{}, err
	}

	found.add(append(stored, waiting...))
	if len(found.entries) == 0 {
		return found, nil
	}

	if err := c.addExemptions(ctx, &found, jobs); err != nil {
		return batchLookup{}, err
	}
	return found, nil
}

// addExemptions reads the policies of only those jobs that an entry would otherwise block.
func (c Check) addExemptions(ctx context.Context, found *batchLookup, jobs []*presend.Job) error {
	var blocked []*presend.Job
	var claims []*store.Claimed
	for i, j := range jobs {
		if found.blockage(j, "", found.addressesOf(i)...).reason != "" {
			blocked = append(blocked, j)
			claims = append(claims, j.Claimed)
		}
	}

	policies, err := c.Categories.Policies(ctx, claims)
	if err != nil {
		return err
	}

	found.exemptions = make(map[*presend.Job]Exemption, len(blocked))
	for i, j := range blocked {
		found.exemptions[j] = ExemptionOf(j.Priority == store.HighPriority, j.Sensitive, policies[i])
	}
	return nil
}

// collectAddresses returns a list that has the jobs' canonical addresses, and no entries yet. It defers the jobs whose
// addresses are incomplete.
func (c Check) collectAddresses(jobs []*presend.Job) batchLookup {
	addresses := make([]string, 0, len(jobs))
	spans := make([]addressSpan, len(jobs))
	for i, j := range jobs {
		endpoint, copies := payloadAddresses(j.Payload)

		spans[i].start = len(addresses)

		var complete bool
		addresses, complete = c.appendRecipient(addresses, j.Claimed, endpoint)
		if !complete {
			j.Verdict = presend.Verdict{Action: presend.Wait, Reason: store.WaitsForPolicy, Delay: unconvertedWait}
		}

		spans[i].copies = len(addresses)
		for _, address := range copies {
			addresses = c.appendForms(addresses, j.Channel, address)
		}
		spans[i].end = len(addresses)
	}

	return batchLookup{addresses: addresses, spans: spans}
}

// appendRecipient appends the forms of a job's recipient and its Web Push endpoint. It returns false if a conversion has panicked.
func (c Check) appendRecipient(forms []string, j *store.Claimed, endpoint string) ([]string, bool) {
	forms = c.appendForms(forms, j.Channel, j.Recipient)

	complete := true
	for channel := range store.Covering(j.Channel) {
		number, ok := c.International(channel, j.Recipient)
		complete = complete && ok
		if number != "" {
			forms = append(forms, number)
		}
	}

	if endpoint != "" {
		forms = append(forms, c.Canonical(j.Channel, endpoint))
	}
	return forms, complete
}

// appendForms appends the canonical forms under which an address may be suppressed. An entry of a parent channel has that
// channel's form, as SMS adds a number's plus sign.
func (c Check) appendForms(forms []string, channel, address string) []string {
	var previous string
	for name := range store.Covering(channel) {
		if form := c.Canonical(name, address); form != previous {
			forms = mailsyntax.AppendSpellings(forms, form)
			previous = form
		}
	}
	return forms
}

// userOptOuts returns users' opt-outs for the addresses that a job names without their user.
func (c Check) userOptOuts(ctx context.Context, found *batchLookup, jobs []*presend.Job) ([]store.Suppression, error) {
	var filter store.SuppressionFilter
	for i, j := range jobs {
		if j.Rules.Has(store.RuleOptOuts) {
			filter.Addresses = append(filter.Addresses, found.withoutUser(i, j)...)
		}
	}
	return c.Store.UserOptOuts(ctx, c.Pool, filter)
}

// signUpOptOuts is userOptOuts for the opt-outs that still wait in requests of notify_json. A failed lookup is no error, because
// one tenant's requests must not stop the batch. It defers only jobs that it could have stopped, and no login code.
func (c Check) signUpOptOuts(ctx context.Context, found *batchLookup, jobs []*presend.Job) ([]store.Suppression, error) {
	var indexes []int
	var claims []*store.Claimed
	for i, j := range jobs {
		if j.Rules.Has(store.RuleSignUpOptOuts) && len(found.withoutUser(i, j)) > 0 {
			indexes = append(indexes, i)
			claims = append(claims, j.Claimed)
		}
	}

	if claims == nil {
		return nil, nil
	}

	policies, err := c.Categories.Policies(ctx, claims)
	if err != nil {
		return nil, err
	}

	var tenants, addresses []string
	var deferrable []*presend.Job
	for n, i := range indexes {
		j := jobs[i]
		exemption := ExemptionOf(j.Priority == store.HighPriority, j.Sensitive, policies[n])
		if exemption.PassesOptOut(j.Category) {
			continue
		}

		if !exemption.LoginCode {
			deferrable = append(deferrable, j)
		}
		for _, address := range found.withoutUser(i, j) {
			tenants = append(tenants, j.Tenant)
			addresses = append(addresses, address)
		}
	}

	if addresses == nil {
		return nil, nil
	}

	lookupCtx, cancel := c.signUpContext(ctx)
	defer cancel()

	entries, err := c.Store.SignUpOptOuts(lookupCtx, c.Pool, tenants, addresses, c.signUpForm)
	if err != nil {
		c.Logger.Warn("worker.gate_failed", "jobs", len(deferrable), "error", store.Describe(err))
		c.deferOptingOutTenants(ctx, deferrable, tenants)
	}
	return entries, nil
}

// signUpContext limits a read of the sign-ups. Two of them must fit in the batch's timeout, which is at least a second.
func (c Check) signUpContext(ctx context.Context) (context.Context, context.CancelFunc) {
	const timeout = 300 * time.Millisecond

	return context.WithTimeout(ctx, timeout+c.Store.Margin)
}

// signUpForm returns the canonical form of an address in a sign-up, and whether it is valid.
func (c Check) signUpForm(channel, address string) (string, bool) {
	// A panic must not delay other people's jobs.
	if number, _ := c.International(channel, address); number != "" {
		return number, true
	}

	_, brokenRule := c.Clean(channel, address)
	return c.Canonical(channel, address), brokenRule == ""
}

// deferOptingOutTenants makes those jobs wait whose tenant may have a waiting opt-out.
func (c Check) deferOptingOutTenants(ctx context.Context, jobs []*presend.Job, tenants []string) {
	if len(jobs) == 0 {
		return
	}

	ctx, cancel := c.signUpContext(ctx)
	defer cancel()

	if optingOut, err := c.Store.OptingOutTenants(ctx, c.Pool, tenants); err == nil {
		tenants = optingOut
	}

	for _, j := range jobs {
		if j.Action == presend.Pass && slices.Contains(tenants, j.Tenant) {
			j.Verdict = presend.Verdict{Action: presend.Wait, Reason: store.WaitsForPolicy, Delay: signUpWait}
		}
	}
}

// dropCopies changes the payload of this attempt only. The warning has no address, because erasure could not find it.
func (c Check) dropCopies(j *presend.Job, found *batchLookup) {
	j.Payload = WithoutCopies(j.Payload, func(member string, index int, address string) bool {
		reason := found.blockage(j, "", c.appendForms(nil, j.Channel, address)...).reason
		if reason != "" {
			note := fmt.Sprintf("%s[%d] was dropped because it is suppressed (%s)", member, index, reason)
			j.Warning = strings.TrimPrefix(j.Warning+"; "+note, "; ")
		}
		return reason != ""
	})
}

// batchLookup is the part of the suppression list that concerns one batch.
type batchLookup struct {
	addresses  []string
	spans      []addressSpan // by job
	entries    map[string][]store.Suppression
	exemptions map[*presend.Job]Exemption
}

// recipientOf returns the forms of the ith job's recipient.
func (l *batchLookup) recipientOf(i int) []string {
	return l.addresses[l.spans[i].start:l.spans[i].copies]
}

// copiesOf returns the ith job's cc and bcc addresses.
func (l *batchLookup) copiesOf(i int) []string { return l.addresses[l.spans[i].copies:l.spans[i].end] }

// addressesOf returns all of the ith job's addresses.
func (l *batchLookup) addressesOf(i int) []string {
	return l.addresses[l.spans[i].start:l.spans[i].end]
}

// withoutUser returns the addresses that j, the ith job, names without their user.
func (l *batchLookup) withoutUser(i int, j *presend.Job) []string {
	if j.User == "" {
		return l.addressesOf(i)
	}
	return l.copiesOf(i)
}

func (l *batchLookup) add(entries []store.Suppression) {
	if l.entries == nil && len(entries) > 0 {
		l.entries = map[string][]store.Suppression{}
	}

	for _, e := range entries {
		l.entries[e.Address] = append(l.entries[e.Address], e)
	}
}

// blockage is why a job must not be sent. The zero value lets it pass.
type blockage struct {
	reason        string
	stopsFallback bool
	redrivable    bool // a redrive would remove every entry that blocks the job
}

// blockage returns why j must not be sent to one of the addresses. It prefers a reason that also stops j's fallback, and then
// one that a redrive would not remove. user is the one whom the addresses stand for, if that is known.
func (l *batchLookup) blockage(j *presend.Job, user string, addresses ...string) (found blockage) {
	exemption := l.exemptions[j]
	for _, address := range addresses {
		for _, e := range l.entries[address] {
			if !exemption.blocks(&e, j.Claimed) || e.SparesJob(user) || e.OverriddenOn(j.Channel, l.entries[address]) {
				continue
			}

			if stops := exemption.stopsFallback(&e); stops || found.reason == "" || found.redrivable {
				found = blockage{reason: string(e.Reason), stopsFallback: stops, redrivable: e.YieldsToRedrive()}
			}
		}
	}

	return found
}
