package heartbeat

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/store"
)

// Process keeps the settings of an API or a standalone relay registered.
type Process struct {
	Store  *store.Store
	Pool   *pgxpool.Pool
	Logger *slog.Logger
	// Call, if set, runs a background database call.
	Call func(ctx context.Context, call func(ctx context.Context) error) error
	Row  store.Process // Run sets the ID
}

// Run writes the row until ctx ends, and then removes it.
func (p Process) Run(ctx context.Context) {
	p.Row.ID = uuid.New()
	written := false
	for failures := 0; ctx.Err() == nil; {
		wait := store.ProcessInterval
		if err := p.write(ctx); err == nil {
			written, failures = true, 0
		} else {
			if failures++; failures == 1 && ctx.Err() == nil {
				p.Logger.Warn("process.unregistered", "error", store.Describe(err))
			}
			wait = timing.Backoff(failures, rand.Float64())
		}
		timing.Sleep(ctx, wait)
	}
	if written {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), farewell)
		defer cancel()
		_ = p.Store.RemoveProcess(ctx, p.Pool, p.Row.ID) // otherwise the row expires
	}
}

// write outlasts ctx briefly, because a cancelled write could still execute after the row is removed.
func (p *Process) write(ctx context.Context) error {
	call, cancel := context.WithTimeout(context.WithoutCancel(ctx), callTimeout)
	defer cancel()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(farewell/2, cancel) })()
	write := func(ctx context.Context) error { return p.Store.WriteProcess(ctx, p.Pool, &p.Row) }
	if p.Call == nil {
		return write(call)
	}
	return p.Call(call, write)
}
