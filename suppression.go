package notifyq

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/base/audittext"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/diagnose"
	"github.com/notifyq/notifyq/internal/intake/address"
	"github.com/notifyq/notifyq/internal/policy/optout"
	"github.com/notifyq/notifyq/internal/policy/suppression"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/wire/mailsyntax"
	"github.com/notifyq/notifyq/notifyqtype"
)

// Suppression stops notifications to one address on one channel. See [notifyqtype.Suppression].
type Suppression = notifyqtype.Suppression

// SuppressionReason is why an address is suppressed. See [notifyqtype.SuppressionReason].
type SuppressionReason = notifyqtype.SuppressionReason

// Reasons for a suppression. See [notifyqtype.SuppressionReason].
const (
	SuppressionBounce      = notifyqtype.SuppressionBounce
	SuppressionInvalid     = notifyqtype.SuppressionInvalid
	SuppressionComplaint   = notifyqtype.SuppressionComplaint
	SuppressionUnsubscribe = notifyqtype.SuppressionUnsubscribe
	SuppressionStop        = notifyqtype.SuppressionStop
	SuppressionManual      = notifyqtype.SuppressionManual
)

func checkSuppressionReason(r SuppressionReason) error {
	switch r {
	case "", SuppressionBounce, SuppressionInvalid, SuppressionComplaint, SuppressionUnsubscribe, SuppressionStop, SuppressionManual:
		return nil
	}
	return action.Invalid("Reason", "must be bounce, invalid, complaint, unsubscribe, stop or manual")
}

func suppressionFromRow(entry *store.Suppression) Suppression {
	return Suppression{
		ID:         entry.ID,
		Tenant:     entry.Tenant,
		AllTenants: entry.AllTenants,
		Channel:    Channel(entry.Channel),
		Address:    entry.Address,
		Category:   entry.Category,
		Reason:     SuppressionReason(entry.Reason),
		Provider:   entry.Provider,
		Code:       entry.Code,
		JobID:      entry.JobID,
		CreatedAt:  action.UTC(entry.CreatedAt),
		ExpiresAt:  action.UTC(entry.ExpiresAt),
	}
}

// ReasonSuppressed is the Reason of a job that a [Suppression] stopped. See [notifyqtype.ReasonSuppressed].
const ReasonSuppressed = notifyqtype.ReasonSuppressed

// TopicSuppressionAdded is the topic of the event for a suppression that a refusal or a delivery report caused. See
// [notifyqtype.TopicSuppressionAdded].
const TopicSuppressionAdded = notifyqtype.TopicSuppressionAdded

// TopicSuppressionRemoved is the topic of the event for a removed complaint, unsubscribe or stop. See
// [notifyqtype.TopicSuppressionRemoved].
const TopicSuppressionRemoved = notifyqtype.TopicSuppressionRemoved

// Suppressions manages the suppression list.
type Suppressions struct{ client *Client }

// Suppressions returns a handle for the suppression list. On a tenant-scoped client, it sees and changes only that
// tenant's entries.
func (c *Client) Suppressions() Suppressions { return Suppressions{client: c} }

// Add suppresses an address and returns the stored entry. If the entry exists, the one that expires later is kept. It
// applies to every job claimed after the commit, and within two seconds to jobs that are already claimed.
func (ss Suppressions) Add(ctx context.Context, s Suppression, op Operation) (stored Suppression, err error) {
	return ss.add(ctx, action.OwnTx, s, op)
}

// AddTx is like [Suppressions.Add] but runs in tx.
func (ss Suppressions) AddTx(ctx context.Context, tx pgx.Tx, s Suppression, op Operation) (Suppression, error) {
	return ss.add(ctx, action.PgxTx(tx), s, op)
}

// AddSQLTx is like [Suppressions.AddTx] but takes a database/sql transaction.
func (ss Suppressions) AddSQLTx(ctx context.Context, tx SQLTx, s Suppression, op Operation) (stored Suppression, err error) {
	return ss.add(ctx, action.SQLTx(tx), s, op)
}

