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

	history, err := c.readHistory(&p)
	if err != nil {
		return Replayed{}, err
	}

	r := &replay{
		Replayed: Replayed{Ignored: history.Ignored},
		client:   c,
		op:       p.Operation,
		events:   history.Events,
		users:    core.Of(c).StoredUsers().Directory,
		warnings: map[string]bool{},
	}

	unclear, warning := history.ListUnclear()
	for _, id := range unclear {
		_ = r.countResult(&r.Sent, id, false, replayFailure(warning)) // does not stop the replay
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
	var history journal.History

	if p.Events != nil {
		if err := history.Read(p.Events, false); err != nil {
			return history, invalid("Events", err.Error())
		}
		if len(history.Events)+len(history.Unclear) == 0 {
			return history, invalid("Events", "must have an event that can be replayed")
		}
	}

	if p.VendorLog != nil {
		before := len(history.Events)
		if err := history.Read(p.VendorLog, true); err != nil {
			return history, invalid("VendorLog", err.Error())
		}
		if len(history.Events)+len(history.Unclear) == before {
			return history, invalid("VendorLog", "must have the delivery key of a sent message")
		}
	}

	history.Sort()
	if len(history.Events)+len(history.Unclear) == 0 {
		return history, invalid("Events", "must be set if VendorLog is not")
	}

	for i := range history.Events {
		event := &history.Events[i]
		err := checkReplayedEvent(event)
		if cause, ok := errors.AsType[*InvalidError](err); ok {
			return history, invalid("Events", "must be valid: in event "+event.ID.String()+", "+cause.Field+" "+cause.Rule)
		}
	}
	return history, nil
}

func checkReplayedEvent(event *journal.Event) error {
	const maxJobCategoryBytes = 4096

	err := cmp.Or(
		checkText("Tenant", event.Tenant, MaxTenantBytes),
		checkOptionalName("Channel", event.Channel),
		checkOptionalName("Category", event.Category),
		checkText("Reason", event.Reason, maxTextBytes),
		checkText("Source", event.Source, maxTextBytes),
		checkText("JobCategory", event.JobCategory, maxJobCategoryBytes),
		checkText("Provider", event.Provider, maxCodeBytes),
		checkText("Address", event.Address, maxReportAddressBytes),
	)
	if err != nil {
		return err
	}

	if isSuppression(event) {
		return SuppressionReason(event.Reason).check()
	}
	return nil
}

func isSuppression(event *journal.Event) bool { return strings.HasPrefix(event.Type, "suppression.") }

