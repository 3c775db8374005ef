package reports_test

import (
	"log"
	"net/http"
	"os"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/reports"
)

var client *notifyq.Client

func ExampleNew() {
	handler, err := reports.New(reports.Config{
		Client:        client,
		ResendSecrets: []string{os.Getenv("RESEND_WEBHOOK_SECRET")},
	})
	if err != nil {
		log.Fatal(err)
	}
	http.Handle("/reports/", handler) // Resend posts to /reports/resend
}
