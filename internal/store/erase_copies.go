package store

// This file finds and rewrites the payloads of mail that may still be sent. internal/policy/erasure has the design.

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/wire/content"
)

// MailSearch selects the jobs that are unfinished or can be redriven, except for SMS and push messages.
type MailSearch struct {
	Tenant  *string
	Before  time.Time // if set, it omits what was created from then on
	Pattern string    // a case-insensitive regular expression for the payload's JSON text
}

// One batch of searchIndex. It reads the queue and the failures in one snapshot, so a job that fails or is redriven meanwhile is
// not missed. Each content is searched once for all jobs of the batch.
//
// Packing can cut an address in two, so $6 also accepts a content or a text of a manifest that begins inside an address.
const findUnsentMailSQL = `
with page as materialized (
    select x.id from ({scans}) x order by x.id limit $3
), mail as materialized (
    select n.* from page cross join lateral (
        select n.id, n.tenant, case when n.on_ambiguous + 0 >= {packed} then n.payload -> 'contents' end as hashes,
               case when n.sensitive then (select q.sensitive_payload::text from @notification_queue q where q.id = n.id)
                    else n.payload::text end collate "C" as text
          from @notifications n
         where n.id = page.id and coalesce(n.tenant = $2::text, true) and coalesce(n.created_at < $5::timestamptz, true)
           and n.erased_at is null and n.withdrawn is null and split_part(n.channel, '.', 1) not in ('SMS', 'PUSH') offset 0) n
), parts as materialized (
    select array_agg(m.id) as jobs, m.tenant, h.hash from mail m, json_array_elements_text(m.hashes) h (hash) group by m.tenant, h.hash
)
select (select count(*) from page), (select max(id::text)::uuid from page), array(
    select m.id from mail m where m.text ~* $4::text or m.hashes is not null and m.text ~ ('[[,] ?"' || $6::text)
    union
    select unnest(p.jobs) from parts p
     cross join lateral (select c.data collate "C" as text from @contents c where c.hash = p.hash and c.tenant || '' = p.tenant limit 1) c
     where c.text ~* $4 or left(c.text, 255) ~ ('^' || $6)
    order by 1)`

const restOfAddressPattern = `[^@ ",]*@`

func findUnsentMailIn(scans ...indexScan) statement {
	queries := make([]string, len(scans))
	for i, scan := range scans {
		queries[i] = "(select x.id from " + scan.after("x", "$1::uuid") + " limit $3)"
	}
	return register(findUnsentMailSQL, "{scans}", strings.Join(queries, "\n        union all "))
}

var (
	findUnsentMailOfAll = findUnsentMailIn(
		indexScan{table: "@notification_queue"},
		outcomeScan(nil, "", "{failed}"),
		outcomeScan(nil, "", "{dead_lettered}"),
	)
	findUnsentMailOfTenant = findUnsentMailIn(
		tenantQueueScan("$2::text", "{pending}"),
		tenantQueueScan("$2::text", "{processing}"),
		outcomeScan(new("named"), "$2::text", "{failed}"),
		outcomeScan(new("named"), "$2::text", "{dead_lettered}"),
	)
)

// EachUnsentMail calls visit with batches of the jobs that may match the search, in ID order.
func (s *Store) EachUnsentMail(ctx context.Context, pool *pgxpool.Pool, search MailSearch, visit func(jobs []uuid.UUID) error) error {
	const jobsPerVisit = 50 // a visit may hold their locks

	st := findUnsentMailOfAll
	if hasName(search.Tenant) {
		st = findUnsentMailOfTenant
	}

	after := uuid.Nil
	for {
		found, err := searchIndex(ctx, pool, after, searchBatch, func(after uuid.UUID, entries int) (string, []any) {
			return s.sql(st), []any{pgUUID(after), search.Tenant, entries, search.Pattern, optionalTime(search.Before), restOfAddressPattern}
		})
		if err != nil {
			return err
		}

		for jobs := range slices.Chunk(found, jobsPerVisit) {
			if err := visit(jobs); err != nil {
				return err
			}
		}

		if len(found) < searchBatch {
			return nil
		}
		after = found[len(found)-1]
	}
}

// UnsentMail is a job with its complete payload.
type UnsentMail struct {
	Tenant    string
	CreatedAt time.Time
	Payload   []byte // nil if the job can no longer be sent

	sensitive bool
	packed    bool
}

