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

	"github.com/notifyq/notifyq/internal/diagnose"
	"github.com/notifyq/notifyq/internal/intake/address"
	"github.com/notifyq/notifyq/internal/intake/core"
	"github.com/notifyq/notifyq/internal/policy/optout"
	"github.com/notifyq/notifyq/internal/policy/suppression"
	"github.com/notifyq/notifyq/internal/store"
)

// Suppression stops notifications to one address on one channel. Workers check it before every attempt, and end a
// matching job as CANCELLED with the reason "suppressed". See docs/guides/suppressions.md.
type Suppression struct {
	// ID identifies the combination of tenant, channel, address, category and reason. It is ignored when adding.
	ID uuid.UUID

	// Tenant defaults to the client's tenant. The empty tenant covers only jobs without one. AllTenants covers every
	// job, and is not available to a tenant-scoped client.
	Tenant     string
	AllTenants bool
	Channel    Channel

	// Address is an email address, phone number, device token, Web Push endpoint or other recipient. It is normalized, so
	// all of its spellings match. It is empty after [Client.Erase].
	Address string

	// AddressHash is a keyed hash that is set only if Address is empty. It can replace Address when the entry is added
	// to the same schema again.
	AddressHash string

	// Category limits the suppression to one category, in any case. Empty means all jobs.
	Category string

	// Reason defaults to SuppressionManual.
	Reason SuppressionReason

	// Provider, Code and JobID optionally describe the source. The texts are at most 64 bytes. Provider is "preference" for
	// the opt-out of a user. It does not apply to the address's other users, unless it was imported with its Address.
	Provider string
	Code     string
	JobID    uuid.UUID

	// CreatedAt defaults to the current time, and is never later. A zero ExpiresAt means no expiry.
	CreatedAt time.Time
	ExpiresAt time.Time
}

// SuppressionReason is why an address is suppressed. A category with Policy.Essential is blocked only by SuppressionStop,
// SuppressionManual and a complaint about that category.
type SuppressionReason string

// Reasons for a suppression.
const (
	SuppressionBounce      SuppressionReason = "bounce"      // the mailbox does not exist
	SuppressionInvalid     SuppressionReason = "invalid"     // the device token, subscription, number or chat no longer exists
	SuppressionComplaint   SuppressionReason = "complaint"   // the recipient reported spam
	SuppressionUnsubscribe SuppressionReason = "unsubscribe" // the recipient opted out
	SuppressionStop        SuppressionReason = "stop"        // the recipient replied STOP or blocked the sender
	SuppressionManual      SuppressionReason = "manual"      // an operator or the application blocked the address
)

func (r SuppressionReason) check() error {
	switch r {
	case "", SuppressionBounce, SuppressionInvalid, SuppressionComplaint, SuppressionUnsubscribe, SuppressionStop, SuppressionManual:
		return nil
	}
	return invalid("Reason", "must be bounce, invalid, complaint, unsubscribe, stop or manual")
}

func suppressionFromRow(e *store.Suppression) Suppression {
	return Suppression{
		ID:         e.ID,
		Tenant:     e.Tenant,
		AllTenants: e.AllTenants,
		Channel:    Channel(e.Channel),
		Address:    e.Address,
		Category:   e.Category,
		Reason:     SuppressionReason(e.Reason),
		Provider:   e.Provider,
		Code:       e.Code,
		JobID:      e.JobID,
		CreatedAt:  utc(e.CreatedAt),
		ExpiresAt:  utc(e.ExpiresAt),
	}
}

// ReasonSuppressed is the Reason of a job that a [Suppression] cancelled. Its ErrorCode is the [SuppressionReason].
const ReasonSuppressed = "suppressed"

// TopicSuppressionAdded is the topic of the event for a suppression that a refusal or a delivery report caused. Its body
// includes the address, so that the application can delete a dead device token.
const TopicSuppressionAdded = "suppression.added"

// TopicSuppressionRemoved is the topic of the event for a removed complaint, unsubscribe or stop. Its body is like that of
// [TopicSuppressionAdded].
const TopicSuppressionRemoved = "suppression.removed"

// CauseSuppressed means that the recipient was on the suppression list.
const CauseSuppressed CauseCode = "suppressed"

