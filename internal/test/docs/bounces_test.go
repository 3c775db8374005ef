package docs_test

import (
	"log/slog"
	"os"

	"github.com/notifyq/notifyq/reports"
)

// The snippet of docs/guides/bounces.md.
func _() {
	bounces, err := reports.New(reports.Config{
		Client:        client, // from NewClient, or app.Queue after users.Open
		ResendSecrets: []string{os.Getenv("RESEND_WEBHOOK_SECRET")},
		Logger:        slog.Default(),
	})

	mux.Handle("/reports/", bounces) // Resend posts to /reports/resend
	check(err)
}