var unsentMailSQL = register(`
select n.tenant, n.created_at, case when n.sensitive then q.sensitive_payload else n.payload end, n.sensitive is true,
       n.on_ambiguous + 0 >= {packed}
  from @notifications n left join lateral (select * from @notification_queue q where q.id = n.id offset 0) q on true
 where n.id = $1::uuid and n.erased_at is null and q.cancel_reason is null`)

// UnsentMail reads a job that EachUnsentMail has found.
func (s *Store) UnsentMail(ctx context.Context, q Querier, id uuid.UUID) (UnsentMail, error) {
	var m UnsentMail
	err := query(ctx, q, s.sql(unsentMailSQL), []any{pgUUID(id)}, func(rows pgx.Rows) error {
		return scanOptional(rows, &m.Tenant, timeScanner{&m.CreatedAt}, &m.Payload, &m.sensitive, &m.packed)
	})
	if err != nil {
		return UnsentMail{}, err
	}
	if !m.packed || m.Payload == nil {
		return m, nil
	}

	if m.sensitive {
		m.Payload, err = s.expandReferences(ctx, q, m.Tenant, m.Payload)
	} else {
		m.Payload, err = s.unpackPayload(ctx, q, m.Tenant, m.Payload)
	}
	if errors.Is(err, content.ErrMissing) { // no worker can load it either
		return UnsentMail{}, nil
	}
	return m, err
}

// expandReferences returns valid JSON with the contents in place of its references.
func (s *Store) expandReferences(ctx context.Context, q Querier, tenant string, text []byte) ([]byte, error) {
	if !content.HasReference(text) {
		return text, nil
	}

	parsed, err := content.Parse(text)
	if err != nil {
		return nil, content.ErrMissing
	}

	found, err := s.Contents(ctx, q, tenant, parsed.References)
	if err != nil {
		return nil, err
	}

	packed := content.Inline(parsed)
	for _, hash := range parsed.References {
		if found[hash] == nil {
			return nil, content.ErrMissing
		}
		packed.Bytes += len(found[hash])
	}
	return packed.Unpack(found)
}

var (
	lockPayloadSQL    = register(`select from @notifications n where n.id = $1::uuid for no key update`)
	rewritePayloadSQL = register(`update @notifications n set payload = $2::json where n.id = $1::uuid`)

	// A claim sets updated_at to locked_at, and a renewal changes neither. A later updated_at thus marks a claim whose worker has
	// an outdated payload, until that claim ends.
	outdateClaimSQL = register(`
update @notification_queue q set updated_at = greatest(statement_timestamp(), q.locked_at + interval '1 microsecond')
 where q.id = $1::uuid and q.status + 0 = {processing}`)
	outdatedClaimsSQL = register(`
select count(*) from @notification_queue q where q.status = {processing} and q.updated_at > q.locked_at and coalesce(q.tenant = $1::text, true)`)
)

// OutdateClaims marks those of the jobs that are claimed, for OutdatedClaims. It locks one at a time, in their order.
func (s *Store) OutdateClaims(ctx context.Context, tx Querier, jobs []uuid.UUID) error {
	for _, id := range jobs {
		if err := execLater(ctx, tx, s.sql(outdateClaimSQL), pgUUID(id)); err != nil {
			return err
		}
	}
	return Flush(ctx, tx)
}

// OutdatedClaims counts the jobs that RewritePayloads has changed during their current claim, in one tenant or all.
func (s *Store) OutdatedClaims(ctx context.Context, q Querier, tenant *string) (count int, err error) {
	err = s.Query(ctx, q, s.sql(outdatedClaimsSQL), []any{tenant}, func(rows pgx.Rows) error { return scanOptional(rows, &count) })
	return count, err
}

// RewritePayloads replaces the complete payloads of jobs, which must be in ID order, with the result of edit. It locks only the
// jobs that change. Other jobs keep the contents that they share, and PruneContents deletes the rest. tx must have forced plans. In a
// [Unit], a job takes two round trips.
func (s *Store) RewritePayloads(ctx context.Context, tx Querier, jobs []uuid.UUID, edit func(payload []byte) []byte) (changed []uuid.UUID, err error) {
	for _, id := range jobs {
		m, err := s.UnsentMail(ctx, tx, id)
		if err != nil {
			return nil, err
		}
		if m.Payload == nil || bytes.Equal(edit(m.Payload), m.Payload) {
			continue
		}

		m, err = s.lockUnsentMail(ctx, tx, id)
		if err != nil {
			return nil, err
		}
		if m.Payload == nil {
			continue
		}

		m.Payload = edit(m.Payload)
		if err := s.writePayload(ctx, tx, id, &m); err != nil {
			return nil, err
		}
		changed = append(changed, id)
	}

	return changed, s.OutdateClaims(ctx, tx, changed)
}

