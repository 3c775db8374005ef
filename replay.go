package notifyq

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq/internal/intake/address"
	"github.com/notifyq/notifyq/internal/intake/core"
	"github.com/notifyq/notifyq/internal/policy/digest"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/wire/journal"
)

// Topics of the events that ClientConfig.RestoreEvents turns on. They name people only by keyed hashes, and no erasure or
// purge deletes them. See docs/guides/restore.md.
const (
	// TopicSuppressionChanged is written when a client adds or removes an opt-out or a manual suppression. An import
	// writes one for each new entry.
	TopicSuppressionChanged = "suppression.changed"
	// TopicPreferenceChanged is written when a stored user's preference is set or reset. Of the preferences that Put imports, only
	// opt-outs have one.
	TopicPreferenceChanged = "preference.changed"
	// TopicTimingChanged is written when a stored user's frequency or quiet hours change. A replay counts it as a preference.
	TopicTimingChanged = "timing.changed"
	// TopicRecipientErased is written when an address or a user is erased. A stored user has several events.
	TopicRecipientErased = "recipient.erased"
	// TopicTenantPurged is written when a purge starts.
	TopicTenantPurged = "tenant.purged"
	// TopicNoticeWithdrawn is written when notices are retracted, or a group's scheduled inbox items are removed. One event has up
	// to 500 notices.
	TopicNoticeWithdrawn = "notice.withdrawn"
	// TopicContactChanged is written when a device is added or removed, or an existing user gains or loses an address. Registering
	// an unchanged device has no event.
	TopicContactChanged = "contact.changed"
)

// ReplayParams holds the inputs of [Client.Replay]. At least one is required. Each is up to 256 MiB of UTF-8 text. See
// docs/guides/restore.md.
//
// # Vendors' logs
//
// A record's status is a column, a JSON member, or status= in a line of text. A name such as "Delivery status" outranks
// "Status", which outranks "Event". A success in Status beside a failure in Event is unknown. A column such as "Type",
// "State" or "Result" comes last, and counts only if the file has a known status in it. "Failed to send" and
// "permanent-failure" are also failures, but "failed" with the severity "temporary" is like "deferred".
//
// Without a status column, a record is ignored if a whole cell or value is a failure. So is a server's log line with
// such a word outside quotes. In a Postfix or Sendmail log, a message counts as sent once it is queued, because the
// server retries it itself.
//
// If a record has no time, its job counts as sent when it was due.
type ReplayParams struct {
	// Events has the bodies of notifyq's events: as JSON values, inside other JSON, or one on each line of a CSV file.
	Events io.Reader

	// VendorLog is text, CSV or JSON. Every Delivery.Key in it counts as sent, unless its status is a failure. A job with an unknown
	// status is left unchanged, and counts as failed.
	VendorLog io.Reader

	Operation Operation
}

// ReplayCounts counts one kind of change in a [Replayed].
type ReplayCounts struct {
	Applied   int
	Unchanged int // it was already so, or a later change outranks it
	Unmatched int // the database does not have the job, user or tenant
	Failed    int // it could not be applied, and a warning says why; see [Client.WithWarnings]
}

// Replayed is the result of [Client.Replay].
type Replayed struct {
	// These count jobs. A digest counts once.
	Sent         ReplayCounts
	Cancelled    ReplayCounts
	DeadLettered ReplayCounts

	// These count events.
	Suppressions ReplayCounts
	Preferences  ReplayCounts
	Erasures     ReplayCounts
	Purges       ReplayCounts
	Withdrawals  ReplayCounts // of stored users' notices
	Contacts     ReplayCounts // stored users' devices and addresses

	// Ignored counts the records with nothing to apply, such as headers, failures and the application's own events.
	Ignored int

	// Unmatched and Failed have the IDs of up to 1,000 such jobs or events of each kind.
	Unmatched []uuid.UUID
	Failed    []uuid.UUID
}

