package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"os"
	"strings"
	"testing/fstest"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/migrate"
	"github.com/notifyq/notifyq/templates"
	"github.com/notifyq/notifyq/users"
)

const (
	repository  = "../../.." // from the module's directory
	workingCopy = "history"
	seedSize    = 1000
	historySpan = 80 * 24 * time.Hour
	retention   = 90 * 24 * time.Hour

	largeTenant = "large"
	largeUser   = "ann"
	category    = "news"
)

var (
	operation = notifyq.Operation{Actor: "bench", Reason: "a measurement"}
	logger    = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError}))
)

// database is an application with a history.
type database struct {
	pool *pgxpool.Pool
	app  *users.App
	size int

	// These belong to the large tenant.
	queue  *notifyq.Client
	people *users.Client
	sent   notifyq.Job // the large user's latest job

	// These are set by the calls that prepare others.
	serial int
	job    uuid.UUID
	inbox  users.InboxPage
}

// openCopy opens a new copy of the database with this many notices, which it builds if necessary.
func openCopy(ctx context.Context, admin *pgxpool.Pool, size int) (*database, error) {
	name := fmt.Sprint(workingCopy, "_", size)

	var exists bool
	if err := admin.QueryRow(ctx, "select exists (select from pg_database where datname = $1)", name).Scan(&exists); err != nil {
		return nil, err
	}
	if !exists {
		if err := build(ctx, admin, name, size); err != nil {
			return nil, err
		}
	}

	d, err := open(ctx, admin, name, size)
	if err != nil {
		return nil, err
	}

	page, err := d.queue.List(ctx, notifyq.ListParams{User: largeUser, Limit: 1})
	if err != nil {
		d.pool.Close()
		return nil, err
	}

	d.sent = page.Jobs[0]
	return d, nil
}

func build(ctx context.Context, admin *pgxpool.Pool, name string, size int) error {
	log.Printf("building a database with %d notices", size)
	d, err := open(ctx, admin, "template0", size)
	if err != nil {
		return err
	}

	err = d.fill(ctx)
	d.pool.Close()
	if err != nil {
		return err
	}
	return exec(ctx, admin, "alter database "+workingCopy+" rename to "+name)
}

// open replaces the working copy with a copy of template.
func open(ctx context.Context, admin *pgxpool.Pool, template string, size int) (*database, error) {
	err := exec(ctx, admin, "drop database if exists "+workingCopy+" with (force)", "create database "+workingCopy+" template "+template)
	if err != nil {
		return nil, err
	}

	cfg := admin.Config()
	cfg.ConnConfig.Database = workingCopy
	cfg.ConnConfig.DialFunc = dialCounted
	cfg.MaxConns = 10
	pool, err := pgxpool.NewWithConfig(ctx, cfg)
	if err != nil {
		return nil, err
	}

	app, err := openApp(ctx, pool)
	if err != nil {
		pool.Close()
		return nil, err
	}

	return &database{
		pool:   pool,
		app:    app,
		size:   size,
		queue:  app.Queue.ForTenant(largeTenant),
		people: app.Users.ForTenant(largeTenant),
	}, nil
}

func openApp(ctx context.Context, pool *pgxpool.Pool) (*users.App, error) {
	if _, err := migrate.Up(ctx, pool, migrate.Options{Logger: logger}); err != nil {
		return nil, err
	}

	set, err := templates.New(templates.Config{FS: fstest.MapFS{
		"news/email.tmpl": {Data: []byte(`{{define "subject"}}Ben mentioned you{{end}}{{define "text"}}Can you take a look?{{end}}`)},
		"news/inbox.tmpl": {Data: []byte(`{{define "title"}}Ben mentioned you{{end}}{{define "body"}}Can you take a look?{{end}}`)},
	}})
	if err != nil {
		return nil, err
	}

	email := users.Via{Channel: notifyq.ChannelEmail, OfferDigestAt: "08:00", OfferQuietHours: true}
	cfg := notifyq.ClientConfig{Logger: logger}
	timing.SetMargins(&cfg, margins)

	return users.Open(ctx, pool, users.Setup{
		Config: users.Config{URL: "https://example.test/notifications", Templates: set},
		Client: cfg,
		Worker: notifyq.WorkerConfig{
			Providers:      map[notifyq.Channel]notifyq.ProviderConfig{notifyq.ChannelEmail: {Provider: notifyq.ProviderFunc(deliver)}},
			Publisher:      notifyq.PublisherFunc(func(context.Context, notifyq.Event) error { return nil }),
			Relay:          notifyq.RelayConfig{Topics: "*"},
			Retention:      retention,
			EventRetention: retention,
			AuditRetention: retention,
		},
		Categories: map[string]users.Declaration{
			category: {Title: "News", Via: []users.Via{{Channel: users.Inbox}, email}, Policy: &notifyq.Policy{}},
		},
	})
}

func deliver(_ context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	if strings.HasSuffix(d.User, "01") {
		return notifyq.Receipt{}, notifyq.Permanent(errors.New("550 message refused"))
	}
	return notifyq.Receipt{ProviderID: d.Key.String()}, nil
}

func newUser(id string) users.User {
	return users.User{ID: id, Addresses: map[notifyq.Channel]string{notifyq.ChannelEmail: id + "@example.test"}}
}

// newNotice returns a notice in a group of its own.
func newNotice(key string, to ...string) users.Notice {
	return users.Notice{Key: key, Group: key, Category: category, To: to}
}