func (ss Suppressions) add(ctx context.Context, tx action.Tx, s Suppression, op Operation) (Suppression, error) {
	if ss.client.base().ScopeErr != nil {
		return Suppression{}, ss.client.base().ScopeErr
	}

	entry, err := ss.toEntry(&s)
	if err != nil {
		return Suppression{}, err
	}
	if !s.ExpiresAt.IsZero() && time.Until(s.ExpiresAt) < 0 { // AddMany accepts it, because an export may be old
		return Suppression{}, action.Invalid("ExpiresAt", "must be in the future")
	}

	return action.Perform(ctx, ss.client.base(), tx, action.Action[Suppression]{
		Name: "add suppression",
		Op:   op,
		Run: func(q store.Querier) (Suppression, error) {
			secret, err := ss.client.base().Store.Secret(ctx, q)
			if err != nil {
				return Suppression{}, err
			}

			entries := func(yield func(Suppression, error) bool) { yield(s, nil) }
			_, refused, err := ss.addAll(ctx, q, &secret, entries, op)
			if err != nil {
				return Suppression{}, err
			}
			if refused > 0 {
				return Suppression{}, ss.client.base().Store.CapReached(ctx, q, store.CapSuppressions, entry.Tenant)
			}

			return ss.readBack(ctx, q, &secret, entry)
		},
		OnCommit: func(Suppression) { ss.warnOfEntry(ctx, &s, &entry) },
	})
}

// readBack returns the entry that is in effect after entry was added.
func (ss Suppressions) readBack(ctx context.Context, q store.Querier, secret *store.Secret, entry store.Suppression) (Suppression, error) {
	if entry.Address != "" {
		entry.Hash = secret.Hash(entry.Address)
	}

	stored, err := ss.client.base().Store.Suppression(ctx, q, entry.NewID())
	if errors.Is(err, pgx.ErrNoRows) { // a user's preference already stands for it
		stored, err = ss.findUserOptOut(ctx, q, &entry)
	}
	if err != nil {
		return Suppression{}, err
	}

	return listedSuppression(secret, &stored), nil
}

// findUserOptOut returns the opt-out of a user that has the same address and scope as entry, or pgx.ErrNoRows.
func (ss Suppressions) findUserOptOut(ctx context.Context, q store.Querier, entry *store.Suppression) (store.Suppression, error) {
	optOuts, err := ss.client.base().Store.UserOptOuts(ctx, q, store.SuppressionFilter{Addresses: []string{entry.Address}})
	if err != nil {
		return store.Suppression{}, err
	}

	for _, optOut := range optOuts {
		if optOut.SameScope(entry) {
			return optOut, nil
		}
	}
	return store.Suppression{}, pgx.ErrNoRows
}

// warnOfEntry reports the probable mistakes in s, whose stored form is entry.
func (ss Suppressions) warnOfEntry(ctx context.Context, s *Suppression, entry *store.Suppression) {
	var target diagnose.Target
	ss.addTarget(&target, s)

	if entry.Address != "" && !target.Covering {
		key := ss.client.base().RecipientKey(s.Channel, s.Address)
		target.Exact = store.Filter{Channel: &entry.Channel, RecipientKey: &key}
		if !entry.AllTenants {
			target.Exact.Tenant = &entry.Tenant
		}
		target.Entry = store.SuppressionFilter{Tenant: target.Exact.Tenant, Addresses: []string{entry.Address}}
	}

	ss.client.base().Warn(ctx, "add suppression", target)
}

// addTarget adds an entry's tenant, channel and category to target.
func (ss Suppressions) addTarget(target *diagnose.Target, s *Suppression) {
	if s.Tenant == "" && !s.AllTenants && ss.client.base().Tenant == nil {
		target.NoTenant = "A suppression without a tenant blocks only jobs without a tenant. Name the tenant, or add it for all tenants."
	}

	add := func(names *[]string, name string) {
		if len(*names) < diagnose.MaxTargets && !slices.Contains(*names, name) {
			*names = append(*names, name)
		}
	}

	isFirst := len(target.Channels) == 0
	target.Covering = (isFirst || target.Covering) && store.CoversSubchannels(string(cmp.Or(s.Reason, SuppressionManual)))
	target.Stored = store.HasSuppressions
	add(&target.Tenants, cmp.Or(s.Tenant, ss.client.base().TenantName()))
	add(&target.Channels, string(s.Channel))

	if s.Category != "" {
		add(&target.Suppressed, s.Category)
	}
}

