package httpapi

import (
	"cmp"
	"context"
	"net/http"

	"github.com/danielgtaylor/huma/v2"
	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
)

const suppressionExample = `{"channel": "EMAIL", "address": "ann@example.com", "type": "unsubscribe", "category": "marketing"}`

func (a *api) suppressionEndpoints() []endpoint {
	text, tags := &huma.Schema{Type: huma.TypeString}, []string{tagSuppressions}
	page := []success{{status: http.StatusOK, doc: "A page of suppressions", body: suppressionsBody{}}}
	removed := []success{{status: http.StatusOK, doc: "The number of removed entries", body: removedSuppressionsBody{}}}
	return []endpoint{{
		op: huma.Operation{
			OperationID: "list-suppressions", Method: http.MethodGet, Path: "/suppressions", Summary: "List suppressions", Tags: tags,
			Description: "Returns the unexpired entries, newest first. For more filters, use POST /suppressions/search.",
		},
		scope: ScopeRead,
		query: []parameter{
			{"tenant", "Filter by tenant", text},
			{"channel", "Filter by channel", text},
			{"limit", "The page size, up to 1,000. Defaults to 50", &huma.Schema{Type: huma.TypeInteger}},
			{"cursor", "The nextCursor of the previous page", text},
		},
		successes: page,
		serve:     a.listSuppressions,
	}, {
		op: huma.Operation{
			OperationID: "search-suppressions", Method: http.MethodPost, Path: "/suppressions/search", Summary: "Search suppressions", Tags: tags,
			Description: "Works like GET /suppressions, but takes the filters in the body, which keeps addresses out of proxy logs.",
		},
		scope:     ScopeRead,
		body:      &bodyType{model: searchSuppressionsBody{}, example: `{"address": "ann@example.com"}`, maxBytes: maxBodyBytes},
		successes: page,
		serve:     a.searchSuppressions,
	}, {
		op: huma.Operation{
			OperationID: "add-suppression", Method: http.MethodPost, Path: "/suppressions", Summary: "Suppress an address", Tags: tags,
			Description: "Workers cancel matching jobs before their next attempt. The request is safe to repeat. If the entry exists, " +
				"the one that expires later is kept.",
		},
		scope:     ScopeOperate,
		body:      &bodyType{model: addSuppressionBody{}, example: suppressionExample, maxBytes: maxBodyBytes},
		successes: []success{{status: http.StatusOK, doc: "The stored entry", body: suppressionBody{}}},
		serve:     a.addSuppression,
	}, {
		op: huma.Operation{
			OperationID: "remove-suppressions", Method: http.MethodPost, Path: "/suppressions/remove", Summary: "Remove suppressions by filter", Tags: tags,
			Description: "Removes the entries that match all filters. It requires address, or both since and type.",
		},
		scope:     ScopeOperate,
		body:      &bodyType{model: removeSuppressionsBody{}, example: suppressionExample, maxBytes: maxBodyBytes},
		successes: removed,
		serve:     a.removeSuppressions,
	}, {
		op: huma.Operation{
			OperationID: "delete-suppression", Method: http.MethodDelete, Path: "/suppressions/{id}", Summary: "Remove a suppression", Tags: tags,
			Description: "Removes one entry. Jobs that it has cancelled stay cancelled.",
		},
		scope:     ScopeOperate,
		query:     []parameter{{"reason", "The reason, recorded in the audit log with the caller's name. At most 255 bytes", text}},
		successes: removed,
		problems:  []int{http.StatusNotFound},
		serve:     deleteSuppression,
	}, a.importSuppressionsEndpoint(), a.exportSuppressionsEndpoint()}
}

func (a *api) listSuppressions(ctx context.Context, c *call) (reply, error) {
	limit, err := readLimit(c.query)
	if err != nil {
		return reply{}, err
	}
	filter := notifyq.SuppressionFilter{Tenant: c.query.Get("tenant"), Channel: a.channel(c.query.Get("channel"))}
	return suppressionPage(c.client.Suppressions().List(ctx, filter, limit, c.query.Get("cursor")))
}

func (a *api) searchSuppressions(ctx context.Context, c *call) (reply, error) {
	r, err := a.decodeSuppressionRequest(decoder{model: (*searchSuppressionsBody)(nil)}, c.body)
	if err != nil {
		return reply{}, err
	}
	return suppressionPage(c.client.Suppressions().List(ctx, r.SuppressionFilter, r.limit, r.cursor))
}

func suppressionPage(page []notifyq.Suppression, next string, err error) (reply, error) {
	body := suppressionsBody{Items: make([]suppressionBody, len(page)), NextCursor: orNull(next)}
	for i := range page {
		body.Items[i] = encodeSuppression(&page[i])
	}
	return reply{body: body}, err
}

func (a *api) addSuppression(ctx context.Context, c *call) (reply, error) {
	r, err := a.decodeSuppressionRequest(decoder{model: (*addSuppressionBody)(nil), required: []string{"channel", "address"}}, c.body)
	if err != nil {
		return reply{}, err
	}
	if !a.serves(r.Channel) { // a misspelled name would silently suppress nothing
		return reply{}, invalidRequest("channel", "must be one of this server's channels")
	}
	stored, err := c.client.Suppressions().Add(ctx, notifyq.Suppression{
		Tenant: r.Tenant, AllTenants: r.allTenants, Channel: r.Channel, Address: r.Address, Category: r.Category, Reason: r.Reason,
		ExpiresAt: r.expiresAt,
	}, c.operation(r.auditReason))
	return reply{body: encodeSuppression(&stored)}, err
}

func (a *api) removeSuppressions(ctx context.Context, c *call) (reply, error) {
	r, err := a.decodeSuppressionRequest(decoder{model: (*removeSuppressionsBody)(nil)}, c.body)
	if err != nil {
		return reply{}, err
	}
	removed, err := c.client.Suppressions().Remove(ctx, r.SuppressionFilter, c.operation(r.auditReason))
	return reply{body: removedSuppressionsBody{Removed: removed}}, err
}

func deleteSuppression(ctx context.Context, c *call) (reply, error) {
	id, err := c.pathID()
	if id == uuid.Nil {
		return reply{}, cmp.Or(err, notifyq.ErrNotFound)
	}
	removed, err := c.client.Suppressions().Remove(ctx, notifyq.SuppressionFilter{ID: id}, c.operation(c.query.Get("reason")))
	if removed == 0 {
		return reply{}, cmp.Or(err, notifyq.ErrNotFound)
	}
	return reply{body: removedSuppressionsBody{Removed: removed}}, err
}
