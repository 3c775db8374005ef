package docs_test

import (
	"net/http"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/httpapi"
	"github.com/notifyq/notifyq/metrics"
	"github.com/notifyq/notifyq/notifyqtest"
	"github.com/notifyq/notifyq/users"
)

// Snippets from docs/guides/embed.md and login-codes.md. The others are in examples/embed.

func _(worker *notifyq.Worker) {
	collector, err := metrics.New(metrics.Config{Client: client, Pool: pool})
	go collector.Run(ctx)

	removeWorker := collector.AddWorker(worker.Stats)
	defer removeWorker()

	prometheus.MustRegister(collector)
	mux.Handle("GET /metrics", promhttp.Handler())
	check(err)
}

func _() {
	api, err := httpapi.New(httpapi.Config{
		Client:   client,
		Channels: []notifyq.Channel{notifyq.ChannelEmail}, // refuses misspelled channels
		PoolSize: int(pool.Config().MaxConns),
		Authenticate: func(r *http.Request) (httpapi.Identity, error) {
			account, err := signedIn(r) // your code; httpapi.ErrUnauthenticated gives 401, and other errors 503
			if err != nil {
				return httpapi.Identity{}, err
			}

			return httpapi.Identity{
				Actor:  account.Name,
				Tenant: account.Tenant,
				Scopes: []httpapi.Scope{httpapi.ScopeSchedule},
			}, nil
		},
	})

	mux.Handle("/api/", http.StripPrefix("/api", api))
	go func() { _ = client.Register(ctx) }() // lets the health report compare this process's settings
	check(err)
}

func _(t *testing.T, schema string) {
	jobs, err := notifyqtest.Jobs(ctx, pool, schema, "ann@example.com")
	require.NoError(t, err)
	require.Len(t, jobs, 1)

	require.NoError(t, notifyqtest.Advance(ctx, pool, schema, 25*time.Hour))
	require.NoError(t, notifyqtest.RunDue(ctx, pool, notifyq.WorkerConfig{
		Client:    client,
		Providers: map[notifyq.Channel]notifyq.ProviderConfig{notifyq.ChannelEmail: {Provider: provider}},
	}))
}

func _(setup users.Setup) {
	setup.Categories["login-code"] = users.Declaration{
		Title:     "Login codes",
		Via:       []users.Via{{Channel: notifyq.ChannelEmail}},
		Priority:  notifyq.PriorityHigh,
		Sensitive: true,
		Policy:    &notifyq.Policy{Essential: true, ExpireAfter: 10 * time.Minute},
	}
}
