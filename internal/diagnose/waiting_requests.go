package diagnose

import (
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/notifyq/notifyq/internal/base/shell"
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

// HowToStopRequests is the advice for requests that a cancellation has left. A nil tenant means all. It ends with a command.
func (r Reader) HowToStopRequests(ctx context.Context, tenant *string, category, group string) string {
	if r.Tenant != nil { // the caller's key names the tenant
		tenant = nil
	}
	if category == "" && group == "" {
		category = "CATEGORY"
	}

	return "A waiting request can create further jobs. To stop it, " +
		warn.Advice(ctx,
			"cancel its group or retract its notice.",
			"press “Cancel group” on its group's page, or have the application retract its notice.") +
		" To stop all requests and pending jobs of a category or group: " + requestsCommand("stop", tenant, category, group)
}

// requestsCommand returns the command line for an action of "notifyq requests". A nil tenant adds no flag.
func requestsCommand(action string, tenant *string, category, group string) string {
	words := slices.Concat([]string{"notifyq", "requests", action}, optionalFlag("category", category), optionalFlag("group", group))
	switch {
	case tenant == nil:
	case *tenant == "":
		words = append(words, "-no-tenant")
	default:
		words = append(words, flagWith("tenant", *tenant)...)
	}
	return shell.Join(words...)
}