// AddMany adds any number of entries in one transaction, and returns how many were new or extended. It stores nothing if
// entries yields an error or an invalid entry. An [InvalidError] refers to the entry that was yielded last.
//
// If some manual entries do not fit into [Caps.Suppressions], it stores all the other entries and returns [ErrCapReached].
func (ss Suppressions) AddMany(ctx context.Context, entries iter.Seq2[Suppression, error], op Operation) (added int, err error) {
	c := ss.client
	if err := cmp.Or(c.base().ScopeErr, action.CheckOperation(op)); err != nil {
		return 0, err
	}

	// Get the secret first, because creating it inside the long transaction would block other writers.
	secret, err := c.base().Store.Secret(ctx, c.base().Pool)
	if err != nil {
		return 0, action.DatabaseError("add suppressions", err)
	}

	var yielded error // the caller's error must not be reported as a database error
	var target diagnose.Target
	var refused int
	watched := func(yield func(Suppression, error) bool) {
		entries(func(s Suppression, err error) bool {
			yielded = err
			if err == nil {
				ss.addTarget(&target, &s)
			}
			return yield(s, err)
		})
	}

	err = store.InTx(ctx, c.base().Pool, func(q store.Querier) (err error) { // not retried, because entries may be single-use
		added, refused, err = ss.addAll(ctx, q, &secret, watched, op)
		return err
	})
	if yielded != nil { // a dry run yields an error to roll back, and still gets the warnings
		c.base().Warn(ctx, "add suppressions", target)
		if refused > 0 {
			warning := fmt.Sprintf("The tenant's suppressions cap has no room for %d of the manual entries.", refused)
			core.Warn(ctx, c.base().Log, "add suppressions", warning)
		}
		return 0, yielded
	}
	if err != nil {
		return 0, action.DatabaseError("add suppressions", err)
	}

	c.base().Warn(ctx, "add suppressions", target)
	if refused > 0 {
		reached := c.base().Store.CapReached(ctx, c.base().Pool, store.CapSuppressions, c.base().TenantName())
		reached.Refused = refused
		return added, reached
	}
	return added, nil
}

// suppressionBatch is the number of entries per statement.
const suppressionBatch = 5000

// suppressionWriter collects entries, and stores them a batch at a time.
type suppressionWriter struct {
	client *Client
	tx     store.Querier
	secret *store.Secret

	batch   []store.Suppression
	added   int
	refused int // entries that did not fit into the cap
}

// applyCap removes the entries that do not fit into the tenant's cap from the batch. An operator's client has no cap.
func (w *suppressionWriter) applyCap(ctx context.Context) error {
	c := w.client
	fitting, err := c.base().Store.SuppressionsWithinCap(ctx, w.tx, c.base().TenantName(), w.secret, w.batch, c.base().Options.WithoutSuppressionCap)
	w.refused += len(w.batch) - len(fitting)
	w.batch = fitting
	return err
}

func (w *suppressionWriter) flush(ctx context.Context) error {
	tenants := make([]string, len(w.batch))
	for i := range w.batch {
		tenants[i] = w.batch[i].Tenant
	}
	if err := w.client.base().Store.CheckNotMoved(ctx, w.tx, tenants...); err != nil {
		return err
	}

	if err := w.applyCap(ctx); err != nil {
		return err
	}

	fresh, err := w.client.base().Store.WithoutUserOptOuts(ctx, w.tx, w.batch)
	if err != nil {
		return err
	}

	added, err := w.client.base().Store.AddSuppressions(ctx, w.tx, fresh)
	if err != nil {
		return err
	}

	w.added += added
	w.batch = w.batch[:0]
	return nil
}

// addAll skips the entries that do not fit into the cap, and counts them in refused.
func (ss Suppressions) addAll(
	ctx context.Context, q store.Querier, secret *store.Secret, entries iter.Seq2[Suppression, error], op Operation,
) (added, refused int, err error) {
	writer := suppressionWriter{client: ss.client, tx: q, secret: secret}

	var tenant *string            // for the audit log, if all entries have the same
	var details audittext.Details // likewise
	first := true
	for s, yielded := range entries {
		if yielded != nil {
			_ = writer.applyCap(ctx) // a dry run ends here, and warns about the cap
			return 0, writer.refused, yielded
		}

		entry, err := ss.toEntry(&s)
		if err != nil {
			return 0, 0, err
		}
		if entry.Address == "" && s.AddressHash != secret.Format(entry.Hash) {
			return 0, 0, action.Invalid("AddressHash", "must come from this schema's suppression list")
		}

		if first && !entry.AllTenants {
			tenant = new(entry.Tenant)
		} else if tenant != nil && (entry.AllTenants || entry.Tenant != *tenant) {
			tenant = nil
		}

		if own := suppressionDetails(entry.Channel, entry.Category, entry.Reason); first {
			details = own
		} else if details != own {
			details = ""
		}
		first = false

		writer.batch = append(writer.batch, entry)
		if len(writer.batch) == suppressionBatch {
			if err := writer.flush(ctx); err != nil {
				return 0, 0, err
			}
		}
	}

	if err := writer.flush(ctx); err != nil {
		return 0, 0, err
	}
	if writer.added == 0 {
		return 0, writer.refused, nil
	}

	err = ss.client.base().Store.Audit(ctx, q, store.AuditRecord{
		What:     "add_suppressions",
		By:       store.By(op),
		Tenant:   tenant,
		Affected: writer.added,
		Details:  details,
	})
	return writer.added, writer.refused, err
}

