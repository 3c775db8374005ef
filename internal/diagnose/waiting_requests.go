package diagnose

import (
	"context"
	"strconv"
	"time"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/store"
)

// WaitingRequests counts requests of notify_json that have no jobs yet.
type WaitingRequests struct {
	Count   int
	Unknown bool // they could not be counted
}

// CountRequests returns no error, because a warning must not stop its action. The margin extends its timeout.
func (r Reader) CountRequests(ctx context.Context, filter store.RequestFilter, margin time.Duration) WaitingRequests {
	ctx, cancel := context.WithTimeout(ctx, timing.WarningTimeout+margin)
	defer cancel()

	count, err := r.Store.CountWaitingRequests(ctx, r.Pool, filter)
	return WaitingRequests{Count: count, Unknown: err != nil}
}

// Warning says how many requests wait, followed by advice. It returns "" if none does.
func (w WaitingRequests) Warning(advice string) string {
	switch {
	case w.Unknown:
		return "Requests of notify_json may still wait, because the database role cannot read them or the count failed. " + advice
	case w.Count == 0:
		return ""
	case w.Count == 1:
		return "1 request of notify_json still waits. " + advice
	}
	return strconv.Itoa(w.Count) + " requests of notify_json still wait. " + advice
}

// HowToStopRequests is the advice for requests that a cancellation has left.
func HowToStopRequests(ctx context.Context) string {
	return "A waiting request can create further jobs. To stop it, " +
		core.Advice(ctx, "cancel its group, retract its notice,", "press “Cancel group” on its group's page, have the application retract its notice,") +
		` or follow "Stop waiting notices" in docs/guides/run-service.md. Then cancel any new jobs.`
}
