// Command embed is a service that embeds notifyq with everything that production needs. It imports only public packages,
// so you can copy it into your own module. [docs/guides/embed.md] runs it and explains the main parts.
//
// [docs/guides/embed.md]: https://github.com/notifyq/notifyq/blob/main/docs/guides/embed.md
package main

import (
	"context"
	"crypto/subtle"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"golang.org/x/sync/errgroup"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/console"
	"github.com/notifyq/notifyq/message"
	"github.com/notifyq/notifyq/metrics"
	"github.com/notifyq/notifyq/migrate"
	"github.com/notifyq/notifyq/providers/smtp"
	"github.com/notifyq/notifyq/publishers/webhook"
	"github.com/notifyq/notifyq/recipients"
	"github.com/notifyq/notifyq/reports"
	"github.com/notifyq/notifyq/unsubscribe"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	var lc net.ListenConfig
	public, err := lc.Listen(ctx, "tcp", "127.0.0.1:8080")
	if err != nil {
		log.Fatal(err)
	}

	private, err := lc.Listen(ctx, "tcp", "127.0.0.1:8081")
	if err != nil {
		log.Fatal(err)
	}

	if err := run(ctx, os.Getenv, public, private); err != nil {
		log.Fatal(err)
	}
}

var requiredEnv = []string{
	"DATABASE_URL",
	"SMTP_URL",
	"PUBLIC_URL",
	"REPORTS_SMTP_TOKEN",
	"WEBHOOK_URL",
	"WEBHOOK_SECRET",
	"CONSOLE_PASSWORD",
}

type service struct {
	env     func(name string) string
	pool    *pgxpool.Pool
	client  *notifyq.Client
	metrics *metrics.Collector
}

func run(ctx context.Context, env func(string) string, public, private net.Listener) error {
	for _, name := range requiredEnv {
		if env(name) == "" {
			return fmt.Errorf("set %s", name)
		}
	}

	pool, err := connect(ctx, env("DATABASE_URL"))
	if err != nil {
		return err
	}
	defer pool.Close() // after the worker and the servers have stopped

	s := &service{env: env, pool: pool}
	if err := s.setUp(ctx); err != nil {
		return err
	}

	worker, err := s.newWorker()
	if err != nil {
		return err
	}

	removeWorker := s.metrics.AddWorker(worker.Stats)
	defer removeWorker()

	publicRoutes, err := s.publicRoutes()
	if err != nil {
		return err
	}

	group, ctx := errgroup.WithContext(ctx) // if one part fails, the others shut down
	group.Go(func() error { return worker.Run(ctx) })
	group.Go(func() error {
		s.metrics.Run(ctx)
		return nil
	})
	group.Go(func() error { return serve(ctx, public, publicRoutes) })
	group.Go(func() error { return serve(ctx, private, s.privateRoutes()) })
	return group.Wait()
}

func connect(ctx context.Context, url string) (*pgxpool.Pool, error) {
	cfg, err := pgxpool.ParseConfig(url)
	if err != nil {
		return nil, err
	}

	cfg.MaxConns = 10
	notifyq.TendPool(cfg) // recover within seconds from a database failover
	return pgxpool.NewWithConfig(ctx, cfg)
}

func (s *service) setUp(ctx context.Context) error {
	if _, err := migrate.Up(ctx, s.pool, migrate.Options{}); err != nil {
		return err
	}

	// This stands for your own migrations.
	_, err := s.pool.Exec(ctx, `create table if not exists orders (id text primary key, email text not null)`)
	if err != nil {
		return err
	}

	s.client, err = notifyq.NewClient(s.pool, notifyq.ClientConfig{
		Recipients:   map[notifyq.Channel]func(string) (string, error){notifyq.ChannelEmail: recipients.Email},
		Payloads:     map[notifyq.Channel]func(json.RawMessage) error{notifyq.ChannelEmail: smtp.Check},
		ReportEvents: true, // also publish bounces, complaints and opt-outs
	})
	if err != nil {
		return err
	}

	s.metrics, err = metrics.New(metrics.Config{Client: s.client, Pool: s.pool, Logger: slog.Default()})
	if err != nil {
		return err
	}

	return s.client.Policies().Set(ctx, "marketing", notifyq.Policy{
		Limits:      []notifyq.CategoryLimit{{Max: 2, Window: 7 * 24 * time.Hour}},
		Unsubscribe: true,
	}, notifyq.Operation{Actor: "deploy"})
}

