package notifyq

import (
	"context"

	"github.com/notifyq/notifyq/internal/operate/requests"
	"github.com/notifyq/notifyq/notifyqtype"
)

// RequestFilter selects notice requests, which the SQL function notify_json stores. See [notifyqtype.RequestFilter].
type RequestFilter = notifyqtype.RequestFilter

// RefusedRequestsParams holds the arguments of [Client.ListRefusedRequests]. See [notifyqtype.RefusedRequestsParams].
type RefusedRequestsParams = notifyqtype.RefusedRequestsParams

// RefusedRequest is a notice request that a worker has refused. See [notifyqtype.RefusedRequest].
type RefusedRequest = notifyqtype.RefusedRequest

// RefusedRequestPage is the result of [Client.ListRefusedRequests]. See [notifyqtype.RefusedRequestPage].
type RefusedRequestPage = notifyqtype.RefusedRequestPage

// ChangeRequestsParams holds the arguments for retrying, discarding or stopping requests. See [notifyqtype.ChangeRequestsParams].
type ChangeRequestsParams = notifyqtype.ChangeRequestsParams

// ChangedRequests is the result of retrying, discarding or stopping requests. See [notifyqtype.ChangedRequests].
type ChangedRequests = notifyqtype.ChangedRequests

// ListRefusedRequests returns a page of the notice requests that workers have refused, in the order of their refusal.
func (c *Client) ListRefusedRequests(ctx context.Context, p RefusedRequestsParams) (RefusedRequestPage, error) {
	return requests.ListRefused(ctx, c.base(), p)
}

// RetryRequests makes workers apply refused notice requests again. Nobody gets a notice twice.
//
// Each batch of up to 1,000 requests has its own transaction. The result is valid even with an error, and the call is safe to
// repeat. A call that changes nothing gives a warning; see [Client.WithWarnings].
func (c *Client) RetryRequests(ctx context.Context, p ChangeRequestsParams) (ChangedRequests, error) {
	return requests.Retry(ctx, c.base(), p)
}

// DiscardRequests deletes refused notice requests, in batches like [Client.RetryRequests]. That loses their new users who could not
// be stored. A dry run counts those in LostUsers.
func (c *Client) DiscardRequests(ctx context.Context, p ChangeRequestsParams) (ChangedRequests, error) {
	return requests.Discard(ctx, c.base(), p)
}

// StopRequests keeps waiting notice requests from sending anything, in batches like [Client.RetryRequests]. Workers still store
// their new users.
//
// A worker may have applied some requests meanwhile, so the call ends with [Client.CancelMany] for the same tenant, category and
// group. That cancels all their pending jobs, including those that no request has created. The filter must therefore have a
// category or a group.
func (c *Client) StopRequests(ctx context.Context, p ChangeRequestsParams) (ChangedRequests, error) {
	return requests.Stop(ctx, c.base(), p)
}
