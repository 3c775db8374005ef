package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/riverqueue/river"

	"github.com/notifyq/notifyq"
)

// replicaArg, as the only argument, makes this program a replica: it reads a role and then requests from its standard input, and
// writes reports to its standard output.
const replicaArg = "replica"

type role struct {
	Task    task
	Channel notifyq.Channel // that its worker serves; empty: the replica only schedules
}

// request asks a replica for its usage, for the burst, or else to schedule a job.
type request struct {
	Usage bool
	Burst bool
	Job   int
}

type reportKind int

const (
	reportReady reportKind = iota
	reportCommit
	reportCall
	reportUsage
)

type report struct {
	Kind   reportKind
	Job    int           `json:",omitempty"`
	At     time.Time     `json:",omitzero"`
	Claims int64         `json:",omitempty"`
	CPU    time.Duration `json:",omitempty"`
}

// replica is one process of an application. It is also its worker's provider and its pool's tracer.
type replica struct {
	role
	pool    *pgxpool.Pool
	queue   *queue // nil with River
	enqueue func(ctx context.Context, tx pgx.Tx, i int) error
	fail    context.CancelCauseFunc
	claims  atomic.Int64
	output  sync.Mutex
}

// beReplica is the replica's entry point. It runs until it is killed, its input ends or something fails.
func beReplica(ctx context.Context) error {
	slog.SetLogLoggerLevel(slog.LevelError)
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)

	r := &replica{fail: fail}
	input := json.NewDecoder(os.Stdin)
	if err := input.Decode(&r.role); err != nil {
		return err
	}

	r.Task.tracer = r
	start := r.startNotifyq
	if r.Task.Do == riverReplicas {
		start = r.startRiver
	}
	if err := start(ctx); err != nil {
		return err
	}
	if r.Channel == "" {
		r.report(report{Kind: reportReady})
	}

	go func() { fail(r.serve(ctx, input)) }()
	<-ctx.Done()
	return context.Cause(ctx)
}

func (r *replica) startNotifyq(ctx context.Context) error {
	t := r.Task
	pool, err := openPool(ctx, t)
	if err != nil {
		return err
	}

	client, err := notifyq.NewClient(pool, notifyq.ClientConfig{})
	if err != nil {
		return err
	}

	r.pool = pool
	r.queue = &queue{pool, client}
	r.enqueue = r.enqueueNotifyq
	if r.Channel == "" {
		return nil
	}
	if t.Relays {
		return r.startRelay(ctx)
	}

	provider := notifyq.ProviderConfig{Provider: r, RatePerSecond: t.SendRate}
	if route := accountRoute(t, r); route != nil {
		provider = notifyq.ProviderConfig{Route: route}
	}

	cfg := notifyq.WorkerConfig{Providers: map[notifyq.Channel]notifyq.ProviderConfig{r.Channel: provider}}
	if !t.Apart {
		cfg.Client = client
	}

	w, err := notifyq.NewWorker(pool, cfg)
	if err != nil {
		return err
	}

	go func() { r.fail(w.Run(ctx)) }()
	return nil
}

func (r *replica) startRelay(ctx context.Context) error {
	publish := func(_ context.Context, e notifyq.Event) error {
		r.called(e.Key)
		return nil
	}

	relay, err := notifyq.NewRelay(r.pool, notifyq.RelayConfig{Publisher: notifyq.PublisherFunc(publish), Topics: "*"})
	if err != nil {
		return err
	}

	go func() { r.fail(relay.Run(ctx)) }()
	return nil
}

func (r *replica) startRiver(ctx context.Context) error {
	pool, client, err := openRiver(ctx, r.Task, &messenger{on: func(job *river.Job[message]) { r.called(job.Args.Recipient) }})
	if err != nil {
		return err
	}

	r.pool = pool
	r.enqueue = riverEnqueuer(client, r.Task)
	if r.Channel == "" {
		return nil
	}
	return client.Start(ctx)
}

func (r *replica) enqueueNotifyq(ctx context.Context, tx pgx.Tx, i int) error {
	n := notification(r.Task, i)
	if r.Task.Relays {
		_, err := r.queue.client.PublishTx(ctx, tx, notifyq.Event{Topic: "orders", Key: n.Recipient, Body: n.Payload})
		return err
	}

	if r.Task.isQuiet(i) {
		n.Channel = quietChannel
	}

	_, err := r.queue.client.ScheduleTx(ctx, tx, n)
	return err
}

// serve handles requests concurrently, so that a slow commit does not shift later jobs.
func (r *replica) serve(ctx context.Context, input *json.Decoder) error {
	for {
		var req request
		if err := input.Decode(&req); err != nil {
			return fmt.Errorf("read request: %w", err)
		}

		go func() {
			if err := r.handle(ctx, req); err != nil {
				r.fail(err)
			}
		}()
	}
}

func (r *replica) handle(ctx context.Context, req request) error {
	if req.Usage {
		r.report(report{Kind: reportUsage, Claims: r.claims.Load(), CPU: cpuTime()})
		return nil
	}
	if req.Burst {
		return r.queue.fill(ctx, r.Task)
	}

	var committing time.Time
	err := pgx.BeginFunc(ctx, r.pool, func(tx pgx.Tx) error {
		err := r.enqueue(ctx, tx, req.Job)
		committing = time.Now()
		return err
	})
	if err != nil {
		return err
	}

	r.report(report{Kind: reportCommit, Job: req.Job, At: committing})
	return nil
}

func (r *replica) report(rep report) {
	r.output.Lock()
	defer r.output.Unlock()

	if err := json.NewEncoder(os.Stdout).Encode(rep); err != nil {
		r.fail(err)
	}
}

func (r *replica) called(recipient string) {
	r.report(report{Kind: reportCall, Job: userNumber(recipient), At: time.Now()})
}

func (r *replica) Deliver(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	r.called(d.Recipient)
	return notifyq.Receipt{}, pause(ctx, r.Task.CallTime)
}

// countClaim recognizes a claim by the column that it assigns. A worker is ready after its first claim, so the measurement
// fails if claims are no longer recognized.
func (r *replica) countClaim(sql string) {
	assignment := "attempt_count = q.attempt_count + 1"
	switch {
	case r.Task.Do == riverReplicas:
		assignment = "attempt = river_job.attempt + 1"
	case r.Task.Relays:
		assignment = "set claim_token = $"
	}

	if strings.Contains(sql, assignment) && r.claims.Add(1) == 1 {
		r.report(report{Kind: reportReady})
	}
}

func (r *replica) TraceQueryStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceQueryStartData) context.Context {
	r.countClaim(data.SQL)
	return ctx
}

func (r *replica) TraceBatchQuery(_ context.Context, _ *pgx.Conn, data pgx.TraceBatchQueryData) {
	r.countClaim(data.SQL)
}

func (*replica) TraceBatchStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceBatchStartData) context.Context {
	return ctx
}

func (*replica) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}
func (*replica) TraceBatchEnd(context.Context, *pgx.Conn, pgx.TraceBatchEndData) {}
