package store

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Stored reasons of a suppression.
const (
	SuppressBounce      = "bounce"
	SuppressInvalid     = "invalid"
	SuppressComplaint   = "complaint"
	SuppressUnsubscribe = "unsubscribe"
	SuppressStop        = "stop"
	SuppressManual      = "manual"
)

// ReasonSuppressed is the reason of a job that a suppression cancelled.
const ReasonSuppressed = "suppressed"

// Suppression is an entry of the suppression list.
type Suppression struct {
	ID                        uuid.UUID
	Hash                      int64
	Address                   string // canonical; empty if only Hash is known
	Tenant                    string
	AllTenants                bool
	Channel, Category, Reason string
	Provider, Code            string
	JobID                     uuid.UUID
	JobCategory               string // a complaint lists every reported category, separated by spaces
	CreatedAt, ExpiresAt      time.Time

	// The remaining fields are options of AddSuppressions.
	Automatic bool   // it expires after 90 days if it is Undeliverable, because mailboxes and numbers are reassigned
	Erased    bool   // store only what erasure would keep
	Event     bool   // write an event if it is new
	Spelling  string // the address in the event, if the application knows it in another form
}

// Undeliverable reports whether e records a dead address rather than someone's decision.
func (e *Suppression) Undeliverable() bool {
	return e.Reason == SuppressBounce || e.Reason == SuppressInvalid
}

// Concerns reports whether a job of the category caused e.
func (e *Suppression) Concerns(category string) bool {
	return slices.Contains(strings.Fields(e.JobCategory), category)
}

// NewID derives the ID from Hash and the scope.
func (e *Suppression) NewID() uuid.UUID {
	name := fmt.Appendf(nil, "%d\n%t\n%s\n%s\n%s\n%s", e.Hash, e.AllTenants, e.Tenant, e.Channel, e.Category, e.Reason)
	return uuid.NewHash(sha256.New(), uuid.Nil, name, 8)
}

var suppressionColumns = columns[Suppression]{
	{"id", "uuid", of(func(e *Suppression) pgtype.UUID { return pgUUID(e.ID) })},
	{"address_hash", "bigint", of(func(e *Suppression) pgtype.Int8 { return int8(e.Hash) })},
	{"address", "text", of(func(e *Suppression) pgtype.Text { return optional(e.Address) })},
	{"tenant", "text", of(func(e *Suppression) pgtype.Text { return pgtype.Text{String: e.Tenant, Valid: !e.AllTenants} })},
	{"channel", "text", of(func(e *Suppression) pgtype.Text { return text(e.Channel) })},
	{"category", "text", of(func(e *Suppression) pgtype.Text { return text(e.Category) })},
	{"reason", "text", of(func(e *Suppression) pgtype.Text { return text(e.Reason) })},
	{"provider", "text", of(func(e *Suppression) pgtype.Text { return optional(e.Provider) })},
	{"code", "text", of(func(e *Suppression) pgtype.Text { return optional(e.Code) })},
	{"job_id", "uuid", of(func(e *Suppression) pgtype.UUID { return pgtype.UUID{Bytes: e.JobID, Valid: e.JobID != uuid.Nil} })},
	{"job_category", "text", of(func(e *Suppression) pgtype.Text { return optional(e.JobCategory) })},
	{"created_at", "timestamptz", of(func(e *Suppression) pgtype.Timestamptz { return optionalTime(e.CreatedAt) })},
	{"expires_at", "timestamptz", of(func(e *Suppression) pgtype.Timestamptz { return optionalTime(e.ExpiresAt) })},
	{"expires", "boolean", of(func(e *Suppression) pgtype.Bool { return boolean(e.Automatic && e.Undeliverable()) })},
}

