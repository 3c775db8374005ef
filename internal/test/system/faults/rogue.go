//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"runtime/pprof"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/faultproxy"
)

const rogueName = "rogue"

// rogue is an in-process library worker whose provider misbehaves in ways that an HTTP provider cannot.
type rogue struct {
	gateway *gateway
	link    *faultproxy.Proxy
	history *history
	journal *journal
	log     *slog.Logger
	retry   notifyq.RetryPolicy
	without notifyq.Channel // a channel that it leaves to the binaries

	mu       sync.Mutex
	stop     context.CancelFunc
	client   *notifyq.Client // uses the worker's pool
	ended    chan error
	deaf     sync.WaitGroup // calls that ignore their context
	problems []string
}

func (r *rogue) start(ctx context.Context) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.begin(ctx)
}

func (r *rogue) begin(ctx context.Context) error {
	r.history.started(rogueName)
	pool, err := pgxpool.New(context.WithoutCancel(ctx), urlAt(r.link.Addr()))
	if err != nil {
		return err
	}

	client, err := notifyq.NewClient(pool, notifyq.ClientConfig{Logger: r.log})
	if err != nil {
		pool.Close()
		return err
	}

	provider := notifyq.ProviderConfig{Provider: r, Timeout: providerTimeout}
	providers := map[notifyq.Channel]notifyq.ProviderConfig{"EMAIL": provider, "SMS": provider, "PUSH": provider}
	delete(providers, r.without)

	worker, err := notifyq.NewWorker(pool, notifyq.WorkerConfig{
		ID:               rogueName,
		Client:           client,
		Providers:        providers,
		RecordEvents:     true,
		RateLimits:       []notifyq.RateLimit{{Max: limitMax, Window: limitWindow}},
		Concurrency:      10,
		BatchSize:        50,
		Lease:            lease,
		PollInterval:     pollInterval,
		RecoveryInterval: recoveryInterval,
		ShutdownTimeout:  shutdownTimeout,
		Logger:           r.log,
		Retry:            r.retry,
	})
	if err != nil {
		pool.Close()
		return err
	}

	running, stop := context.WithCancel(context.WithoutCancel(ctx))
	ended := make(chan error, 1)
	r.stop = stop
	r.ended = ended
	r.client = client

	go pprof.Do(running, pprof.Labels(goroutineLabel, r.link.Addr()), func(running context.Context) {
		err := worker.Run(running)
		pool.Close()
		ended <- err
	})
	return nil
}

func (r *rogue) currentClient() *notifyq.Client {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.client
}

// schedule calls Client.Schedule on the current or most recent worker's client.
func (r *rogue) schedule(ctx context.Context, n notifyq.Notification) (notifyq.Scheduled, error) {
	client := r.currentClient()
	if client == nil {
		return notifyq.Scheduled{}, errors.New("the library worker has not started")
	}
	return client.Schedule(ctx, n)
}

// restart drains the worker and starts a new one after a delay.
func (r *rogue) restart(ctx context.Context, after time.Duration) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.end()
	pause(ctx, after)
	return r.begin(ctx)
}

// quit stops the worker for the last time and checks for leaked goroutines.
func (r *rogue) quit() {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.stop == nil {
		return
	}

	r.end()
	r.deaf.Wait()

	if left := r.goroutines(); left != "" {
		r.problems = append(r.problems, "the library worker leaked goroutines:\n"+left)
	}
}

// goroutineLabel is the pprof label on every goroutine that a library worker starts. Its value is the address
// of the worker's proxy.
const goroutineLabel = "rogue"

// goroutines returns the stacks of the worker's remaining goroutines, after giving them time to exit.
func (r *rogue) goroutines() (left string) {
	for deadline := time.Now().Add(stopPatience); time.Now().Before(deadline); time.Sleep(20 * time.Millisecond) {
		var profile strings.Builder
		_ = pprof.Lookup("goroutine").WriteTo(&profile, 1)
		left = ""
		for group := range strings.SplitSeq(profile.String(), "\n\n") {
			if strings.Contains(group, fmt.Sprintf("%q:%q", goroutineLabel, r.link.Addr())) {
				left += group + "\n"
			}
		}

		if left == "" {
			return ""
		}
	}

	return left
}

func (r *rogue) end() {
	r.stop()
	select {
	case err := <-r.ended:
		switch {
		case errors.Is(err, notifyq.ErrDrainTimeout):
			r.history.forget(rogueName)
		case err != nil:
			r.problems = append(r.problems, fmt.Sprintf("the library worker returned %v", err))
		}
	case <-time.After(stopPatience):
		r.problems = append(r.problems, "the library worker did not stop")
	}

	r.stop = nil
}

// Deliver implements notifyq.Provider, and sometimes misbehaves.
func (r *rogue) Deliver(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	if !r.gateway.door.isOpen() {
		return notifyq.Receipt{}, notifyq.Unavailable(errors.New("no connection"))
	}

	o := order{DeliveryKey: d.Key, Attempt: d.Attempt, Recipient: d.Recipient, Channel: d.Channel, Payload: d.Payload}
	at, t := r.gateway.arrive(rogueName, o)
	pause(ctx, r.gateway.takes)

	draw := r.gateway.temper.draw(^o.subject().wish, at.n)
	if t.mood == accepting && draw%200 == 0 && !r.gateway.temper.isEven() {
		return r.misbehave(ctx, at, draw/200%6)
	}

	switch t.mood {
	case turnedAway:
		r.gateway.end(at, t.ending())
		return notifyq.Receipt{}, t.err()
	case failing:
		r.gateway.end(at, failedOnce)
		return notifyq.Receipt{}, errors.New("try again" + o.quote())
	case refusing:
		r.gateway.end(at, refusedOnce)
		return notifyq.Receipt{}, notifyq.Permanent(errors.New("no" + o.quote()))
	case hanging, breaking:
		<-ctx.Done()
		return notifyq.Receipt{}, ctx.Err()
	case losing, late:
		r.gateway.end(at, unheard)
		return notifyq.Receipt{}, notifyq.Ambiguous(errors.New("no response"))
	default:
		r.gateway.end(at, accepted)
		return notifyq.Receipt{ProviderID: "g-" + d.Key.String()}, nil
	}
}

// misbehave violates the provider contract in the way that how selects.
func (r *rogue) misbehave(ctx context.Context, at place, how uint64) (notifyq.Receipt, error) {
	switch how {
	case 0:
		panic("before anything was sent")
	case 1:
		r.gateway.end(at, unheard)
		panic("after it was accepted")
	case 2:
		runtime.Goexit()
	case 3: // ignores its context
		r.deaf.Add(1)
		defer r.deaf.Done()
		time.Sleep(2 * providerTimeout)
		<-ctx.Done() // after a stall, the sleep can end first, and a nil error would mean success
		return notifyq.Receipt{}, ctx.Err()
	case 4:
		r.gateway.end(at, failedOnce)
		return notifyq.Receipt{}, errors.New("\x00\xff" + strings.Repeat("garbage \x00", 100_000))
	}

	r.gateway.end(at, accepted)
	return notifyq.Receipt{ProviderID: "\x00\xff" + strings.Repeat("id", 100_000)}, nil
}