func suppressionDetails(channel, category, reason string) audittext.Details {
	return audittext.Details("").With("channel", channel).With("category", category).With("type", reason)
}

// toEntry validates s and returns its stored form.
func (ss Suppressions) toEntry(s *Suppression) (store.Suppression, error) {
	entry := store.Suppression{
		AllTenants: s.AllTenants,
		Channel:    string(s.Channel),
		Category:   s.Category,
		Reason:     string(cmp.Or(s.Reason, SuppressionManual)),
		Provider:   s.Provider,
		Code:       s.Code,
		JobID:      s.JobID,
		CreatedAt:  s.CreatedAt,
		ExpiresAt:  s.ExpiresAt,
	}

	tenant, err := ss.client.base().TenantFilter(s.Tenant)
	if err != nil {
		return entry, err
	}

	err = cmp.Or(
		action.CheckChannel("Channel", s.Channel),
		action.CheckOptionalName("Category", s.Category),
		checkSuppressionReason(s.Reason),
		action.CheckText("Provider", s.Provider, action.MaxCodeBytes),
		action.CheckText("Code", s.Code, action.MaxCodeBytes),
		action.CheckTime("CreatedAt", s.CreatedAt),
		action.CheckTime("ExpiresAt", s.ExpiresAt),
	)
	if err != nil {
		return entry, err
	}

	if tenant != nil {
		if s.AllTenants {
			return entry, action.Invalid("AllTenants", "must not be set together with a tenant")
		}
		entry.Tenant = *tenant
	}

	if s.Address == "" && s.AddressHash != "" {
		entry.Hash = parseAddressHash(s.AddressHash)
		return entry, nil
	}

	clean, rule := address.Clean(entry.Channel, s.Address)
	if err := action.CheckRecipient("Address", s.Channel, clean); err != nil {
		return entry, err
	}

	// The recipient of a job or a user may be a gateway's ID that looks like a domain, such as ann.lee.
	isKnownRecipient := s.JobID != uuid.Nil || s.Provider == store.FromPreference
	if blockRule := address.BlockRule(entry.Channel, clean); blockRule != "" && !isKnownRecipient {
		return entry, action.Invalid("Address", blockRule)
	}

	entry.Address = ss.client.base().SuppressionAddress(s.Channel, clean)
	if s.Channel == ChannelEmail && strings.Count(entry.Address, "@") > 1 {
		return entry, action.Invalid("Address", "must be a single email address")
	}
	if rule != "" {
		return entry, action.Invalid("Address", rule)
	}

	return entry, action.CheckRecipient("Address", s.Channel, entry.Address)
}

// parseAddressHash does not validate text; the caller formats the result and compares.
func parseAddressHash(text string) int64 {
	_, digits, _ := strings.Cut(text, "h")
	hash, _ := strconv.ParseUint(digits, 16, 64)
	return int64(hash)
}

func listedSuppression(secret *store.Secret, entry *store.Suppression) Suppression {
	s := suppressionFromRow(entry)
	if s.Address == "" {
		s.AddressHash = secret.Format(entry.Hash)
	}
	return s
}

// SuppressionFilter selects the unexpired entries that match every field that is set. See [notifyqtype.SuppressionFilter].
type SuppressionFilter = notifyqtype.SuppressionFilter

