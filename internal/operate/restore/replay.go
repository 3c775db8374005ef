// Package restore replays events after a restore, and decides about a copy of the database.
package restore

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/base/warn"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/operate/erase"
	"github.com/notifyq/notifyq/internal/operate/reporting"
	"github.com/notifyq/notifyq/internal/operate/suppressions"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/wire/journal"
	"github.com/notifyq/notifyq/notifyqtype"
)

// Replay implements notifyq.Client.Replay.
func Replay(ctx context.Context, c *action.Client, p notifyqtype.ReplayParams) (notifyqtype.Replayed, error) {
	if err := cmp.Or(c.CheckUnscoped("a replay covers all tenants"), action.CheckOperation(p.Operation)); err != nil {
		return notifyqtype.Replayed{}, err
	}

	history, err := readHistory(c, &p)
	if err != nil {
		return notifyqtype.Replayed{}, err
	}

	r := &replay{
		Replayed: notifyqtype.Replayed{Ignored: history.Ignored},
		client:   c,
		op:       p.Operation,
		events:   history.Events,
		users:    c.Users.Get().Directory,
		warnings: map[string]bool{},
		keptJobs: map[uuid.UUID]bool{},
	}

	unclear, warning := history.ListUnclear()
	for _, id := range unclear {
		_ = r.countResult(&r.Sent, id, false, replayFailure(warning)) // does not stop the replay
	}

	err = r.run(ctx)
	for _, warning := range slices.Sorted(maps.Keys(r.warnings)) { // an interrupted replay has warnings too
		warn.Report(ctx, c.Log, "replay", warning)
	}
	if err != nil {
		return r.Replayed, action.DatabaseError("replay", err)
	}

	c.Log.Info("history.replayed", "actor", r.op.Actor)
	return r.Replayed, nil
}

// readHistory parses and validates the inputs.
func readHistory(c *action.Client, p *notifyqtype.ReplayParams) (journal.History, error) {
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
		if cause, ok := errors.AsType[*notifyqtype.InvalidError](err); ok {
			return history, action.Invalid("Events", "must be valid: in event "+event.ID.String()+", "+cause.Field+" "+cause.Rule)
		}
	}
	return history, nil
}

func checkReplayedEvent(event *journal.Event) error {
	const maxJobCategoryBytes = 4096

	err := cmp.Or(
		action.CheckText("Tenant", event.Tenant, notifyqtype.MaxTenantBytes),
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
		return suppressions.CheckReason(notifyqtype.SuppressionReason(event.Reason))
	}
	return nil
}

func isSuppression(event *journal.Event) bool { return strings.HasPrefix(event.Type, "suppression.") }

// replay is one call of Replay.
type replay struct {
	notifyqtype.Replayed
	client   *action.Client
	op       notifyqtype.Operation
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
	err := r.client.InTx(ctx, func(q store.Querier) (err error) {
		r.secret, err = r.client.Store.Secret(ctx, q)
		if err != nil {
			return err
		}
		return r.client.Store.AuditSuppressions(ctx, q, "replay", nil, r.op, len(r.events))
	})
	if err != nil {
		return err
	}

	// The steps' own warnings are discarded, because an erasure's warnings name users.
	quietCtx, _ := r.client.WithWarnings(ctx)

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
func (r *replay) countResult(counts *notifyqtype.ReplayCounts, id uuid.UUID, changed bool, err error) error {
	_, failed := errors.AsType[replayFailure](err)
	switch {
	case errors.Is(err, notifyqtype.ErrNotFound), errors.Is(err, notifyqtype.ErrTenantMoved):
		counts.Unmatched++
		if counts.Unmatched <= maxReplayedIDs {
			r.Unmatched = append(r.Unmatched, id)
		}
	case failed || errors.Is(err, notifyqtype.ErrInvalid) || errors.Is(err, notifyqtype.ErrKeysNotGranted):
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
type applyFunc func(ctx context.Context, c *action.Client, event *journal.Event) (changed bool, err error)

// applyEach applies events, oldest first.
func (r *replay) applyEach(ctx context.Context, counts *notifyqtype.ReplayCounts, events []*journal.Event, apply applyFunc) error {
	hasOtherKey := func(hash string) bool { return hash != r.secret.Format(suppressions.ParseAddressHash(hash)) }

	for _, event := range events {
		if slices.ContainsFunc(event.Hashes(), hasOtherKey) {
			_ = r.countResult(counts, event.ID, false, errOtherKey) // does not stop the replay
			continue
		}

		changed, err := apply(ctx, r.client.With(action.Options{ReplayedAt: event.At}), event)
		if err := r.countResult(counts, event.ID, changed, err); err != nil {
			return err
		}
	}

	return nil
}

func (r *replay) applyPurges(ctx context.Context) error {
	return r.applyEach(ctx, &r.Purges, r.eventsOfType(notifyqtype.TopicTenantPurged), r.purge)
}

// purge starts a purge again, unless the database already has it.
func (r *replay) purge(ctx context.Context, c *action.Client, event *journal.Event) (bool, error) {
	last, err := c.Store.Purge(ctx, c.Pool, event.Tenant)
	if err != nil {
		return false, err
	}
	if store.IsPurging(last) || !last.StartedAt.Before(event.At) {
		return false, nil
	}

	sincePurge := store.Filter{Tenant: &event.Tenant, Created: store.Period{Since: event.At}}
	newer, err := c.Store.List(ctx, c.Pool, sincePurge, uuid.Max, 1, action.ListScanTime)
	if err != nil {
		return false, err
	}
	if len(newer.Jobs) > 0 {
		return false, errNewerJobs
	}

	_, err = erase.PurgeTenant(ctx, c, event.Tenant, r.op)
	if errors.Is(err, notifyqtype.ErrNotFound) { // there is nothing to delete, so only record the purge
		noteErr := c.InTx(ctx, func(q store.Querier) error {
			return c.Store.NotePurge(ctx, q, event.Tenant, r.op.Actor, event.At)
		})
		if noteErr != nil {
			return false, noteErr
		}
	}
	return true, err
}
