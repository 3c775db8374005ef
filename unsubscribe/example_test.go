package unsubscribe_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/exampledb"
	"github.com/notifyq/notifyq/notifyqtest"
	"github.com/notifyq/notifyq/unsubscribe"
)

// Send a newsletter with an unsubscribe link. After a click on the link, the next issue is not sent.
//
// exampledb.Open stands for your setup code: pgxpool.New, migrate.Up and notifyq.NewClient.
func ExampleHandler() {
	ctx := context.Background()
	pool, client, cleanup := exampledb.Open(ctx)
	defer cleanup()

	mux := http.NewServeMux()
	mux.Handle("/unsubscribe/", unsubscribe.Handler(client, unsubscribe.Options{}))
	err := client.Policies().Set(ctx, "newsletter", notifyq.Policy{Unsubscribe: true}, notifyq.Operation{Actor: "setup"})
	if err != nil {
		panic(err)
	}

	email := &notifyqtest.Provider{}
	send := func(issue string) {
		_, err := client.Schedule(ctx, notifyq.Notification{
			IdempotencyKey: issue,
			Category:       "newsletter",
			Channel:        notifyq.ChannelEmail,
			Recipient:      "ann@example.com",
			Payload:        json.RawMessage(`{"subject":"News","text":"Unsubscribe: {{unsubscribe_url}}"}`),
		})
		if err != nil {
			panic(err)
		}

		// In production, pass this configuration to notifyq.NewWorker.
		err = notifyqtest.RunDue(ctx, pool, notifyq.WorkerConfig{
			Client:         client,
			Providers:      map[notifyq.Channel]notifyq.ProviderConfig{notifyq.ChannelEmail: {Provider: email}},
			UnsubscribeURL: "https://shop.example/unsubscribe",
		})
		if err != nil {
			panic(err)
		}

		job, err := client.GetByKey(ctx, issue)
		if err != nil {
			panic(err)
		}

		fmt.Println(issue, job.Status)
	}

	send("may")

	// Ann's mailbox provider sends this request when she clicks Unsubscribe.
	link := email.Deliveries()[0].UnsubscribeURL
	click := httptest.NewRequest(http.MethodPost, link, strings.NewReader("List-Unsubscribe=One-Click"))
	click.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	mux.ServeHTTP(httptest.NewRecorder(), click)

	send("june")
	// Output:
	// may SENT
	// june CANCELLED
}