func (ss Suppressions) storeFilter(f *SuppressionFilter) (store.SuppressionFilter, error) {
	if ss.client.base().ScopeErr != nil {
		return store.SuppressionFilter{}, ss.client.base().ScopeErr
	}

	tenant, err := ss.client.base().TenantFilter(f.Tenant)
	if err != nil {
		return store.SuppressionFilter{}, err
	}

	found := store.SuppressionFilter{
		ID:       f.ID,
		Tenant:   tenant,
		Channel:  string(f.Channel),
		Category: f.Category,
		Reason:   string(f.Reason),
		Since:    f.Since,
		Until:    f.Until,
	}

	err = cmp.Or(
		action.CheckOptionalName("Channel", found.Channel),
		action.CheckOptionalName("Category", f.Category),
		checkSuppressionReason(f.Reason),
		action.CheckTime("Since", f.Since),
		action.CheckTime("Until", f.Until),
	)
	if err != nil {
		return found, err
	}
	if f.Address == "" {
		return found, nil
	}

	clean, _ := address.Clean(found.Channel, f.Address)
	if err := action.CheckRecipient("Address", f.Channel, clean); err != nil {
		return found, err
	}

	for channel := range store.Covering(found.Channel) {
		found.Addresses = mailsyntax.AppendSpellings(found.Addresses, ss.client.base().SuppressionAddress(Channel(channel), clean))
	}
	if f.Channel == "" {
		found.Addresses = ss.client.base().SuppressionAddresses(clean)
	}
	return found, nil
}

// List returns a page of entries, newest first. limit is at most 1,000, and 0 means 50.
func (ss Suppressions) List(
	ctx context.Context, f SuppressionFilter, limit int, cursor string,
) (page []Suppression, next string, err error) {
	filter, err := ss.storeFilter(&f)
	if err != nil {
		return nil, "", err
	}

	before, err := action.TimeAndIDCursor.Decode(cursor)
	if err != nil {
		return nil, "", err
	}

	limit = cmp.Or(limit, action.DefaultPageSize)
	if err := action.CheckPageSize(limit); err != nil {
		return nil, "", err
	}

	filter.Inherited = true
	rows, err := ss.client.base().Store.ListSuppressions(ctx, ss.client.base().Pool, filter, before, limit+1)
	if err != nil {
		return nil, "", action.DatabaseError("list suppressions", err)
	}

	secret, err := ss.client.base().Store.ReadSecret(ctx, ss.client.base().Pool)
	if err != nil {
		return nil, "", action.DatabaseError("list suppressions", err)
	}

	rows, next = action.CutPage(rows, limit, action.TimeAndIDCursor, func(r *store.Suppression) store.Cursor {
		return store.Cursor{At: r.CreatedAt, ID: r.ID}
	})

	page = make([]Suppression, len(rows))
	for i := range rows {
		page[i] = listedSuppression(&secret, &rows[i])
	}
	return page, next, nil
}

// Remove deletes the matching entries and returns their number. f must have an ID, an Address, or Since and a Reason.
//
// Without an ID or a Reason, it removes only [SuppressionBounce] and [SuppressionInvalid] entries. If only other entries
// match, it returns an [InvalidError] that names their reasons. It also returns one if only the entries of a parent channel match.
//
// Removing an opt-out by ID or Address causes a [TopicSuppressionRemoved] event, and resets a stored user's preference.
func (ss Suppressions) Remove(ctx context.Context, f SuppressionFilter, op Operation) (removed int, err error) {
	return ss.remove(ctx, action.OwnTx, &f, op)
}

// RemoveTx is like [Suppressions.Remove] but runs in tx.
func (ss Suppressions) RemoveTx(ctx context.Context, tx pgx.Tx, f SuppressionFilter, op Operation) (int, error) {
	return ss.remove(ctx, action.PgxTx(tx), &f, op)
}

// RemoveSQLTx is like [Suppressions.RemoveTx] but takes a database/sql transaction.
func (ss Suppressions) RemoveSQLTx(ctx context.Context, tx SQLTx, f SuppressionFilter, op Operation) (removed int, err error) {
	return ss.remove(ctx, action.SQLTx(tx), &f, op)
}

func (ss Suppressions) remove(ctx context.Context, tx action.Tx, f *SuppressionFilter, op Operation) (int, error) {
	filter, err := ss.storeFilter(f)
	if err != nil {
		return 0, err
	}

	byTypeAndTime := !f.Since.IsZero() && f.Reason != ""
	if f.ID == uuid.Nil && f.Address == "" && !byTypeAndTime {
		return 0, action.Invalid("Address", "is required, except to remove one type of entry since a given time")
	}

	return action.Perform(ctx, ss.client.base(), tx, action.Action[int]{
		Name: "remove suppressions",
		Op:   op,
		Run: func(q store.Querier) (int, error) {
			return ss.removeMatching(ctx, q, filter, op)
		},
		OnCommit: func(removed int) {
			if removed == 0 { // removing the entry of a misspelled tenant is no mistake
				ss.client.base().Warn(ctx, "remove suppressions", ss.client.base().WarningTarget(f.Tenant, f.Channel))
			}
		},
	})
}

