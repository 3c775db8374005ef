package producer

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/wire/content"
)

// maxExpandedBytes bounds the validation work of one call, because a small request can reference large contents.
const maxExpandedBytes = 256 << 20

// checkReferences validates the complete payloads of jobs that reference content, and rejects the invalid jobs.
func (b *Batch) checkReferences(ctx context.Context, tx store.Querier) error {
	if !slices.ContainsFunc(b.jobs, hasReferences) {
		return nil
	}

	cfg := &b.producer.cfg
	if tx == nil {
		return store.Read(ctx, cfg.Pool, func(conn *pgx.Conn) error { return b.checkReferences(ctx, conn) })
	}

	reader := b.producer.references.Reader(tx)
	defer reader.Close()

	// Check the sizes before reading any content.
	total := 0
	err := b.rejectInvalid(func(job *store.NewJob, field string) (rejection, err error) {
		if err := reader.AddSizes(ctx, job); err != nil {
			return nil, err
		}
		if limit := cfg.PayloadLimit(job.Channel); job.Packed.Bytes > limit {
			return cfg.Invalid(field, fmt.Sprintf("must be at most %d bytes, including referenced content", limit)), nil
		}

		total += job.Packed.Bytes
		return nil, nil
	})
	if err != nil {
		return err
	}

	if total > maxExpandedBytes && !b.SkipTotalSize {
		rule := fmt.Sprintf("must have at most %d bytes of payload in total, including referenced content", maxExpandedBytes)
		return cfg.Invalid("Notifications", rule)
	}

	return b.rejectInvalid(func(job *store.NewJob, _ string) (rejection, err error) {
		if known, rejection := job.Verdict(); known {
			return rejection, nil
		}

		payload, err := reader.Expand(ctx, job)
		if err != nil {
			return nil, err
		}

		return job.Validate(tx, payload), nil
	})
}

// rejectInvalid checks each job and fallback that references content, and moves rejected jobs to b.refused. field names the
// payload in the request.
func (b *Batch) rejectInvalid(check func(job *store.NewJob, field string) (rejection, err error)) error {
	checkOne := func(job *store.NewJob, field string) (rejection, err error) {
		if job.Validate == nil {
			return nil, nil
		}

		rejection, err = check(job, field)
		if errors.Is(err, content.ErrMissing) {
			return b.producer.explainMissing(field, err), nil
		}
		return rejection, err
	}

	var valid []int
	for i, index := range b.indexes {
		rejection, err := checkOne(&b.jobs[i], "Payload")
		if err != nil {
			return err
		}

		if fallback := b.jobs[i].Fallback; fallback != nil && rejection == nil {
			rejection, err = checkOne(&fallback.NewJob, "Fallback.Payload")
			if err != nil {
				return err
			}
		}

		if rejection != nil {
			b.results[index].Err = rejection
			b.refused.add(b.jobs[i], index)
			continue
		}
		valid = append(valid, i)
	}

	b.keepPositions(valid)
	return nil
}

func (p *Producer) explainMissing(field string, err error) error {
	if errors.Is(err, content.ErrMissing) {
		return p.cfg.Invalid(field, "must reference only stored content; store it again if it has expired")
	}
	return err
}

func hasReferences(j store.NewJob) bool {
	return j.Validate != nil || (j.Fallback != nil && j.Fallback.Validate != nil)
}
