package httpapi

import (
	"bytes"
	"cmp"
	"context"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/danielgtaylor/huma/v2"
	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/server/httpserver"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/wire/api"
	"github.com/notifyq/notifyq/suppressioncsv"
)

const suppressionExample = `{"channel": "EMAIL", "address": "ann@example.com", "type": "unsubscribe", "category": "marketing"}`

func (a *apiHandler) suppressionEndpoints() []endpoint {
	text, tags := &huma.Schema{Type: huma.TypeString}, []string{tagSuppressions}
	page := []success{{status: http.StatusOK, doc: "A page of suppressions", body: api.Suppressions{}}}
	removed := []success{{status: http.StatusOK, doc: "The number of removed entries", body: api.RemovedSuppressions{}}}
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
		successes: []success{{status: http.StatusOK, doc: "The stored entry", body: api.Suppression{}}},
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

func (a *apiHandler) listSuppressions(ctx context.Context, c *call) (reply, error) {
	limit, err := readLimit(c.query)
	if err != nil {
		return reply{}, err
	}
	filter := notifyq.SuppressionFilter{Tenant: c.query.Get("tenant"), Channel: a.channel(c.query.Get("channel"))}
	return suppressionPage(c.client.Suppressions().List(ctx, filter, limit, c.query.Get("cursor")))
}

func (a *apiHandler) searchSuppressions(ctx context.Context, c *call) (reply, error) {
	var b searchSuppressionsBody
	if err := c.decode(&b); err != nil {
		return reply{}, err
	}
	return suppressionPage(c.client.Suppressions().List(ctx, a.suppressionFilter(&b.SuppressionFilter), b.Limit, b.Cursor))
}

func (a *apiHandler) suppressionFilter(f *api.SuppressionFilter) notifyq.SuppressionFilter {
	return notifyq.SuppressionFilter{
		Address: f.Address, Tenant: f.Tenant, Channel: a.channel(f.Channel), Category: f.Category,
		Reason: notifyq.SuppressionReason(f.Type), Since: timeOf(f.Since), Until: timeOf(f.Until),
	}
}

// suppressionType returns the given type. Without one, the audit log's reason is the type if it names one.
func suppressionType(given, reason string) notifyq.SuppressionReason {
	if named := normalize(reason, suppressionTypes); given == "" && slices.Contains(suppressionTypes, named) {
		return named
	}
	return notifyq.SuppressionReason(given)
}

func suppressionPage(page []notifyq.Suppression, next string, err error) (reply, error) {
	body := api.Suppressions{Items: make([]api.Suppression, len(page)), NextCursor: api.Text(next)}
	for i := range page {
		body.Items[i] = encodeSuppression(&page[i])
	}
	return reply{body: body}, err
}

func (a *apiHandler) addSuppression(ctx context.Context, c *call) (reply, error) {
	var b addSuppressionBody
	if err := c.decode(&b); err != nil {
		return reply{}, err
	}
	channel := a.channel(b.Channel)
	if !a.serves(channel) { // a misspelled name would silently suppress nothing
		return reply{}, invalidRequest("channel", "must be one of this server's channels")
	}
	stored, err := c.client.Suppressions().Add(ctx, notifyq.Suppression{
		Tenant: b.Tenant, AllTenants: b.AllTenants, Channel: channel, Address: b.Address, Category: b.Category,
		Reason: suppressionType(b.Type, b.Reason), ExpiresAt: b.ExpiresAt,
	}, c.operation(b.Reason))
	return reply{body: encodeSuppression(&stored)}, err
}

func (a *apiHandler) removeSuppressions(ctx context.Context, c *call) (reply, error) {
	var b removeSuppressionsBody
	if err := c.decode(&b); err != nil {
		return reply{}, err
	}
	filter := a.suppressionFilter(&b.SuppressionFilter)
	filter.Reason = suppressionType(b.Type, b.Reason)
	removed, err := c.client.Suppressions().Remove(ctx, filter, c.operation(b.Reason))
	return reply{body: api.RemovedSuppressions{Removed: removed}}, err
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
	return reply{body: api.RemovedSuppressions{Removed: removed}}, err
}

// A notifyq.SuppressionReason is named type here, because reason is the audit log's text in every request.
var suppressionTypes = []notifyq.SuppressionReason{
	notifyq.SuppressionBounce, notifyq.SuppressionInvalid, notifyq.SuppressionComplaint, notifyq.SuppressionUnsubscribe,
	notifyq.SuppressionStop, notifyq.SuppressionManual,
}

type addSuppressionBody struct {
	Channel    string    `json:"channel" decode:"nonempty,requiredLast" minLength:"1"`
	Address    string    `json:"address" decode:"nonempty,requiredLast" minLength:"1" maxLength:"2048" doc:"An email address, phone number, device token, Web Push endpoint or other recipient"`
	Type       string    `json:"type,omitempty" decode:"nonempty,either" enum:"bounce,invalid,complaint,unsubscribe,stop,manual" doc:"Defaults to manual. Only stop and manual block all essential categories"`
	Category   string    `json:"category,omitempty" minLength:"1" maxLength:"64" doc:"Suppress only this category"`
	Tenant     string    `json:"tenant,omitempty" minLength:"1" maxLength:"64" doc:"Defaults to the key's tenant, or else to jobs without a tenant"`
	AllTenants bool      `json:"allTenants,omitempty" doc:"Suppress the address for every tenant"`
	ExpiresAt  time.Time `json:"expiresAt,omitempty" doc:"By default, the entry does not expire"`
	Reason     string    `json:"reason,omitempty" maxLength:"255" doc:"The reason, recorded in the audit log with the caller's name. If it is the name of a type, it is also the default of type"`
}

type searchSuppressionsBody struct {
	api.SuppressionFilter
	Limit  int    `json:"limit,omitempty" decode:"count" minimum:"1" maximum:"1000" default:"50"`
	Cursor string `json:"cursor,omitempty" decode:"nonempty" doc:"The nextCursor of the previous page"`
}

type removeSuppressionsBody struct {
	api.SuppressionFilter
	Reason string `json:"reason,omitempty" maxLength:"255" doc:"The reason, recorded in the audit log with the caller's name. If it is the name of a type, it is also the default of type"`
}

func encodeSuppression(s *notifyq.Suppression) api.Suppression {
	return api.Suppression{
		ID: s.ID.String(), Tenant: api.Text(s.Tenant), AllTenants: s.AllTenants, Channel: string(s.Channel), Address: api.Text(s.Address),
		Category: api.Text(s.Category), Type: string(s.Reason), Provider: api.Text(s.Provider), Code: api.Text(s.Code), JobID: api.OptionalID(s.JobID),
		CreatedAt: api.At(s.CreatedAt), ExpiresAt: api.At(s.ExpiresAt),
	}
}

func (a *apiHandler) importSuppressionsEndpoint() endpoint {
	text, boolean := &huma.Schema{Type: huma.TypeString}, &huma.Schema{Type: huma.TypeBoolean}
	return endpoint{
		op: huma.Operation{
			OperationID: "import-suppressions", Method: http.MethodPost, Path: "/suppressions/import", Summary: "Import suppressions from CSV",
			Description: "Adds the rows of a CSV file of up to 32 MiB. If any row is invalid, nothing is stored. The request is safe to repeat. " +
				"If some manual entries do not fit into the tenant's cap, all other entries are stored, and the response is cap_reached.",
			Tags: []string{tagSuppressions},
		},
		scope: ScopeOperate, transfer: true,
		query: []parameter{
			{"tenant", "Import for this tenant. Defaults to the key's tenant, if it has one", text},
			{"allTenants", "Apply rows without a tenant to every tenant", boolean},
			{"channel", "The channel of rows without one. Defaults to EMAIL for email addresses and SMS for phone numbers", text},
			{"category", "The category of rows without one", text},
			{"type", "The type of rows without a known one: bounce, invalid, complaint, unsubscribe, stop or manual", text},
			{"country", "The ISO 3166 code, such as GB, of phone numbers without a country code", text},
			{"dryRun", "Validate the file without storing it", boolean},
			{"reason", "The reason, recorded in the audit log with the caller's name. At most 255 bytes", text},
		},
		body:      &bodyType{model: csvFile{}, maxBytes: min(maxCSVBytes, a.cfg.MaxMemoryBytes/2-1)},
		successes: []success{{status: http.StatusOK, doc: "The row counts", body: api.ImportedSuppressions{}}},
		serve:     a.importSuppressions,
	}
}

func (a *apiHandler) exportSuppressionsEndpoint() endpoint {
	text, moment := &huma.Schema{Type: huma.TypeString}, &huma.Schema{Type: huma.TypeString, Format: "date-time"}
	return endpoint{
		op: huma.Operation{
			OperationID: "export-suppressions", Method: http.MethodGet, Path: "/suppressions/export", Summary: "Export suppressions as CSV",
			Description: "Streams the matching entries, newest first. If the export fails midway, the response is aborted.",
			Tags:        []string{tagSuppressions},
		},
		scope: ScopeRead, transfer: true,
		query: []parameter{
			{"tenant", "Filter by tenant", text},
			{"channel", "Filter by channel", text},
			{"category", "Filter by category", text},
			{"type", "Filter by type", text},
			{"since", "Only entries created at or after this time", moment},
			{"until", "Only entries created before this time", moment},
		},
		successes: []success{{status: http.StatusOK, doc: "The CSV file", body: csvFile{}}},
		serve:     a.exportSuppressions,
	}
}

func (a *apiHandler) importSuppressions(ctx context.Context, c *call) (reply, error) {
	o := suppressioncsv.Options{
		Channel: a.channel(c.query.Get("channel")), Channels: a.cfg.Channels, Category: c.query.Get("category"),
		Country: c.query.Get("country"), Operation: c.operation(c.query.Get("reason")),
	}
	err := readSuppressionType(c.query, &o.Reason)
	if err := cmp.Or(err, readBoolParameter(c.query, "allTenants", &o.AllTenants), readBoolParameter(c.query, "dryRun", &o.DryRun)); err != nil {
		return reply{}, err
	}
	if o.Channel != "" && !a.serves(o.Channel) {
		return reply{}, invalidRequest("channel", "must be one of this server's channels")
	}
	client := c.client
	if c.query.Has("tenant") {
		client = client.ForTenant(c.query.Get("tenant"))
	}
	if c.allTenants {
		ctx = store.WithoutCaps(ctx)
	}
	r, err := suppressioncsv.Import(ctx, client, bytes.NewReader(c.body), o)
	return reply{body: api.ImportedSuppressions{Rows: r.Rows, Added: r.Added, Skipped: r.Skipped, Undated: r.Undated}}, err
}

func (a *apiHandler) exportSuppressions(ctx context.Context, c *call) (reply, error) {
	f := notifyq.SuppressionFilter{
		Tenant: c.query.Get("tenant"), Channel: a.channel(c.query.Get("channel")), Category: c.query.Get("category"),
	}
	err := readSuppressionType(c.query, &f.Reason)
	if err := cmp.Or(err, readTimeParameter(c.query, "since", &f.Since), readTimeParameter(c.query, "until", &f.Until)); err != nil {
		return reply{}, err
	}
	file := &httpserver.Download{To: c.response, Name: "suppressions.csv", MediaType: "text/csv; charset=utf-8"}
	return reply{sent: true}, file.End(ctx, suppressioncsv.Export(ctx, c.client, file, f))
}

func readSuppressionType(query url.Values, into *notifyq.SuppressionReason) error {
	if *into = normalize(query.Get("type"), suppressionTypes); query.Has("type") && !slices.Contains(suppressionTypes, *into) {
		return invalidRequest("type", "must be bounce, invalid, complaint, unsubscribe, stop or manual")
	}
	return nil
}

func readBoolParameter(query url.Values, name string, into *bool) error {
	if *into = query.Get(name) == "true"; query.Has(name) && !*into && query.Get(name) != "false" {
		return invalidRequest(name, "must be true or false")
	}
	return nil
}

func readTimeParameter(query url.Values, name string, into *time.Time) error {
	var ok bool
	if *into, ok = parseTime(query.Get(name)); query.Has(name) && !ok {
		return invalidRequest(name, timeRule)
	}
	return nil
}
