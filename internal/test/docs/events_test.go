package docs_test

import (
	"net/http"
	"os"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/publishers/webhook"
)

// The snippets of docs/guides/events.md.

func _(workerConfig *notifyq.WorkerConfig) {
	publisher, err := webhook.New(webhook.Config{
		URL:     "https://shop.example/webhooks",
		Secrets: []string{os.Getenv("WEBHOOK_SECRET")},
	})
	workerConfig.Publisher = publisher
	check(err)
}

func _(w http.ResponseWriter, r *http.Request, body []byte, secrets []string) {
	id, err := notifyq.VerifyWebhook(r.Header, body, secrets, 0) // the raw body; 0 allows five minutes of clock skew
	if err != nil {
		http.Error(w, "unauthorized", http.StatusUnauthorized)
		return
	}
	use(id)
}