// Replay applies what happened after a backup to the restored database. Pass all events in one call, before workers
// start. It is safe to repeat. See docs/guides/restore.md.
//
// Stored users are changed only if the client was passed to package users. Invalid input changes nothing. The work
// takes many transactions. A tenant-scoped client gets [ErrInvalid].
//
// # Changes
//
//   - A sent job counts as usage on the day it was sent.
//   - If no event has a dead letter's reason, [ReasonAmbiguous] is assumed for an at-most-once job.
//   - An opt-out without a [TopicSuppressionAdded] event is stored as a hash. Removals by time are not replayed. A
//     removed suppression leaves no record, so a later call that has only the older opt-out applies it again.
//   - A retraction removes its inbox items, cancels its jobs and blocks its keys. A notice that was stored later stays.
//   - The scheduled inbox items of a cancelled or replaced group are removed again.
//   - A device or address is removed if its latest event says so, or gives the device to another user. A later
//     registration stays.
//   - Finding the people to erase reads all jobs once for each call.
//   - A purge starts again, and workers finish it.
//
// When a job's events are published again, [TopicSent] keeps its ID, and [TopicRequestFinished] gets a new one.
//
// # Digests
//
// Request events name a sent digest's items. Without them, the delivery key identifies the oldest item, the number of
// items and the time, and Replay takes the items that were waiting with that one. A checksum in the key confirms them
// if the backup has them all. The key of a split digest's part identifies only its oldest item.
//
// An unconfirmed item is sent again if it has another group than the oldest item, because that group may have been
// paused. That also happens if the backup has as many candidates as the digest had items, or more, because one was then
// cancelled or left out. Items that moved to a user's new address, or that SendNow sent early, need request events.
func (c *Client) Replay(ctx context.Context, p ReplayParams) (Replayed, error) {
	if err := cmp.Or(c.checkUnscoped("a replay covers all tenants"), checkOperation(p.Operation)); err != nil {
		return Replayed{}, err
	}

	h, err := c.readHistory(&p)
	if err != nil {
		return Replayed{}, err
	}

	r := &replay{
		Replayed: Replayed{Ignored: h.Ignored},
		c:        c,
		op:       p.Operation,
		events:   h.Events,
		users:    core.Of(c).StoredUsers().Directory,
		warnings: map[string]bool{},
	}

	unclear, warning := h.ListUnclear()
	for _, id := range unclear {
		_ = r.count(&r.Sent, id, false, replayFailure(warning)) // does not stop the replay
	}

	err = r.run(ctx)
	for _, warning := range slices.Sorted(maps.Keys(r.warnings)) { // an interrupted replay has warnings too
		core.Warn(ctx, c.log, "replay", warning)
	}
	if err != nil {
		return r.Replayed, databaseError("replay", err)
	}

	c.log.Info("history.replayed", "actor", r.op.Actor)
	return r.Replayed, nil
}

// readHistory parses and validates the inputs.
func (c *Client) readHistory(p *ReplayParams) (journal.History, error) {
	var h journal.History

	if p.Events != nil {
		if err := h.Read(p.Events, false); err != nil {
			return h, invalid("Events", err.Error())
		}
		if len(h.Events)+len(h.Unclear) == 0 {
			return h, invalid("Events", "must have an event that can be replayed")
		}
	}

	if p.VendorLog != nil {
		before := len(h.Events)
		if err := h.Read(p.VendorLog, true); err != nil {
			return h, invalid("VendorLog", err.Error())
		}
		if len(h.Events)+len(h.Unclear) == before {
			return h, invalid("VendorLog", "must have the delivery key of a sent message")
		}
	}

	h.Sort()
	if len(h.Events)+len(h.Unclear) == 0 {
		return h, invalid("Events", "must be set if VendorLog is not")
	}

	for i := range h.Events {
		e := &h.Events[i]
		err := checkReplayedEvent(e)
		if cause, ok := errors.AsType[*InvalidError](err); ok {
			return h, invalid("Events", "must be valid: in event "+e.ID.String()+", "+cause.Field+" "+cause.Rule)
		}
	}
	return h, nil
}

func checkReplayedEvent(e *journal.Event) error {
	const maxJobCategoryBytes = 4096

	err := cmp.Or(
		checkText("Tenant", e.Tenant, MaxTenantBytes),
		checkOptionalName("Channel", e.Channel),
		checkOptionalName("Category", e.Category),
		checkText("Reason", e.Reason, maxTextBytes),
		checkText("Source", e.Source, maxTextBytes),
		checkText("JobCategory", e.JobCategory, maxJobCategoryBytes),
		checkText("Provider", e.Provider, maxCodeBytes),
		checkText("Address", e.Address, maxReportAddressBytes),
	)
	if err != nil {
		return err
	}

	if isSuppression(e) {
		return SuppressionReason(e.Reason).check()
	}
	return nil
}

func isSuppression(e *journal.Event) bool { return strings.HasPrefix(e.Type, "suppression.") }

// replay is one call of Replay.
type replay struct {
	Replayed
	c        *Client
	op       Operation
	events   []journal.Event
	secret   store.Secret
	users    core.Restorer // nil without package users
	warnings map[string]bool

	// hasPreferences means that events name the users who opted in. Otherwise, the users of the address are assumed to have.
	hasPreferences bool
}

