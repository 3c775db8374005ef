package store

import (
	"context"
	"encoding/json"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/wire/content"
	"github.com/notifyq/notifyq/notifyqtype"
)

// packedFlag is added to on_ambiguous if the payload column holds a manifest; see migration 015.
const packedFlag int16 = 4

// isPackedSQL is false for an erased job, which keeps the flag but has no manifest.
const isPackedSQL = `(n.on_ambiguous >= {packed} and n.erased_at is null)`

var storeContentSQL = register(`select @store_content($1::text, $2::text)`)

// StoreContent stores a string for later references and returns its hash.
func (s *Store) StoreContent(ctx context.Context, q Querier, tenant, text string) (hash string, err error) {
	err = q.QueryRow(ctx, s.sql(storeContentSQL), text, tenant).Scan(&hash)
	switch Code(err) {
	case capReachedCode:
		return "", &CapError{Cap: CapContentBytes}
	case tenantPurgingCode:
		return "", notifyqtype.ErrTenantPurging
	case tenantMovedCode:
		return "", notifyqtype.ErrTenantMoved
	}
	return hash, err
}

// Concurrent transactions may each have stored a copy of a content.
const readContentsTemplate = `
select h.hash, {value}
  from unnest($1::text[]) h (hash)
 cross join lateral (select c.data from @contents c where c.hash = h.hash and c.tenant = $2::text limit 1) c`

var (
	contentsSQL     = register(readContentsTemplate, "{value}", `c.data`)
	contentSizesSQL = register(readContentsTemplate, "{value}", `octet_length(c.data)`)
)

// Contents reads a tenant's contents. It omits unknown hashes.
func (s *Store) Contents(ctx context.Context, q Querier, tenant string, hashes []string) (content.Set, error) {
	found := content.Set{}
	err := query(ctx, q, s.sql(contentsSQL), []any{distinct(hashes), tenant}, collectByHash(found))
	return found, err
}

// ContentSizes is like Contents, but reads only the sizes.
func (s *Store) ContentSizes(ctx context.Context, q Querier, tenant string, hashes []string) (map[string]int, error) {
	found := map[string]int{}
	err := query(ctx, q, s.sql(contentSizesSQL), []any{distinct(hashes), tenant}, collectByHash(found))
	return found, err
}

func collectByHash[T any](into map[string]T) func(pgx.Rows) error {
	return func(rows pgx.Rows) error {
		var hash string
		var value T
		_, err := pgx.ForEachRow(rows, []any{&hash, &value}, func() error {
			into[hash] = value
			return nil
		})
		return err
	}
}

func distinct(hashes []string) []string {
	return slices.Compact(slices.Sorted(slices.Values(hashes)))
}

// LoadContents adds a claimed job's contents to found. It does not read those that found already has, but removes them if they
// are no longer stored.
func (s *Store) LoadContents(ctx context.Context, pool *pgxpool.Pool, tenant string, hashes []string, found content.Set) error {
	known := slices.Collect(maps.Keys(found))
	missing := slices.DeleteFunc(distinct(hashes), func(hash string) bool { return found[hash] != nil })

	stored := map[string]int{}
	err := workerRead(ctx, pool, func(b *pgx.Batch) {
		if len(known) > 0 {
			b.Queue(s.sql(contentSizesSQL), known, tenant).Query(collectByHash(stored))
		}
		if len(missing) > 0 {
			b.Queue(s.sql(contentsSQL), missing, tenant).Query(collectByHash(found))
		}
	})

	// Even after an error, found keeps only the contents that were confirmed.
	for _, hash := range known {
		if stored[hash] != len(found[hash]) {
			delete(found, hash)
		}
	}
	return err
}

// unpackPayload returns the complete payload for a stored manifest.
func (s *Store) unpackPayload(ctx context.Context, q Querier, tenant string, manifest []byte) ([]byte, error) {
	m, err := content.Decode(manifest)
	if err != nil {
		return nil, err
	}

	found, err := s.Contents(ctx, q, tenant, m.Contents)
	if err != nil {
		return nil, err
	}

	return m.Unpack(found)
}