// removeMatching removes stored entries and users' opt-outs, and returns their number.
func (ss Suppressions) removeMatching(ctx context.Context, q store.Querier, filter store.SuppressionFilter, op Operation) (int, error) {
	if filter.Tenant != nil {
		if err := ss.client.base().Store.CheckNotMoved(ctx, q, *filter.Tenant); err != nil {
			return 0, err
		}
	}

	removal := store.Removal{SuppressionFilter: filter, Seen: ss.client.base().Options.AsOf, Event: ss.client.base().ReportEvents}
	channel := cmp.Or(filter.Channel, string(ChannelSMS))
	for _, number := range filter.Addresses {
		removal.Nationals = append(removal.Nationals, address.Nationals(channel, number)...)
	}

	remove := ss.removeNamed
	if filter.ID == uuid.Nil && filter.Reason == "" {
		remove = ss.removeUndeliverable
	}

	removed, err := remove(ctx, q, removal)
	if err != nil {
		return 0, err
	}
	if removed == 0 {
		return 0, ss.checkNotInherited(ctx, q, removal)
	}

	return removed, ss.client.base().Store.AuditSuppressions(ctx, q, "remove_suppressions", filter.Tenant, store.By(op), removed)
}

// checkNotInherited refuses a removal that found nothing on its subchannel, if a parent channel has such an entry. Removing that
// one would also unblock other subchannels.
func (ss Suppressions) checkNotInherited(ctx context.Context, q store.Querier, removal store.Removal) error {
	subchannel := removal.Channel
	for parent := range store.Covering(subchannel) {
		if parent == subchannel {
			break
		}

		removal.Channel = parent
		types, err := ss.client.base().Store.RemovableTypes(ctx, q, removal)
		if err != nil {
			return err
		}
		if slices.ContainsFunc(types, store.CoversSubchannels) {
			return action.Invalid("Channel", "must be "+parent+", because the entry is on that channel and covers all of its subchannels")
		}
	}
	return nil
}

// removeNamed is for a removal that has an ID or a type.
func (ss Suppressions) removeNamed(ctx context.Context, q store.Querier, removal store.Removal) (int, error) {
	entries, err := ss.client.base().Store.RemoveSuppressions(ctx, q, removal)
	if err != nil {
		return 0, err
	}

	preferences, err := ss.client.base().Store.RemoveUserOptOuts(ctx, q, removal)
	return entries + preferences, err
}

// removeUndeliverable is for a removal without an ID or a type. It keeps manual entries too, because imported opt-outs can have
// that type.
func (ss Suppressions) removeUndeliverable(ctx context.Context, q store.Querier, removal store.Removal) (int, error) {
	removed := 0
	for _, reason := range []SuppressionReason{SuppressionBounce, SuppressionInvalid} {
		typed := removal
		typed.Reason = string(reason)

		count, err := ss.client.base().Store.RemoveSuppressions(ctx, q, typed)
		if err != nil {
			return 0, err
		}
		removed += count
	}
	if removed > 0 {
		return removed, nil
	}

	remaining, err := ss.client.base().Store.RemovableTypes(ctx, q, removal)
	if err != nil {
		return 0, err
	}
	if len(remaining) > 0 {
		rule := "is required, because the address has only entries that may be opt-outs: " + strings.Join(remaining, ", ")
		return 0, &core.TypeError{Err: action.Invalid("Reason", rule), Rule: rule}
	}
	return 0, nil
}

// Subscription is the subject of an unsubscribe link: one recipient's notifications of a category. See [notifyqtype.Subscription].
type Subscription = notifyqtype.Subscription

// Subscription looks up a token, which is the last path segment of Delivery.UnsubscribeURL. It changes nothing, and returns
// [ErrNotFound] if the token is invalid. Package unsubscribe provides an HTTP handler that calls it.
func (ss Suppressions) Subscription(ctx context.Context, token string) (Subscription, error) {
	entry, err := ss.entryFromToken(ctx, token)
	if err != nil {
		return Subscription{}, err
	}
	found, err := ss.optOutsCovering(ctx, &entry)
	return subscriptionOf(&entry, len(found) > 0), action.DatabaseError("read subscription", err)
}

