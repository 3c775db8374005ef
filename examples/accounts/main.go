// Command accounts is a service whose customers connect their own SMTP servers. It needs DATABASE_URL, and the shared server's
// SMTP_URL. [docs/guides/tenants.md] explains it.
//
//	curl -X PUT http://127.0.0.1:8080/settings/acme/smtp -d host=smtp.acme.example -d port=587 \
//	  -d username=mailer -d password=PASSWORD -d from=no-reply@acme.example -d to=admin@acme.example
//
// [docs/guides/tenants.md]: https://github.com/notifyq/notifyq/blob/main/docs/guides/tenants.md
package main

import (
	"context"
	"errors"
	"log"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/migrate"
	"github.com/notifyq/notifyq/providers/smtp"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	if err := run(ctx); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context) error {
	cfg, err := smtp.ParseURL(os.Getenv("SMTP_URL"))
	if err != nil {
		return err
	}

	cfg.From = "no-reply@app.example"
	shared, err := smtp.New(cfg)
	if err != nil {
		return err
	}

	pool, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		return err
	}
	defer pool.Close()

	s, err := newService(ctx, pool, notifyq.ClientConfig{})
	if err != nil {
		return err
	}

	worker, err := s.newWorker(shared)
	if err != nil {
		return err
	}

	server := &http.Server{
		Addr:        "127.0.0.1:8080",
		Handler:     s.routes(),
		ReadTimeout: 30 * time.Second,
	}

	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return worker.Run(ctx) })
	group.Go(server.ListenAndServe)
	group.Go(func() error {
		<-ctx.Done()
		return server.Close()
	})

	if err := group.Wait(); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

type service struct {
	pool   *pgxpool.Pool
	client *notifyq.Client
	ports  []int      // that customers may choose
	guard  smtp.Guard // the zero value allows only public addresses
}

func newService(ctx context.Context, pool *pgxpool.Pool, cfg notifyq.ClientConfig) (*service, error) {
	if _, err := migrate.Up(ctx, pool, migrate.Options{}); err != nil {
		return nil, err
	}
	if _, err := pool.Exec(ctx, createAccountsSQL); err != nil {
		return nil, err
	}

	client, err := notifyq.NewClient(pool, cfg)
	if err != nil {
		return nil, err
	}

	return &service{
		pool:   pool,
		client: client,
		ports:  []int{25, 465, 587, 2525},
	}, nil
}

func (s *service) newWorker(shared notifyq.Provider) (*notifyq.Worker, error) {
	route := &notifyq.Route{
		Failover: []notifyq.ProviderConfig{{Name: "shared", Provider: shared, RatePerSecond: 14, RateShared: true}},
		LookUp:   s.lookUp,
	}

	return notifyq.NewWorker(s.pool, notifyq.WorkerConfig{
		Client:         s.client,
		Providers:      map[notifyq.Channel]notifyq.ProviderConfig{notifyq.ChannelEmail: {Route: route}},
		Concurrency:    33,                  // ten silent accounts delay nobody else
		Retention:      90 * 24 * time.Hour, // deleting a job frees its idempotency key
		EventRetention: 7 * 24 * time.Hour,
	})
}

func (s *service) routes() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("PUT /settings/{tenant}/smtp", s.serveSettings) // put this behind your own authentication
	mux.HandleFunc("POST /reports/{tenant}/{format}", s.serveReports)
	return mux
}