// The lock keeps a content from being deleted until the job that uses it is visible. It does not block other schedulers.
var shareContentsSQL = register(`select c.hash, true from @contents c where c.hash = any($1::text[]) for key share`)

var insertContentsSQL = register(`insert into @contents ({columns}) select {unnested}`, newContentColumns.placeholders(1)...)

type newContent struct {
	id     uuid.UUID
	tenant string
	hash   string
	data   []byte
}

var newContentColumns = columns[newContent]{
	{"id", "uuid", perItem(func(c *newContent) pgtype.UUID { return pgUUID(c.id) })},
	{"tenant", "text", perItem(func(c *newContent) pgtype.Text { return text(c.tenant) })},
	{"hash", "text", perItem(func(c *newContent) pgtype.Text { return text(c.hash) })},
	{"data", "text", perItem(func(c *newContent) pgtype.Text { return text(string(c.data)) })},
}

var discardContentsSQL = register(`delete from @contents c where c.id = any($1::uuid[])`)

// NeedsSteps reports whether any job is packed, is sensitive or has a fallback.
func NeedsSteps(jobs []NewJob) bool {
	for i := range jobs {
		if j := &jobs[i]; j.Packed != nil || j.Sensitive || j.Fallback != nil {
			return true
		}
	}
	return false
}

// InsertInSteps is like Insert for a batch that NeedsSteps. Contents are written first, so that a caller that
// commits despite an error cannot store a job without them. It returns content.ErrMissing if a referenced content has
// been deleted.
func (s *Store) InsertInSteps(ctx context.Context, tx Querier, jobs []NewJob, resultIndexes []int) ([]Inserted, error) {
	added, err := s.addContents(ctx, tx, jobs)
	if err != nil {
		return nil, err
	}

	inserted, err := s.Insert(ctx, tx, jobs, resultIndexes)
	if err != nil {
		return nil, err
	}

	if err := s.addSensitive(ctx, tx, jobs, resultIndexes, inserted); err != nil {
		return nil, err
	}
	if err := s.addFallbacks(ctx, tx, jobs, resultIndexes, inserted); err != nil {
		return nil, err
	}

	// Discard the new contents that no inserted job uses. For example, a replay must not restore erased content.
	for i, packed := range packedPayloads(jobs) {
		if inserted[resultIndexes[i]].ID != uuid.Nil {
			for hash := range packed.Own {
				delete(added, hash)
			}
		}
	}
	if len(added) > 0 {
		unused := slices.Collect(maps.Values(added))
		if _, err := tx.Exec(ctx, s.sql(discardContentsSQL), uuids(unused)); err != nil {
			return nil, err
		}
	}

	return inserted, nil
}

// packedPayloads iterates over the packed payloads of jobs and their fallbacks, with the job's index.
func packedPayloads(jobs []NewJob) iter.Seq2[int, *content.Packed] {
	return func(yield func(int, *content.Packed) bool) {
		for i := range jobs {
			for j := range jobs[i].WithFallback {
				if j.Packed != nil && !yield(i, j.Packed) {
					return
				}
			}
		}
	}
}

// addContents locks the jobs' existing contents and uploads the others. It returns the new rows' IDs by hash.
func (s *Store) addContents(ctx context.Context, tx Querier, jobs []NewJob) (map[string]uuid.UUID, error) {
	needed := map[string]newContent{}
	for i, packed := range packedPayloads(jobs) {
		for _, hash := range packed.Contents {
			needed[hash] = newContent{tenant: jobs[i].Tenant, hash: hash, data: packed.Own[hash]}
		}
	}
	if len(needed) == 0 {
		return nil, nil
	}

	hashes := slices.Collect(maps.Keys(needed))
	stored := map[string]bool{}
	if err := query(ctx, tx, s.sql(shareContentsSQL), []any{hashes}, collectByHash(stored)); err != nil {
		return nil, err
	}

	var rows []newContent
	added := map[string]uuid.UUID{}
	for hash, c := range needed {
		if stored[hash] {
			continue
		}

		// The job only refers to this content, so it has no data to upload.
		if c.data == nil {
			return nil, content.ErrMissing
		}

		c.id = uuid.New()
		rows = append(rows, c)
		added[hash] = c.id
	}

	if len(rows) > 0 {
		if _, err := tx.Exec(ctx, s.sql(insertContentsSQL), newContentColumns.args(rows)...); err != nil {
			return nil, err
		}
	}
	return added, nil
}

