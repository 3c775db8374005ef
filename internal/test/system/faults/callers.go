//go:build linux

package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
)

const (
	batchSize   = 200
	callerCount = 4
	// Every singlesEvery-th batch is sent as single requests. Every libraryEvery-th uses the library worker's own client, which
	// hands due jobs to the worker without a claim.
	singlesEvery = 25
	libraryEvery = 10
	askTimeout   = 10 * time.Second
	hastyTimeout = 2 * time.Second // short enough that callers time out while commits hang
	askPause     = 50 * time.Millisecond
)

// wish is the caller's record of one scheduling request.
type wish struct {
	id        uuid.UUID // zero until a response arrives
	sent      bool      // the request was sent at least once
	refused   bool      // rejected because it had already expired
	cancelled time.Time // when a cancellation succeeded
}

// callers schedule, cancel, read and redrive jobs over HTTP, and record the responses.
type callers struct {
	requests
	base func() string // returns the API's base URL

	// library schedules with the client of the library worker, if there is one.
	library func(ctx context.Context, n notifyq.Notification) (notifyq.Scheduled, error)

	workload func(context.Context) // if set, makes the requests before next
	began    time.Time
	ended    time.Time
	http     *http.Client
	history  *history // optional

	accepted atomic.Int64
	lost     atomic.Int64 // lost responses
	redriven atomic.Int64
	redrives int // number of redrive requests
	patience time.Duration

	mu       sync.Mutex
	wishes   []wish // includes spares that replace abandoned requests
	next     int    // index of the next request
	wanted   int    // number of requests to send
	latest   int    // the highest index that was accepted
	unwanted []int  // accepted, and to be cancelled
	problems []string
}

func newCallers(seed uint64, jobs int, over time.Duration, base func() string) *callers {
	return &callers{
		requests: requests{seed: seed, rate: float64(jobs) / over.Seconds()},
		base:     base,
		wishes:   make([]wish, jobs+jobs/4),
		wanted:   jobs,
		patience: askTimeout,
		http:     &http.Client{Timeout: askTimeout, Transport: &http.Transport{MaxIdleConnsPerHost: 16, IdleConnTimeout: time.Second}},
	}
}

// hurry shortens the timeout of every call.
func (c *callers) hurry() {
	c.patience = hastyTimeout
	c.http.Timeout = hastyTimeout
}

// work sends all requests and returns when each has received a response or been abandoned.
func (c *callers) work(ctx context.Context) {
	c.began = time.Now()
	var schedulers, others sync.WaitGroup
	if c.workload != nil {
		schedulers.Go(func() { c.workload(ctx) })
	}

	if c.campaign > 0 || c.routed {
		schedulers.Go(func() { c.scheduleMixed(ctx) })
	} else {
		for range callerCount {
			schedulers.Go(func() { c.schedule(ctx) })
		}
	}

	disturbing, done := context.WithCancel(ctx)
	defer done()

	others.Go(func() { c.every(disturbing, 10*time.Millisecond, c.cancelOne) })
	others.Go(func() { c.every(disturbing, 50*time.Millisecond, c.readOne) })

	if !c.plain || c.scenarios > 0 {
		others.Go(func() { c.every(disturbing, time.Second, c.redrive) })
	}

	schedulers.Wait()
	c.ended = time.Now()
	done()
	others.Wait()
}

func (c *callers) every(ctx context.Context, pace time.Duration, do func(context.Context)) {
	for ctx.Err() == nil {
		do(ctx)
		pause(ctx, pace)
	}
}

// take reserves the next range of requests.
func (c *callers) take() (first, end int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	first = c.next
	c.next = min(first+batchSize, c.wanted, len(c.wishes))
	return first, c.next
}

func (c *callers) giveUp(wishes int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.wanted += wishes
}

// oneMore sends one spare request, if any remain.
func (c *callers) oneMore(ctx context.Context) {
	c.giveUp(1)
	if first, end := c.take(); first < end {
		c.scheduleRange(ctx, first, first+1)
	}
}

