package notifyq

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq/internal/intake/address"
	"github.com/notifyq/notifyq/internal/store"
)

// Suppressions manages the suppression list.
type Suppressions struct{ c *Client }

// Suppressions returns a handle for the suppression list. On a client returned by [Client.ForTenant], it sees and changes
// only that tenant's entries.
func (c *Client) Suppressions() Suppressions { return Suppressions{c} }

// Add suppresses an address and returns the stored entry. If the entry exists, the one that expires later is kept. It
// applies to every job claimed after the commit, and within two seconds to jobs that are already claimed.
func (ss Suppressions) Add(ctx context.Context, s Suppression, op Operation) (stored Suppression, err error) {
	err = ss.c.inTx(ctx, func(q store.Querier) (err error) {
		stored, err = ss.add(ctx, q, s, op)
		return err
	})
	return stored, databaseError("add suppression", err)
}

// AddTx is like [Suppressions.Add] but runs in tx.
func (ss Suppressions) AddTx(ctx context.Context, tx pgx.Tx, s Suppression, op Operation) (Suppression, error) {
	stored, err := ss.add(ctx, tx, s, op)
	return stored, databaseError("add suppression", err)
}

// AddSQLTx is like [Suppressions.AddTx] but takes a database/sql transaction.
func (ss Suppressions) AddSQLTx(ctx context.Context, tx SQLTx, s Suppression, op Operation) (stored Suppression, err error) {
	err = inSQLTx(ctx, tx, "add suppression", func(q store.Querier) (err error) {
		stored, err = ss.add(ctx, q, s, op)
		return err
	})
	return stored, err
}

func (ss Suppressions) add(ctx context.Context, q store.Querier, s Suppression, op Operation) (Suppression, error) {
	e, err := ss.entry(&s)
	if err := cmp.Or(ss.c.broken, err, checkOperation(op)); err != nil {
		return Suppression{}, err
	}
	if !s.ExpiresAt.IsZero() && time.Until(s.ExpiresAt) < 0 { // AddMany accepts it, because an export may be old
		return Suppression{}, invalid("ExpiresAt", "must be in the future")
	}
	secret, err := ss.c.store.Secret(ctx, q)
	if err != nil {
		return Suppression{}, err
	}
	if _, err := ss.addAll(ctx, q, &secret, func(yield func(Suppression, error) bool) { yield(s, nil) }, op); err != nil {
		return Suppression{}, err
	}
	if e.Address != "" {
		e.Hash = secret.Hash(e.Address)
	}
	if e, err = ss.c.store.Suppression(ctx, q, e.NewID()); err != nil {
		return Suppression{}, err
	}
	return listedSuppression(&secret, &e), nil
}

// AddMany adds any number of entries in one transaction, and returns how many were new or extended. It stores nothing if
// entries yields an error or an invalid entry. An [InvalidError] refers to the entry that was yielded last.
func (ss Suppressions) AddMany(ctx context.Context, entries iter.Seq2[Suppression, error], op Operation) (added int, err error) {
	c := ss.c
	if err := cmp.Or(c.broken, checkOperation(op)); err != nil {
		return 0, err
	}
	secret, err := c.store.Secret(ctx, c.pool) // creating it in a long transaction would block other writers
	if err != nil {
		return 0, databaseError("add suppressions", err)
	}
	var yielded error // the caller's error must not be reported as a database error
	watched := func(yield func(Suppression, error) bool) {
		entries(func(s Suppression, err error) bool {
			yielded = err
			return yield(s, err)
		})
	}
	err = store.InTx(ctx, c.pool, func(q store.Querier) (err error) { // not retried, because entries may be single-use
		added, err = ss.addAll(ctx, q, &secret, watched, op)
		return err
	})
	if err != nil {
		return 0, cmp.Or(yielded, databaseError("add suppressions", err))
	}
	return added, nil
}

// suppressionBatch is the number of entries per statement.
const suppressionBatch = 5000

func (ss Suppressions) addAll(
	ctx context.Context, q store.Querier, secret *store.Secret, entries iter.Seq2[Suppression, error], op Operation,
) (added int, err error) {
	var batch []store.Suppression
	flush := func() error {
		n, err := ss.c.store.AddSuppressions(ctx, q, batch)
		added, batch = added+n, batch[:0]
		return err
	}
	var tenant *string // for the audit log, if all entries have the same
	first := true
	for s, yielded := range entries {
		e, err := ss.entry(&s)
		if err := cmp.Or(yielded, err); err != nil {
			return 0, err
		}
		if e.Address == "" && s.AddressHash != formatAddressHash(secret, e.Hash) {
			return 0, invalid("AddressHash", "must come from this schema's suppression list")
		}
		if first && !e.AllTenants {
			tenant = new(e.Tenant)
		} else if tenant != nil && (e.AllTenants || e.Tenant != *tenant) {
			tenant = nil
		}
		if first, batch = false, append(batch, e); len(batch) == suppressionBatch {
			if err := flush(); err != nil {
				return 0, err
			}
		}
	}
	if err := flush(); err != nil || added == 0 {
		return 0, err
	}
	return added, ss.c.store.AuditSuppressions(ctx, q, "add_suppressions", tenant, store.By(op), added)
}

// entry validates s and returns its stored form.
func (ss Suppressions) entry(s *Suppression) (store.Suppression, error) {
	e := store.Suppression{
		AllTenants: s.AllTenants, Channel: string(s.Channel), Category: s.Category, Reason: string(cmp.Or(s.Reason, SuppressionManual)),
		Provider: s.Provider, Code: s.Code, JobID: s.JobID, CreatedAt: s.CreatedAt, ExpiresAt: s.ExpiresAt,
	}
	tenant, err := ss.c.narrow(s.Tenant)
	err = cmp.Or(err, checkChannel("Channel", s.Channel), checkOptionalName("Category", s.Category), s.Reason.check(),
		checkText("Provider", s.Provider, 64), checkText("Code", s.Code, 64), checkTime("CreatedAt", s.CreatedAt), checkTime("ExpiresAt", s.ExpiresAt))
	switch {
	case err != nil:
		return e, err
	case tenant != nil && s.AllTenants:
		return e, invalid("AllTenants", "must not be set together with a tenant")
	case tenant != nil:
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
		rule = "must be a single email address"
	}
	if rule != "" {
		return e, invalid("Address", rule)
	}
	return e, checkRecipient("Address", s.Channel, e.Address)
}

// checkOptionalName validates a channel or category that may be empty.
func checkOptionalName(field, name string) error {
	if name == "" {
		return nil
	}
	return checkChannel(field, Channel(name))
}

// suppressionAddress returns the canonical form of the recipient that a job scheduled for text would have.
func (c *Client) suppressionAddress(channel Channel, text string) string {
	clean, _ := address.Clean(string(channel), text)
	converted, _ := c.convertRecipient(channel, clean)
	return address.Canonical(string(channel), converted)
}

// formatAddressHash includes a fingerprint of the secret, because a hash from another schema would silently match nothing.
// The letters keep spreadsheets from reading it as a number.
func formatAddressHash(secret *store.Secret, hash int64) string {
	return fmt.Sprintf("k%08xh%016x", uint32(secret.Hash("")), uint64(hash))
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
		s.AddressHash = formatAddressHash(secret, e.Hash)
	}
	return s
}