// A sensitive payload is stored only in the job's queue row, so every statement that ends the job erases it.

// claimedPayloadSQL is what a claim reads. A large sensitive payload is loaded later, within the worker's memory budget.
const claimedPayloadSQL = `case when n.sensitive and n.on_ambiguous < {packed} then q.sensitive_payload else n.payload end`

// visiblePayloadSQL reads the payload for a reveal or an archive, and whether it is a manifest.
const visiblePayloadSQL = `case when n.sensitive then 'null' else n.payload end, ` + isPackedSQL + ` and n.sensitive is null`

// storedPayload returns the value of the notification's payload column.
func (j *NewJob) storedPayload() json.RawMessage {
	switch {
	case j.Sensitive && j.Packed != nil:
		return j.Packed.WithoutTexts().Encode()
	case j.Sensitive:
		return json.RawMessage("null")
	case j.Packed != nil:
		return j.Packed.Encode()
	}
	return j.Payload
}

var addSensitiveSQL = register(`
update @notification_queue q set sensitive_payload = p.payload
  from unnest($1::uuid[], $2::json[]) as p(id, payload)
 where q.id = any(array[p.id])`)

// addSensitive stores the payloads of the sensitive jobs that were inserted.
func (s *Store) addSensitive(ctx context.Context, tx Querier, jobs []NewJob, resultIndexes []int, inserted []Inserted) error {
	var ids []uuid.UUID
	var payloads []json.RawMessage
	for i, index := range resultIndexes {
		if id := inserted[index].ID; jobs[i].Sensitive && id != uuid.Nil {
			ids = append(ids, id)
			payloads = append(payloads, jobs[i].Payload)
		}
	}
	if len(ids) == 0 {
		return nil
	}

	return s.queryWithForcedPlan(ctx, tx, s.sql(addSensitiveSQL), []any{uuids(ids), payloads}, skipRows)
}

var sensitivePayloadSQL = register(`
select q.sensitive_payload, (select (n.payload ->> 'bytes')::integer from @notifications n where n.id = q.id)
  from @notification_queue q where q.id = $1::uuid`)

// LoadSensitive returns the complete payload of a claimed sensitive job, which has the given size. An erasure may have changed
// the size since the claim.
func (s *Store) LoadSensitive(ctx context.Context, pool *pgxpool.Pool, job *Claimed, size int) ([]byte, error) {
	var payload []byte
	err := workerRead(ctx, pool, func(b *pgx.Batch) {
		queueForEachRow(b, s.sql(sensitivePayloadSQL), []any{pgUUID(job.ID)}, func(row pgx.CollectableRow) error {
			return row.Scan(&payload, &size)
		})
	})
	if err != nil {
		return payload, err
	}
	if len(payload) == size && !content.HasReference(payload) {
		return payload, nil
	}

	// The stored payload is not complete, so expand its references to contents.
	parsed, err := content.Parse(payload)
	if err != nil {
		return nil, content.ErrMissing
	}

	packed := content.Inline(parsed)
	packed.Bytes = size
	found := content.Set{}
	if err := s.LoadContents(ctx, pool, job.Tenant, packed.Contents, found); err != nil {
		return nil, err
	}

	return packed.Unpack(found)
}

// Unused contents are locked by one statement, and checked again and deleted by the next. The second snapshot includes
// every job whose transaction held a lock on the content; see shareContentsSQL.
const unusedSQL = `not exists (
    select from @notifications n where n.on_ambiguous >= {packed} and (n.payload -> 'contents')::jsonb ? c.hash offset 0)`

// seesTenantSQL keeps the contents of a tenant whose jobs row-level security may hide. A policy is assumed to select whole tenants.
// Either a visible job or a policy that shows the content then proves that the session sees them all.
const seesTenantSQL = `case when (select not row_security_active('@notifications') or row_security_active('@contents')) then true
            when c.tenant = '' then exists (select from @notifications n where n.tenant = '')
            else exists (select from @notifications n where n.tenant = c.tenant and n.tenant <> '' offset 0) end`

