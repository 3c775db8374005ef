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

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/server/httpserver"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/suppressioncsv"
)

type importedSuppressionsBody struct {
	_       struct{} `additionalProperties:"true"`
	Rows    int      `json:"rows" doc:"The number of data rows"`
	Added   int      `json:"added" doc:"Entries that were new or extended. Zero in a dry run"`
	Skipped int      `json:"skipped" doc:"Rows that suppress nobody, such as soft bounces"`
	Undated int      `json:"undated" doc:"Rows with an ambiguous or unreadable creation date, which get the time of the import"`
}

func (a *api) importSuppressionsEndpoint() endpoint {
	text, boolean := &huma.Schema{Type: huma.TypeString}, &huma.Schema{Type: huma.TypeBoolean}
	return endpoint{
		op: huma.Operation{
			OperationID: "import-suppressions", Method: http.MethodPost, Path: "/suppressions/import", Summary: "Import suppressions from CSV",
			Description: "Adds the rows of a CSV file of up to 32 MiB. If any row is invalid, nothing is stored. The request is safe to repeat.",
			Tags:        []string{tagSuppressions},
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
		successes: []success{{status: http.StatusOK, doc: "The row counts", body: importedSuppressionsBody{}}},
		serve:     a.importSuppressions,
	}
}

func (a *api) exportSuppressionsEndpoint() endpoint {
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

func (a *api) importSuppressions(ctx context.Context, c *call) (reply, error) {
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
	r, err := suppressioncsv.Import(ctx, client, bytes.NewReader(c.body), o)
	return reply{body: importedSuppressionsBody{Rows: r.Rows, Added: r.Added, Skipped: r.Skipped, Undated: r.Undated}}, err
}

func (a *api) exportSuppressions(ctx context.Context, c *call) (reply, error) {
	f := notifyq.SuppressionFilter{
		Tenant: c.query.Get("tenant"), Channel: a.channel(c.query.Get("channel")), Category: c.query.Get("category"),
	}
	err := readSuppressionType(c.query, &f.Reason)
	if err := cmp.Or(err, readTimeParameter(c.query, "since", &f.Since), readTimeParameter(c.query, "until", &f.Until)); err != nil {
		return reply{}, err
	}
	file := &csvDownload{w: c.response, name: "suppressions.csv"}
	err = suppressioncsv.Export(ctx, c.client, file, f)
	if err != nil && file.started {
		httpserver.Explain(ctx, store.Describe(err))
		panic(http.ErrAbortHandler) // a partial file must not look complete
	}
	return reply{sent: true}, err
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
