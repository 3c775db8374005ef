package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	osexec "os/exec"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/timing"
)

// Two workers with the default intervals wait for a minute. Each tenant has a job for tomorrow, under a default backlog limit. One
// job is due on a paused channel. A thousand jobs wait for a recipient's limit, and a thousand for a category's.
const idleName = "idle with 10,000 tenants, limits and future jobs"

// printIdle prints the pages of the idle workers, and those of the build at -beside.
func printIdle(ctx context.Context, admin *pgxpool.Pool) error {
	pages, err := measureIdle(ctx, admin)
	if err != nil {
		return fmt.Errorf("%s: %w", idleName, err)
	}
	if *beside == "" {
		fmt.Printf("%-52s %10d\n", idleName, pages)
		return nil
	}

	other := osexec.CommandContext(ctx, *beside, "-idle", fmt.Sprint("-quick=", *quick), fmt.Sprint("-v=", *verbose))
	other.Stderr = os.Stderr
	output, err := other.Output()
	if err != nil {
		return err
	}

	var otherPages int64
	if _, err := fmt.Sscan(strings.TrimPrefix(string(output), idleName), &otherPages); err != nil {
		return err
	}

	fmt.Printf("%-52s %10s %10s %7s\n", "pages", "other", "this", "ratio")
	fmt.Printf("%-52s %10d %10d %7.2f\n", idleName, otherPages, pages, float64(pages)/float64(otherPages))
	return nil
}

func measureIdle(ctx context.Context, admin *pgxpool.Pool) (int64, error) {
	d, err := open(ctx, admin, "template0", 0)
	if err != nil {
		return 0, err
	}
	defer d.pool.Close()

	tenants := 10_000
	period := time.Minute
	if *quick {
		tenants = 100
		period = time.Second
	}
	if err := d.scheduleWaitingJobs(ctx, tenants); err != nil {
		return 0, err
	}

	// The first workers defer the jobs that are over a limit.
	if err := d.withWorkers(ctx, 2, func() error { return d.awaitDeferrals(ctx) }); err != nil {
		return 0, err
	}
	if err := exec(ctx, d.pool, "checkpoint", "vacuum analyze"); err != nil {
		return 0, err
	}

	r, err := d.measureWorkers(ctx, admin, idleName, 2, period)
	return r.pages, err
}

// measureWorkers measures one period, which begins once the workers have settled.
func (d *database) measureWorkers(ctx context.Context, admin *pgxpool.Pool, name string, workers int, period time.Duration) (r result, err error) {
	wait := func(d time.Duration) func() error {
		return func() error { return poll(ctx, d, afterSeconds(1)) }
	}

	err = d.withWorkers(ctx, workers, func() (err error) {
		r, err = measureOnce(ctx, admin, rowAfter(wait(period/10), name, wait(period)))
		return err
	})
	if err != nil {
		return result{}, err
	}

	r.logCostliest()
	return r, nil
}

func (d *database) scheduleWaitingJobs(ctx context.Context, tenants int) error {
	q := d.app.Queue
	capped := notifyq.Policy{Limits: []notifyq.CategoryLimit{{Max: 1, Window: time.Hour}}}
	err := errors.Join(
		errorOf(q.Limits().UpdateDefaults(ctx, func(l *notifyq.TenantLimits) { l.Backlog = 1000 }, operation)),
		q.Policies().Set(ctx, "capped", capped, operation),
		q.PauseChannel(ctx, notifyq.ChannelPush, operation),
	)
	if err != nil {
		return err
	}

	jobs := append(d.jobsForTomorrow(tenants), d.newJob(notifyq.ChannelPush, "paused"))
	for i := range tenants / 10 {
		waitlisted := d.newJob(notifyq.ChannelEmail, fmt.Sprint("user", i%10, "@example.test"))
		waitlisted.Category = "capped"
		jobs = append(jobs, waitlisted, d.newJob(notifyq.ChannelSMS, fmt.Sprintf("+1202555%04d", i%100)))
	}
	return d.scheduleAll(ctx, jobs)
}

func (d *database) newJob(channel notifyq.Channel, recipient string) notifyq.Notification {
	return notifyq.Notification{IdempotencyKey: d.newKey(), Channel: channel, Recipient: recipient, Payload: json.RawMessage(`{}`)}
}

// jobsForTomorrow returns one job for each tenant.
func (d *database) jobsForTomorrow(tenants int) []notifyq.Notification {
	jobs := d.newEmails(tenants, "")
	for i := range jobs {
		jobs[i].Tenant = fmt.Sprint("tenant", i)
		jobs[i].Delay = 24 * time.Hour
	}
	return jobs
}

func (d *database) newEmails(n int, tenant string) []notifyq.Notification {
	jobs := make([]notifyq.Notification, n)
	for i := range jobs {
		jobs[i] = d.newJob(notifyq.ChannelEmail, "ann@example.test")
		jobs[i].Tenant = tenant
	}
	return jobs
}

func (d *database) scheduleAll(ctx context.Context, jobs []notifyq.Notification) error {
	for batch := range slices.Chunk(jobs, 1000) {
		if _, err := d.app.Queue.ScheduleMany(ctx, batch); err != nil {
			return err
		}
	}
	return nil
}

// awaitDeferrals returns when only the paused channel has a due job.
func (d *database) awaitDeferrals(ctx context.Context) error {
	const dueSQL = `select count(*) = 1 from notifyq.notification_queue where next_attempt_at < now() + interval '5 minutes'`
	return poll(ctx, time.Second, func() (done bool, err error) {
		err = d.pool.QueryRow(ctx, dueSQL).Scan(&done)
		return done, err
	})
}

func (d *database) withWorkers(ctx context.Context, workers int, do func() error) error {
	provider := notifyq.ProviderConfig{Provider: notifyq.ProviderFunc(deliver)}
	cfg := notifyq.WorkerConfig{
		Logger: logger,
		Providers: map[notifyq.Channel]notifyq.ProviderConfig{
			notifyq.ChannelEmail: provider,
			notifyq.ChannelSMS:   provider,
			notifyq.ChannelPush:  provider,
		},
		RateLimits: []notifyq.RateLimit{{Channel: notifyq.ChannelSMS, Max: 1, Window: time.Hour}},
	}
	timing.SetMargins(&cfg, margins)

	ctx, stop := context.WithCancel(ctx)
	defer stop()

	var g errgroup.Group
	for range workers {
		worker, err := notifyq.NewWorker(d.pool, cfg)
		if err != nil {
			return err
		}
		g.Go(func() error { return worker.Run(ctx) })
	}

	err := do()
	stop()
	return errors.Join(err, g.Wait())
}
