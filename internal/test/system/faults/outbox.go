//go:build linux

package main

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/notifyq/notifyq/migrate"
)

const outboxHelp = "publish ordered and plain events to NATS instead, while relays, the broker and the database are killed.\n" +
	"Only -seed, -faults, -for and -settle apply"

// The faults of -outbox.
const (
	relayKilled    kind = "relay killed"
	relayFrozen    kind = "relay frozen"
	brokerKilled   kind = "broker killed"
	databaseKilled kind = "database killed"
)

// commandOutbox runs -outbox or -forward. mode is that flag.
func commandOutbox(ctx context.Context, cfg config, flags *flag.FlagSet, mode *flag.Flag) error {
	valid := flags.NArg() == 0 && cfg.Faults >= 0 && cfg.For > 0
	flags.Visit(func(f *flag.Flag) {
		valid = valid && slices.Contains([]string{mode.Name, "seed", "faults", "for", "settle"}, f.Name)
	})
	if !valid {
		return fmt.Errorf("invalid arguments for -%s; see -help", mode.Name)
	}

	perform := runOutbox
	if cfg.Transport != "" {
		perform = runForward
	}

	arguments := fmt.Sprintf("-%s=%s -seed %d -faults %d -for %v", mode.Name, mode.Value, cfg.Seed, cfg.Faults, cfg.For)
	fmt.Fprintln(cfg.Out, "running", arguments)
	r, err := perform(ctx, cfg)
	if err != nil {
		return fmt.Errorf("seed %d: %w", cfg.Seed, err)
	}

	fmt.Fprint(cfg.Out, r)
	if len(r.Violations) > 0 {
		return fmt.Errorf("%w; to repeat this plan, use %s", errViolated, arguments)
	}

	fmt.Fprintln(cfg.Out, "passed:", arguments)
	return nil
}

// outboxSystem holds the components of an -outbox run.
type outboxSystem struct {
	children  // the broker, and then the relays
	cfg       config
	server    *server
	pool      *pgxpool.Pool // the writers'
	brokerURL string
}

// runOutbox performs a run and returns its report. An error means that the harness failed.
func runOutbox(ctx context.Context, cfg config) (r *report, err error) {
	s := &outboxSystem{cfg: cfg}
	defer func() { s.close(ctx.Err() == nil && (err != nil || len(r.Violations) > 0)) }()

	fd, brokerPort, err := reservePort()
	if err != nil {
		return nil, err
	}
	defer syscall.Close(fd)

	if err := s.assemble(ctx, brokerPort); err != nil {
		return nil, err
	}

	r = &report{}
	written, err := s.work(ctx, r)
	if err != nil {
		return nil, err
	}

	if err := s.settle(ctx, r); err != nil {
		return nil, err
	}
	if err := resolveCommits(ctx, s.server.admin, written, r); err != nil {
		return nil, err
	}

	arrivals, err := readStream(ctx, s.brokerURL)
	if err != nil {
		return nil, err
	}
	checkArrivals(written, arrivals, r)

	s.stopChildren(r)
	return r, nil
}

func (s *outboxSystem) assemble(ctx context.Context, brokerPort int) (err error) {
	s.folder, err = os.MkdirTemp("", "notifyq-faults-")
	if err != nil {
		return err
	}

	s.server, err = startServer(ctx)
	if err != nil {
		return err
	}

	databaseURL := urlAt(s.server.address())
	s.pool, err = pgxpool.New(ctx, fmt.Sprintf("%s&pool_max_conns=%d", databaseURL, outboxWriters))
	if err != nil {
		return err
	}

	if _, err := migrate.Up(ctx, s.pool, migrate.Options{}); err != nil {
		return err
	}
	if _, err := s.pool.Exec(ctx, createCommitsSQL); err != nil {
		return err
	}

	s.brokerURL = fmt.Sprintf("nats://127.0.0.1:%d", brokerPort)
	err = s.startChild(ctx, "broker", childVariable+"=broker", fmt.Sprint("PORT=", brokerPort), "STORE="+filepath.Join(s.folder, "store"))
	if err != nil {
		return err
	}
	if err := createStream(ctx, s.brokerURL); err != nil {
		return err
	}

	// With a filter, the last relay claims by topic, and must hand keys over to the others.
	for i, topics := range []string{"", "", orderTopic} {
		environ := []string{childVariable + "=relay", "DATABASE_URL=" + databaseURL, "BROKER_URL=" + s.brokerURL, "TOPICS=" + topics}
		environ = append(environ, "STREAM="+streamName)
		if err := s.startChild(ctx, fmt.Sprintf("relay-%d", i+1), environ...); err != nil {
			return err
		}
	}
	return nil
}

