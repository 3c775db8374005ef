package store

import (
	"context"
	"strconv"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// SuppressionFilter selects unexpired entries. A zero field matches all.
type SuppressionFilter struct {
	ID                        uuid.UUID
	Tenant                    *string
	Addresses                 []string // canonical
	Channel, Category, Reason string
	Since, Until              time.Time // of creation; Until is exclusive
}

// lookup reports whether f names a few rows.
func (f *SuppressionFilter) lookup() bool { return f.ID != uuid.Nil || len(f.Addresses) > 0 }

// suppressionSource returns a FROM item named s with the entries that match f, and its arguments. OFFSET 0 keeps a lookup
// on its own index, where the planner would prefer one that provides the list's order.
func (s *Store) suppressionSource(ctx context.Context, q Querier, f *SuppressionFilter, args ...any) (string, []any, error) {
	var keys, others strings.Builder
	and := func(to *strings.Builder, given bool, condition string, arg any) {
		if given {
			args = append(args, arg)
			to.WriteString(" and " + strings.Replace(condition, "?", "$"+strconv.Itoa(len(args)), 1))
		}
	}
	if len(f.Addresses) > 0 {
		secret, err := s.ReadSecret(ctx, q)
		if err != nil {
			return "", nil, err
		}
		and(&keys, true, `s.address_hash = any(?::bigint[])`, secret.hashes(f.Addresses))
	}
	and(&keys, f.ID != uuid.Nil, `s.id = ?::uuid`, pgUUID(f.ID))
	if f.lookup() {
		keys.WriteString(` offset 0`)
	}
	and(&others, f.Tenant != nil, `s.tenant = ?::text`, f.Tenant)
	if f.Tenant != nil && *f.Tenant != "" {
		others.WriteString(` and s.tenant <> ''`) // selects suppressions_tenant
	} else {
		others.WriteString(` and s.channel <> ''`) // selects suppressions_created
	}
	and(&others, f.Channel != "", `s.channel = ?::text`, f.Channel)
	and(&others, f.Category != "", `s.category = ?::text`, f.Category)
	and(&others, f.Reason != "", `s.reason = ?::text`, f.Reason)
	and(&others, !f.Since.IsZero(), `s.created_at >= ?::timestamptz`, optionalTime(f.Since))
	and(&others, !f.Until.IsZero(), `s.created_at < ?::timestamptz`, optionalTime(f.Until))
	return `(select * from (select * from @suppressions s where true` + keys.String() + `) s where ` + unexpiredSQL + others.String() + `) s`, args, nil
}

// ListSuppressions returns up to limit entries, newest first. before is the CreatedAt and ID of the previous page's last
// entry, or zero.
func (s *Store) ListSuppressions(ctx context.Context, pool *pgxpool.Pool, f SuppressionFilter, before Mark, limit int) (page []Suppression, err error) {
	if before == (Mark{}) {
		before = Mark{At: farFuture, ID: uuid.Max}
	}
	source, args, err := s.suppressionSource(ctx, pool, &f, stored(before.At), pgUUID(before.ID), limit)
	if err != nil {
		return nil, err
	}
	sql := s.expand(selectSuppressionsSQL+`(s.created_at, s.id) < ($1::timestamptz, $2::uuid) order by s.created_at desc, s.id desc limit $3`,
		"@suppressions s", source)
	err = pinnedRead(ctx, pool, func(b *pgx.Batch) { b.Queue(sql, args...).Query(collectSuppressions(&page)) })
	return page, err
}

const removeSuppressionsSQL = `
with gone as (
    delete from @suppressions d where d.id = any(array(select s.id from {source})) returning d.id
)
select count(*) from gone`

// RemoveSuppressions deletes the entries that match f and returns their number.
func (s *Store) RemoveSuppressions(ctx context.Context, q Querier, f SuppressionFilter) (n int, err error) {
	source, args, err := s.suppressionSource(ctx, q, &f)
	if err == nil {
		err = q.QueryRow(ctx, s.expand(removeSuppressionsSQL, "{source}", source), args...).Scan(&n)
	}
	return n, err
}
