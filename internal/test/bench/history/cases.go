package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"runtime"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/migrate"
	"github.com/notifyq/notifyq/notifyqtest"
	"github.com/notifyq/notifyq/templates"
	"github.com/notifyq/notifyq/users"
)

// A trial is a new database for one case.
type trial struct {
	*database
	admin *pgxpool.Pool
}

// printCases prints the costs that depend on something other than the history.
func printCases(ctx context.Context, admin *pgxpool.Pool) error {
	fmt.Printf("%-60s %10s %6s %10s\n", "case", "pages", "trips", "server ms")

	all := []func(trial, context.Context) error{trial.staleStatistics, trial.pausedTenant, trial.erasure, trial.oneClick, trial.newSchema}
	for _, run := range all {
		d, err := open(ctx, admin, "template0", 0)
		if err != nil {
			return err
		}

		err = run(trial{database: d, admin: admin}, ctx)
		d.pool.Close()
		if err != nil {
			return err
		}
	}
	return printTemplateMemory()
}

func (t trial) print(ctx context.Context, c call) error {
	r, err := measure(ctx, t.admin, c)
	if err != nil {
		return fmt.Errorf("%s: %w", c.name, err)
	}

	r.print()
	return nil
}

func (r result) print() {
	fmt.Printf("%-60s %10d %6d %10.1f\n", r.name, r.pages, r.trips, r.serverMS)
}

// scaled returns n, or a hundredth of it in a smoke test.
func scaled(n int) int {
	if *quick {
		return n / 100
	}
	return n
}

// staleStatistics starts a campaign after the queue was analyzed while empty.
func (t trial) staleStatistics(ctx context.Context) error {
	if err := t.scheduleAll(ctx, t.newEmails(1000, "")); err != nil {
		return err
	}
	if err := exec(ctx, t.pool, "delete from notifyq.notification_queue", "analyze"); err != nil {
		return err
	}

	campaign := t.newEmails(scaled(100_000), "")
	if err := t.scheduleAll(ctx, campaign); err != nil {
		return err
	}

	repeat := func() error { return t.scheduleAll(ctx, campaign[:100]) }
	if err := t.print(ctx, row("repeat 100 of 100,000 jobs, queue analyzed while empty", repeat)); err != nil {
		return err
	}
	if err := exec(ctx, t.pool, "analyze"); err != nil {
		return err
	}
	return t.print(ctx, row("repeat 100 of 100,000 jobs, queue analyzed", repeat))
}

// pausedTenant has 60 due jobs. Each of the other tenants has a job for tomorrow.
func (t trial) pausedTenant(ctx context.Context) error {
	if err := t.scheduleAll(ctx, append(t.jobsForTomorrow(scaled(5000)), t.newEmails(60, "paused")...)); err != nil {
		return err
	}
	if err := t.app.Queue.Limits().Set(ctx, "paused", notifyq.TenantLimits{Paused: true}, operation); err != nil {
		return err
	}
	if err := exec(ctx, t.pool, "checkpoint", "vacuum analyze"); err != nil {
		return err
	}

	period := time.Duration(scaled(30_000)) * time.Millisecond
	r, err := t.measureWorkers(ctx, t.admin, "a worker's 30 idle seconds, one of 5,000 tenants paused", 1, period)
	if err != nil {
		return err
	}

	r.print()
	return nil
}

// erasure erases a new user beside the requests for other users of her tenant.
func (t trial) erasure(ctx context.Context) error {
	const requestsSQL = `
select notifyq.notify_json(jsonb_build_object('tenant', $1::text, 'category', $2::text, 'idempotencyKey', id, 'to', jsonb_build_array(id)))
  from generate_series($3::integer + 1, $4::integer) i, concat('user', i) id`

	addUser := func() error { return t.addUser(ctx) }
	erase := func() error { return errorOf(t.people.Erase(ctx, t.key(), operation)) }

	stored := 0
	for _, requests := range []int{scaled(1000), scaled(10_000)} {
		if _, err := t.pool.Exec(ctx, requestsSQL, largeTenant, category, stored, requests); err != nil {
			return err
		}
		if err := exec(ctx, t.pool, "checkpoint", "vacuum analyze"); err != nil {
			return err
		}

		stored = requests
		if err := t.print(ctx, rowAfter(addUser, fmt.Sprintf("erase a user beside %d waiting requests", requests), erase)); err != nil {
			return err
		}
	}
	return nil
}

