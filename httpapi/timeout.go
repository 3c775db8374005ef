package httpapi

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/notifyq/notifyq/internal/intake/probe"
	"github.com/notifyq/notifyq/internal/server/errormap"
	"github.com/notifyq/notifyq/internal/server/httpserver"
)

func (a *apiHandler) databaseResponds(ctx context.Context) bool {
	return a.probe.Responds(ctx, a.base.Store, a.base.Pool, min(probe.Timeout, a.cfg.Timeout))
}

// timeoutError returns err, unless the request ran out of time although the database responds.
func (a *apiHandler) timeoutError(ctx context.Context, healthCheck bool, err error) error {
	if healthCheck || !probe.TimedOut(ctx, err) {
		return err
	}
	if problemFor(err).code != errormap.CodeUnavailable || !a.databaseResponds(ctx) {
		return err
	}

	httpserver.Explain(ctx, "the request timed out, but the database responds")
	return unavailable(codeOverloaded, "The server did not finish the request in time. Try again, or send a smaller batch.")
}

// waitError explains why a request got no connection slot. The actor's quota is not the cause if the database has served
// no request in the meantime and does not respond.
func (a *apiHandler) waitError(ctx context.Context, servedBefore int64, healthCheck bool, err error) error {
	if errors.Is(ctx.Err(), context.Canceled) {
		return ctx.Err()
	}

	stalled := a.servedCount.Load() == servedBefore
	if stalled && (healthCheck || !a.databaseResponds(ctx)) {
		return cmp.Or(ctx.Err(), err)
	}
	return err
}

// timeoutFor extends Config.Timeout by a tenth for each MiB of the body.
func (a *apiHandler) timeoutFor(body []byte) time.Duration {
	mebibytes := len(body) >> 20
	return a.cfg.Timeout + a.cfg.Timeout/10*time.Duration(mebibytes)
}