// link is like Subscription, but has everything that the link's page shows.
func (ss Suppressions) link(ctx context.Context, token string) (core.Link, error) {
	c := ss.client
	entry, err := ss.entryFromToken(ctx, token)
	if err != nil {
		return core.Link{}, err
	}

	declared, err := c.base().Store.ReadLinkCategory(ctx, c.base().Pool, entry.Category)
	if err != nil {
		return core.Link{}, action.DatabaseError("read subscription", err)
	}

	stored, err := c.base().Store.SuppressionsOfHash(ctx, c.base().Pool, entry.Hash)
	if err != nil {
		return core.Link{}, action.DatabaseError("read subscription", err)
	}

	var job store.Claimed
	job.Tenant = entry.Tenant
	job.Channel = entry.Channel
	job.Category = entry.Category

	link := core.Link{
		Tenant:    entry.Tenant,
		Channel:   entry.Channel,
		Category:  entry.Category,
		Title:     declared.Title,
		Essential: declared.Essential,
	}
	for _, s := range stored {
		if !suppression.Blocks(&s, &job, false) {
			continue
		}

		ofCategory := s.Reason == store.SuppressUnsubscribe && !s.AllTenants && s.Category != ""
		if ofCategory {
			link.Unsubscribed = true
		}
		if !ofCategory || s.Channel != entry.Channel {
			link.Blocked = s.Reason
		}
		if s.ChosenAt().After(link.OptedOutAt) {
			link.OptedOutAt = s.ChosenAt()
		}
	}
	return link, nil
}

// Unsubscribe suppresses the token's recipient in its category, and is safe to repeat. See [docs/guides/preferences.md].
// It returns [ErrNotFound] if the token is invalid, and [ErrTenantMoved] if another database must handle it.
//
// [docs/guides/preferences.md]: https://github.com/notifyq/notifyq/blob/main/docs/guides/preferences.md
func (ss Suppressions) Unsubscribe(ctx context.Context, token string) (Subscription, error) {
	entry, err := ss.entryFromToken(ctx, token)
	if err != nil {
		return Subscription{}, err
	}

	return action.Perform(ctx, ss.client.base(), action.OwnTx, action.Action[Subscription]{
		Name: "unsubscribe",
		Run: func(q store.Querier) (Subscription, error) {
			recipient, err := ss.client.base().Store.LockRecipient(ctx, q, entry.JobID)
			if err != nil {
				return Subscription{}, err
			}

			entry.Address, err = ss.linkAddress(ctx, q, &entry, recipient)
			if err != nil {
				return Subscription{}, err
			}

			entry.Spelling = address.Bare(recipient)
			entry.Event = ss.client.base().ReportEvents
			if _, err := ss.client.base().Store.AddSuppressions(ctx, q, []store.Suppression{entry}); err != nil {
				return Subscription{}, err
			}
			return subscriptionOf(&entry, true), nil
		},
	})
}

// linkAddress returns the form of a job's recipient whose hash is in the link, or "". The worker may have converted a number.
func (ss Suppressions) linkAddress(ctx context.Context, q store.Querier, entry *store.Suppression, recipient string) (string, error) {
	canonical := address.Canonical(entry.Channel, recipient)
	if address.Number(recipient) == "" {
		return canonical, nil
	}

	secret, err := ss.client.base().Store.ReadSecret(ctx, q)
	if err != nil {
		return "", err
	}

	international := ss.client.base().InternationalNumber(entry.Channel, recipient)
	switch entry.Hash {
	case secret.Hash(canonical):
		return canonical, nil
	case secret.Hash(international):
		return international, nil
	}
	return "", nil
}

