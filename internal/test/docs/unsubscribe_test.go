package docs_test

import (
	"context"
	"io"
	"net/http"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/suppressioncsv"
	"github.com/notifyq/notifyq/unsubscribe"
)

// The snippets of docs/guides/unsubscribe.md.
func _(ctx context.Context, client *notifyq.Client, mux *http.ServeMux, cfg *notifyq.WorkerConfig) error {
	mux.Handle("/unsubscribe/", unsubscribe.Handler(client, unsubscribe.Options{}))
	cfg.UnsubscribeURL = "https://example.com/unsubscribe"

	err := client.Policies().Update(ctx, "newsletter", func(p *notifyq.Policy) { p.Unsubscribe = true }, notifyq.Operation{})
	return err
}

// The snippet of docs/guides/suppression-csv.md.
func _(ctx context.Context, client *notifyq.Client, file io.Reader) (suppressioncsv.Result, error) {
	result, err := suppressioncsv.Import(ctx, client.ForTenant("acme"), file, suppressioncsv.Options{
		Reason: notifyq.SuppressionUnsubscribe,
	})
	return result, err
}

func _(comment string) string {
	comment = unsubscribe.Escape(comment)
	return comment
}
