package notifyq

import (
	"context"
	"iter"

	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/operate/suppressions"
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
	return suppressions.Add(ctx, ss.client.base(), action.OwnTx, s, op)
}

// AddTx is like [Suppressions.Add] but runs in tx.
func (ss Suppressions) AddTx(ctx context.Context, tx pgx.Tx, s Suppression, op Operation) (Suppression, error) {
	return suppressions.Add(ctx, ss.client.base(), action.PgxTx(tx), s, op)
}

// AddSQLTx is like [Suppressions.AddTx] but takes a database/sql transaction.
func (ss Suppressions) AddSQLTx(ctx context.Context, tx SQLTx, s Suppression, op Operation) (stored Suppression, err error) {
	return suppressions.Add(ctx, ss.client.base(), action.SQLTx(tx), s, op)
}

// AddMany adds any number of entries in one transaction, and returns how many were new or extended. It stores nothing if
// entries yields an error or an invalid entry. An [InvalidError] refers to the entry that was yielded last.
//
// If some manual entries do not fit into [Caps.Suppressions], it stores all the other entries and returns [ErrCapReached].
func (ss Suppressions) AddMany(ctx context.Context, entries iter.Seq2[Suppression, error], op Operation) (added int, err error) {
	return suppressions.AddMany(ctx, ss.client.base(), entries, op)
}

// SuppressionFilter selects the unexpired entries that match every field that is set. See [notifyqtype.SuppressionFilter].
type SuppressionFilter = notifyqtype.SuppressionFilter

// List returns a page of entries, newest first. limit is at most 1,000, and 0 means 50.
func (ss Suppressions) List(
	ctx context.Context, f SuppressionFilter, limit int, cursor string,
) (page []Suppression, next string, err error) {
	return suppressions.List(ctx, ss.client.base(), f, limit, cursor)
}

// Remove deletes the matching entries and returns their number. f must have an ID, an Address, or Since and a Reason.
//
// Without an ID or a Reason, it removes only [SuppressionBounce] and [SuppressionInvalid] entries. If only other entries
// match, it returns an [InvalidError] that names their reasons. It also returns one if only the entries of a parent channel match.
//
// Removing an opt-out by ID or Address causes a [TopicSuppressionRemoved] event, and resets a stored user's preference.
func (ss Suppressions) Remove(ctx context.Context, f SuppressionFilter, op Operation) (removed int, err error) {
	return suppressions.Remove(ctx, ss.client.base(), action.OwnTx, &f, op)
}

// RemoveTx is like [Suppressions.Remove] but runs in tx.
func (ss Suppressions) RemoveTx(ctx context.Context, tx pgx.Tx, f SuppressionFilter, op Operation) (int, error) {
	return suppressions.Remove(ctx, ss.client.base(), action.PgxTx(tx), &f, op)
}

// RemoveSQLTx is like [Suppressions.RemoveTx] but takes a database/sql transaction.
func (ss Suppressions) RemoveSQLTx(ctx context.Context, tx SQLTx, f SuppressionFilter, op Operation) (removed int, err error) {
	return suppressions.Remove(ctx, ss.client.base(), action.SQLTx(tx), &f, op)
}

// Subscription is the subject of an unsubscribe link: one recipient's notifications of a category. See [notifyqtype.Subscription].
type Subscription = notifyqtype.Subscription

// Subscription looks up a token, which is the last path segment of Delivery.UnsubscribeURL. It changes nothing, and returns
// [ErrNotFound] if the token is invalid. Package unsubscribe provides an HTTP handler that calls it.
func (ss Suppressions) Subscription(ctx context.Context, token string) (Subscription, error) {
	return suppressions.Subscription(ctx, ss.client.base(), token)
}

// Unsubscribe suppresses the token's recipient in its category, and is safe to repeat. See [docs/guides/preferences.md].
// It returns [ErrNotFound] if the token is invalid, and [ErrTenantMoved] if another database must handle it.
//
// [docs/guides/preferences.md]: https://github.com/notifyq/notifyq/blob/main/docs/guides/preferences.md
func (ss Suppressions) Unsubscribe(ctx context.Context, token string) (Subscription, error) {
	return suppressions.Unsubscribe(ctx, ss.client.base(), token)
}

// Resubscribe reverses [Suppressions.Unsubscribe], and is safe to repeat. It keeps the recipient's other suppressions, such
// as a complaint. It also keeps an opt-out on a parent channel, and the preferences of users with that address. The result is then
// still Unsubscribed.
func (ss Suppressions) Resubscribe(ctx context.Context, token string) (Subscription, error) {
	return suppressions.Resubscribe(ctx, ss.client.base(), token)
}
