package notifyq

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/binary"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq/internal/intake/address"
	"github.com/notifyq/notifyq/internal/store"
)

// SuppressionFilter selects the unexpired entries that match every field that is set.
type SuppressionFilter struct {
	ID      uuid.UUID
	Tenant  string
	Channel Channel
	// Address matches in any spelling, and also finds entries whose address was erased.
	Address  string
	Category string
	Reason   SuppressionReason
	// Since and Until bound Suppression.CreatedAt. Until is exclusive.
	Since, Until time.Time
}

func (ss Suppressions) filter(f *SuppressionFilter) (store.SuppressionFilter, error) {
	tenant, err := ss.c.narrow(f.Tenant)
	found := store.SuppressionFilter{
		ID: f.ID, Tenant: tenant, Channel: string(f.Channel), Category: f.Category, Reason: string(f.Reason), Since: f.Since, Until: f.Until,
	}
	err = cmp.Or(ss.c.broken, err, checkOptionalName("Channel", found.Channel), checkOptionalName("Category", f.Category), f.Reason.check(),
		checkTime("Since", f.Since), checkTime("Until", f.Until))
	if err != nil || f.Address == "" {
		return found, err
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
	forms := []string{c.suppressionAddress("", text), c.suppressionAddress(ChannelEmail, text), c.suppressionAddress(ChannelSMS, text)}
	for channel := range c.cfg.Recipients {
		forms = append(forms, c.suppressionAddress(channel, text))
	}
	return forms
}

// List returns a page of entries, newest first. limit is at most 1,000, and 0 means 50. Pass an empty cursor for the first
// page, and next for the following one. next is empty on the last page.
func (ss Suppressions) List(ctx context.Context, f SuppressionFilter, limit int, cursor string) (page []Suppression, next string, err error) {
	filter, filterErr := ss.filter(&f)
	before, err := parseSuppressionCursor(cursor)
	if err := cmp.Or(filterErr, err); err != nil {
		return nil, "", err
	}
	if limit = cmp.Or(limit, 50); limit < 1 || limit > 1000 {
		return nil, "", invalid("Limit", "must be between 1 and 1,000")
	}
	rows, err := ss.c.store.ListSuppressions(ctx, ss.c.pool, filter, before, limit+1)
	if err != nil {
		return nil, "", databaseError("list suppressions", err)
	}
	secret, err := ss.c.store.ReadSecret(ctx, ss.c.pool)
	if err != nil {
		return nil, "", databaseError("list suppressions", err)
	}
	if len(rows) > limit {
		rows, next = rows[:limit], suppressionCursor(&rows[limit-1])
	}
	page = make([]Suppression, len(rows))
	for i := range rows {
		page[i] = listedSuppression(&secret, &rows[i])
	}
	return page, next, nil
}

func suppressionCursor(last *store.Suppression) string {
	return base64.RawURLEncoding.EncodeToString(binary.BigEndian.AppendUint64(last.ID[:], uint64(last.CreatedAt.UnixMicro())))
}

func parseSuppressionCursor(cursor string) (m store.Mark, err error) {
	if cursor == "" {
		return m, nil
	}
	if b, err := base64.RawURLEncoding.DecodeString(cursor); err == nil && len(b) == len(m.ID)+8 {
		m = store.Mark{ID: uuid.UUID(b), At: time.UnixMicro(int64(binary.BigEndian.Uint64(b[len(m.ID):]))).UTC()}
	}
	if m.At.IsZero() || checkTime("", m.At) != nil {
		return m, invalid("Cursor", "must come from the previous page")
	}
	return m, nil
}

// Remove deletes the matching entries and returns their number. f must have an ID, an Address, or Since and a Reason.
// Jobs that were already suppressed stay cancelled.
func (ss Suppressions) Remove(ctx context.Context, f SuppressionFilter, op Operation) (removed int, err error) {
	err = ss.c.inTx(ctx, func(q store.Querier) (err error) {
		removed, err = ss.remove(ctx, q, &f, op)
		return err
	})
	return removed, databaseError("remove suppressions", err)
}

// RemoveTx is like [Suppressions.Remove] but runs in tx.
func (ss Suppressions) RemoveTx(ctx context.Context, tx pgx.Tx, f SuppressionFilter, op Operation) (int, error) {
	removed, err := ss.remove(ctx, tx, &f, op)
	return removed, databaseError("remove suppressions", err)
}

// RemoveSQLTx is like [Suppressions.RemoveTx] but takes a database/sql transaction.
func (ss Suppressions) RemoveSQLTx(ctx context.Context, tx SQLTx, f SuppressionFilter, op Operation) (removed int, err error) {
	err = inSQLTx(ctx, tx, "remove suppressions", func(q store.Querier) (err error) {
		removed, err = ss.remove(ctx, q, &f, op)
		return err
	})
	return removed, err
}

func (ss Suppressions) remove(ctx context.Context, q store.Querier, f *SuppressionFilter, op Operation) (int, error) {
	filter, err := ss.filter(f)
	if err := cmp.Or(err, checkOperation(op)); err != nil {
		return 0, err
	}
	if f.ID == uuid.Nil && f.Address == "" && (f.Since.IsZero() || f.Reason == "") {
		return 0, invalid("Address", "is required, except to remove one type of entry since a given time")
	}
	removed, err := ss.c.store.RemoveSuppressions(ctx, q, filter)
	if err != nil || removed == 0 {
		return 0, err
	}
	return removed, ss.c.store.AuditSuppressions(ctx, q, "remove_suppressions", filter.Tenant, store.By(op), removed)
}
