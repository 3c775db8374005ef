// Command service embeds notifyq as an application would, and checks the results. .ci/install builds it as a separate
// module outside the checkout, so it can use only public packages.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/httpapi"
	"github.com/notifyq/notifyq/metrics"
	"github.com/notifyq/notifyq/migrate"
	"github.com/notifyq/notifyq/providers/smtp"

	// Imported to check that they can be vendored and built.
	_ "github.com/notifyq/notifyq/console"
	_ "github.com/notifyq/notifyq/notifyqtest"
	_ "github.com/notifyq/notifyq/publishers/webhook"
)

const token = "test-token"

func main() {
	if os.Getenv("DATABASE_URL") == "" {
		log.Fatal("DATABASE_URL is required")
	}
	ctx, stop := context.WithCancel(context.Background())
	pool := must(pgxpool.New(ctx, os.Getenv("DATABASE_URL")))
	must(migrate.Up(ctx, pool, migrate.Options{}))
	client := must(notifyq.NewClient(pool, notifyq.ClientConfig{}))
	collector := must(metrics.New(metrics.Config{Client: client, Pool: pool}))
	go collector.Run(ctx)

	address, inbox := startMailServer()
	mail := must(smtp.ParseURL("smtp://" + address))
	mail.From = "shop@example.test"
	worker := must(notifyq.NewWorker(pool, notifyq.WorkerConfig{
		Client: client,
		Providers: map[notifyq.Channel]notifyq.ProviderConfig{
			notifyq.ChannelEmail: {Provider: collector.InstrumentProvider(notifyq.ChannelEmail, must(smtp.New(mail)))},
		},
	}))
	collector.AddWorker(worker.Stats)
	stopped := make(chan error)
	go func() { stopped <- worker.Run(ctx) }()

	server := httptest.NewServer(routes(client, collector))
	verify(ctx, client, server.URL, inbox)
	stop()
	if err := <-stopped; err != nil {
		log.Fatalf("worker stopped with error %v", err)
	}
	if len(inbox) > 0 {
		log.Fatalf("worker sent %d duplicate emails", len(inbox))
	}
}

func routes(client *notifyq.Client, collector *metrics.Collector) http.Handler {
	api := must(httpapi.New(httpapi.Config{Client: client, Authenticate: authenticate}))
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(collector)
	mux := http.NewServeMux()
	mux.Handle("/queue/", http.StripPrefix("/queue", collector.InstrumentHandler(api)))
	mux.Handle("/metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
	return mux
}

func authenticate(r *http.Request) (httpapi.Identity, error) {
	if r.Header.Get("Authorization") != "Bearer "+token {
		return httpapi.Identity{}, httpapi.ErrUnauthenticated
	}

	return httpapi.Identity{
		Actor:  "checkout",
		Tenant: "shop",
		Scopes: []httpapi.Scope{httpapi.ScopeSchedule, httpapi.ScopeRead},
	}, nil
}

func verify(ctx context.Context, client *notifyq.Client, base string, inbox mailbox) {
	job := must(client.Schedule(ctx, notifyq.Notification{
		Tenant:         "other",
		IdempotencyKey: "library",
		Recipient:      "ann@example.test",
		Channel:        notifyq.ChannelEmail,
		Payload:        []byte(`{"subject":"From the library","text":"Hello"}`),
	}))
	inbox.expect("ann@example.test", "From the library")

	const body = `{"idempotencyKey":"http","recipient":"bob@example.test","channel":"EMAIL",
		"payload":{"subject":"From the API","text":"Hello"}}`
	jobs := base + "/queue/notifications"
	request(http.MethodPost, jobs, "wrong", body, http.StatusUnauthorized)
	request(http.MethodGet, jobs+"/"+job.ID.String(), token, "", http.StatusNotFound) // another tenant's job
	header, _ := request(http.MethodPost, jobs, token, body, http.StatusCreated)
	inbox.expect("bob@example.test", "From the API")

	await(base+header.Get("Location"), `"status":"SENT"`)
	await(base+"/metrics", `notifyq_worker_deliveries_total{channel="EMAIL",outcome="sent"} 2`)
	await(base+"/metrics", `notifyq_provider_call_duration_seconds_count{channel="EMAIL"} 2`)
	await(base+"/metrics", `notifyq_channel_workers{channel="EMAIL"} 1`)
	await(base+"/metrics", `notifyq_http_request_duration_seconds_count{`)
}

// request sends a request and exits unless the response has the wanted status.
func request(method, url, bearer, body string, want int) (http.Header, string) {
	r := must(http.NewRequest(method, url, strings.NewReader(body)))
	r.Header.Set("Authorization", "Bearer "+bearer)
	r.Header.Set("Content-Type", "application/json")
	response := must((&http.Client{Timeout: time.Minute}).Do(r))
	defer response.Body.Close()

	text := string(must(io.ReadAll(response.Body)))
	if response.StatusCode != want {
		log.Fatalf("%s %s: got status %d, want %d: %s", method, url, response.StatusCode, want, text)
	}
	return response.Header, text
}

// await polls url until the response contains want.
func await(url, want string) {
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(50 * time.Millisecond) {
		_, text := request(http.MethodGet, url, token, "", http.StatusOK)
		if strings.Contains(text, want) {
			fmt.Println("ok:", want)
			return
		}

		if time.Now().After(deadline) {
			log.Fatalf("%s does not contain %s:\n%s", url, want, text)
		}
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Panic(err)
	}
	return value
}