// Suppressions manages the suppression list.
type Suppressions struct{ c *Client }

// Suppressions returns a handle for the suppression list. On a tenant-scoped client, it sees and changes only that
// tenant's entries.
func (c *Client) Suppressions() Suppressions { return Suppressions{c: c} }

// Add suppresses an address and returns the stored entry. If the entry exists, the one that expires later is kept. It
// applies to every job claimed after the commit, and within two seconds to jobs that are already claimed.
func (ss Suppressions) Add(ctx context.Context, s Suppression, op Operation) (stored Suppression, err error) {
	return ss.add(ctx, ownTx, s, op)
}

// AddTx is like [Suppressions.Add] but runs in tx.
func (ss Suppressions) AddTx(ctx context.Context, tx pgx.Tx, s Suppression, op Operation) (Suppression, error) {
	return ss.add(ctx, pgxTx(tx), s, op)
}

// AddSQLTx is like [Suppressions.AddTx] but takes a database/sql transaction.
func (ss Suppressions) AddSQLTx(ctx context.Context, tx SQLTx, s Suppression, op Operation) (stored Suppression, err error) {
	return ss.add(ctx, sqlTx(tx), s, op)
}

func (ss Suppressions) add(ctx context.Context, tx callerTx, s Suppression, op Operation) (Suppression, error) {
	if ss.c.scopeErr != nil {
		return Suppression{}, ss.c.scopeErr
	}

	e, err := ss.entry(&s)
	if err != nil {
		return Suppression{}, err
	}
	if !s.ExpiresAt.IsZero() && time.Until(s.ExpiresAt) < 0 { // AddMany accepts it, because an export may be old
		return Suppression{}, invalid("ExpiresAt", "must be in the future")
	}

	return perform(ctx, ss.c, tx, action[Suppression]{
		name: "add suppression",
		op:   op,
		run: func(q store.Querier) (Suppression, error) {
			secret, err := ss.c.store.Secret(ctx, q)
			if err != nil {
				return Suppression{}, err
			}

			entries := func(yield func(Suppression, error) bool) { yield(s, nil) }
			_, refused, err := ss.addAll(ctx, q, &secret, entries, op)
			if err != nil {
				return Suppression{}, err
			}
			if refused > 0 {
				return Suppression{}, &store.CapError{Cap: store.CapSuppressions}
			}

			return ss.readBack(ctx, q, &secret, e)
		},
		done: func(Suppression) { ss.warnOfEntry(ctx, &s, &e) },
	})
}

// readBack returns the entry that is in effect after e was added.
func (ss Suppressions) readBack(ctx context.Context, q store.Querier, secret *store.Secret, e store.Suppression) (Suppression, error) {
	if e.Address != "" {
		e.Hash = secret.Hash(e.Address)
	}

	stored, err := ss.c.store.Suppression(ctx, q, e.NewID())
	if errors.Is(err, pgx.ErrNoRows) { // a user's preference already stands for it
		stored, err = ss.findUserOptOut(ctx, q, &e)
	}
	if err != nil {
		return Suppression{}, err
	}

	return listedSuppression(secret, &stored), nil
}

// findUserOptOut returns the opt-out of a user that has the same address and scope as e, or pgx.ErrNoRows.
func (ss Suppressions) findUserOptOut(ctx context.Context, q store.Querier, e *store.Suppression) (store.Suppression, error) {
	optOuts, err := ss.c.store.UserOptOuts(ctx, q, store.SuppressionFilter{Addresses: []string{e.Address}})
	if err != nil {
		return store.Suppression{}, err
	}

	for _, optOut := range optOuts {
		if optOut.SameScope(e) {
			return optOut, nil
		}
	}
	return store.Suppression{}, pgx.ErrNoRows
}

// warnOfEntry reports the probable mistakes in s, whose stored form is e.
func (ss Suppressions) warnOfEntry(ctx context.Context, s *Suppression, e *store.Suppression) {
	var t diagnose.Target
	ss.addTarget(&t, s)

	if e.Address != "" {
		key := ss.c.recipientKey(s.Channel, s.Address)
		t.Exact = store.Filter{Channel: &e.Channel, RecipientKey: &key}
		if !e.AllTenants {
			t.Exact.Tenant = &e.Tenant
		}
		t.Entry = store.SuppressionFilter{Tenant: t.Exact.Tenant, Addresses: []string{e.Address}}
	}

	ss.c.warn(ctx, "add suppression", t)
}