// An entry is replaced only by one that lasts longer, or by a complaint about another category. Automatic expiry is
// rounded to the day, so a burst of bounces writes one row and one event.
var addSuppressionsSQL = register(`
insert into @suppressions as s (id, address_hash, address, tenant, channel, category, reason, provider, code, job_id, job_category,
                                created_at, expires_at)
select id, address_hash, address, tenant, channel, category, reason, provider, code, job_id, job_category, least(created_at, now),
       coalesce(expires_at, case when expires then date_trunc('day', now, 'UTC') + 90 * interval '24 hours' end)
  from (select {unnested}, statement_timestamp() as now offset 0) e
on conflict (id) do update
   set address = excluded.address, provider = excluded.provider, code = excluded.code, job_id = excluded.job_id,
       created_at = excluded.created_at, expires_at = excluded.expires_at,
       job_category = case when s.reason = 'complaint' then coalesce(s.job_category || ' ' || excluded.job_category, s.job_category, excluded.job_category)
                           else excluded.job_category end
 where s.expires_at < coalesce(excluded.expires_at, 'infinity')
    or s.reason = 'complaint' and not arraycontained(string_to_array(excluded.job_category, ' '), string_to_array(coalesce(s.job_category, ''), ' '))
returning s.id, s.created_at, s.expires_at`, suppressionColumns.parts(1)...)

// AddSuppressions stores entries in a transaction, sets their ID and Hash, and returns how many were new or extended.
func (s *Store) AddSuppressions(ctx context.Context, q Querier, entries []Suppression) (int, error) {
	if len(entries) == 0 {
		return 0, nil
	}
	secret, err := s.Secret(ctx, q)
	if err != nil {
		return 0, err
	}
	entries = storable(&secret, entries)
	var added []Suppression
	err = query(ctx, q, s.sql(addSuppressionsSQL), suppressionColumns.args(entries), func(rows pgx.Rows) (err error) {
		added, err = pgx.CollectRows(rows, func(row pgx.CollectableRow) (e Suppression, err error) {
			if err := row.Scan((*[16]byte)(&e.ID), moment{&e.CreatedAt}, moment{&e.ExpiresAt}); err != nil {
				return e, err
			}
			i, _ := slices.BinarySearchFunc(entries, e, bySuppressionID)
			entries[i].CreatedAt, entries[i].ExpiresAt = e.CreatedAt, e.ExpiresAt
			return entries[i], nil
		})
		return err
	})
	if err != nil {
		return 0, err
	}
	return len(added), s.writeSuppressionEvents(ctx, q, added)
}

// RecordSuppressions is AddSuppressions with a transaction and the lock timeout of Record.
func (s *Store) RecordSuppressions(ctx context.Context, pool *pgxpool.Pool, entries []Suppression) error {
	return InTx(ctx, pool, func(q Querier) error {
		_, err := q.Exec(ctx, recordingSQL)
		if err == nil {
			_, err = s.AddSuppressions(ctx, q, entries)
		}
		return err
	})
}

func bySuppressionID(a, b Suppression) int { return bytes.Compare(a.ID[:], b.ID[:]) }

// storable returns the entries in lock order. Of duplicates, it keeps the one that expires last, with the categories of
// all complaints.
func storable(secret *Secret, entries []Suppression) []Suppression {
	kept := make([]Suppression, 0, len(entries))
	for i := range entries {
		if entries[i].Address != "" {
			entries[i].Hash = secret.Hash(entries[i].Address)
		}
		entries[i].ID = entries[i].NewID()
		e := entries[i]
		if e.Erased {
			e.Address, e.Code, e.JobID = "", "", uuid.Nil
		}
		if !e.Erased || !e.Undeliverable() {
			kept = append(kept, e)
		}
	}
	slices.SortFunc(kept, func(a, b Suppression) int {
		if a.ID != b.ID {
			return bySuppressionID(a, b)
		}
		return cmp.Or(b.ExpiresAt, lastTime).Compare(cmp.Or(a.ExpiresAt, lastTime))
	})
	merged := kept[:0]
	for _, e := range kept {
		switch last := len(merged) - 1; {
		case last < 0 || merged[last].ID != e.ID:
			merged = append(merged, e)
		case e.Reason == SuppressComplaint && !merged[last].Concerns(e.JobCategory):
			merged[last].JobCategory = strings.TrimSpace(merged[last].JobCategory + " " + e.JobCategory)
		}
	}
	return merged
}

