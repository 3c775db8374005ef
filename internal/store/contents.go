package store

import (
	"context"
	"iter"
	"maps"
	"slices"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/wire/content"
)

// packedFlag is added to on_ambiguous if the payload column holds a manifest; see migration 015.
const packedFlag int16 = 4

// isPackedSQL is false for an erased job, which keeps the flag but has no manifest.
const isPackedSQL = `(n.on_ambiguous >= {packed} and n.erased_at is null)`

var storeContentSQL = register(`select @store_content($1::text, $2::text)`)

// StoreContent stores a string for later references and returns its hash.
func (s *Store) StoreContent(ctx context.Context, q Querier, tenant, text string) (hash string, err error) {
	err = q.QueryRow(ctx, s.sql(storeContentSQL), text, tenant).Scan(&hash)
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
	return found, query(ctx, q, s.sql(contentsSQL), []any{distinct(hashes), tenant}, byHash(found))
}

// ContentSizes is like Contents, but reads only the sizes.
func (s *Store) ContentSizes(ctx context.Context, q Querier, tenant string, hashes []string) (map[string]int, error) {
	found := map[string]int{}
	return found, query(ctx, q, s.sql(contentSizesSQL), []any{distinct(hashes), tenant}, byHash(found))
}

func byHash[T any](into map[string]T) func(pgx.Rows) error {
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

func distinct(hashes []string) []string { return slices.Compact(slices.Sorted(slices.Values(hashes))) }

// LoadPayload returns the complete payload of a claimed job.
func (s *Store) LoadPayload(ctx context.Context, pool *pgxpool.Pool, tenant string, m *content.Manifest) ([]byte, error) {
	found := content.Set{}
	err := patientRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(contentsSQL), distinct(m.Contents), tenant).Query(byHash(found))
	})
	if err != nil {
		return nil, err
	}
	return m.Unpack(found)
}

// unpack returns the complete payload for a stored manifest.
func (s *Store) unpack(ctx context.Context, q Querier, tenant string, manifest []byte) ([]byte, error) {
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

var insertContentsSQL = register(`insert into @contents ({columns}) select {unnested}`, newContentColumns.parts(1)...)

type newContent struct {
	id           uuid.UUID
	tenant, hash string
	data         []byte
}

var newContentColumns = columns[newContent]{
	{"id", "uuid", of(func(c *newContent) pgtype.UUID { return pgUUID(c.id) })},
	{"tenant", "text", of(func(c *newContent) pgtype.Text { return text(c.tenant) })},
	{"hash", "text", of(func(c *newContent) pgtype.Text { return text(c.hash) })},
	{"data", "text", of(func(c *newContent) pgtype.Text { return text(string(c.data)) })},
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
	for i, packed := range packedPayloads(jobs) {
		if inserted[resultIndexes[i]].ID != uuid.Nil {
			for hash := range packed.Own {
				delete(added, hash)
			}
		}
	}
	if len(added) > 0 { // for example, a replay must not restore erased content
		_, err = tx.Exec(ctx, s.sql(discardContentsSQL), uuids(slices.Collect(maps.Values(added))))
	}
	return inserted, err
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
func (s *Store) addContents(ctx context.Context, tx Querier, jobs []NewJob) (added map[string]uuid.UUID, err error) {
	needed := map[string]newContent{}
	for i, packed := range packedPayloads(jobs) {
		for _, hash := range packed.Contents {
			needed[hash] = newContent{tenant: jobs[i].Tenant, hash: hash, data: packed.Own[hash]}
		}
	}
	if len(needed) == 0 {
		return added, nil
	}
	stored := map[string]bool{}
	if err := query(ctx, tx, s.sql(shareContentsSQL), []any{slices.Collect(maps.Keys(needed))}, byHash(stored)); err != nil {
		return nil, err
	}
	var rows []newContent
	added = map[string]uuid.UUID{}
	for hash, c := range needed {
		switch {
		case stored[hash]:
		case c.data == nil:
			return nil, content.ErrMissing
		default:
			c.id = uuid.New()
			rows, added[hash] = append(rows, c), c.id
		}
	}
	if len(rows) > 0 {
		_, err = tx.Exec(ctx, s.sql(insertContentsSQL), newContentColumns.args(rows)...)
	}
	return added, err
}
