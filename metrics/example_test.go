package metrics_test

import (
	"context"
	"fmt"
	"log"
	"net/http"
	"os"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/metrics"
	"github.com/notifyq/notifyq/notifyqtest"
)

// Values that the service has already created.
var (
	ctx       context.Context
	pool      *pgxpool.Pool
	collector *metrics.Collector
	email     notifyq.Provider
	api       http.Handler
)

// Serve the queue's metrics together with the Go runtime and process metrics that the dashboard uses.
func Example() {
	ctx := context.Background()
	pool, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	defer pool.Close()

	client, err := notifyq.NewClient(pool, notifyq.ClientConfig{})
	if err != nil {
		log.Fatal(err)
	}

	collector, err := metrics.New(metrics.Config{Client: client, Pool: pool})
	if err != nil {
		log.Fatal(err)
	}

	go collector.Run(ctx)

	registry := prometheus.NewRegistry()
	registry.MustRegister(
		collector,
		collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
	)

	mux := http.NewServeMux()
	mux.Handle("GET /metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))

	server := &http.Server{Addr: "127.0.0.1:8080", Handler: mux, ReadTimeout: 30 * time.Second}
	log.Print(server.ListenAndServe())
}

func ExampleCollector_AddWorker() {
	worker, err := notifyq.NewWorker(pool, notifyq.WorkerConfig{
		Providers: map[notifyq.Channel]notifyq.ProviderConfig{
			notifyq.ChannelEmail: {Provider: collector.InstrumentProvider(notifyq.ChannelEmail, email)},
		},
	})
	if err != nil {
		log.Fatal(err)
	}

	remove := collector.AddWorker(worker.Stats)
	defer remove()

	if err := worker.Run(ctx); err != nil {
		log.Print(err)
	}
}

// Count and time the requests to api, a handler from httpapi.New.
func ExampleCollector_InstrumentHandler() {
	mux := http.NewServeMux()
	mux.Handle("/queue/", http.StripPrefix("/queue", collector.InstrumentHandler(api)))
}

// idleClient stands for a *notifyq.Client. Only Collector.Run would call its methods.
type idleClient struct{ metrics.Source }

// Time a provider's calls. In a service, pass the wrapped provider to notifyq.NewWorker.
func ExampleCollector_InstrumentProvider() {
	collector, err := metrics.New(metrics.Config{Client: idleClient{}})
	if err != nil {
		log.Fatal(err)
	}

	registry := prometheus.NewRegistry()
	registry.MustRegister(collector)

	sms := collector.InstrumentProvider(notifyq.ChannelSMS, &notifyqtest.Provider{})
	if _, err := sms.Deliver(context.Background(), notifyq.Delivery{Recipient: "+15550100"}); err != nil {
		log.Fatal(err)
	}

	families, err := registry.Gather()
	if err != nil {
		log.Fatal(err)
	}

	for _, family := range families {
		if family.GetName() == "notifyq_provider_call_duration_seconds" {
			calls := family.GetMetric()[0]
			fmt.Println(calls.GetLabel()[0].GetValue(), "calls:", calls.GetHistogram().GetSampleCount())
		}
	}

	// Output: SMS calls: 1
}