const (
	replayBatch    = 500  // jobs per transaction
	maxReplayedIDs = 1000 // of each kind, in Replayed.Unmatched and Replayed.Failed
)

// run applies the events, one kind after the other.
func (r *replay) run(ctx context.Context) error {
	// The audit entry comes first, so that an interrupted replay has one too.
	err := r.c.inTx(ctx, func(q store.Querier) (err error) {
		r.secret, err = r.c.store.Secret(ctx, q)
		if err != nil {
			return err
		}
		return r.c.store.AuditSuppressions(ctx, q, "replay", nil, store.By(r.op), len(r.events))
	})
	if err != nil {
		return err
	}

	// The steps' own warnings are discarded, because an erasure's warnings name users.
	quietCtx, _ := r.c.WithWarnings(ctx)

	// Erasures and purges come last, because they delete what the others need or add.
	steps := []func(context.Context) error{
		r.jobs,
		r.withdrawals,
		r.preferences,
		r.suppressions,
		r.contacts,
		r.erasures,
		r.purges,
	}
	for _, step := range steps {
		if err := step(quietCtx); err != nil {
			return err
		}
	}
	return nil
}

// replayFailure is the warning for an event that cannot be applied. It does not stop the others.
type replayFailure string

func (f replayFailure) Error() string { return string(f) }

const (
	errOtherKey replayFailure = "Some events were hashed with a key that this database lacks. " +
		"They are from another installation, or the backup is older than the key. Repeat those changes by hand."
	errNoUsers replayFailure = "Some events are about stored users. " +
		"Repeat the replay with USERS=true, or with a client that was passed to package users."
	errNewerJobs replayFailure = "A purged tenant has jobs that are newer than its purge, so it was not purged again. " +
		"Purge it, or cancel its older jobs."
	errNoAddress replayFailure = "Some opt-outs have neither an address nor a hash, because restore events were off. " +
		"Import a newer export of the suppression list."
)

// count records one result. It returns err if the replay must stop.
func (r *replay) count(counts *ReplayCounts, id uuid.UUID, changed bool, err error) error {
	_, failed := errors.AsType[replayFailure](err)
	switch {
	case errors.Is(err, ErrNotFound):
		counts.Unmatched++
		if counts.Unmatched <= maxReplayedIDs {
			r.Unmatched = append(r.Unmatched, id)
		}
	case failed || errors.Is(err, ErrInvalid) || errors.Is(err, ErrKeysNotGranted):
		counts.Failed++
		if counts.Failed <= maxReplayedIDs {
			r.Failed = append(r.Failed, id)
			r.warnings[err.Error()] = true
		}
	case err != nil:
		return err
	case changed:
		counts.Applied++
	default:
		counts.Unchanged++
	}

	return nil
}

func (r *replay) ofType(topics ...string) []*journal.Event {
	var events []*journal.Event
	for i := range r.events {
		if slices.Contains(topics, r.events[i].Type) {
			events = append(events, &r.events[i])
		}
	}
	return events
}

// each applies events, oldest first.
func (r *replay) each(
	ctx context.Context, counts *ReplayCounts, events []*journal.Event, apply func(context.Context, *journal.Event) (bool, error),
) error {
	hasOtherKey := func(hash string) bool { return hash != r.secret.Format(parseAddressHash(hash)) }

	for _, e := range events {
		if slices.ContainsFunc(e.Hashes(), hasOtherKey) {
			_ = r.count(counts, e.ID, false, errOtherKey) // does not stop the replay
			continue
		}

		changed, err := apply(store.Replaying(ctx, e.At), e)
		if err := r.count(counts, e.ID, changed, err); err != nil {
			return err
		}
	}

	return nil
}

// replayedCalls has the jobs that have reached a provider, or may have.
type replayedCalls struct {
	at map[uuid.UUID]time.Time

	// unknown has the dead letters among them. The value is false if no event has the reason, so only at-most-once jobs are ended.
	unknown map[uuid.UUID]bool

	items   map[uuid.UUID][]uuid.UUID // the requests that each job decided
	omitted map[uuid.UUID]store.Omissions
}