func (d *database) fill(ctx context.Context) error {
	if err := d.seed(ctx); err != nil {
		return err
	}

	var g errgroup.Group
	for _, table := range historyTables {
		g.Go(func() error { return d.multiply(ctx, table) })
	}
	if err := g.Wait(); err != nil {
		return err
	}

	suppressions := func(yield func(notifyq.Suppression, error) bool) {
		for i := range d.size / 100 {
			if !yield(notifyq.Suppression{Channel: notifyq.ChannelEmail, Address: fmt.Sprint("gone", i, "@example.test")}, nil) {
				return
			}
		}
	}
	if _, err := d.queue.Suppressions().AddMany(ctx, suppressions, operation); err != nil {
		return err
	}

	// Vacuum marks a page as all-visible only if its commits have been flushed.
	if err := exec(ctx, d.pool, "checkpoint", "vacuum analyze"); err != nil {
		return err
	}

	var violation string
	if err := d.pool.QueryRow(ctx, "select coalesce(min(invariant), '') from notifyq.check_invariants()").Scan(&violation); err != nil {
		return err
	}
	if violation != "" {
		return fmt.Errorf("broken invariant: %s", violation)
	}
	return nil
}

// seed sends the latest notices.
func (d *database) seed(ctx context.Context) error {
	var reports []notifyq.Report
	for i := range seedSize {
		tenant, user := owner(i)
		people := d.app.Users.ForTenant(tenant)
		if err := people.Put(ctx, newUser(user)); err != nil {
			return err
		}

		notice := newNotice(fmt.Sprint("comment-", i), user)
		sent, err := people.Notify(ctx, notice)
		if err != nil {
			return err
		}

		switch i % 100 {
		case 1: // deliver refuses it
		case 2:
			if _, err := people.Retract(ctx, users.Retraction{Key: notice.Key}); err != nil {
				return err
			}
		default:
			reports = append(reports, newReport(sent.Jobs[0]))
		}
	}

	err := d.runWorker(ctx, func() (idle bool, err error) {
		err = d.pool.QueryRow(ctx, `
select not exists (select from notifyq.notification_queue)
   and not exists (select from notifyq.outbox_events where published_at is null)`).Scan(&idle)
		return idle, err
	})
	if err != nil {
		return err
	}
	return errorOf(d.app.Queue.RecordReports(ctx, reports))
}

// owner returns the addressee of the seed's i-th notice.
func owner(i int) (tenant, user string) {
	switch {
	case i%10 == 0:
		return largeTenant, largeUser
	case i%20 < 8:
		return largeTenant, fmt.Sprintf("user%03d", i)
	default:
		return fmt.Sprint("tenant", i%20), fmt.Sprintf("user%03d", i)
	}
}

func newReport(job uuid.UUID) notifyq.Report {
	return notifyq.Report{Provider: "bench", EventID: uuid.NewString(), Kind: notifyq.ReportDelivered, JobID: job}
}

// runWorker runs the application until done returns true. It asks once a second.
func (d *database) runWorker(ctx context.Context, done func() (bool, error)) error {
	g, ctx := errgroup.WithContext(ctx)
	ctx, stop := context.WithCancel(ctx)
	defer stop()

	g.Go(func() error { return d.app.Run(ctx) })
	g.Go(func() error {
		defer stop()
		return poll(ctx, time.Second, done)
	})
	return g.Wait()
}

var historyTables = []string{
	"notifications", "user_notices", "notification_outcomes", "notification_attempts", "outbox_events", "delivery_reports", "operations",
}

// copiedColumnsSQL lists the columns of the table $1, and their values in the copy c of the row t. A copy is c.ms milliseconds older,
// and so are its IDs, which start with a time.
const copiedColumnsSQL = `
select string_agg(quote_ident(column_name), ', '), string_agg(format(case
           when table_name = 'user_notices' and column_name = 'state' then '2'
           when column_name = 'read_at' then 't.created_at - c.ms * interval ''1 ms'''
           when data_type = 'timestamp with time zone' then 't.%1$I - c.ms * interval ''1 ms'''
           when data_type = 'uuid' and column_name not like '%ref' then
               'encode(substr(int8send((''x'' || encode(substr(uuid_send(t.%1$I), 1, 6), ''hex''))::bit(48)::bigint - c.ms), 3)
                       || substr(uuid_send(t.%1$I), 7), ''hex'')::uuid'
           when column_name in ('key', 'idempotency_key', 'group_name', 'provider_id') then 'c.n || ''-'' || t.%1$I'
           else 't.%1$I' end, column_name), ', ')
  from information_schema.columns
 where table_schema = 'notifyq' and table_name = $1 and is_identity = 'NO'`

// multiply inserts the copies of a table's rows, oldest first.
func (d *database) multiply(ctx context.Context, table string) error {
	var columns, values string
	if err := d.pool.QueryRow(ctx, copiedColumnsSQL, table).Scan(&columns, &values); err != nil {
		return err
	}

	insert := fmt.Sprintf(`
with seed as materialized (select * from notifyq.%[1]s order by 1)
insert into notifyq.%[1]s (%s)
select t.* from (select n, n * $2::bigint as ms from generate_series($1::integer - 1, 1, -1) n) c
 cross join lateral (select %s from seed t offset 0) t`, table, columns, values)

	copies := d.size / seedSize
	return errorOf(d.pool.Exec(ctx, insert, pgx.QueryExecModeSimpleProtocol, copies, historySpan.Milliseconds()/int64(copies)))
}

func exec(ctx context.Context, pool *pgxpool.Pool, statements ...string) error {
	for _, sql := range statements {
		if _, err := pool.Exec(ctx, sql); err != nil {
			return err
		}
	}
	return nil
}

func poll(ctx context.Context, every time.Duration, done func() (bool, error)) error {
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(every):
		}

		finished, err := done()
		if err != nil {
			return err
		}
		if finished {
			return nil
		}
	}
}

func errorOf[T any](_ T, err error) error { return err }

func errorOfPage[T any](_ T, _ string, err error) error { return err }
