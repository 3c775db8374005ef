//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"regexp"
	"strconv"
	"time"
)

// usage is a process's resource use. heap is the next GC's target size, which follows the live heap.
type usage struct{ goroutines, files, heap int }

// slack is how far an idle process may exceed its startup usage: pool connections that it had not opened yet, and connections to
// the provider, the receiver and the callers that are about to close. Faults restart processes and so hide their leaks;
// leak_test.go looks for small ones.
const slack = poolSize + ownConnections + 20

func usageOf(ctx context.Context, p *process) (usage, error) {
	files, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", p.life.Load().cmd.Process.Pid))
	if err != nil {
		return usage{}, err
	}

	text, err := metricsOf(ctx, p)
	if err != nil {
		return usage{}, err
	}

	goroutines, err := figure(text, "go_goroutines")
	if err != nil {
		return usage{}, err
	}

	heap, err := figure(text, "go_memstats_next_gc_bytes")
	return usage{goroutines, len(files), heap}, err
}

func metricsOf(ctx context.Context, p *process) ([]byte, error) {
	_, body, err := p.get(ctx, "/metrics")
	return body, err
}

// get closes its connection, which would otherwise count as resource use.
func (p *process) get(ctx context.Context, path string) (status int, body []byte, err error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()

	request, err := http.NewRequestWithContext(ctx, http.MethodGet, p.base()+path, nil)
	if err != nil {
		return 0, nil, err
	}

	// The server would keep its compressors in a pool, and each adds megabytes to the GC's target.
	request.Header.Set("Accept-Encoding", "identity")
	request.Close = true
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return 0, nil, err
	}
	defer response.Body.Close()

	body, err = io.ReadAll(response.Body)
	return response.StatusCode, body, err
}

func (p *process) awaitReady(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, startPatience)
	defer cancel()

	for ; ctx.Err() == nil; pause(ctx, 20*time.Millisecond) {
		if status, _, _ := p.get(ctx, "/readyz"); status == http.StatusOK {
			return nil
		}
	}

	return fmt.Errorf("%s did not become ready: %w", p.name, ctx.Err())
}

// figure returns a metric's value as an integer.
func figure(metrics []byte, name string) (int, error) {
	value, err := measure(metrics, name)
	return int(value), err
}

func seconds(metrics []byte, name string) (time.Duration, error) {
	value, err := measure(metrics, name)
	return time.Duration(value * float64(time.Second)), err
}

func measure(metrics []byte, name string) (float64, error) {
	found := regexp.MustCompile(`(?m)^` + regexp.QuoteMeta(name) + ` (\S+)$`).FindSubmatch(metrics)
	if found == nil {
		return 0, errors.New("no " + name + " in the metrics")
	}
	return strconv.ParseFloat(string(found[1]), 64)
}

func (s *system) measureBaseline(ctx context.Context) error {
	s.baseline = map[*process]usage{}
	for _, p := range s.processes() {
		// A worker listens before it starts its loops.
		if err := p.awaitReady(ctx); err != nil {
			return err
		}

		u, err := usageOf(ctx, p)
		if err != nil {
			return err
		}
		s.baseline[p] = u
	}

	return nil
}

// checkUsage compares the processes' idle resource use with their use at startup.
func (s *system) checkUsage(ctx context.Context, r *report) {
	const patience = 15 * time.Second
	var high string
	for deadline := time.Now().Add(patience); time.Now().Before(deadline); pause(ctx, time.Second) {
		high = s.highUsage(ctx)
		if high == "" {
			return
		}
	}
	r.violate("baseline", "%s", high)
}

// highUsage describes the first excessive resource use that it finds, or returns "".
func (s *system) highUsage(ctx context.Context) string {
	for _, p := range s.processes() {
		u, err := usageOf(ctx, p)
		if err != nil {
			return err.Error()
		}

		was := s.baseline[p]
		if u.files > was.files+slack || u.goroutines > was.goroutines+2*slack {
			return fmt.Sprintf("%s used %+v at startup and uses %+v when idle", p.name, was, u)
		}
	}

	connections := s.connections(ctx)
	perWorker := poolSize + ownConnections
	if s.callers.scenarios > 0 {
		perWorker += 2 // to load large payloads
	}
	if s.cfg.Features {
		perWorker += 2 // to publish tenants' events
	}

	// The API has a pool. Workers, including the library worker, also have dedicated connections.
	if allowed := poolSize + (len(s.workers)+1)*perWorker; connections > allowed {
		return fmt.Sprintf("%d connections exceed the documented limit of %d", connections, allowed)
	}
	return ""
}

func (s *system) connections(ctx context.Context) (n int) {
	err := s.server.admin.QueryRow(ctx, `select count(*) from pg_stat_activity where usename = $1`, role).Scan(&n)
	if err != nil {
		return -1
	}
	return n
}

// checkGone checks that no database connections remain after a graceful shutdown.
func (s *system) checkGone(ctx context.Context, r *report) {
	deadline := time.Now().Add(10 * time.Second)
	n := s.connections(ctx)
	for ; n != 0 && time.Now().Before(deadline); n = s.connections(ctx) {
		pause(ctx, 50*time.Millisecond)
	}

	if n != 0 {
		r.violate("baseline", "%d connections remain after the processes exited", n)
	}
}