// omissionsIn returns the items that each digest was sent without. They are cancelled, while its other items are sent.
func omissionsIn(requests map[uuid.UUID]*journal.Event) map[uuid.UUID]store.Omissions {
	sent := map[uuid.UUID]bool{}
	for _, e := range requests {
		sent[e.DecidedBy] = sent[e.DecidedBy] || e.Outcome == store.RequestSent
	}

	all := map[uuid.UUID]store.Omissions{}
	for _, e := range requests {
		if e.Outcome != store.RequestCancelled || !sent[e.DecidedBy] {
			continue
		}

		if all[e.DecidedBy] == nil {
			all[e.DecidedBy] = store.Omissions{}
		}

		reason := store.OmittedByHook // an event may have no reason
		if e.Reason == store.OmittedRead || e.Reason == store.OmittedRetracted {
			reason = e.Reason
		}

		all[e.DecidedBy][e.JobID] = store.Omission{Reason: reason, Always: true}
	}

	return all
}

// jobs ends the jobs that were cancelled, sent or dead-lettered after the backup.
func (r *replay) jobs(ctx context.Context) error {
	requests := r.latestRequests()
	calls := r.findCalls()
	calls.omitted = omissionsIn(requests)

	reasons := map[uuid.UUID]string{}
	for _, e := range requests {
		_, called := calls.at[e.DecidedBy]
		_, unknown := calls.unknown[e.DecidedBy]

		switch {
		case isCancellation(e) && (!called || unknown):
			reason := cmp.Or(e.Reason, ReasonCancelRequested)
			reasons[e.JobID] = reason
			reasons[e.DecidedBy] = reason
		case called:
			calls.items[e.DecidedBy] = append(calls.items[e.DecidedBy], e.JobID)
		}
	}

	// Cancellations come first, so that no cancelled item is taken for part of a digest.
	if err := r.cancel(ctx, reasons); err != nil {
		return err
	}

	if len(calls.at) == 0 {
		return nil
	}
	return r.endCalls(ctx, calls)
}

// latestRequests returns each job's request event with the highest sequence number.
func (r *replay) latestRequests() map[uuid.UUID]*journal.Event {
	requests := map[uuid.UUID]*journal.Event{}
	for _, e := range r.ofType(journal.RequestFinished) {
		if last := requests[e.JobID]; last == nil || e.Sequence >= last.Sequence {
			requests[e.JobID] = e
		}
	}
	return requests
}

// findCalls returns the jobs that were sent or may have been. It counts the other failures as ignored.
func (r *replay) findCalls() replayedCalls {
	calls := replayedCalls{
		at:      map[uuid.UUID]time.Time{},
		unknown: map[uuid.UUID]bool{},
		items:   map[uuid.UUID][]uuid.UUID{},
	}

	failures := map[uuid.UUID]*journal.Event{}
	for _, e := range r.ofType(journal.Sent, journal.DeadLettered, journal.RequestFinished) { // each job's oldest first
		id := e.Subject()
		if e.Type == journal.Sent || e.Outcome == store.RequestSent {
			if calls.at[id].IsZero() {
				calls.at[id] = e.At
			}
			if e.At.IsZero() {
				r.warnings["Some records have no ISO 8601 or Unix time. Their jobs count as sent on the day they were due."] = true
			}
			continue
		}

		if isCancellation(e) {
			continue
		}
		if last := failures[id]; last == nil || e.Reason != "" || e.At.After(last.At) {
			failures[id] = e
		}
	}

	for id, e := range failures {
		_, sent := calls.at[id]
		mayBeSent := e.Reason == ReasonAmbiguous || (e.Reason == "" && e.Outcome != store.RequestFailed)
		if sent || !mayBeSent {
			r.Ignored++
			continue
		}

		calls.at[id] = e.At
		calls.unknown[id] = e.Reason != ""
	}

	return calls
}

// isCancellation includes a request that was cancelled after an attempt with an unknown outcome.
func isCancellation(e *journal.Event) bool {
	failures := []string{ReasonExpired, ReasonRefused, ReasonNotAllowed, ReasonExhausted, ReasonLeaseExpired, ReasonAmbiguous}
	return e.Outcome == store.RequestCancelled || (e.Outcome == store.RequestUnknown && !slices.Contains(failures, e.Reason))
}

func replayBatches[V any](jobs map[uuid.UUID]V) [][]uuid.UUID {
	ids := slices.SortedFunc(maps.Keys(jobs), func(a, b uuid.UUID) int { return bytes.Compare(a[:], b[:]) })
	return slices.Collect(slices.Chunk(ids, replayBatch))
}

// changeJobs runs change in a transaction, and counts its results. change sets an entry for each job that exists.
func (r *replay) changeJobs(
	ctx context.Context, counts *ReplayCounts, ids []uuid.UUID, change func(q store.Querier, changed map[uuid.UUID]bool) error,
) error {
	changed := map[uuid.UUID]bool{}
	err := r.c.inTx(ctx, func(q store.Querier) error {
		clear(changed) // the transaction may be retried
		return change(q, changed)
	})
	if err != nil {
		return err
	}

	for _, id := range ids {
		var missing error
		if _, found := changed[id]; !found {
			missing = ErrNotFound
		}
		_ = r.count(counts, id, changed[id], missing) // neither stops the replay
	}
	return nil
}

