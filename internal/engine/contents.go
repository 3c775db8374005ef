package engine

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/wire/content"
)

// A packed job is claimed with only its manifest. It takes a slot when there is memory for its payload, which is loaded
// on the way to the starter. The provider's timeout, the rate limit and started_at therefore all apply after the load.

// Each size class has its own memory and connection, so that a login code with a logo never waits behind large mail.
const (
	smallPayloads = iota
	largePayloads
	// LoadConnections is the size of Config.LoadPool.
	LoadConnections
)

const (
	maxSmallPayload = 1 << 20
	loadTimeout     = time.Minute
	// A job whose load failed is due again after one of these delays.
	loadRetry    = 2 * time.Second
	missingRetry = 5 * time.Minute
)

// packed is the state of a packed job's payload.
type packed struct {
	manifest content.Manifest
	class    int
	err      error
}

// newPacked returns nil for a plain job.
func newPacked(row *store.Claimed) *packed {
	if !row.Packed {
		return nil
	}
	p := new(packed)
	if p.manifest, p.err = content.Decode(row.Payload); p.manifest.Bytes > maxSmallPayload {
		p.class = largePayloads
	}
	return p
}

// subqueue separates the waiting jobs of a size class, so that others can pass them while they wait for memory.
func (p *packed) subqueue(of string) string {
	return of + [...]string{smallPayloads: "#small", largePayloads: "#large"}[p.class]
}

// payloadMemory holds the free bytes of each size class. It is guarded by the board's lock.
type payloadMemory [LoadConnections]int

func newPayloadMemory(budget int) payloadMemory {
	return payloadMemory{smallPayloads: budget / 4, largePayloads: budget - budget/4}
}

// admits lets the last job exceed the budget, so that smaller payloads cannot starve a larger one.
func (m *payloadMemory) admits(j *Job) bool { return j.packed == nil || m[j.packed.class] > 0 }

func (m *payloadMemory) take(j *Job) {
	if j.packed != nil {
		m[j.packed.class] -= j.packed.manifest.Bytes
	}
}

func (m *payloadMemory) release(j *Job) {
	if j.packed == nil {
		return
	}
	m[j.packed.class] += j.packed.manifest.Bytes
	if j.state == starting { // a runner drops the payload itself
		j.Payload = nil
	}
}

// loader loads payloads, one at a time in each size class.
type loader struct {
	ctx   context.Context // done when shutdown begins
	turns [LoadConnections]sync.Mutex
}

// load gives j its complete payload or an error.
func (e *Engine) load(j *Job) {
	p := j.packed
	if p.err != nil {
		return
	}
	e.loader.turns[p.class].Lock()
	ctx, cancel := context.WithTimeout(e.loader.ctx, loadTimeout)
	if j.Sensitive {
		j.Payload, p.err = e.cfg.Store.LoadSensitive(ctx, e.cfg.LoadPool, j.Claimed, p.manifest.Bytes)
	} else {
		j.Payload, p.err = e.cfg.Store.LoadPayload(ctx, e.cfg.LoadPool, j.Tenant, &p.manifest)
	}
	cancel()
	e.loader.turns[p.class].Unlock()
}

// withPayload releases the jobs whose load failed and returns the rest. A release uses no attempt, and the circuit
// breaker does not see it.
func (s *starter) withPayload(jobs []*Job) []*Job {
	return slices.DeleteFunc(jobs, func(j *Job) bool {
		if j.packed == nil || j.packed.err == nil {
			return false
		}
		o := outcome{job: j, kind: released, why: "payload not loaded", decision: Decision{Delay: loadRetry}}
		if errors.Is(j.packed.err, content.ErrMissing) {
			o.result.Error, o.decision.Delay = content.ErrMissing.Error(), missingRetry
		}
		s.e.log.Warn("job.load_failed", "jobId", j.ID, "channel", j.Channel, "error", store.Describe(j.packed.err))
		s.e.board.finishStarting(j)
		s.e.record(o)
		return true
	})
}