// work injects faults while the writers run, and returns their ledger.
func (s *outboxSystem) work(ctx context.Context, r *report) ([]*transaction, error) {
	w, err := newWriters(s.pool, workload{draw: drawEvents, maxPause: 60 * time.Millisecond, withSQL: true})
	if err != nil {
		return nil, err
	}

	done := make(chan struct{})
	var writing sync.WaitGroup
	for i := range outboxWriters {
		writing.Go(func() { w.run(ctx, done, rand.New(rand.NewPCG(s.cfg.Seed, uint64(i+1)))) })
	}

	kinds := []kind{relayKilled, brokerKilled, databaseKilled, relayFrozen, relayKilled, relayKilled}
	err = inflictAll(ctx, planInTurn(s.cfg, kinds), s.cfg.For, s.inflict, r)
	close(done)
	writing.Wait()
	return w.ledger, err
}

// inflictAll injects each fault at its time. It returns once all are undone and the period is over.
func inflictAll(ctx context.Context, plan []fault, period time.Duration, inflict func(context.Context, fault) error, r *report) error {
	faults, faultCtx := errgroup.WithContext(ctx)
	for _, f := range plan {
		r.count("faults", string(f.Kind), 1)
		faults.Go(func() error {
			pause(faultCtx, f.At)
			if faultCtx.Err() != nil {
				return faultCtx.Err()
			}
			return inflict(faultCtx, f)
		})
	}

	pause(faultCtx, period)
	return faults.Wait()
}

// planInTurn takes the kinds in turn, so that a short run has them all. Their times are random, and they may overlap.
func planInTurn(cfg config, kinds []kind) []fault {
	random := rand.New(rand.NewPCG(cfg.Seed, 0))

	plan := make([]fault, cfg.Faults)
	for i := range plan {
		plan[i] = fault{
			Kind: kinds[i%len(kinds)],
			At:   time.Duration(random.Int64N(int64(cfg.For))),
			For:  time.Duration(random.Int64N(int64(2 * time.Second))),
			Who:  random.IntN(1000),
		}
	}
	return plan
}

func (s *outboxSystem) inflict(ctx context.Context, f fault) error {
	broker := s.processes[0]
	relays := s.processes[1:]
	relay := relays[f.Who%len(relays)]

	switch f.Kind {
	case relayKilled:
		return relay.kill(ctx, f.For)
	case relayFrozen:
		relay.freeze(ctx, lease+f.For)
		return nil
	case brokerKilled:
		return broker.kill(ctx, f.For)
	case databaseKilled:
		s.server.mu.Lock()
		defer s.server.mu.Unlock()
		return s.server.kill(ctx, f.For)
	default:
		return errUnknown
	}
}

// settle waits until every event is published.
func (s *outboxSystem) settle(ctx context.Context, r *report) error {
	began := time.Now()
	for {
		var left int
		if err := s.server.admin.QueryRow(ctx, `select count(*) from notifyq.outbox_events where published_at is null`).Scan(&left); err != nil {
			return err
		}

		if left == 0 {
			r.worst("to publish the rest after the last fault", time.Since(began))
			return nil
		}
		if time.Since(began) > s.cfg.Settle {
			r.violate("drain", "%d events are unpublished after %v", left, s.cfg.Settle)
			return nil
		}
		pause(ctx, 250*time.Millisecond)
	}
}

func (s *outboxSystem) close(keepLogs bool) {
	s.closeChildren(s.cfg.Out, keepLogs)
	if s.pool != nil {
		s.pool.Close()
	}
	if s.server != nil {
		s.server.close()
	}
}
