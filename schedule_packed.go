package notifyq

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

// needsPacking reports whether a payload is stored as a manifest. Small payloads are not packed even if jobs share them,
// so that workers of earlier releases can send them.
func needsPacking(payload []byte) bool {
	return len(payload) > MaxPayloadBytes || content.HasReference(payload)
}

// pack validates n and packs the job's payload if necessary. If it references content, validation is left to
// batch.checkReferences.
func (c *Client) pack(job *store.NewJob, n Notification) error {
	if !needsPacking(n.Payload) {
		return c.validate(n)
	}
	parsed, err := content.Parse(n.Payload)
	if err != nil {
		return invalid("Payload", err.Error())
	}
	if content.HasReference(n.Payload) {
		job.Validate = c.validatorFor(n)
	} else if err := c.validate(n); err != nil {
		return err
	}
	if n.Sensitive {
		job.Packed = content.Inline(parsed)
	} else {
		job.Packed = c.packer.Pack(n.Tenant, parsed)
	}
	return nil
}

func (c *Client) validatorFor(n Notification) func(payload []byte) error {
	return func(payload []byte) error {
		expanded := n
		expanded.Payload = payload
		return c.validate(expanded)
	}
}

// checkReferences validates the complete payloads of jobs that reference content, and rejects the invalid jobs.
func (b *batch) checkReferences(ctx context.Context, tx store.Querier) error {
	if !slices.ContainsFunc(b.jobs, hasReferences) {
		return nil
	}
	if tx == nil {
		return store.Ask(ctx, b.c.pool, func(conn *pgx.Conn) error { return b.checkReferences(ctx, conn) })
	}
	reader := b.c.references.Reader(tx)
	defer reader.Close()
	total := 0
	err := b.filter(func(job *store.NewJob) error {
		if err := reader.AddSizes(ctx, job); err != nil {
			return err
		}
		if limit := b.c.PayloadLimit(Channel(job.Channel)); job.Packed.Bytes > limit {
			return invalid("Payload", fmt.Sprintf("must be at most %d bytes, including referenced content", limit))
		}
		total += job.Packed.Bytes
		return nil
	})
	switch {
	case err != nil:
		return err
	case total > maxExpandedBytes:
		return invalid("Notifications", fmt.Sprintf("must have at most %d bytes of payload in total, including referenced content", maxExpandedBytes))
	}
	return b.filter(func(job *store.NewJob) error {
		payload, err := reader.Expand(ctx, job)
		if err != nil {
			return err
		}
		return job.Validate(payload)
	})
}

// filter checks each job that references content and rejects the invalid ones. It stops at any other error.
func (b *batch) filter(check func(*store.NewJob) error) error {
	var valid []int
	for i, index := range b.indexes {
		var err error
		if b.jobs[i].Validate != nil {
			err = explainMissing(check(&b.jobs[i]))
		}
		if f := b.jobs[i].Fallback; err == nil && f != nil && f.Validate != nil {
			err = inFallback(explainMissing(check(&f.NewJob)))
		}
		switch {
		case err == nil:
			valid = append(valid, i)
		case errors.Is(err, ErrInvalid):
			b.results[index].Err = err
			b.refused.jobs, b.refused.indexes = append(b.refused.jobs, b.jobs[i]), append(b.refused.indexes, index)
		default:
			return err
		}
	}
	b.keep(valid)
	return nil
}

func explainMissing(err error) error {
	if errors.Is(err, content.ErrMissing) {
		return invalid("Payload", "must reference only stored content; store it again if it has expired")
	}
	return err
}

func hasReferences(j store.NewJob) bool {
	return j.Validate != nil || (j.Fallback != nil && j.Fallback.Validate != nil)
}

// insertInSteps stores jobs with their contents, sensitive payloads and fallbacks. There is no handoff, which would bypass
// the worker's memory budget.
func (b *batch) insertInSteps(ctx context.Context, tx store.Querier) (inserted []store.Inserted, err error) {
	insert := func(tx store.Querier) (err error) {
		inserted, err = b.c.store.InsertInSteps(ctx, tx, b.jobs, b.indexes)
		return explainMissing(err)
	}
	if tx == nil {
		err = b.c.inTx(ctx, insert)
	} else {
		err = insert(tx)
	}
	return inserted, err
}