func (s *service) placeOrder(ctx context.Context, id, email string) error {
	confirmation, err := message.Email{Subject: "Order " + id, Text: "Thank you for your order."}.Payload()
	if err != nil {
		return err
	}

	review, err := message.Email{Subject: "How was your order?", Text: "Tell us. Unsubscribe: {{unsubscribe_url}}"}.Payload()
	if err != nil {
		return err
	}

	return pgx.BeginFunc(ctx, s.pool, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, `insert into orders values ($1, $2) on conflict do nothing`, id, email); err != nil {
			return err
		}

		_, err := s.client.ScheduleTx(ctx, tx, notifyq.Notification{
			IdempotencyKey: "confirmation-" + id,
			Channel:        notifyq.ChannelEmail,
			Recipient:      email,
			Payload:        confirmation,
		})
		if err != nil {
			return err
		}

		_, err = s.client.ScheduleTx(ctx, tx, notifyq.Notification{
			IdempotencyKey: "review-" + id,
			Channel:        notifyq.ChannelEmail,
			Recipient:      email,
			Payload:        review,
			Category:       "marketing",
			Priority:       notifyq.PriorityLow,
			Delay:          7 * 24 * time.Hour,
		})
		return err
	})
}

func (s *service) newWorker() (*notifyq.Worker, error) {
	cfg, err := smtp.ParseURL(s.env("SMTP_URL"))
	if err != nil {
		return nil, err
	}

	cfg.From = "Shop <no-reply@shop.example>"
	email, err := smtp.New(cfg)
	if err != nil {
		return nil, err
	}

	publisher, err := s.newPublisher()
	if err != nil {
		return nil, err
	}

	return notifyq.NewWorker(s.pool, notifyq.WorkerConfig{
		Client: s.client,
		Providers: map[notifyq.Channel]notifyq.ProviderConfig{notifyq.ChannelEmail: {
			Provider:      s.metrics.InstrumentProvider(notifyq.ChannelEmail, email),
			RatePerSecond: 14,   // your mail server's limit
			RateShared:    true, // for all replicas together
		}},
		Concurrency:     20,
		RateLimits:      []notifyq.RateLimit{{Max: 20, Window: time.Hour, Reserve: 5}}, // per recipient; 5 are kept for HIGH jobs
		UnsubscribeURL:  s.env("PUBLIC_URL") + "/unsubscribe",
		Publisher:       publisher,
		Retention:       90 * 24 * time.Hour,
		EventRetention:  7 * 24 * time.Hour,
		ParkedRetention: 30 * 24 * time.Hour,
		ShutdownTimeout: 25 * time.Second, // give the process a grace period of 30 s
	})
}

// A receiver on a private address must be listed in WEBHOOK_ALLOW_CIDRS.
func (s *service) newPublisher() (notifyq.Publisher, error) {
	cfg := webhook.Config{
		URL:     s.env("WEBHOOK_URL"),
		Secrets: strings.Split(s.env("WEBHOOK_SECRET"), ","),
	}

	for cidr := range strings.SplitSeq(s.env("WEBHOOK_ALLOW_CIDRS"), ",") {
		if cidr == "" {
			continue
		}

		prefix, err := netip.ParsePrefix(cidr)
		if err != nil {
			return nil, err
		}
		cfg.AllowCIDRs = append(cfg.AllowCIDRs, prefix)
	}
	return webhook.New(cfg)
}

