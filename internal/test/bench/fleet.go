package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"sync"
	"time"

	"github.com/notifyq/notifyq"
)

// fleet controls a task's replicas and collects their reports.
type fleet struct {
	task     task
	meter    *meter
	random   *rand.Rand
	fail     context.CancelCauseFunc
	requests []*json.Encoder // for each worker, and then for the producer if there is one
	replies  chan report
	running  sync.WaitGroup
	jobs     int // scheduled so far, without the burst

	mu         sync.Mutex
	commits    map[int]time.Time // by job
	calls      map[int]time.Time
	lastCaller *os.Process
}

// start runs the replicas until ctx is done. It returns when all are ready.
func (f *fleet) start(ctx context.Context) error {
	for i := range f.task.Replicas {
		channel := notifyq.ChannelEmail
		if i == 0 && f.task.Quiet {
			channel = quietChannel
		}
		if err := f.add(ctx, channel); err != nil {
			return err
		}
	}

	if f.task.Apart {
		if err := f.add(ctx, ""); err != nil {
			return err
		}
	}

	for range f.requests {
		if _, err := receive(ctx, f.replies); err != nil {
			return fmt.Errorf("wait for each worker's first claim: %w", err)
		}
	}
	return nil
}

func (f *fleet) add(ctx context.Context, channel notifyq.Channel) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}

	cmd := exec.CommandContext(ctx, self, replicaArg)
	cmd.Stderr = os.Stderr
	input, err := cmd.StdinPipe()
	if err != nil {
		return err
	}

	output, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}

	f.running.Go(func() {
		f.fail(f.collect(cmd.Process, json.NewDecoder(output)))
		_ = cmd.Wait() // it was killed, or has printed its error
	})

	requests := json.NewEncoder(input)
	f.requests = append(f.requests, requests)
	return requests.Encode(role{f.task, channel})
}

func (f *fleet) collect(from *os.Process, output *json.Decoder) error {
	for {
		var r report
		if err := output.Decode(&r); err != nil {
			return fmt.Errorf("read a replica's report: %w", err)
		}

		f.mu.Lock()
		switch r.Kind {
		case reportReady, reportUsage:
			f.replies <- r // has room for one from each replica
		case reportCommit:
			f.commits[r.Job] = r.At
		case reportCall:
			if _, again := f.calls[r.Job]; again {
				f.fail(errors.New("a job was delivered twice"))
			}
			f.calls[r.Job] = r.At
			f.lastCaller = from
		}
		f.mu.Unlock()
	}
}

func (f *fleet) producer() *json.Encoder {
	if f.task.Apart {
		return f.requests[f.task.Replicas]
	}
	return f.requests[f.random.IntN(f.task.Replicas)]
}

// nextJob returns the number of the next job. The burst has the lowest numbers.
func (f *fleet) nextJob() int { return f.task.Jobs + f.jobs }

// awaitCalls waits until n jobs have reached a provider, and all commits are reported.
func (f *fleet) awaitCalls(ctx context.Context, n int) error {
	for {
		f.mu.Lock()
		done := len(f.calls) >= n && len(f.commits) == f.jobs
		f.mu.Unlock()
		if done {
			return nil
		}

		if err := pause(ctx, 2*time.Millisecond); err != nil {
			return fmt.Errorf("wait for calls: %w", err)
		}
	}
}

// usage is what the replicas and their backends used during some time.
type usage struct {
	took   time.Duration
	claims int64
	client time.Duration
	server time.Duration
}

func (f *fleet) usageOf(ctx context.Context, work func() error) (usage, error) {
	backends := f.meter.backends(ctx)
	began := time.Now()
	before, err := f.totals(ctx)
	if err != nil {
		return usage{}, err
	}
	if err := work(); err != nil {
		return usage{}, err
	}

	took := time.Since(began)
	after, err := f.totals(ctx)
	if err != nil {
		return usage{}, err
	}

	u := usage{took: took, claims: after.Claims - before.Claims, client: after.CPU - before.CPU}
	for pid, used := range f.meter.backends(ctx) {
		u.server += used - backends[pid]
	}
	return u, nil
}

func (f *fleet) totals(ctx context.Context) (report, error) {
	for _, to := range f.requests {
		if err := to.Encode(request{Usage: true}); err != nil {
			return report{}, err
		}
	}

	var sum report
	for range f.requests {
		r, err := receive(ctx, f.replies)
		if err != nil {
			return report{}, err
		}
		sum.Claims += r.Claims
		sum.CPU += r.CPU
	}
	return sum, nil
}
