//go:build linux

package main

import (
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/google/uuid"
	"golang.org/x/sync/errgroup"

	"github.com/notifyq/notifyq"
)

const forwardHelp = "forward requests from two sources to two databases instead, while they and all processes between them are killed.\n" +
	"The `transport` is nats, kafka or direct. Only -seed, -faults, -for and -settle apply"

// forwardSystem holds the components of a -forward run.
type forwardSystem struct {
	children
	cfg          config
	began        time.Time
	sources      []*forwardDatabase
	destinations []*forwardDatabase
	sockets      []int // reserve the brokers' ports
	brokerURL    string
	workers      errgroup.Group
	ledger       forwardLedger

	// readBroker enters a destination's waiting requests and dead letters into the ledger. It is nil without a broker.
	readBroker func(ctx context.Context, database string) error

	mu   sync.Mutex
	sent map[string]bool
}

// runForward performs a run and returns its report. An error means that the harness failed.
func runForward(ctx context.Context, cfg config) (r *report, err error) {
	s := &forwardSystem{
		cfg:     cfg,
		began:   time.Now(),
		sources: []*forwardDatabase{{name: "shop"}, {name: "billing"}},
		ledger:  forwardLedger{quota: 1 + int(cfg.For.Seconds()/3)}, // runs out even if the sources are mostly down
		sent:    map[string]bool{},
	}
	for _, name := range destinationNames() {
		s.destinations = append(s.destinations, &forwardDatabase{name: name})
	}
	defer func() { s.close(ctx.Err() == nil && (err != nil || len(r.Violations) > 0)) }()

	if err := s.assemble(ctx); err != nil {
		return nil, err
	}

	workerCtx, stopWorkers := context.WithCancel(ctx)
	defer func() {
		stopWorkers()
		err = errors.Join(err, s.workers.Wait())
	}()
	for _, d := range s.destinations {
		if err := s.startWorker(workerCtx, d); err != nil {
			return nil, err
		}
	}

	r = &report{}
	if err := s.work(ctx, r); err != nil {
		return nil, err
	}
	if err := s.drain(ctx, r); err != nil {
		return nil, err
	}

	s.ledger.check(r)
	s.stopChildren(r)
	return r, nil
}

func (s *forwardSystem) databases() []*forwardDatabase {
	return slices.Concat(s.sources, s.destinations)
}

func (s *forwardSystem) assemble(ctx context.Context) (err error) {
	transports := map[string]func(context.Context) error{"nats": s.startNATS, "kafka": s.startKafka, "direct": s.startDirect}
	startTransport, ok := transports[s.cfg.Transport]
	if !ok {
		return errors.New("-forward must be nats, kafka or direct")
	}

	s.folder, err = os.MkdirTemp("", "notifyq-faults-")
	if err != nil {
		return err
	}

	var starts errgroup.Group
	for _, d := range s.databases() {
		starts.Go(func() error { return d.start(ctx) })
	}
	if err := starts.Wait(); err != nil {
		return err
	}

	return startTransport(ctx)
}

// work injects faults while the sources write, and enters their requests into the ledger.
func (s *forwardSystem) work(ctx context.Context, r *report) error {
	traffic := &forwardTraffic{requests: map[uuid.UUID]forwardedRequest{}}
	var services []*writers
	for _, d := range s.sources {
		w, err := newWriters(d.pool, workload{draw: traffic.draw, maxPause: 600 * time.Millisecond})
		if err != nil {
			return err
		}
		services = append(services, w)
	}

	done := make(chan struct{})
	var writing sync.WaitGroup
	for i, w := range slices.Repeat(services, 2) {
		writing.Go(func() { w.run(ctx, done, rand.New(rand.NewPCG(s.cfg.Seed, uint64(i+1)))) })
	}

	err := s.killInTurn(ctx, r)
	close(done)
	writing.Wait()
	if err := errors.Join(err, traffic.err); err != nil {
		return err
	}

	for i, w := range services {
		if err := resolveCommits(ctx, s.sources[i].server.admin, w.ledger, r); err != nil {
			return err
		}
		s.ledger.requests = append(s.ledger.requests, traffic.of(w.ledger)...)
	}
	return nil
}

// killInTurn kills every database and process equally often, at random times.
func (s *forwardSystem) killInTurn(ctx context.Context, r *report) error {
	kills := map[kind]func(context.Context, time.Duration) error{}
	for _, d := range s.databases() {
		kills[kind(d.name+" killed")] = d.kill
	}
	for _, p := range s.processes {
		kills[kind(p.name+" killed")] = p.kill
	}

	plan := planInTurn(s.cfg, slices.Sorted(maps.Keys(kills)))
	inflict := func(ctx context.Context, f fault) error { return kills[f.Kind](ctx, f.For) }
	return inflictAll(ctx, plan, s.cfg.For, inflict, r)
}

// drain waits for the other tenants while the small backlogs are full. It then lifts those limits, and waits for the rest.
func (s *forwardSystem) drain(ctx context.Context, r *report) error {
	s.ledger.backlogFull = true
	if err := s.settle(ctx, "after the last fault", r); err != nil {
		return err
	}
	s.ledger.checkWorkload(r)

	s.ledger.backlogFull = false
	for _, d := range s.destinations {
		if err := d.setLimits(ctx, backlogClass, notifyq.TenantLimits{}); err != nil {
			return err
		}
	}
	return s.settle(ctx, "after the backlogs had room", r)
}

// settle waits until the ledger has no violation.
func (s *forwardSystem) settle(ctx context.Context, when string, r *report) error {
	began := time.Now()
	for {
		err := s.observe(ctx) // fails while the broker elects a leader
		var interim report
		s.ledger.check(&interim)
		if err == nil && len(interim.Violations) == 0 {
			r.worst("to settle "+when, time.Since(began))
			return nil
		}

		if ctx.Err() != nil {
			return ctx.Err()
		}
		if time.Since(began) > s.cfg.Settle {
			r.violate("drain", "%v %s, the ledger still had %q", s.cfg.Settle, when, slices.Sorted(maps.Keys(interim.Violations)))
			return err
		}
		pause(ctx, time.Second)
	}
}

func (s *forwardSystem) close(keepLogs bool) {
	s.closeChildren(s.cfg.Out, keepLogs)
	for _, d := range s.databases() {
		d.close()
	}
	for _, fd := range s.sockets {
		_ = syscall.Close(fd)
	}
}