// lockUnsentMail reads the job in a new snapshot, because another erasure may have changed it.
func (s *Store) lockUnsentMail(ctx context.Context, tx Querier, id uuid.UUID) (UnsentMail, error) {
	if err := execLater(ctx, tx, s.sql(lockJobSQL), pgUUID(id)); err != nil {
		return UnsentMail{}, err
	}
	if err := execLater(ctx, tx, s.sql(lockPayloadSQL), pgUUID(id)); err != nil {
		return UnsentMail{}, err
	}
	return s.UnsentMail(ctx, tx, id)
}

// writePayload stores m.Payload in the form that the job already has.
func (s *Store) writePayload(ctx context.Context, tx Querier, id uuid.UUID, m *UnsentMail) error {
	jobs := []NewJob{{Tenant: m.Tenant, Payload: m.Payload, Options: Options{Sensitive: m.sensitive}}}
	job := &jobs[0]

	if m.packed {
		parsed, err := content.Parse(m.Payload)
		if err != nil {
			return err
		}

		if m.sensitive {
			job.Packed = content.Inline(parsed)
		} else {
			job.Packed = new(content.Packer).Pack(m.Tenant, parsed)
		}
	}

	if _, err := s.addContents(ctx, tx, jobs); err != nil {
		return err
	}
	if err := s.addSensitive(ctx, tx, jobs, []int{0}, []Inserted{{ID: id}}); err != nil {
		return err
	}

	return execLater(ctx, tx, s.sql(rewritePayloadSQL), pgUUID(id), job.storedPayload())
}

// RewriteNewJobs is RewritePayloads for jobs that the transaction has stored, and for their fallbacks.
func (s *Store) RewriteNewJobs(ctx context.Context, tx Querier, jobs []uuid.UUID, edit func(payload []byte) []byte) error {
	fallbacks, err := s.fallbacksOf(ctx, tx, jobs)
	if err != nil {
		return err
	}

	_, err = s.RewritePayloads(ctx, tx, slices.Concat(jobs, fallbacks), edit)
	return err
}

func registerFindRequests(inTenant string) statement {
	return register(`
select r.id from @notice_requests r
 where ` + inTenant + ` and coalesce(r.created_at < $2::timestamptz, true)
   and (r.options::text collate "C" ~* $3::text or strpos(r.options::text, '"$contentRef"') > 0)`)
}

var (
	findRequestsOfAll    = registerFindRequests(`$1::text is null`)
	findRequestsOfTenant = registerFindRequests(`r.tenant = $1`)

	// This waits for a worker that is applying the request. The search for jobs must follow.
	lockRequestOptionsSQL = register(`select r.tenant, r.created_at, r.options::text from @notice_requests r where r.id = $1::uuid for update`)
	addRequestOptionSQL   = register(`
update @notice_requests r set options = jsonb_set(r.options, array[$2::text], $3::text::jsonb) where r.id = $1::uuid`)
)

// FindRequests returns the notice requests whose options may match the search. It includes ended ones, because operators retry them.
func (s *Store) FindRequests(ctx context.Context, tx Querier, search MailSearch) ([]uuid.UUID, error) {
	st := findRequestsOfAll
	if search.Tenant != nil {
		st = findRequestsOfTenant
	}

	return s.findRequestIDs(ctx, tx, st, search.Tenant, optionalTime(search.Before), search.Pattern)
}

// LockRequestOptions returns a request with its complete options as the Payload.
func (s *Store) LockRequestOptions(ctx context.Context, tx Querier, id uuid.UUID) (UnsentMail, error) {
	var m UnsentMail
	err := query(ctx, tx, s.sql(lockRequestOptionsSQL), []any{pgUUID(id)}, func(rows pgx.Rows) error {
		return scanOptional(rows, &m.Tenant, timeScanner{&m.CreatedAt}, &m.Payload)
	})
	if err != nil {
		return UnsentMail{}, err
	}

	m.Payload, err = s.expandReferences(ctx, tx, m.Tenant, m.Payload)
	if errors.Is(err, content.ErrMissing) { // a worker will refuse it
		return UnsentMail{}, nil
	}
	return m, err
}

// SetRequestOption sets a member of a request's options to a JSON value.
func (s *Store) SetRequestOption(ctx context.Context, tx Querier, id uuid.UUID, name string, value []byte) error {
	_, err := tx.Exec(ctx, s.sql(addRequestOptionSQL), pgUUID(id), name, string(value))
	return err
}
