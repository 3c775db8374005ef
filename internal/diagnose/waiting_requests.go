package diagnose

import (
	"context"
	"strconv"
	"time"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/base/warn"
	"github.com/notifyq/notifyq/internal/store"
)

// WaitingRequests counts requests of notify_json that have no jobs yet.
type WaitingRequests struct {
	Count int // at most store.MaxCountedRequests, or UnknownCount
}

// UnknownCount stands for a count that has failed, so that nobody takes it for zero.
const UnknownCount = -1

// CountedRequests converts the results of [store.Store.CountWaitingRequests].
func CountedRequests(count int, err error) WaitingRequests {
	if err != nil {
		return WaitingRequests{Count: UnknownCount}
	}
	return WaitingRequests{Count: count}
}

// CountRequests returns no error, because a warning must not stop its action. The margin extends its timeout.
func (r Reader) CountRequests(ctx context.Context, filter store.RequestFilter, margin time.Duration) WaitingRequests {
	ctx, cancel := context.WithTimeout(ctx, timing.WarningTimeout+margin)
	defer cancel()

	return CountedRequests(r.Store.CountWaitingRequests(ctx, r.Pool, filter))
}

// Warning says how many requests wait, followed by advice. It returns "" if none does.
func (w WaitingRequests) Warning(advice string) string {
	switch w.Count {
	case UnknownCount:
		return "Requests of notify_json may still wait, because the database role cannot read them or the count failed. " + advice
	case 0:
		return ""
	case 1:
		return "1 request of notify_json still waits. " + advice
	case store.MaxCountedRequests:
		return "At least " + strconv.Itoa(w.Count) + " requests of notify_json still wait. " + advice
	}
	return strconv.Itoa(w.Count) + " requests of notify_json still wait. " + advice
}

// HowToStopRequests is the advice for requests that a cancellation has left.
func HowToStopRequests(ctx context.Context) string {
	return "A waiting request can create further jobs. To stop it, " +
		warn.Advice(ctx, "cancel its group, retract its notice,", "press “Cancel group” on its group's page, have the application retract its notice,") +
		` or follow "Stop waiting notices" in docs/guides/run-service.md. Then cancel any new jobs.`
}