// Pipe the bounce mailbox to /reports/smtp. With a vendor, set its secret instead, and call Client.ExpectReports at startup.
func (s *service) publicRoutes() (http.Handler, error) {
	bounces, err := reports.New(reports.Config{
		Client:     s.client,
		SMTPTokens: []string{s.env("REPORTS_SMTP_TOKEN")},
		Logger:     slog.Default(),
		OnSkip:     s.metrics.CountSkippedReports,
	})
	if err != nil {
		return nil, err
	}

	mux := http.NewServeMux()
	mux.Handle("/reports/", bounces)
	mux.Handle("/unsubscribe/", unsubscribe.Handler(s.client, unsubscribe.Options{}))
	return mux, nil
}

func (s *service) privateRoutes() http.Handler {
	registry := prometheus.NewRegistry()
	registry.MustRegister(
		s.metrics,
		collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
	)

	queueConsole := console.Handler(s.client, console.Options{
		Viewer: s.viewer,
		Refused: func(w http.ResponseWriter, _ *http.Request, _ error) {
			w.Header().Set("WWW-Authenticate", `Basic realm="queue"`)
			http.Error(w, "sign in", http.StatusUnauthorized)
		},
	})

	mux := http.NewServeMux()
	mux.HandleFunc("POST /orders", s.postOrder)
	mux.Handle("GET /metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
	mux.HandleFunc("GET /livez", func(http.ResponseWriter, *http.Request) {})
	mux.HandleFunc("GET /readyz", s.ready)
	mux.HandleFunc("GET /status", s.status)
	mux.Handle("/queue/", http.StripPrefix("/queue", queueConsole))
	return mux
}

// postOrder stands for your own API. It has no authentication, so anyone who reaches its port can send email.
func (s *service) postOrder(w http.ResponseWriter, r *http.Request) {
	err := s.placeOrder(r.Context(), r.FormValue("id"), r.FormValue("email"))
	switch {
	case errors.Is(err, notifyq.ErrInvalid), errors.Is(err, notifyq.ErrKeyReused):
		http.Error(w, err.Error(), http.StatusUnprocessableEntity)
	case err != nil:
		log.Printf("place order: %v", err)
		http.Error(w, "try again", http.StatusServiceUnavailable)
	}
}

func (s *service) ready(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), 2*time.Second)
	defer cancel()

	if err := s.pool.Ping(ctx); err != nil {
		http.Error(w, "the database is unavailable", http.StatusServiceUnavailable)
	}
}

func (s *service) status(w http.ResponseWriter, r *http.Request) {
	health, err := s.client.Health(r.Context(), notifyq.HealthParams{})
	healthy := err == nil && health.Level != notifyq.HealthCritical
	if !healthy {
		w.WriteHeader(http.StatusServiceUnavailable)
	}

	fmt.Fprintln(w, health.Level)
	for _, problem := range health.Problems {
		fmt.Fprintln(w, problem.Level, problem.Code)
	}
}

// Grant more than reading only to named users, because the audit log records Actor.
func (s *service) viewer(r *http.Request) (console.Viewer, error) {
	_, password, _ := r.BasicAuth() // replace this with your own sign-in
	if subtle.ConstantTimeCompare([]byte(password), []byte(s.env("CONSOLE_PASSWORD"))) != 1 {
		return console.Viewer{}, errors.New("wrong password")
	}

	return console.Viewer{
		Actor:      "support",
		AllTenants: true,  // this service has none; otherwise, set Tenant
		MayOperate: false, // cannot cancel, redrive, pause or erase
		NoReveal:   true,  // cannot unmask recipients or read payloads
	}, nil
}

func serve(ctx context.Context, listener net.Listener, handler http.Handler) error {
	server := &http.Server{
		Handler:           handler,
		ReadHeaderTimeout: 5 * time.Second,
		ReadTimeout:       30 * time.Second,
		WriteTimeout:      time.Minute,
	}

	failed := make(chan error, 1)
	go func() { failed <- server.Serve(listener) }()

	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
	defer cancel()

	return server.Shutdown(ctx) // finishes the running requests
}