func (r *replay) cancel(ctx context.Context, reasons map[uuid.UUID]string) error {
	for _, ids := range replayBatches(reasons) {
		err := r.changeJobs(ctx, &r.Cancelled, ids, func(q store.Querier, changed map[uuid.UUID]bool) error {
			jobs, err := r.c.store.LockReplayedJobs(ctx, q, ids)
			if err != nil {
				return err
			}

			byReason := map[string][]uuid.UUID{}
			for _, j := range jobs {
				// Workers decide again about an unreachable device, because its cancellation would stop the shared fallback.
				reason := reasons[j.ID]
				automatic := reason == ReasonSuppressed || reason == store.ReasonUnreachable || reason == ReasonFallbackStarted

				changed[j.ID] = j.Queued && (!j.Follower || !automatic)
				if changed[j.ID] {
					byReason[reason] = append(byReason[reason], j.ID)
				}
			}

			for reason, ids := range byReason {
				if _, err := r.c.store.Withdraw(ctx, q, ids, reason); err != nil {
					return err
				}
			}

			return r.c.store.EndLostClaims(ctx, q, ids)
		})
		if err != nil {
			return err
		}
	}

	return nil
}

// endCalls marks the jobs of calls as sent or dead-lettered.
func (r *replay) endCalls(ctx context.Context, calls replayedCalls) error {
	var waiting []store.WaitingItem
	err := r.c.inTx(ctx, func(q store.Querier) (err error) {
		waiting, err = r.c.store.WaitingItems(ctx, q)
		return err
	})
	if err != nil {
		return err
	}

	restorer := digest.NewRestorer(waiting)
	for _, ids := range replayBatches(calls.at) {
		var sent, unknown []uuid.UUID
		digests := lostDigests{}
		for _, id := range ids {
			bucket, items := restorer.Take(id, calls.items[id])
			if items != nil && !slices.Contains(items, id) {
				digests[id] = lostDigest{bucket: bucket, items: items}
			}

			if _, dead := calls.unknown[id]; dead {
				unknown = append(unknown, id)
			} else {
				sent = append(sent, id)
			}
		}

		if err := r.markSent(ctx, calls, sent, digests); err != nil {
			return err
		}
		if len(unknown) > 0 {
			if err := r.deadLetter(ctx, calls, unknown, digests); err != nil {
				return err
			}
		}
	}

	return nil
}

// lostDigests has the digests that were built after the backup, by their IDs.
type lostDigests map[uuid.UUID]lostDigest

type lostDigest struct {
	bucket store.DigestBucket
	items  []uuid.UUID
}

// lockJobs stores the lost digests among ids again, and locks the jobs that then exist.
func (r *replay) lockJobs(
	ctx context.Context, q store.Querier, calls replayedCalls, ids []uuid.UUID, digests lostDigests,
) ([]store.ReplayedJob, error) {
	for _, id := range ids {
		lost, ok := digests[id]
		if !ok {
			continue
		}

		certain, dead := calls.unknown[id]
		if err := digest.Restore(ctx, r.c.store, q, id, lost.bucket, lost.items, dead && !certain); err != nil {
			return nil, err
		}
	}

	jobs, err := r.c.store.LockReplayedJobs(ctx, q, ids)
	if err != nil {
		return nil, err
	}

	// An item's ID is not a delivery key.
	return slices.DeleteFunc(jobs, func(j store.ReplayedJob) bool { return j.Item }), nil
}

func (r *replay) markSent(ctx context.Context, calls replayedCalls, ids []uuid.UUID, digests lostDigests) error {
	return r.changeJobs(ctx, &r.Sent, ids, func(q store.Querier, changed map[uuid.UUID]bool) error {
		jobs, err := r.lockJobs(ctx, q, calls, ids, digests)
		if err != nil {
			return err
		}

		var unsent []uuid.UUID
		for _, j := range jobs {
			_, restored := digests[j.ID]
			changed[j.ID] = !j.Billed || restored
			if !j.Billed {
				unsent = append(unsent, j.ID)
			}
		}

		return r.c.store.ReplaySent(ctx, q, unsent, calls.at, calls.omitted)
	})
}

