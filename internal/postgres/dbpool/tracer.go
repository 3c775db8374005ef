package dbpool

import (
	"context"
	"log/slog"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/base/guard"
)

// guardedTracer passes every event to the application's tracer, and contains its panics.
type guardedTracer struct {
	next pgx.QueryTracer
	log  *slog.Logger
}

// trace calls do if the application's tracer is a T.
func trace[T any](t *guardedTracer, do func(next T)) {
	if next, ok := t.next.(T); ok {
		guard.Run(t.log, "Tracer", func() { do(next) })
	}
}

func (t *guardedTracer) TraceQueryStart(ctx context.Context, conn *pgx.Conn, data pgx.TraceQueryStartData) context.Context {
	trace(t, func(next pgx.QueryTracer) { ctx = next.TraceQueryStart(ctx, conn, data) })
	return ctx
}

func (t *guardedTracer) TraceQueryEnd(ctx context.Context, conn *pgx.Conn, data pgx.TraceQueryEndData) {
	trace(t, func(next pgx.QueryTracer) { next.TraceQueryEnd(ctx, conn, data) })
}

func (t *guardedTracer) TraceBatchStart(ctx context.Context, conn *pgx.Conn, data pgx.TraceBatchStartData) context.Context {
	trace(t, func(next pgx.BatchTracer) { ctx = next.TraceBatchStart(ctx, conn, data) })
	return ctx
}

func (t *guardedTracer) TraceBatchQuery(ctx context.Context, conn *pgx.Conn, data pgx.TraceBatchQueryData) {
	trace(t, func(next pgx.BatchTracer) { next.TraceBatchQuery(ctx, conn, data) })
}

func (t *guardedTracer) TraceBatchEnd(ctx context.Context, conn *pgx.Conn, data pgx.TraceBatchEndData) {
	trace(t, func(next pgx.BatchTracer) { next.TraceBatchEnd(ctx, conn, data) })
}

func (t *guardedTracer) TraceCopyFromStart(ctx context.Context, conn *pgx.Conn, data pgx.TraceCopyFromStartData) context.Context {
	trace(t, func(next pgx.CopyFromTracer) { ctx = next.TraceCopyFromStart(ctx, conn, data) })
	return ctx
}

func (t *guardedTracer) TraceCopyFromEnd(ctx context.Context, conn *pgx.Conn, data pgx.TraceCopyFromEndData) {
	trace(t, func(next pgx.CopyFromTracer) { next.TraceCopyFromEnd(ctx, conn, data) })
}

func (t *guardedTracer) TracePrepareStart(ctx context.Context, conn *pgx.Conn, data pgx.TracePrepareStartData) context.Context {
	trace(t, func(next pgx.PrepareTracer) { ctx = next.TracePrepareStart(ctx, conn, data) })
	return ctx
}

func (t *guardedTracer) TracePrepareEnd(ctx context.Context, conn *pgx.Conn, data pgx.TracePrepareEndData) {
	trace(t, func(next pgx.PrepareTracer) { next.TracePrepareEnd(ctx, conn, data) })
}

func (t *guardedTracer) TraceConnectStart(ctx context.Context, data pgx.TraceConnectStartData) context.Context {
	trace(t, func(next pgx.ConnectTracer) { ctx = next.TraceConnectStart(ctx, data) })
	return ctx
}

func (t *guardedTracer) TraceConnectEnd(ctx context.Context, data pgx.TraceConnectEndData) {
	trace(t, func(next pgx.ConnectTracer) { next.TraceConnectEnd(ctx, data) })
}

func (t *guardedTracer) TraceAcquireStart(ctx context.Context, pool *pgxpool.Pool, data pgxpool.TraceAcquireStartData) context.Context {
	trace(t, func(next pgxpool.AcquireTracer) { ctx = next.TraceAcquireStart(ctx, pool, data) })
	return ctx
}

func (t *guardedTracer) TraceAcquireEnd(ctx context.Context, pool *pgxpool.Pool, data pgxpool.TraceAcquireEndData) {
	trace(t, func(next pgxpool.AcquireTracer) { next.TraceAcquireEnd(ctx, pool, data) })
}

func (t *guardedTracer) TraceRelease(pool *pgxpool.Pool, data pgxpool.TraceReleaseData) {
	trace(t, func(next pgxpool.ReleaseTracer) { next.TraceRelease(pool, data) })
}