func (c *callers) schedule(ctx context.Context) {
	for ctx.Err() == nil {
		first, end := c.take()
		if first == end {
			return
		}

		batch := first / batchSize
		pause(ctx, time.Until(c.began.Add(time.Duration(float64(first-c.scenarios*scenarioSize)/c.rate*float64(time.Second)))))
		random := rand.New(rand.NewPCG(c.seed, uint64(batch)))
		if batch%singlesEvery == 0 {
			for i := first; i < end && ctx.Err() == nil; i++ {
				c.askFor(ctx, random, "/notifications", []int{i}, c.at(i).body())
			}
			continue
		}

		if batch%libraryEvery == 1 && c.library != nil {
			for i := first; i < end && ctx.Err() == nil; i++ {
				c.askLibrary(ctx, random, i)
			}
			continue
		}

		indices := make([]int, 0, batchSize)
		bodies := make([]string, 0, batchSize)
		for i := first; i < end; i++ {
			indices, bodies = append(indices, i), append(bodies, c.at(i).body())
		}

		c.askFor(ctx, random, "/notifications/batch", indices, `{"notifications":[`+strings.Join(bodies, ",")+`]}`)
	}
}

// askFor repeats the same request until it gets a response. Some callers give up after the first lost response.
func (c *callers) askFor(ctx context.Context, random *rand.Rand, path string, indices []int, body string) {
	c.note(indices, func(w *wish) { w.sent = true })
	impatient := random.IntN(6) == 0 // does not retry
	for ctx.Err() == nil {
		status, answer, err := c.ask(ctx, http.MethodPost, path, body)
		switch {
		case err != nil || c.retryable(status):
			c.lost.Add(1)
			if impatient {
				c.giveUp(len(indices))
				return
			}
			pause(ctx, askPause)
		case status == http.StatusBadRequest && isOver(answer):
			c.note(indices, func(w *wish) { w.refused = true })
			return
		case status >= 300:
			c.problem("POST %s was rejected with %d: %.300s", path, status, answer)
			return
		default:
			c.learn(indices, answer)
			return
		}
	}
}

// askLibrary is like askFor, but uses the library instead of HTTP.
func (c *callers) askLibrary(ctx context.Context, random *rand.Rand, i int) {
	c.note([]int{i}, func(w *wish) { w.sent = true })
	n := c.at(i).notification()
	impatient := random.IntN(6) == 0
	for ctx.Err() == nil {
		call, cancel := context.WithTimeout(ctx, c.patience)
		told, err := c.library(call, n)
		cancel()
		var invalid *notifyq.InvalidError

		switch {
		case err == nil:
			c.accept([]int{i}, []uuid.UUID{told.ID})
			return
		case errors.As(err, &invalid) && invalid.Field == "ExpiresAt":
			c.note([]int{i}, func(w *wish) { w.refused = true })
			return
		case errors.As(err, &invalid), errors.Is(err, notifyq.ErrKeyReused):
			c.problem("a valid notification was rejected: %v", err)
			return
		}

		c.lost.Add(1)
		if impatient {
			c.giveUp(1)
			return
		}

		pause(ctx, askPause)
	}
}

// learn records the IDs in the response to a batch or a single request.
func (c *callers) learn(indices []int, answer []byte) {
	var told struct {
		ID      uuid.UUID
		Results []struct {
			ID    uuid.UUID
			Error json.RawMessage
		}
	}

	if err := json.Unmarshal(answer, &told); err != nil {
		c.problem("response is not JSON: %v", err)
		return
	}

	ids := []uuid.UUID{told.ID}
	if told.Results != nil {
		ids = ids[:0]
		for _, r := range told.Results {
			if r.Error != nil && !isOver(r.Error) {
				c.problem("a valid notification was rejected: %s", r.Error)
			}
			ids = append(ids, r.ID)
		}
	}

	if len(ids) != len(indices) {
		c.problem("%d results for %d notifications", len(ids), len(indices))
		return
	}

	c.accept(indices, ids)
}

// accept records the accepted requests. A zero ID marks a rejected batch item.
func (c *callers) accept(indices []int, ids []uuid.UUID) {
	c.mu.Lock()
	defer c.mu.Unlock()

	for n, i := range indices {
		if ids[n] == uuid.Nil {
			c.wishes[i].refused = true
			continue
		}

		c.accepted.Add(1)
		c.wishes[i].id = ids[n]
		c.latest = max(c.latest, i)
		if c.at(i).cancel {
			c.unwanted = append(c.unwanted, i)
		}
	}
}

// isOver reports whether a request was rejected for expiring before it is due, which happens if it is retried too late.
func isOver(problem []byte) bool { return bytes.Contains(problem, []byte(`"field":"expiresAt"`)) }

func (c *callers) note(indices []int, do func(*wish)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, i := range indices {
		do(&c.wishes[i])
	}
}

func (c *callers) problem(format string, args ...any) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.problems = append(c.problems, fmt.Sprintf(format, args...))
}