func (r *replay) deadLetter(ctx context.Context, calls replayedCalls, ids []uuid.UUID, digests lostDigests) error {
	return r.changeJobs(ctx, &r.DeadLettered, ids, func(q store.Querier, changed map[uuid.UUID]bool) error {
		jobs, err := r.lockJobs(ctx, q, calls, ids, digests)
		if err != nil {
			return err
		}

		var dead []uuid.UUID
		for _, j := range jobs {
			changed[j.ID] = false
			if !j.Billed && (j.AtMostOnce || calls.unknown[j.ID]) {
				dead = append(dead, j.ID)
			}
		}

		dead, err = r.c.store.ReplayUnknown(ctx, q, dead, calls.at)
		if err != nil {
			return err
		}

		for _, id := range dead {
			changed[id] = true
		}
		return nil
	})
}

// hashedNames has the names behind the hashes in events.
type hashedNames map[string][]store.Name

func (r *replay) findNames(ctx context.Context, events []*journal.Event, all bool) (hashedNames, error) {
	names := hashedNames{}
	for _, e := range events {
		for _, hash := range e.Hashes() {
			names[hash] = nil
		}
	}

	if len(names) == 0 {
		return names, nil
	}

	err := r.c.inTx(ctx, func(q store.Querier) error {
		return r.c.store.EachName(ctx, q, all, func(n store.Name) {
			text := n.Text
			if n.Kind == store.NameAddress {
				text = address.Canonical("", text)
			}

			hash := r.secret.Pseudonym(n.Kind, text)
			if found, wanted := names[hash]; wanted {
				names[hash] = append(found, n)
			}
		})
	})
	return names, err
}

// user returns the ID of the stored user with a hash, or "".
func (names hashedNames) user(tenant, hash string) string {
	for _, n := range names[hash] {
		if n.Tenant == tenant && n.User != "" {
			return n.User
		}
	}
	return ""
}

// erased returns the first of an erasure's names that is in data from before it, or "". Newer data is from a person who has returned.
func (names hashedNames) erased(e *journal.Event, hashes ...string) string {
	for _, hash := range hashes {
		for _, n := range names[hash] {
			inTenant := e.AllTenants || n.Tenant == e.Tenant
			if inTenant && n.User == "" && n.Since.Before(e.At) {
				return n.Text
			}
		}
	}
	return ""
}

// preferenceKey identifies the setting that a preference or timing event changes.
type preferenceKey struct {
	topic    string
	profile  string
	category string
	channel  string // empty for a whole category
}

func preferenceKeyOf(e *journal.Event) preferenceKey {
	key := preferenceKey{topic: e.Type, profile: e.ProfileHash, category: e.Category}
	if !e.WholeCategory {
		key.channel = e.Channel
	}
	return key
}

func (r *replay) preferences(ctx context.Context) error {
	events := r.ofType(journal.PreferenceChanged, journal.TimingChanged)
	names, err := r.findNames(ctx, events, false)
	if err != nil {
		return err
	}

	latest := map[preferenceKey]*journal.Event{}
	for _, e := range events {
		latest[preferenceKeyOf(e)] = e
	}

	erased := map[string]bool{}
	for _, e := range r.ofType(journal.RecipientErased) {
		erased[e.ProfileHash] = true
	}

	return r.each(ctx, &r.Preferences, events, func(ctx context.Context, e *journal.Event) (bool, error) {
		if latest[preferenceKeyOf(e)] != e {
			return false, nil
		}

		id := names.user(e.Tenant, e.ProfileHash)
		if id == "" {
			if erased[e.ProfileHash] {
				return false, nil
			}
			id = names.user(e.Tenant, e.UserHash) // the application may have stored a lost user again
		}

		if id == "" {
			return false, ErrNotFound
		}
		if r.users == nil {
			return false, errNoUsers
		}
		return r.users.ReplayPreference(ctx, id, e)
	})
}

// entryOf returns the suppression that an event is about. Its Hash is zero if the event has only its ID.
func (r *replay) entryOf(e *journal.Event) store.Suppression {
	s := store.Suppression{
		ID:          e.SuppressionID,
		Tenant:      e.Tenant,
		AllTenants:  e.AllTenants,
		Channel:     e.Channel,
		Category:    e.Category,
		Reason:      e.Reason,
		Provider:    e.Provider,
		Source:      e.Source,
		JobID:       e.JobID,
		JobCategory: e.JobCategory,
		CreatedAt:   e.At,
		ExpiresAt:   e.ExpiresAt,
	}

	switch {
	case e.Type == journal.SuppressionChanged:
		s.Hash = parseAddressHash(e.AddressHashes[0])
	case e.Address == "":
		return s
	default:
		s.Address = r.c.suppressionAddress(Channel(e.Channel), e.Address)
		s.Hash = r.secret.Hash(s.Address)

		// Only the ID tells all tenants from the default tenant. An entry with a job has that job's tenant.
		s.AllTenants = e.Tenant == "" && s.NewID() != e.SuppressionID
		if s.NewID() != e.SuppressionID && (e.JobID != uuid.Nil || e.Provider == "") {
			s.AllTenants = false
		}
		hasNoSource := e.Provider == "" && e.JobID == uuid.Nil
		if e.Reason == store.SuppressUnsubscribe && hasNoSource && !s.AllTenants {
			s.Provider = store.FromPreference
		}
	}

	s.ID = s.NewID()
	return s
}

