package notifyq

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/operate/reporting"
	"github.com/notifyq/notifyq/internal/operate/suppressions"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/wire/journal"
	"github.com/notifyq/notifyq/notifyqtype"
)

// Topics of the events that ClientConfig.RestoreEvents turns on. See [notifyqtype.TopicSuppressionChanged].
const (
	TopicSuppressionChanged = notifyqtype.TopicSuppressionChanged
	TopicPreferenceChanged  = notifyqtype.TopicPreferenceChanged
	TopicTimingChanged      = notifyqtype.TopicTimingChanged
	TopicRecipientErased    = notifyqtype.TopicRecipientErased
	TopicTenantPurged       = notifyqtype.TopicTenantPurged
	TopicNoticeWithdrawn    = notifyqtype.TopicNoticeWithdrawn
	TopicContactChanged     = notifyqtype.TopicContactChanged
)

// ReplayParams holds the inputs of [Client.Replay]. See [notifyqtype.ReplayParams].
type ReplayParams = notifyqtype.ReplayParams

// ReplayCounts counts one kind of change in a [Replayed]. See [notifyqtype.ReplayCounts].
type ReplayCounts = notifyqtype.ReplayCounts

// Replayed is the result of [Client.Replay]. See [notifyqtype.Replayed].
type Replayed = notifyqtype.Replayed

// Replay applies what happened after a backup to the restored database. Pass all events in one call, before workers
// start. It is safe to repeat. See [docs/guides/restore.md].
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
//     A retraction for one user changes nothing for other users.
//   - The scheduled inbox items of a cancelled or replaced group are removed again.
//   - A device or address is removed if its latest event says so, or gives the device to another user. A later
//     registration stays.
//   - Finding the people to erase reads all jobs once for each call.
//   - A purge starts again, and workers finish it.
//
// When a job's events are published again, [TopicSent] keeps its ID, and [TopicRequestFinished] gets a new one.
//
// # Notices from SQL
//
// A notice that waits in the backup keeps the events of its jobs. A worker later stores those jobs with new IDs, and ends
// them as the events say in the same transaction. A repeat of the notice does the same if it comes first. The jobs' events
// then have new IDs too, and their usage counts on that day. Usage omits a job that is not stored again, for example
// because its group was cancelled.
//
// Suppose that a notice was sent, and its group was then paused and cancelled. Its inbox items return, because a sent job
// shows that users had them. If the request has no sent job, a pause holds its items. A cancellation then removes them, and
// also those that were scheduled.
//
// If the notice's ExpiresAt has passed when a worker applies it, its inbox items return unless Via.Expire is set. It gets no
// jobs, and its request is refused. After the expiry of a policy, its unsent jobs become dead letters.
//
// # Digests
//
// Request events name a sent digest's items. Without them, the delivery key identifies the oldest item, the number of
// items and the time, and Replay takes the items that were waiting with that one. A checksum in the key confirms them
// if the backup has them all. The key of a split digest's part identifies only its oldest item.
//
// An unconfirmed item is sent again if it has another group than the oldest item, because that group may have been
// paused. That also happens if the backup has as many candidates as the digest had items, or more, because one was then
// cancelled or left out. Items that moved to a user's new address, or that SendNow sent early, need request events. So
// does an item whose notice from SQL waits in the backup, unless it was the oldest in a digest that was not split.
//
// [docs/guides/restore.md]: https://github.com/notifyq/notifyq/blob/main/docs/guides/restore.md
func (c *Client) Replay(ctx context.Context, p ReplayParams) (Replayed, error) {
	if err := cmp.Or(c.base().CheckUnscoped("a replay covers all tenants"), action.CheckOperation(p.Operation)); err != nil {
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
		users:    c.base().Users.Get().Directory,
		warnings: map[string]bool{},
		keptJobs: map[uuid.UUID]bool{},
	}

	unclear, warning := history.ListUnclear()
	for _, id := range unclear {
		_ = r.countResult(&r.Sent, id, false, replayFailure(warning)) // does not stop the replay
	}

	err = r.run(ctx)
	for _, warning := range slices.Sorted(maps.Keys(r.warnings)) { // an interrupted replay has warnings too
		core.Warn(ctx, c.base().Log, "replay", warning)
	}
	if err != nil {
		return r.Replayed, action.DatabaseError("replay", err)
	}

	c.base().Log.Info("history.replayed", "actor", r.op.Actor)
	return r.Replayed, nil
}