// retryable reports whether a status is expected during faults. Only scenarios and a stalled machine cause enough
// concurrent requests for a 429.
func (c *callers) retryable(status int) bool {
	if status == http.StatusTooManyRequests {
		return c.scenarios > 0 || c.machineStalled()
	}
	return status >= 500
}

// machineStalled reports whether the machine stalled during the longest possible request that ends now.
func (c *callers) machineStalled() bool {
	now := time.Now()
	return c.history != nil && len(c.history.during(now.Add(-askTimeout), now, machine)) > 0
}

// ask sends one request and reads the whole response.
func (c *callers) ask(ctx context.Context, method, path, body string) (status int, answer []byte, err error) {
	request, err := http.NewRequestWithContext(ctx, method, c.base()+path, bytes.NewReader([]byte(body)))
	if err != nil {
		return 0, nil, err
	}

	if body != "" {
		request.Header.Set("Content-Type", "application/json")
	}

	response, err := c.http.Do(request)
	if err != nil {
		return 0, nil, err
	}
	defer response.Body.Close()

	answer, err = io.ReadAll(response.Body)
	return response.StatusCode, answer, err
}

// cancelOne cancels one of the jobs that the seed marked for cancellation. It picks the newest, which is the
// most likely to be pending.
func (c *callers) cancelOne(ctx context.Context) {
	c.mu.Lock()
	if len(c.unwanted) == 0 {
		c.mu.Unlock()
		return
	}

	last := len(c.unwanted) - 1
	index := c.unwanted[last]
	c.unwanted = c.unwanted[:last]
	c.mu.Unlock()

	c.cancelJob(ctx, index)
}

func (c *callers) cancelJob(ctx context.Context, index int) {
	c.mu.Lock()
	id := c.wishes[index].id
	c.mu.Unlock()

	status, answer, err := c.ask(ctx, http.MethodDelete, "/notifications/"+id.String(), "")
	switch {
	case err != nil || c.retryable(status) || status == http.StatusConflict:
	case status == http.StatusOK:
		c.note([]int{index}, func(w *wish) {
			if w.cancelled.IsZero() {
				w.cancelled = time.Now()
			}
		})
	default:
		c.problem("cancel returned %d: %.200s", status, answer)
	}
}

// readOne checks that the latest accepted job can be read.
func (c *callers) readOne(ctx context.Context) {
	c.mu.Lock()
	id := c.wishes[c.latest].id
	c.mu.Unlock()

	if id == uuid.Nil {
		return
	}

	status, answer, err := c.ask(ctx, http.MethodGet, "/notifications/"+id.String(), "")
	if err == nil && status != http.StatusOK && !c.retryable(status) {
		c.problem("reading an accepted job returned %d: %.200s", status, answer)
	}
}

// again replays the latest accepted request and reports whether it got a response, which must name the same job.
func (c *callers) again(ctx context.Context) bool {
	c.mu.Lock()
	i := c.latest
	for i > 0 && (c.wishes[i].id == uuid.Nil || c.hasTenant(i) || !c.at(i).SendAt.IsZero()) { // SendAt changes on each call
		i--
	}

	id := c.wishes[i].id
	c.mu.Unlock()

	status, answer, err := c.ask(ctx, http.MethodPost, "/notifications", c.at(i).body())
	switch {
	case err != nil || c.retryable(status):
		return false
	case status >= 300 && id != uuid.Nil:
		c.problem("%s was accepted as %s, but its replay was rejected with %d: %.200s", key(i), id, status, answer)
	case status < 300 && id != uuid.Nil && idIn(answer) != id:
		c.problem("%s was accepted as %s, but its replay returned %s", key(i), id, idIn(answer))
	}
	return true
}

// redrive redrives dead-lettered jobs or, on every third call, failed ones.
func (c *callers) redrive(ctx context.Context) {
	status := "DEAD_LETTERED"
	c.redrives++

	if c.redrives%3 == 0 {
		status = "FAILED"
	}

	code, answer, err := c.ask(ctx, http.MethodPost, "/notifications/retry", fmt.Sprintf(`{"status":%q,"limit":50}`, status))
	if err != nil || c.retryable(code) {
		return
	}

	var told struct{ Retried int64 }
	if code != http.StatusOK || json.Unmarshal(answer, &told) != nil {
		c.problem("redrive returned %d: %.200s", code, answer)
		return
	}

	c.redriven.Add(told.Retried)
}

// idIn returns the ID in the response to a single request, or uuid.Nil.
func idIn(answer []byte) uuid.UUID {
	var told struct{ ID uuid.UUID }
	_ = json.Unmarshal(answer, &told)
	return told.ID
}