// addTarget adds an entry's tenant, channel and category to t.
func (ss Suppressions) addTarget(t *diagnose.Target, s *Suppression) {
	if s.Tenant == "" && !s.AllTenants && ss.c.tenant == nil {
		t.NoTenant = "A suppression without a tenant blocks only jobs without a tenant. Name the tenant, or add it for all tenants."
	}

	isEmail := strings.Contains(s.Address, "@")
	switch {
	case s.Channel == ChannelSMS && isEmail:
		t.Evident = "An email address was suppressed on SMS, which blocks no email."
	case s.Channel == ChannelEmail && !isEmail && strings.HasPrefix(s.Address, "+"):
		t.Evident = "A phone number was suppressed on EMAIL, which blocks no SMS."
	}

	add := func(names *[]string, name string) {
		if len(*names) < diagnose.MaxTargets && !slices.Contains(*names, name) {
			*names = append(*names, name)
		}
	}

	t.Stored = store.HasSuppressions
	add(&t.Tenants, cmp.Or(s.Tenant, ss.c.tenantName()))
	add(&t.Channels, string(s.Channel))

	if s.Category != "" {
		add(&t.Suppressed, s.Category)
	}
}

// AddMany adds any number of entries in one transaction, and returns how many were new or extended. It stores nothing if
// entries yields an error or an invalid entry. An [InvalidError] refers to the entry that was yielded last.
//
// If some manual entries do not fit into [Caps.Suppressions], it stores all the other entries and returns [ErrCapReached].
func (ss Suppressions) AddMany(ctx context.Context, entries iter.Seq2[Suppression, error], op Operation) (added int, err error) {
	c := ss.c
	if err := cmp.Or(c.scopeErr, checkOperation(op)); err != nil {
		return 0, err
	}

	secret, err := c.store.Secret(ctx, c.pool) // creating it in a long transaction would block other writers
	if err != nil {
		return 0, databaseError("add suppressions", err)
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

	err = store.InTx(ctx, c.pool, func(q store.Querier) (err error) { // not retried, because entries may be single-use
		added, refused, err = ss.addAll(ctx, q, &secret, watched, op)
		return err
	})
	if yielded != nil { // a dry run yields an error to roll back, and still gets the warnings
		c.warn(ctx, "add suppressions", target)
		if refused > 0 {
			warning := fmt.Sprintf("The tenant's suppressions cap has no room for %d of the manual entries.", refused)
			core.Warn(ctx, c.log, "add suppressions", warning)
		}
		return 0, yielded
	}
	if err != nil {
		return 0, databaseError("add suppressions", err)
	}

	c.warn(ctx, "add suppressions", target)
	if refused > 0 {
		return added, &store.CapError{Cap: store.CapSuppressions, Refused: refused}
	}
	return added, nil
}

// suppressionBatch is the number of entries per statement.
const suppressionBatch = 5000

// suppressionWriter collects entries, and stores them a batch at a time.
type suppressionWriter struct {
	c      *Client
	q      store.Querier
	secret *store.Secret

	batch   []store.Suppression
	added   int
	refused int // entries that did not fit into the cap
}

// applyCap removes the entries that do not fit into the tenant's cap from the batch. An operator's client has no cap.
func (w *suppressionWriter) applyCap(ctx context.Context) error {
	fitting, err := w.c.store.SuppressionsWithinCap(ctx, w.q, w.c.tenantName(), w.secret, w.batch)
	w.refused += len(w.batch) - len(fitting)
	w.batch = fitting
	return err
}

func (w *suppressionWriter) flush(ctx context.Context) error {
	if err := w.applyCap(ctx); err != nil {
		return err
	}

	fresh, err := w.c.store.WithoutUserOptOuts(ctx, w.q, w.batch)
	if err != nil {
		return err
	}

	added, err := w.c.store.AddSuppressions(ctx, w.q, fresh)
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
	w := suppressionWriter{c: ss.c, q: q, secret: secret}

	var tenant *string // for the audit log, if all entries have the same
	first := true
	for s, yielded := range entries {
		if yielded != nil {
			_ = w.applyCap(ctx) // a dry run ends here, and warns about the cap
			return 0, w.refused, yielded
		}

		e, err := ss.entry(&s)
		if err != nil {
			return 0, 0, err
		}
		if e.Address == "" && s.AddressHash != secret.Format(e.Hash) {
			return 0, 0, invalid("AddressHash", "must come from this schema's suppression list")
		}

		if first && !e.AllTenants {
			tenant = new(e.Tenant)
		} else if tenant != nil && (e.AllTenants || e.Tenant != *tenant) {
			tenant = nil
		}
		first = false

		w.batch = append(w.batch, e)
		if len(w.batch) == suppressionBatch {
			if err := w.flush(ctx); err != nil {
				return 0, 0, err
			}
		}
	}

	if err := w.flush(ctx); err != nil {
		return 0, 0, err
	}
	if w.added == 0 {
		return 0, w.refused, nil
	}

	err = ss.c.store.AuditSuppressions(ctx, q, "add_suppressions", tenant, store.By(op), w.added)
	return w.added, w.refused, err
}

// entry validates s and returns its stored form.
func (ss Suppressions) entry(s *Suppression) (store.Suppression, error) {
	e := store.Suppression{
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

	tenant, err := ss.c.tenantFilter(s.Tenant)
	if err != nil {
		return e, err
	}

	err = cmp.Or(
		checkChannel("Channel", s.Channel),
		checkOptionalName("Category", s.Category),
		s.Reason.check(),
		checkText("Provider", s.Provider, maxCodeBytes),
		checkText("Code", s.Code, maxCodeBytes),
		checkTime("CreatedAt", s.CreatedAt),
		checkTime("ExpiresAt", s.ExpiresAt),
	)
	if err != nil {
		return e, err
	}

	if tenant != nil {
		if s.AllTenants {
			return e, invalid("AllTenants", "must not be set together with a tenant")
		}
		e.Tenant = *tenant
	}

	if s.Address == "" && s.AddressHash != "" {
		e.Hash = parseAddressHash(s.AddressHash)
		return e, nil
	}

	clean, rule := address.Clean(e.Channel, s.Address)
	if err := checkRecipient("Address", s.Channel, clean); err != nil {
		return e, err
	}

	e.Address = ss.c.suppressionAddress(s.Channel, clean)
	if s.Channel == ChannelEmail && strings.Count(e.Address, "@") > 1 {
		return e, invalid("Address", "must be a single email address")
	}
	if rule != "" {
		return e, invalid("Address", rule)
	}

	return e, checkRecipient("Address", s.Channel, e.Address)
}

// suppressionAddress returns the canonical form of the recipient that a job scheduled for text would have.
func (c *Client) suppressionAddress(channel Channel, text string) string {
	clean, _ := address.Clean(string(channel), text)
	converted, _ := c.convertRecipient(channel, clean)
	return address.Canonical(string(channel), converted)
}

// international returns the form that the client would have given a national phone number, or "". Jobs that were scheduled
// from SQL keep the national form, but vendors report the international one.
func (c *Client) international(channel, recipient string) string {
	if c.cfg.Recipients[Channel(channel)] == nil || strings.HasPrefix(recipient, "+") || address.Number(recipient) == "" {
		return ""
	}
	return c.suppressionAddress(Channel(channel), recipient)
}

// parseAddressHash does not validate text; the caller formats the result and compares.
func parseAddressHash(text string) int64 {
	_, digits, _ := strings.Cut(text, "h")
	hash, _ := strconv.ParseUint(digits, 16, 64)
	return int64(hash)
}

func listedSuppression(secret *store.Secret, e *store.Suppression) Suppression {
	s := suppressionFromRow(e)
	if s.Address == "" {
		s.AddressHash = secret.Format(e.Hash)
	}
	return s
}

// SuppressionFilter selects the unexpired entries that match every field that is set.
type SuppressionFilter struct {
	ID      uuid.UUID
	Tenant  string
	Channel Channel

	// Address matches in any spelling, and also finds entries whose address was erased.
	Address string

	Category string // matches in any case
	Reason   SuppressionReason

	// Since and Until bound Suppression.CreatedAt. Until is exclusive.
	Since time.Time
	Until time.Time
}

func (ss Suppressions) filter(f *SuppressionFilter) (store.SuppressionFilter, error) {
	if ss.c.scopeErr != nil {
		return store.SuppressionFilter{}, ss.c.scopeErr
	}

	tenant, err := ss.c.tenantFilter(f.Tenant)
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
		checkOptionalName("Channel", found.Channel),
		checkOptionalName("Category", f.Category),
		f.Reason.check(),
		checkTime("Since", f.Since),
		checkTime("Until", f.Until),
	)
	if err != nil {
		return found, err
	}
	if f.Address == "" {
		return found, nil
	}

	clean, _ := address.Clean(found.Channel, f.Address)
	if err := checkRecipient("Address", f.Channel, clean); err != nil {
		return found, err
	}

	found.Addresses = []string{ss.c.suppressionAddress(f.Channel, clean)}
	if f.Channel == "" {
		found.Addresses = ss.c.suppressionAddresses(clean)
	}
	return found, nil
}

// suppressionAddresses returns the canonical forms that text has on any channel.
func (c *Client) suppressionAddresses(text string) []string {
	forms := []string{
		c.suppressionAddress("", text),
		c.suppressionAddress(ChannelEmail, text),
		c.suppressionAddress(ChannelSMS, text),
	}
	for channel := range c.cfg.Recipients {
		forms = append(forms, c.suppressionAddress(channel, text))
	}
	return forms
}

// List returns a page of entries, newest first. limit is at most 1,000, and 0 means 50.
func (ss Suppressions) List(
	ctx context.Context, f SuppressionFilter, limit int, cursor string,
) (page []Suppression, next string, err error) {
	filter, err := ss.filter(&f)
	if err != nil {
		return nil, "", err
	}

	before, err := timeAndIDCursor.decode(cursor)
	if err != nil {
		return nil, "", err
	}

	limit = cmp.Or(limit, defaultPageSize)
	if err := checkPageSize(limit); err != nil {
		return nil, "", err
	}

	rows, err := ss.c.store.ListSuppressions(ctx, ss.c.pool, filter, before, limit+1)
	if err != nil {
		return nil, "", databaseError("list suppressions", err)
	}

	secret, err := ss.c.store.ReadSecret(ctx, ss.c.pool)
	if err != nil {
		return nil, "", databaseError("list suppressions", err)
	}

	rows, next = cutPage(rows, limit, timeAndIDCursor, func(r *store.Suppression) store.Cursor {
		return store.Cursor{At: r.CreatedAt, ID: r.ID}
	})

	page = make([]Suppression, len(rows))
	for i := range rows {
		page[i] = listedSuppression(&secret, &rows[i])
	}
	return page, next, nil
}

// Remove deletes the matching entries and returns their number. f must have an ID, an Address, or Since and a Reason.
// Removing an opt-out by ID or Address causes a [TopicSuppressionRemoved] event, and resets a stored user's preference.
// To clear a bounce and keep the opt-outs, set Reason.
func (ss Suppressions) Remove(ctx context.Context, f SuppressionFilter, op Operation) (removed int, err error) {
	return ss.remove(ctx, ownTx, &f, op)
}

// RemoveTx is like [Suppressions.Remove] but runs in tx.
func (ss Suppressions) RemoveTx(ctx context.Context, tx pgx.Tx, f SuppressionFilter, op Operation) (int, error) {
	return ss.remove(ctx, pgxTx(tx), &f, op)
}

// RemoveSQLTx is like [Suppressions.RemoveTx] but takes a database/sql transaction.
func (ss Suppressions) RemoveSQLTx(ctx context.Context, tx SQLTx, f SuppressionFilter, op Operation) (removed int, err error) {
	return ss.remove(ctx, sqlTx(tx), &f, op)
}

func (ss Suppressions) remove(ctx context.Context, tx callerTx, f *SuppressionFilter, op Operation) (int, error) {
	filter, err := ss.filter(f)
	if err != nil {
		return 0, err
	}

	byTypeAndTime := !f.Since.IsZero() && f.Reason != ""
	if f.ID == uuid.Nil && f.Address == "" && !byTypeAndTime {
		return 0, invalid("Address", "is required, except to remove one type of entry since a given time")
	}

	var optOuts int
	removed, err := perform(ctx, ss.c, tx, action[int]{
		name: "remove suppressions",
		op:   op,
		run: func(q store.Querier) (removed int, err error) {
			removed, optOuts, err = ss.removeMatching(ctx, q, filter, op)
			return removed, err
		},
		done: func(removed int) {
			if removed == 0 { // removing the entry of a misspelled tenant is no mistake
				ss.c.warn(ctx, "remove suppressions", ss.c.target(f.Tenant, f.Channel))
			}
		},
	})
	if err != nil {
		return 0, err
	}

	onlyByAddress := f.ID == uuid.Nil && f.Reason == "" && f.Category == ""
	if optOuts > 0 && onlyByAddress {
		warning := fmt.Sprintf("No type was given, so this also removed %d of the recipient's opt-outs. "+
			"If that was a mistake, add them again. To remove only a bounce, give the type bounce.", optOuts)
		core.Warn(ctx, ss.c.log, "remove suppressions", warning)
	}
	return removed, nil
}

// removeMatching removes stored entries and users' opt-outs. It returns their number, and how many of them were opt-outs.
func (ss Suppressions) removeMatching(
	ctx context.Context, q store.Querier, filter store.SuppressionFilter, op Operation,
) (removed, optOuts int, err error) {
	removal := store.Removal{SuppressionFilter: filter, Event: ss.c.cfg.ReportEvents, OptOuts: &optOuts}
	channel := cmp.Or(filter.Channel, string(ChannelSMS))
	for _, number := range filter.Addresses {
		removal.Nationals = append(removal.Nationals, address.Nationals(channel, number)...)
	}

	entries, err := ss.c.store.RemoveSuppressions(ctx, q, removal)
	if err != nil {
		return 0, 0, err
	}

	preferences, err := ss.c.store.RemoveUserOptOuts(ctx, q, removal)
	if err != nil {
		return 0, 0, err
	}

	removed = entries + preferences
	if removed > 0 {
		if err := ss.c.store.AuditSuppressions(ctx, q, "remove_suppressions", filter.Tenant, store.By(op), removed); err != nil {
			return 0, 0, err
		}
	}
	return removed, optOuts + preferences, nil
}

// Subscription is the subject of an unsubscribe link: one recipient's notifications of a category.
type Subscription struct {
	Tenant   string
	Channel  Channel
	Category string

	// Unsubscribed reports whether the recipient has opted out of this category. Other suppressions do not affect it.
	Unsubscribed bool
}

// Subscription looks up a token, which is the last path segment of Delivery.UnsubscribeURL. It changes nothing, and returns
// [ErrNotFound] if the token is invalid. Package unsubscribe provides an HTTP handler that calls it.
func (ss Suppressions) Subscription(ctx context.Context, token string) (Subscription, error) {
	e, err := ss.optOut(ctx, token)
	if err != nil {
		return Subscription{}, err
	}
	found, err := ss.c.store.ListSuppressions(ctx, ss.c.pool, optOutsLike(&e), store.Cursor{}, 1)
	return subscriptionOf(&e, len(found) > 0), databaseError("read subscription", err)
}

// Unsubscribe suppresses the token's recipient in its category, and is safe to repeat. See docs/guides/preferences.md.
// It returns [ErrNotFound] if the token is invalid.
func (ss Suppressions) Unsubscribe(ctx context.Context, token string) (Subscription, error) {
	e, err := ss.optOut(ctx, token)
	if err != nil {
		return Subscription{}, err
	}

	return perform(ctx, ss.c, ownTx, action[Subscription]{
		name: "unsubscribe",
		run: func(q store.Querier) (Subscription, error) {
			recipient, err := ss.c.store.LockRecipient(ctx, q, e.JobID)
			if err != nil {
				return Subscription{}, err
			}

			e.Address, err = ss.linkAddress(ctx, q, &e, recipient)
			if err != nil {
				return Subscription{}, err
			}

			e.Spelling = address.Bare(recipient)
			e.Event = ss.c.cfg.ReportEvents
			if _, err := ss.c.store.AddSuppressions(ctx, q, []store.Suppression{e}); err != nil {
				return Subscription{}, err
			}
			return subscriptionOf(&e, true), nil
		},
	})
}

// linkAddress returns the form of a job's recipient whose hash is in the link, or "". The worker may have converted a number.
func (ss Suppressions) linkAddress(ctx context.Context, q store.Querier, e *store.Suppression, recipient string) (string, error) {
	canonical := address.Canonical(e.Channel, recipient)
	if address.Number(recipient) == "" {
		return canonical, nil
	}

	secret, err := ss.c.store.ReadSecret(ctx, q)
	if err != nil {
		return "", err
	}

	international := ss.c.international(e.Channel, recipient)
	switch e.Hash {
	case secret.Hash(canonical):
		return canonical, nil
	case secret.Hash(international):
		return international, nil
	}
	return "", nil
}

// Resubscribe reverses [Suppressions.Unsubscribe], and is safe to repeat. It keeps the recipient's other suppressions, such
// as a complaint. It also keeps the preferences of users with that address, and the result is then still Unsubscribed.
func (ss Suppressions) Resubscribe(ctx context.Context, token string) (Subscription, error) {
	e, err := ss.optOut(ctx, token)
	if err != nil {
		return Subscription{}, err
	}

	stored, err := ss.c.store.ListSuppressions(ctx, ss.c.pool, optOutsLike(&e), store.Cursor{}, 1)
	if err != nil {
		return Subscription{}, databaseError("resubscribe", err)
	}

	return perform(ctx, ss.c, ownTx, action[Subscription]{
		name: "resubscribe",
		run: func(q store.Querier) (Subscription, error) {
			kept, err := ss.userOptedOut(ctx, q, &e, stored)
			if err != nil {
				return Subscription{}, err
			}

			removal := store.Removal{SuppressionFilter: optOutsLike(&e), Event: ss.c.cfg.ReportEvents, Silent: kept}
			if _, err := ss.c.store.RemoveSuppressions(ctx, q, removal); err != nil {
				return Subscription{}, err
			}
			return subscriptionOf(&e, kept), nil
		},
	})
}

// userOptedOut reports whether a user's preference stops a link's category. The link has only a hash, so the address comes from
// its job or its stored entry.
func (ss Suppressions) userOptedOut(
	ctx context.Context, q store.Querier, e *store.Suppression, stored []store.Suppression,
) (bool, error) {
	recipient, err := ss.c.store.LockRecipient(ctx, q, e.JobID)
	if err != nil {
		return false, err
	}

	addresses := []string{address.Canonical(e.Channel, recipient), ss.c.international(e.Channel, recipient)}
	for _, s := range stored {
		addresses = append(addresses, s.Address)
	}

	optOuts, err := ss.c.store.UserOptOuts(ctx, q, store.SuppressionFilter{Tenant: &e.Tenant, Addresses: addresses})
	if err != nil {
		return false, err
	}

	var job store.Claimed
	job.Tenant = e.Tenant
	job.Channel = e.Channel
	job.Category = e.Category

	blocksJob := func(o store.Suppression) bool { return suppression.Blocks(&o, &job, false) }
	return slices.ContainsFunc(optOuts, blocksJob), nil
}

// optOut returns the entry that a token describes, without its address.
func (ss Suppressions) optOut(ctx context.Context, token string) (store.Suppression, error) {
	c := ss.c
	if c.scopeErr != nil {
		return store.Suppression{}, c.scopeErr
	}

	secret, err := c.store.ReadSecret(ctx, c.pool)
	if err != nil {
		return store.Suppression{}, databaseError("read subscription", err)
	}

	t, ok := optout.NewKey(secret).Open(token)
	if !ok || secret == (store.Secret{}) {
		return store.Suppression{}, ErrNotFound
	}
	if c.tenant != nil && *c.tenant != t.Tenant {
		return store.Suppression{}, ErrNotFound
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

// optOutsLike selects e, and the entries that differ from it only in the case of their category.
func optOutsLike(e *store.Suppression) store.SuppressionFilter {
	return store.SuppressionFilter{
		Hash:     &e.Hash,
		Tenant:   &e.Tenant,
		Channel:  e.Channel,
		Category: e.Category,
		Reason:   e.Reason,
	}
}

func subscriptionOf(e *store.Suppression, unsubscribed bool) Subscription {
	return Subscription{Tenant: e.Tenant, Channel: Channel(e.Channel), Category: e.Category, Unsubscribed: unsubscribed}
}