// readHistory parses and validates the inputs.
func (c *Client) readHistory(p *ReplayParams) (journal.History, error) {
	var history journal.History

	if p.Events != nil {
		if err := history.Read(p.Events, false); err != nil {
			return history, action.Invalid("Events", err.Error())
		}
		if len(history.Events)+len(history.Unclear) == 0 {
			return history, action.Invalid("Events", "must have an event that can be replayed")
		}
	}

	if p.VendorLog != nil {
		before := len(history.Events)
		if err := history.Read(p.VendorLog, true); err != nil {
			return history, action.Invalid("VendorLog", err.Error())
		}
		if len(history.Events)+len(history.Unclear) == before {
			return history, action.Invalid("VendorLog", "must have the delivery key of a sent message")
		}
	}

	history.Sort()
	if len(history.Events)+len(history.Unclear) == 0 {
		return history, action.Invalid("Events", "must be set if VendorLog is not")
	}

	for i := range history.Events {
		event := &history.Events[i]
		err := checkReplayedEvent(event)
		if cause, ok := errors.AsType[*InvalidError](err); ok {
			return history, action.Invalid("Events", "must be valid: in event "+event.ID.String()+", "+cause.Field+" "+cause.Rule)
		}
	}
	return history, nil
}

func checkReplayedEvent(event *journal.Event) error {
	const maxJobCategoryBytes = 4096

	err := cmp.Or(
		action.CheckText("Tenant", event.Tenant, MaxTenantBytes),
		action.CheckOptionalName("Channel", event.Channel),
		action.CheckOptionalName("Category", event.Category),
		action.CheckText("Reason", event.Reason, action.MaxTextBytes),
		action.CheckText("Source", event.Source, action.MaxTextBytes),
		action.CheckText("JobCategory", event.JobCategory, maxJobCategoryBytes),
		action.CheckText("Provider", event.Provider, action.MaxCodeBytes),
		action.CheckText("Address", event.Address, reporting.MaxReportAddressBytes),
	)
	if err != nil {
		return err
	}

	if isSuppression(event) {
		return suppressions.CheckReason(SuppressionReason(event.Reason))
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

	// keptJobs has the jobs whose events a request of notify_json keeps. The value is true if this call has added one.
	keptJobs map[uuid.UUID]bool

	// requestTx is set while those events are replayed, in the transaction that stores their notice.
	requestTx store.Querier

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
	err := r.client.base().InTx(ctx, func(q store.Querier) (err error) {
		r.secret, err = r.client.base().Store.Secret(ctx, q)
		if err != nil {
			return err
		}
		return r.client.base().Store.AuditSuppressions(ctx, q, "replay", nil, store.By(r.op), len(r.events))
	})
	if err != nil {
		return err
	}

	// The steps' own warnings are discarded, because an erasure's warnings name users.
	quietCtx, _ := r.client.base().WithWarnings(ctx)

	// Erasures and purges come last, because they delete what the others need or add.
	steps := []func(context.Context) error{
		r.keepEventsOfRequests,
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
	case errors.Is(err, ErrNotFound), errors.Is(err, ErrTenantMoved):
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

// applyFunc applies one event. It must write through c, which has the event's time.
type applyFunc func(ctx context.Context, c *Client, event *journal.Event) (changed bool, err error)

// applyEach applies events, oldest first.
func (r *replay) applyEach(ctx context.Context, counts *ReplayCounts, events []*journal.Event, apply applyFunc) error {
	hasOtherKey := func(hash string) bool { return hash != r.secret.Format(suppressions.ParseAddressHash(hash)) }

	for _, event := range events {
		if slices.ContainsFunc(event.Hashes(), hasOtherKey) {
			_ = r.countResult(counts, event.ID, false, errOtherKey) // does not stop the replay
			continue
		}

		changed, err := apply(ctx, r.client.with(core.Options{ReplayedAt: event.At}), event)
		if err := r.countResult(counts, event.ID, changed, err); err != nil {
			return err
		}
	}

	return nil
}

func (r *replay) applyPurges(ctx context.Context) error {
	return r.applyEach(ctx, &r.Purges, r.eventsOfType(journal.TenantPurged), r.purge)
}

// purge starts a purge again, unless the database already has it.
func (r *replay) purge(ctx context.Context, c *Client, event *journal.Event) (bool, error) {
	last, err := c.base().Store.Purge(ctx, c.base().Pool, event.Tenant)
	if err != nil {
		return false, err
	}
	if last.Running() || !last.StartedAt.Before(event.At) {
		return false, nil
	}

	sincePurge := store.Filter{Tenant: &event.Tenant, Created: store.Period{Since: event.At}}
	newer, err := c.base().Store.List(ctx, c.base().Pool, sincePurge, uuid.Max, 1, action.ListScanTime)
	if err != nil {
		return false, err
	}
	if len(newer.Jobs) > 0 {
		return false, errNewerJobs
	}

	_, err = c.PurgeTenant(ctx, event.Tenant, r.op)
	if errors.Is(err, ErrNotFound) { // there is nothing to delete, so only record the purge
		noteErr := c.base().InTx(ctx, func(q store.Querier) error {
			return c.base().Store.NotePurge(ctx, q, event.Tenant, r.op.Actor, event.At)
		})
		if noteErr != nil {
			return false, noteErr
		}
	}
	return true, err
}