// oneClick has another user unsubscribe in each run.
func (t trial) oneClick(ctx context.Context) error {
	if err := t.app.Queue.Policies().Set(ctx, category, notifyq.Policy{Unsubscribe: true}, operation); err != nil {
		return err
	}

	var mails notifyqtest.Provider
	cfg := notifyq.WorkerConfig{Logger: logger, Providers: map[notifyq.Channel]notifyq.ProviderConfig{notifyq.ChannelEmail: {Provider: &mails}}}
	t.app.Users.Attach(&cfg)

	for range runs {
		if err := t.addUser(ctx); err != nil {
			return err
		}
	}
	if err := notifyqtest.RunDue(ctx, t.pool, cfg); err != nil {
		return err
	}

	sent := mails.Deliveries()
	handler := http.StripPrefix("/notifications", t.app.Users.Handler())
	click := func() error {
		body := strings.NewReader("List-Unsubscribe=One-Click")
		request := httptest.NewRequestWithContext(ctx, http.MethodPost, sent[0].UnsubscribeURL, body)
		sent = sent[1:]
		return serve(handler, request)
	}
	if err := t.print(ctx, row("one-click unsubscribe", click)); err != nil {
		return err
	}
	return t.print(ctx, row("read the inbox", func() error { return errorOf(t.people.Inbox(ctx, t.key(), users.InboxParams{})) }))
}

// newSchema compares NewSchema with the migrations.
//
//nolint:contextcheck // NewSchema takes its context from the test
func (t trial) newSchema(ctx context.Context) error {
	runMigrations := func() error {
		return errorOf(migrate.Up(ctx, t.pool, migrate.Options{Schema: "s" + strings.ToLower(rand.Text()), Logger: logger}))
	}
	if err := t.print(ctx, row("migrate.Up on a new schema", runMigrations)); err != nil {
		return err
	}

	return t.print(ctx, row("notifyqtest.NewSchema", func() error {
		notifyqtest.NewSchema(fakeTest{}, t.pool)
		return nil
	}))
}

// fakeTest has the methods that NewSchema calls. It skips the cleanup, because the whole database is dropped.
type fakeTest struct{ testing.TB }

func (fakeTest) Helper()                           {}
func (fakeTest) Cleanup(func())                    {}
func (fakeTest) Context() context.Context          { return context.Background() }
func (fakeTest) Fatalf(format string, args ...any) { log.Panicf(format, args...) }

// printTemplateMemory loads copies of the starter's mention email, with the starter's layout.
func printTemplateMemory() error {
	const starter = repository + "/internal/starter/templates/"
	layout, err := os.ReadFile(starter + "layout.tmpl")
	if err != nil {
		return err
	}

	email, err := os.ReadFile(starter + "mention/email.tmpl")
	if err != nil {
		return err
	}

	const copies = 200
	files := fstest.MapFS{"layout.tmpl": {Data: layout}}
	for i := range copies {
		files[fmt.Sprintf("t%d/email.tmpl", i)] = &fstest.MapFile{Data: email}
	}

	before := liveHeapBytes()
	set, err := templates.New(templates.Config{FS: files})
	if err != nil {
		return err
	}
	defer runtime.KeepAlive(set)

	fmt.Printf("%-60s %10d\n", "bytes of live heap for each email template", (liveHeapBytes()-before)/copies)
	return nil
}

func liveHeapBytes() int {
	runtime.GC()
	runtime.GC() // the first leaves the contents of each sync.Pool
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return int(stats.HeapAlloc)
}