const (
	selectSuppressionsSQL = `
select s.id, s.address_hash, coalesce(s.address, ''), coalesce(s.tenant, ''), s.tenant is null, s.channel, s.category, s.reason,
       coalesce(s.provider, ''), coalesce(s.code, ''), s.job_id, coalesce(s.job_category, ''), s.created_at, s.expires_at
  from @suppressions s where `
	unexpiredSQL = `coalesce(s.expires_at, 'infinity') > statement_timestamp()`
)

func collectSuppressions(into *[]Suppression) func(rows pgx.Rows) error {
	return func(rows pgx.Rows) (err error) {
		*into, err = pgx.CollectRows(rows, func(row pgx.CollectableRow) (e Suppression, err error) {
			var job pgtype.UUID
			err = row.Scan((*[16]byte)(&e.ID), &e.Hash, &e.Address, &e.Tenant, &e.AllTenants, &e.Channel, &e.Category, &e.Reason,
				&e.Provider, &e.Code, &job, &e.JobCategory, moment{&e.CreatedAt}, moment{&e.ExpiresAt})
			e.JobID = job.Bytes
			return e, err
		})
		return err
	}
}

var suppressionSQL = register(selectSuppressionsSQL + `s.id = $1::uuid`)

// Suppression returns an entry, even if it has expired.
func (s *Store) Suppression(ctx context.Context, q Querier, id uuid.UUID) (Suppression, error) {
	var found []Suppression
	err := query(ctx, q, s.sql(suppressionSQL), []any{pgUUID(id)}, collectSuppressions(&found))
	if len(found) == 0 {
		return Suppression{}, cmp.Or(err, pgx.ErrNoRows)
	}
	return found[0], err
}

var suppressionsOfSQL = register(selectSuppressionsSQL + `s.address_hash = any($1::bigint[]) and ` + unexpiredSQL)

// SuppressionsOf returns the unexpired entries of each canonical address, in all tenants and channels. It hashes with the
// cached secret and verifies it in the same round trip, because the schema may have been restored or recreated.
func (s *Store) SuppressionsOf(ctx context.Context, pool *pgxpool.Pool, addresses []string) (map[string][]Suppression, error) {
	cached := cmp.Or(s.secret.Load(), new(Secret))
	hashes := cached.hashes(addresses)
	var secret Secret
	var found []Suppression
	err := patientRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(secretSQL)).Query(secret.collect)
		b.Queue(s.sql(suppressionsOfSQL), hashes).Query(collectSuppressions(&found))
	})
	if err == nil && secret != *cached {
		s.secret.Store(&secret)
		return s.SuppressionsOf(ctx, pool, addresses)
	}
	if err != nil || len(found) == 0 {
		return nil, err
	}
	byHash, byAddress := make(map[int64][]Suppression), make(map[string][]Suppression)
	for _, e := range found {
		byHash[e.Hash] = append(byHash[e.Hash], e)
	}
	for i, hash := range hashes {
		if entries := byHash[hash]; entries != nil {
			byAddress[addresses[i]] = entries
		}
	}
	return byAddress, nil
}

var auditSuppressionsSQL = register(`
insert into @operations (id, what, tenant, actor, reason, affected) overriding system value
values ({operation_id}, $1::text, $2::text, $3::text, $4::text, $5::integer)`)

// AuditSuppressions writes the audit entry of a change to the list.
func (s *Store) AuditSuppressions(ctx context.Context, q Querier, what string, tenant *string, by By, affected int) error {
	_, err := q.Exec(ctx, s.sql(auditSuppressionsSQL), what, tenant, by.Actor, by.Reason, affected)
	return err
}