func (r *replay) suppressions(ctx context.Context) error {
	events := r.ofType(journal.SuppressionChanged, journal.SuppressionAdded, journal.SuppressionRemoved)
	r.hasPreferences = len(r.ofType(journal.PreferenceChanged)) > 0

	removals := map[uuid.UUID]int{}
	details := map[uuid.UUID]store.Suppression{}
	for _, e := range events {
		s := r.entryOf(e)
		if e.Removed {
			removals[s.ID]++
		} else if e.Type == journal.SuppressionChanged {
			details[s.ID] = s
		}
	}

	return r.each(ctx, &r.Suppressions, events, func(ctx context.Context, e *journal.Event) (bool, error) {
		s := r.entryOf(e)
		if e.Type == journal.SuppressionAdded { // it has the address, but lacks these
			d := details[s.ID]
			s.Hash = cmp.Or(s.Hash, d.Hash)
			s.Source = d.Source
			s.JobCategory = d.JobCategory
		}

		apply := r.suppress
		if e.Removed {
			removals[s.ID]--
			apply = r.unsuppress
		} else if removals[s.ID] > 0 { // an opt-in follows
			return false, nil
		}

		var count int
		err := r.c.inTx(ctx, func(q store.Querier) (err error) {
			count, err = apply(ctx, q, s)
			return err
		})
		return count > 0, err
	})
}

func (r *replay) suppress(ctx context.Context, q store.Querier, s store.Suppression) (int, error) {
	stored, err := r.c.store.Suppression(ctx, q, s.ID)
	isNew := errors.Is(err, pgx.ErrNoRows)
	if err != nil && !isNew {
		return 0, err
	}
	if isNew && s.Hash == 0 {
		return 0, errNoAddress
	}

	if !isNew { // a repeat must not reset the source, or bring back an erased address
		s.Hash = stored.Hash
		s.Address = stored.Address
		s.JobID = stored.JobID
		s.Provider = stored.Provider
		s.Source = stored.Source
	}

	fresh, err := r.c.store.WithoutUserOptOuts(ctx, q, []store.Suppression{s})
	if err != nil {
		return 0, err
	}

	return r.c.store.AddSuppressions(ctx, q, fresh)
}

func (r *replay) unsuppress(ctx context.Context, q store.Querier, s store.Suppression) (int, error) {
	removal := store.Removal{SuppressionFilter: store.SuppressionFilter{ID: s.ID}, At: s.CreatedAt, Silent: true}
	n, err := r.c.store.RemoveSuppressions(ctx, q, removal)
	if err != nil {
		return n, err
	}
	if s.Provider != store.FromPreference || s.Address == "" || r.hasPreferences {
		return n, nil
	}

	chosen, err := r.c.store.UserOptOuts(ctx, q, store.SuppressionFilter{Addresses: []string{s.Address}, Until: s.CreatedAt})
	if err != nil {
		return n, err
	}

	for _, optOut := range chosen {
		if !optOut.SameScope(&s) {
			continue
		}

		removal.ID = optOut.ID
		if _, err := r.c.store.RemoveUserOptOuts(ctx, q, removal); err != nil {
			return n, err
		}
		n++
	}
	return n, nil
}

func (r *replay) withdrawals(ctx context.Context) error {
	events := r.ofType(journal.NoticeWithdrawn)
	if len(events) == 0 {
		return nil
	}

	keys := map[uuid.UUID]string{}
	for _, e := range events {
		w, _ := r.secret.ReadWithdrawal(e)
		for _, ref := range w.Refs {
			keys[ref] = ""
		}
	}

	err := r.c.inTx(ctx, func(q store.Querier) error {
		return r.c.store.EachNoticeKey(ctx, q, func(key string) {
			ref := store.TombstoneRef(key)
			if _, wanted := keys[ref]; wanted {
				keys[ref] = key
			}
		})
	})
	if err != nil {
		return err
	}

	return r.each(ctx, &r.Withdrawals, events, func(ctx context.Context, e *journal.Event) (bool, error) {
		w, ok := r.secret.ReadWithdrawal(e)
		if !ok {
			return false, errOtherKey
		}

		purge, err := r.c.store.Purge(ctx, r.c.pool, e.Tenant)
		if err != nil {
			return false, err
		}
		if purge.Running() || purge.StartedAt.After(e.At) { // a purged tenant must get no new rows
			return false, nil
		}
		if r.users == nil {
			return false, errNoUsers
		}

		return r.users.ReplayWithdrawal(ctx, e, w, keys)
	})
}