// replay is one call of Replay.
type replay struct {
	Replayed
	client   *Client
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
	err := r.client.inTx(ctx, func(q store.Querier) (err error) {
		r.secret, err = r.client.store.Secret(ctx, q)
		if err != nil {
			return err
		}
		return r.client.store.AuditSuppressions(ctx, q, "replay", nil, store.By(r.op), len(r.events))
	})
	if err != nil {
		return err
	}

	// The steps' own warnings are discarded, because an erasure's warnings name users.
	quietCtx, _ := r.client.WithWarnings(ctx)

	// Erasures and purges come last, because they delete what the others need or add.
	steps := []func(context.Context) error{
		r.applyJobOutcomes,
		r.applyWithdrawals,
		r.applyPreferences,
		r.applySuppressions,
		r.applyContacts,
		r.applyErasures,
		r.applyPurges,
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

// countResult records one result. It returns err if the replay must stop.
func (r *replay) countResult(counts *ReplayCounts, id uuid.UUID, changed bool, err error) error {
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

func (r *replay) eventsOfType(topics ...string) []*journal.Event {
	var events []*journal.Event
	for i := range r.events {
		if slices.Contains(topics, r.events[i].Type) {
			events = append(events, &r.events[i])
		}
	}
	return events
}

// applyEach applies events, oldest first.
func (r *replay) applyEach(
	ctx context.Context, counts *ReplayCounts, events []*journal.Event, apply func(context.Context, *journal.Event) (bool, error),
) error {
	hasOtherKey := func(hash string) bool { return hash != r.secret.Format(parseAddressHash(hash)) }

	for _, event := range events {
		if slices.ContainsFunc(event.Hashes(), hasOtherKey) {
			_ = r.countResult(counts, event.ID, false, errOtherKey) // does not stop the replay
			continue
		}

		changed, err := apply(store.Replaying(ctx, event.At), event)
		if err := r.countResult(counts, event.ID, changed, err); err != nil {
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
	for _, event := range requests {
		sent[event.DecidedBy] = sent[event.DecidedBy] || event.Outcome == store.RequestSent
	}

	all := map[uuid.UUID]store.Omissions{}
	for _, event := range requests {
		if event.Outcome != store.RequestCancelled || !sent[event.DecidedBy] {
			continue
		}

		if all[event.DecidedBy] == nil {
			all[event.DecidedBy] = store.Omissions{}
		}

		reason := store.OmittedByHook // an event may have no reason
		if event.Reason == store.OmittedRead || event.Reason == store.OmittedRetracted {
			reason = event.Reason
		}

		all[event.DecidedBy][event.JobID] = store.Omission{Reason: reason, Always: true}
	}

	return all
}

// applyJobOutcomes ends the jobs that were cancelled, sent or dead-lettered after the backup.
func (r *replay) applyJobOutcomes(ctx context.Context) error {
	requests := r.latestRequests()
	calls := r.findCalls()
	calls.omitted = omissionsIn(requests)

	reasons := map[uuid.UUID]string{}
	for _, event := range requests {
		_, called := calls.at[event.DecidedBy]
		_, unknown := calls.unknown[event.DecidedBy]

		switch {
		case isCancellation(event) && (!called || unknown):
			reason := cmp.Or(event.Reason, ReasonCancelRequested)
			reasons[event.JobID] = reason
			reasons[event.DecidedBy] = reason
		case called:
			calls.items[event.DecidedBy] = append(calls.items[event.DecidedBy], event.JobID)
		}
	}

	// Cancellations come first, so that no cancelled item is taken for part of a digest.
	if err := r.cancelJobs(ctx, reasons); err != nil {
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
	for _, event := range r.eventsOfType(journal.RequestFinished) {
		if last := requests[event.JobID]; last == nil || event.Sequence >= last.Sequence {
			requests[event.JobID] = event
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
	for _, event := range r.eventsOfType(journal.Sent, journal.DeadLettered, journal.RequestFinished) { // each job's oldest first
		id := event.Subject()
		if event.Type == journal.Sent || event.Outcome == store.RequestSent {
			if calls.at[id].IsZero() {
				calls.at[id] = event.At
			}
			if event.At.IsZero() {
				r.warnings["Some records have no ISO 8601 or Unix time. Their jobs count as sent on the day they were due."] = true
			}
			continue
		}

		if isCancellation(event) {
			continue
		}
		if last := failures[id]; last == nil || event.Reason != "" || event.At.After(last.At) {
			failures[id] = event
		}
	}

	// A failure matters only if its message may have been sent, and no other event says that it was.
	for id, event := range failures {
		_, sent := calls.at[id]
		mayBeSent := event.Reason == ReasonAmbiguous || (event.Reason == "" && event.Outcome != store.RequestFailed)
		if sent || !mayBeSent {
			r.Ignored++
			continue
		}

		calls.at[id] = event.At
		calls.unknown[id] = event.Reason != ""
	}

	return calls
}

// isCancellation includes a request that was cancelled after an attempt with an unknown outcome.
func isCancellation(event *journal.Event) bool {
	failures := []string{ReasonExpired, ReasonRefused, ReasonNotAllowed, ReasonExhausted, ReasonLeaseExpired, ReasonAmbiguous}
	return event.Outcome == store.RequestCancelled || (event.Outcome == store.RequestUnknown && !slices.Contains(failures, event.Reason))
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
	err := r.client.inTx(ctx, func(q store.Querier) error {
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
		_ = r.countResult(counts, id, changed[id], missing) // neither stops the replay
	}
	return nil
}

func (r *replay) cancelJobs(ctx context.Context, reasons map[uuid.UUID]string) error {
	for _, ids := range replayBatches(reasons) {
		err := r.changeJobs(ctx, &r.Cancelled, ids, func(q store.Querier, changed map[uuid.UUID]bool) error {
			jobs, err := r.client.store.LockReplayedJobs(ctx, q, ids)
			if err != nil {
				return err
			}

			byReason := map[string][]uuid.UUID{}
			for _, job := range jobs {
				// Workers decide again about an unreachable device, because its cancellation would stop the shared fallback.
				reason := reasons[job.ID]
				automatic := reason == ReasonSuppressed || reason == store.ReasonUnreachable || reason == ReasonFallbackStarted

				changed[job.ID] = job.Queued && (!job.Follower || !automatic)
				if changed[job.ID] {
					byReason[reason] = append(byReason[reason], job.ID)
				}
			}

			for reason, ids := range byReason {
				if _, err := r.client.store.Withdraw(ctx, q, ids, reason); err != nil {
					return err
				}
			}

			return r.client.store.EndLostClaims(ctx, q, ids)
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
	err := r.client.inTx(ctx, func(q store.Querier) (err error) {
		waiting, err = r.client.store.WaitingItems(ctx, q)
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
		if err := digest.Restore(ctx, r.client.store, q, id, lost.bucket, lost.items, dead && !certain); err != nil {
			return nil, err
		}
	}

	jobs, err := r.client.store.LockReplayedJobs(ctx, q, ids)
	if err != nil {
		return nil, err
	}

	// An item's ID is not a delivery key.
	return slices.DeleteFunc(jobs, func(job store.ReplayedJob) bool { return job.Item }), nil
}

func (r *replay) markSent(ctx context.Context, calls replayedCalls, ids []uuid.UUID, digests lostDigests) error {
	return r.changeJobs(ctx, &r.Sent, ids, func(q store.Querier, changed map[uuid.UUID]bool) error {
		jobs, err := r.lockJobs(ctx, q, calls, ids, digests)
		if err != nil {
			return err
		}

		var unsent []uuid.UUID
		for _, job := range jobs {
			_, restored := digests[job.ID]
			changed[job.ID] = !job.Billed || restored
			if !job.Billed {
				unsent = append(unsent, job.ID)
			}
		}

		return r.client.store.ReplaySent(ctx, q, unsent, calls.at, calls.omitted)
	})
}

func (r *replay) deadLetter(ctx context.Context, calls replayedCalls, ids []uuid.UUID, digests lostDigests) error {
	return r.changeJobs(ctx, &r.DeadLettered, ids, func(q store.Querier, changed map[uuid.UUID]bool) error {
		jobs, err := r.lockJobs(ctx, q, calls, ids, digests)
		if err != nil {
			return err
		}

		var dead []uuid.UUID
		for _, job := range jobs {
			changed[job.ID] = false
			if !job.Billed && (job.AtMostOnce || calls.unknown[job.ID]) {
				dead = append(dead, job.ID)
			}
		}

		dead, err = r.client.store.ReplayUnknown(ctx, q, dead, calls.at)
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
	for _, event := range events {
		for _, hash := range event.Hashes() {
			names[hash] = nil
		}
	}

	if len(names) == 0 {
		return names, nil
	}

	err := r.client.inTx(ctx, func(q store.Querier) error {
		return r.client.store.EachName(ctx, q, all, func(n store.Name) {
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

// userID returns the ID of the stored user with a hash, or "".
func (names hashedNames) userID(tenant, hash string) string {
	for _, n := range names[hash] {
		if n.Tenant == tenant && n.User != "" {
			return n.User
		}
	}
	return ""
}

// erasedName returns the first of an erasure's names that is in data from before it, or "". Newer data is from a person who has returned.
func (names hashedNames) erasedName(event *journal.Event, hashes ...string) string {
	for _, hash := range hashes {
		for _, n := range names[hash] {
			inTenant := event.AllTenants || n.Tenant == event.Tenant
			if inTenant && n.User == "" && n.Since.Before(event.At) {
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

func preferenceKeyOf(event *journal.Event) preferenceKey {
	key := preferenceKey{topic: event.Type, profile: event.ProfileHash, category: event.Category}
	if !event.WholeCategory {
		key.channel = event.Channel
	}
	return key
}

func (r *replay) applyPreferences(ctx context.Context) error {
	events := r.eventsOfType(journal.PreferenceChanged, journal.TimingChanged)
	names, err := r.findNames(ctx, events, false)
	if err != nil {
		return err
	}

	latest := map[preferenceKey]*journal.Event{}
	for _, event := range events {
		latest[preferenceKeyOf(event)] = event
	}

	erased := map[string]bool{}
	for _, event := range r.eventsOfType(journal.RecipientErased) {
		erased[event.ProfileHash] = true
	}

	return r.applyEach(ctx, &r.Preferences, events, func(ctx context.Context, event *journal.Event) (bool, error) {
		// Only the last event of each setting is applied.
		if latest[preferenceKeyOf(event)] != event {
			return false, nil
		}

		id := names.userID(event.Tenant, event.ProfileHash)
		if id == "" {
			if erased[event.ProfileHash] {
				return false, nil
			}
			id = names.userID(event.Tenant, event.UserHash) // the application may have stored a lost user again
		}

		if id == "" {
			return false, ErrNotFound
		}
		if r.users == nil {
			return false, errNoUsers
		}
		return r.users.ReplayPreference(ctx, id, event)
	})
}

// entryOf returns the suppression that an event is about. Its Hash is zero if the event has only its ID.
func (r *replay) entryOf(event *journal.Event) store.Suppression {
	entry := store.Suppression{
		ID:          event.SuppressionID,
		Tenant:      event.Tenant,
		AllTenants:  event.AllTenants,
		Channel:     event.Channel,
		Category:    event.Category,
		Reason:      event.Reason,
		Provider:    event.Provider,
		Source:      event.Source,
		JobID:       event.JobID,
		JobCategory: event.JobCategory,
		CreatedAt:   event.At,
		ExpiresAt:   event.ExpiresAt,
	}

	switch {
	case event.Type == journal.SuppressionChanged:
		entry.Hash = parseAddressHash(event.AddressHashes[0])
	case event.Address == "":
		return entry
	default:
		entry.Address = r.client.suppressionAddress(Channel(event.Channel), event.Address)
		entry.Hash = r.secret.Hash(entry.Address)

		// Only the ID tells all tenants from the default tenant. An entry with a job has that job's tenant.
		entry.AllTenants = event.Tenant == "" && entry.NewID() != event.SuppressionID
		if entry.NewID() != event.SuppressionID && (event.JobID != uuid.Nil || event.Provider == "") {
			entry.AllTenants = false
		}
		hasNoSource := event.Provider == "" && event.JobID == uuid.Nil
		if event.Reason == store.SuppressUnsubscribe && hasNoSource && !entry.AllTenants {
			entry.Provider = store.FromPreference
		}
	}

	entry.ID = entry.NewID()
	return entry
}

func (r *replay) applySuppressions(ctx context.Context) error {
	events := r.eventsOfType(journal.SuppressionChanged, journal.SuppressionAdded, journal.SuppressionRemoved)
	r.hasPreferences = len(r.eventsOfType(journal.PreferenceChanged)) > 0

	// Count each entry's removals first, so that an opt-out that was later reversed is not applied.
	removals := map[uuid.UUID]int{}
	details := map[uuid.UUID]store.Suppression{}
	for _, event := range events {
		entry := r.entryOf(event)
		if event.Removed {
			removals[entry.ID]++
		} else if event.Type == journal.SuppressionChanged {
			details[entry.ID] = entry
		}
	}

	return r.applyEach(ctx, &r.Suppressions, events, func(ctx context.Context, event *journal.Event) (bool, error) {
		entry := r.entryOf(event)

		// This event has the address. The other details are in the entry's SuppressionChanged event.
		if event.Type == journal.SuppressionAdded {
			d := details[entry.ID]
			entry.Hash = cmp.Or(entry.Hash, d.Hash)
			entry.Source = d.Source
			entry.JobCategory = d.JobCategory
		}

		apply := r.suppress
		if event.Removed {
			removals[entry.ID]--
			apply = r.unsuppress
		} else if removals[entry.ID] > 0 { // an opt-in follows
			return false, nil
		}

		var count int
		err := r.client.inTx(ctx, func(q store.Querier) (err error) {
			count, err = apply(ctx, q, entry)
			return err
		})
		return count > 0, err
	})
}

func (r *replay) suppress(ctx context.Context, q store.Querier, entry store.Suppression) (int, error) {
	stored, err := r.client.store.Suppression(ctx, q, entry.ID)
	isNew := errors.Is(err, pgx.ErrNoRows)
	if err != nil && !isNew {
		return 0, err
	}
	if isNew && entry.Hash == 0 {
		return 0, errNoAddress
	}

	if !isNew { // a repeat must not reset the source, or bring back an erased address
		entry.Hash = stored.Hash
		entry.Address = stored.Address
		entry.JobID = stored.JobID
		entry.Provider = stored.Provider
		entry.Source = stored.Source
	}

	fresh, err := r.client.store.WithoutUserOptOuts(ctx, q, []store.Suppression{entry})
	if err != nil {
		return 0, err
	}

	return r.client.store.AddSuppressions(ctx, q, fresh)
}

func (r *replay) unsuppress(ctx context.Context, q store.Querier, entry store.Suppression) (int, error) {
	removal := store.Removal{SuppressionFilter: store.SuppressionFilter{ID: entry.ID}, At: entry.CreatedAt, Silent: true}
	removed, err := r.client.store.RemoveSuppressions(ctx, q, removal)
	if err != nil {
		return removed, err
	}

	// Without preference events, it is unknown who opted in, so the rest resets the opt-outs of all users of the address.
	if entry.Provider != store.FromPreference || entry.Address == "" || r.hasPreferences {
		return removed, nil
	}

	chosen, err := r.client.store.UserOptOuts(ctx, q, store.SuppressionFilter{Addresses: []string{entry.Address}, Until: entry.CreatedAt})
	if err != nil {
		return removed, err
	}

	for _, optOut := range chosen {
		if !optOut.SameScope(&entry) {
			continue
		}

		removal.ID = optOut.ID
		if _, err := r.client.store.RemoveUserOptOuts(ctx, q, removal); err != nil {
			return removed, err
		}
		removed++
	}
	return removed, nil
}

func (r *replay) applyWithdrawals(ctx context.Context) error {
	events := r.eventsOfType(journal.NoticeWithdrawn)
	if len(events) == 0 {
		return nil
	}

	keys := map[uuid.UUID]string{}
	for _, event := range events {
		w, _ := r.secret.ReadWithdrawal(event)
		for _, ref := range w.Refs {
			keys[ref] = ""
		}
	}

	err := r.client.inTx(ctx, func(q store.Querier) error {
		return r.client.store.EachNoticeKey(ctx, q, func(key string) {
			ref := store.TombstoneRef(key)
			if _, wanted := keys[ref]; wanted {
				keys[ref] = key
			}
		})
	})
	if err != nil {
		return err
	}

	return r.applyEach(ctx, &r.Withdrawals, events, func(ctx context.Context, event *journal.Event) (bool, error) {
		w, ok := r.secret.ReadWithdrawal(event)
		if !ok {
			return false, errOtherKey
		}

		purge, err := r.client.store.Purge(ctx, r.client.pool, event.Tenant)
		if err != nil {
			return false, err
		}
		if purge.Running() || purge.StartedAt.After(event.At) { // a purged tenant must get no new rows
			return false, nil
		}
		if r.users == nil {
			return false, errNoUsers
		}

		return r.users.ReplayWithdrawal(ctx, event, w, keys)
	})
}

// applyContacts only removes, because an event has no address to add. It follows the suppressions, so that a user keeps the opt-outs
// of a removed address.
func (r *replay) applyContacts(ctx context.Context) error {
	events := r.eventsOfType(journal.ContactChanged)
	if len(events) == 0 {
		return nil
	}

	found := map[string][]store.Contact{}
	for _, event := range events {
		found[event.AddressHashes[0]] = nil
	}

	err := r.client.inTx(ctx, func(q store.Querier) error {
		return r.client.store.EachContact(ctx, q, func(contact store.Contact) {
			hash := r.secret.Pseudonym(store.NameContact, contact.Canonical)
			if others, wanted := found[hash]; wanted {
				found[hash] = append(others, contact)
			}
		})
	})
	if err != nil {
		return err
	}

	return r.applyEach(ctx, &r.Contacts, events, func(ctx context.Context, event *journal.Event) (changed bool, err error) {
		for _, contact := range found[event.AddressHashes[0]] {
			if !r.removesContact(event, contact) {
				continue
			}
			if r.users == nil {
				return false, errNoUsers
			}

			removed, err := r.users.ReplayRemoval(ctx, contact, event.At)
			if err != nil {
				return false, err
			}

			changed = changed || removed
		}

		return changed, nil
	})
}

// removesContact reports whether event ends a contact with its hash. Registering a device takes it from everybody else.
func (r *replay) removesContact(event *journal.Event, contact store.Contact) bool {
	same := contact.Channel == event.Channel && r.secret.Pseudonym(store.NameProfile, contact.Ref) == event.ProfileHash
	switch {
	case contact.Tenant != event.Tenant || contact.Device != event.Device:
		return false
	case contact.Device:
		return journal.Family(contact.Channel) == journal.Family(event.Channel) && (event.Removed || !same)
	}
	return same && event.Removed
}

func (r *replay) applyErasures(ctx context.Context) error {
	events := r.eventsOfType(journal.RecipientErased)
	names, err := r.findNames(ctx, events, true)
	if err != nil {
		return err
	}

	return r.applyEach(ctx, &r.Erasures, events, func(ctx context.Context, event *journal.Event) (bool, error) {
		if id := names.userID(event.Tenant, event.ProfileHash); id != "" {
			if r.users == nil {
				return false, errNoUsers
			}
			return true, r.users.ReplayErasure(ctx, event.Tenant, id, store.By(r.op))
		}

		p := EraseParams{
			Recipient: names.erasedName(event, event.AddressHashes...),
			User:      names.erasedName(event, event.UserHash),
			Operation: r.op,
		}
		if p.Recipient == "" && p.User == "" {
			return false, nil
		}

		c := r.client
		if !event.AllTenants {
			c = c.ForTenant(event.Tenant)
		}

		_, err := c.Erase(ctx, p)
		return true, err
	})
}

func (r *replay) applyPurges(ctx context.Context) error {
	return r.applyEach(ctx, &r.Purges, r.eventsOfType(journal.TenantPurged), r.purge)
}

// purge starts a purge again, unless the database already has it.
func (r *replay) purge(ctx context.Context, event *journal.Event) (bool, error) {
	c := r.client

	last, err := c.store.Purge(ctx, c.pool, event.Tenant)
	if err != nil {
		return false, err
	}
	if last.Running() || !last.StartedAt.Before(event.At) {
		return false, nil
	}

	sincePurge := store.Filter{Tenant: &event.Tenant, Created: store.Period{Since: event.At}}
	newer, err := c.store.List(ctx, c.pool, sincePurge, uuid.Max, 1, listScanTime)
	if err != nil {
		return false, err
	}
	if len(newer.Jobs) > 0 {
		return false, errNewerJobs
	}

	_, err = c.PurgeTenant(ctx, event.Tenant, r.op)
	if errors.Is(err, ErrNotFound) { // there is nothing to delete, so only record the purge
		noteErr := c.inTx(ctx, func(q store.Querier) error {
			return c.store.NotePurge(ctx, q, event.Tenant, r.op.Actor, event.At)
		})
		if noteErr != nil {
			return false, noteErr
		}
	}
	return true, err
}
