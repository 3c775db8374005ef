// Package references expands the content references of new jobs for validation, within a memory budget.
package references

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"golang.org/x/sync/semaphore"

	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/wire/content"
)

const (
	// budget bounds the total size of the payloads that a client expands concurrently. A larger one is expanded alone.
	budget = 16 << 20
	// Payloads up to smallBytes never wait for the budget. The number of connections bounds them.
	smallBytes = 256 << 10
)

// ErrInterrupted wraps the error of a context that ended during validation, rather than in a database call.
var ErrInterrupted = errors.New("validating the referenced content was interrupted")

// Expander holds a client's memory budget.
type Expander struct {
	store  *store.Store
	memory *semaphore.Weighted
}

// New returns an Expander for s.
func New(s *store.Store) *Expander {
	return &Expander{store: s, memory: semaphore.NewWeighted(budget)}
}

// Reader expands the jobs of one batch. The caller must close it.
type Reader struct {
	*Expander
	conn         store.Querier
	sizes        map[reference]int
	lastContents content.Set // of the previous job, which usually has the same references
	heldBytes    int64
}

type reference struct {
	tenant string
	hash   string
}

// Reader returns a Reader. conn must not be a pool: waiting for a connection while holding memory could deadlock.
func (e *Expander) Reader(conn store.Querier) *Reader {
	return &Reader{Expander: e, conn: conn, sizes: map[reference]int{}}
}

// AddSizes adds the referenced contents to job.Packed.Bytes. It returns content.ErrMissing if the job's tenant lacks one.
func (r *Reader) AddSizes(ctx context.Context, job *store.NewJob) error {
	for _, hash := range job.Packed.References {
		ref := reference{tenant: job.Tenant, hash: hash}
		if _, known := r.sizes[ref]; !known {
			sizes, err := r.store.ContentSizes(ctx, r.conn, job.Tenant, job.Packed.References)
			if err != nil {
				return err
			}

			for _, hash := range job.Packed.References {
				r.sizes[reference{tenant: job.Tenant, hash: hash}] = sizes[hash]
			}
		}

		if r.sizes[ref] == 0 {
			return content.ErrMissing
		}

		job.Packed.Bytes += r.sizes[ref]
	}

	return nil
}

// Expand returns the complete payload of a job that passed AddSizes. The budget covers it until the next call.
func (r *Reader) Expand(ctx context.Context, job *store.NewJob) ([]byte, error) {
	if err := ctx.Err(); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrInterrupted, err)
	}

	need := int64(min(job.Packed.Bytes, budget))
	if need > max(r.heldBytes, smallBytes) {
		// Release first, because readers that wait while holding memory could deadlock.
		r.Close()
		if err := r.memory.Acquire(ctx, need); err != nil {
			return nil, fmt.Errorf("%w: %w", ErrInterrupted, err)
		}
		r.heldBytes = need
	}

	notLoaded := func(hash string) bool { return r.lastContents[hash] == nil }
	if slices.ContainsFunc(job.Packed.References, notLoaded) {
		var err error
		r.lastContents, err = r.store.Contents(ctx, r.conn, job.Tenant, job.Packed.References)
		if err != nil {
			return nil, err
		}
	}

	contents := maps.Clone(job.Packed.Own)
	maps.Copy(contents, r.lastContents)
	return job.Packed.Unpack(contents)
}

// Close releases the reader's memory.
func (r *Reader) Close() {
	r.memory.Release(r.heldBytes)
	r.heldBytes = 0
	r.lastContents = nil
}