// contacts only removes, because an event has no address to add. It follows the suppressions, so that a user keeps the opt-outs
// of a removed address.
func (r *replay) contacts(ctx context.Context) error {
	events := r.ofType(journal.ContactChanged)
	if len(events) == 0 {
		return nil
	}

	found := map[string][]store.Contact{}
	for _, e := range events {
		found[e.AddressHashes[0]] = nil
	}

	err := r.c.inTx(ctx, func(q store.Querier) error {
		return r.c.store.EachContact(ctx, q, func(k store.Contact) {
			hash := r.secret.Pseudonym(store.NameContact, k.Canonical)
			if others, wanted := found[hash]; wanted {
				found[hash] = append(others, k)
			}
		})
	})
	if err != nil {
		return err
	}

	return r.each(ctx, &r.Contacts, events, func(ctx context.Context, e *journal.Event) (changed bool, err error) {
		for _, k := range found[e.AddressHashes[0]] {
			if !r.removes(e, k) {
				continue
			}
			if r.users == nil {
				return false, errNoUsers
			}

			removed, err := r.users.ReplayRemoval(ctx, k, e.At)
			if err != nil {
				return false, err
			}

			changed = changed || removed
		}

		return changed, nil
	})
}

// removes reports whether e ends a contact with its hash. Registering a device takes it from everybody else.
func (r *replay) removes(e *journal.Event, k store.Contact) bool {
	same := k.Channel == e.Channel && r.secret.Pseudonym(store.NameProfile, k.Ref) == e.ProfileHash
	switch {
	case k.Tenant != e.Tenant || k.Device != e.Device:
		return false
	case k.Device:
		return journal.Family(k.Channel) == journal.Family(e.Channel) && (e.Removed || !same)
	}
	return same && e.Removed
}

func (r *replay) erasures(ctx context.Context) error {
	events := r.ofType(journal.RecipientErased)
	names, err := r.findNames(ctx, events, true)
	if err != nil {
		return err
	}

	return r.each(ctx, &r.Erasures, events, func(ctx context.Context, e *journal.Event) (bool, error) {
		if id := names.user(e.Tenant, e.ProfileHash); id != "" {
			if r.users == nil {
				return false, errNoUsers
			}
			return true, r.users.ReplayErasure(ctx, e.Tenant, id, store.By(r.op))
		}

		p := EraseParams{
			Recipient: names.erased(e, e.AddressHashes...),
			User:      names.erased(e, e.UserHash),
			Operation: r.op,
		}
		if p.Recipient == "" && p.User == "" {
			return false, nil
		}

		c := r.c
		if !e.AllTenants {
			c = c.ForTenant(e.Tenant)
		}

		_, err := c.Erase(ctx, p)
		return true, err
	})
}

func (r *replay) purges(ctx context.Context) error {
	return r.each(ctx, &r.Purges, r.ofType(journal.TenantPurged), r.purge)
}

// purge starts a purge again, unless the database already has it.
func (r *replay) purge(ctx context.Context, e *journal.Event) (bool, error) {
	c := r.c

	last, err := c.store.Purge(ctx, c.pool, e.Tenant)
	if err != nil {
		return false, err
	}
	if last.Running() || !last.StartedAt.Before(e.At) {
		return false, nil
	}

	sincePurge := store.Filter{Tenant: &e.Tenant, Created: store.Period{Since: e.At}}
	newer, err := c.store.List(ctx, c.pool, sincePurge, uuid.Max, 1, listScanTime)
	if err != nil {
		return false, err
	}
	if len(newer.Jobs) > 0 {
		return false, errNewerJobs
	}

	_, err = c.PurgeTenant(ctx, e.Tenant, r.op)
	if errors.Is(err, ErrNotFound) { // there is nothing to delete, so only record the purge
		noteErr := c.inTx(ctx, func(q store.Querier) error {
			return c.store.NotePurge(ctx, q, e.Tenant, r.op.Actor, e.At)
		})
		if noteErr != nil {
			return false, noteErr
		}
	}
	return true, err
}