// Resubscribe reverses [Suppressions.Unsubscribe], and is safe to repeat. It keeps the recipient's other suppressions, such
// as a complaint. It also keeps an opt-out on a parent channel, and the preferences of users with that address. The result is then
// still Unsubscribed.
func (ss Suppressions) Resubscribe(ctx context.Context, token string) (Subscription, error) {
	entry, err := ss.entryFromToken(ctx, token)
	if err != nil {
		return Subscription{}, err
	}

	stored, err := ss.optOutsCovering(ctx, &entry)
	if err != nil {
		return Subscription{}, action.DatabaseError("resubscribe", err)
	}

	return action.Perform(ctx, ss.client.base(), action.OwnTx, action.Action[Subscription]{
		Name: "resubscribe",
		Run: func(q store.Querier) (Subscription, error) {
			kept, err := ss.userOptedOut(ctx, q, &entry, stored)
			if err != nil {
				return Subscription{}, err
			}
			kept = kept || slices.ContainsFunc(stored, func(s store.Suppression) bool { return s.Channel != entry.Channel })

			removal := store.Removal{
				SuppressionFilter: optOutsLike(&entry),
				Seen:              ss.client.base().Options.SeenOptOut,
				Event:             ss.client.base().ReportEvents,
				Silent:            kept,
			}
			if _, err := ss.client.base().Store.RemoveSuppressions(ctx, q, removal); err != nil {
				return Subscription{}, err
			}
			return subscriptionOf(&entry, kept), nil
		},
	})
}

// userOptedOut reports whether a user's preference stops a link's category. The link has only a hash, so the address comes from
// its job or its stored entry.
func (ss Suppressions) userOptedOut(
	ctx context.Context, q store.Querier, entry *store.Suppression, stored []store.Suppression,
) (bool, error) {
	recipient, err := ss.client.base().Store.LockRecipient(ctx, q, entry.JobID)
	if err != nil {
		return false, err
	}

	addresses := []string{address.Canonical(entry.Channel, recipient), ss.client.base().InternationalNumber(entry.Channel, recipient)}
	for _, s := range stored {
		addresses = append(addresses, s.Address)
	}

	optOuts, err := ss.client.base().Store.UserOptOuts(ctx, q, store.SuppressionFilter{Tenant: &entry.Tenant, Addresses: addresses})
	if err != nil {
		return false, err
	}

	var job store.Claimed
	job.Tenant = entry.Tenant
	job.Channel = entry.Channel
	job.Category = entry.Category

	blocksJob := func(o store.Suppression) bool {
		return suppression.Blocks(&o, &job, false) && !o.OverriddenOn(job.Channel, optOuts)
	}
	return slices.ContainsFunc(optOuts, blocksJob), nil
}

// entryFromToken returns the entry that a token describes, without its address.
func (ss Suppressions) entryFromToken(ctx context.Context, token string) (store.Suppression, error) {
	c := ss.client
	if c.base().ScopeErr != nil {
		return store.Suppression{}, c.base().ScopeErr
	}

	secret, err := c.base().Store.ReadSecret(ctx, c.base().Pool)
	if err != nil {
		return store.Suppression{}, action.DatabaseError("read subscription", err)
	}

	t, ok := optout.NewKey(secret).Open(token)
	if !ok || secret == (store.Secret{}) {
		return store.Suppression{}, ErrNotFound
	}
	if c.base().Tenant != nil && *c.base().Tenant != t.Tenant {
		return store.Suppression{}, ErrNotFound
	}

	if err := c.base().Store.CheckNotMoved(ctx, c.base().Pool, t.Tenant); err != nil {
		return store.Suppression{}, action.DatabaseError("read subscription", err)
	}

	return store.Suppression{
		Hash:        t.AddressHash,
		Tenant:      t.Tenant,
		Channel:     t.Channel,
		Category:    t.Category,
		Reason:      store.SuppressUnsubscribe,
		JobID:       t.JobID,
		JobCategory: t.Category,
		Automatic:   true,
	}, nil
}

// optOutsCovering returns the stored opt-outs of a link's category, on its channel and on the parent channels.
func (ss Suppressions) optOutsCovering(ctx context.Context, entry *store.Suppression) ([]store.Suppression, error) {
	filter := optOutsLike(entry)
	filter.Inherited = true
	return ss.client.base().Store.ListSuppressions(ctx, ss.client.base().Pool, filter, store.Cursor{}, action.DefaultPageSize)
}

// optOutsLike selects entry, and the entries that differ from it only in the case of their category.
func optOutsLike(entry *store.Suppression) store.SuppressionFilter {
	return store.SuppressionFilter{
		Hash:     &entry.Hash,
		Tenant:   &entry.Tenant,
		Channel:  entry.Channel,
		Category: entry.Category,
		Reason:   entry.Reason,
	}
}

func subscriptionOf(entry *store.Suppression, unsubscribed bool) Subscription {
	return Subscription{Tenant: entry.Tenant, Channel: Channel(entry.Channel), Category: entry.Category, Unsubscribed: unsubscribed}
}