// bitmapsSQL overrides forcePlansSQL, because a GIN index supports only bitmap scans.
const bitmapsSQL = `select set_config('enable_bitmapscan', $1, true)`

var (
	lockUnusedSQL = register(`
select c.id from @contents c
 where c.hash = any($1::text[]) and ($2::boolean or c.keep_until is null or c.keep_until < statement_timestamp()) and ` + unusedSQL + `
   for update of c skip locked`)
	deleteUnusedSQL = register(`delete from @contents c where c.id = any($1::uuid[]) and ` + unusedSQL + ` and ` + seesTenantSQL)
)

// deleteUnused deletes the given contents if no job uses them. Only erasure deletes recent uploads.
func (s *Store) deleteUnused(ctx context.Context, tx Querier, hashes []string, erasing bool) (deleted int, err error) {
	if len(hashes) == 0 {
		return 0, nil
	}
	if _, err := tx.Exec(ctx, bitmapsSQL, "on"); err != nil {
		return 0, err
	}

	ids, err := collect(ctx, tx, s.sql(lockUnusedSQL), []any{distinct(hashes), erasing}, pgx.RowTo[uuid.UUID])
	if err != nil {
		return 0, err
	}

	tag, err := tx.Exec(ctx, s.sql(deleteUnusedSQL), uuids(ids))
	if err != nil {
		return 0, err
	}

	if _, err := tx.Exec(ctx, bitmapsSQL, "off"); err != nil {
		return 0, err
	}
	return int(tag.RowsAffected()), nil
}

// '+ 0' rules out a scan of the whole partial index.
var contentsOfSQL = register(`
select json_array_elements_text(n.payload -> 'contents') from @notifications n
 where n.id = any($1::uuid[]) and n.on_ambiguous + 0 >= {packed}`)

// contentsOf returns the hashes of the contents that jobs use.
func (s *Store) contentsOf(ctx context.Context, q Querier, jobs []pgtype.UUID) ([]string, error) {
	return collect(ctx, q, s.sql(contentsOfSQL), []any{jobs}, pgx.RowTo[string])
}

var scanContentsSQL = register(`select c.id, c.hash, octet_length(c.data) from @contents c where c.id > $1 order by c.id limit $2`)

// maxPrunedBytes bounds the work of one transaction.
const maxPrunedBytes = 256 << 20

// PruneContents scans up to limit contents after the given ID and deletes the unused ones. Contents have no retention
// period of their own. Read equals limit if the scan is incomplete.
func (s *Store) PruneContents(
	ctx context.Context, pool *pgxpool.Pool, after uuid.UUID, _ time.Duration, limit int,
) (Pruned, error) {
	const longestRestore = 24 * time.Hour

	// A restore of only the data loads the contents before their jobs.
	origin, isLoading, err := s.originWhileLoading(ctx, pool)
	if err != nil {
		return Pruned{}, err
	}
	if isLoading || (origin.Holds() && time.Since(origin.CopiedAt) < longestRestore) {
		return Pruned{}, nil
	}

	var hashes []string
	total := 0
	var pruned Pruned
	err = workerRead(ctx, pool, func(b *pgx.Batch) {
		queueForEachRow(b, s.sql(scanContentsSQL), []any{pgUUID(after), limit}, func(row pgx.CollectableRow) error {
			// Leave the remaining rows to the next batch. A full count tells the caller to continue.
			if total >= maxPrunedBytes {
				pruned.Read = limit
				return nil
			}

			var hash string
			var size int
			if err := row.Scan((*[16]byte)(&pruned.Last), &hash, &size); err != nil {
				return err
			}

			hashes = append(hashes, hash)
			total += size
			pruned.Read++
			return nil
		})
	})
	if err != nil {
		return pruned, err
	}
	if len(hashes) == 0 {
		return pruned, nil
	}

	err = InTx(ctx, pool, func(tx Querier) (err error) {
		pruned.Deleted, err = s.deleteUnused(ctx, tx, hashes, false)
		return err
	})
	return pruned, err
}
