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
	// singlesEvery is which batch is asked for one by one, libraryEvery which of the library worker's own client: what is due
	// goes to the worker without a claim there.
	singlesEvery = 25
	libraryEvery = 10
	askTimeout   = 10 * time.Second
	hastyTimeout = 2 * time.Second // of callers who are to give up while commits hang
	askPause     = 50 * time.Millisecond
)

// wish is what is known of one request to schedule.
type wish struct {
	id        uuid.UUID // zero until an answer came
	sent      bool      // it was asked for
	refused   bool      // its time was over before an answer came
	cancelled time.Time // when a cancel was answered with success
}

// callers schedule, cancel, read and redrive over HTTP, and remember what they were answered.
type callers struct {
	requests
	base func() string // of the API
	// library schedules with the client of the library worker, if there is one.
	library  func(ctx context.Context, n notifyq.Notification) (notifyq.Scheduled, error)
	workload func(context.Context) // if set, makes the requests before next
	began    time.Time
	ended    time.Time
	http     *http.Client

	accepted atomic.Int64
	lost     atomic.Int64 // answers
	redriven atomic.Int64
	redrives int // how often it was asked for
	patience time.Duration

	mu       sync.Mutex
	wishes   []wish // more than are asked for, since others take the place of those that were given up
	next     int    // the next to be asked for
	wanted   int    // so many are asked for
	latest   int    // the highest index that was accepted
	unwanted []int  // accepted, and to be cancelled
	problems []string
}

func newCallers(seed uint64, jobs int, over time.Duration, base func() string) *callers {
	return &callers{
		requests: requests{seed: seed, rate: float64(jobs) / over.Seconds()}, base: base, wishes: make([]wish, jobs+jobs/4), wanted: jobs,
		patience: askTimeout,
		http:     &http.Client{Timeout: askTimeout, Transport: &http.Transport{MaxIdleConnsPerHost: 16, IdleConnTimeout: time.Second}},
	}
}

// hurry has every call given up soon.
func (c *callers) hurry() { c.patience, c.http.Timeout = hastyTimeout, hastyTimeout }

// work asks for everything and returns when all of it was answered or given up.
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

// take returns the next wishes to ask for.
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

// oneMore asks for one that nobody had asked for, as long as there are any.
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
		indices, bodies := make([]int, 0, batchSize), make([]string, 0, batchSize)
		for i := first; i < end; i++ {
			indices, bodies = append(indices, i), append(bodies, c.at(i).body())
		}
		c.askFor(ctx, random, "/notifications/batch", indices, `{"notifications":[`+strings.Join(bodies, ",")+`]}`)
	}
}

// askFor asks until there is an answer, or gives up after one that was lost. A request is repeated as it was.
func (c *callers) askFor(ctx context.Context, random *rand.Rand, path string, indices []int, body string) {
	c.note(indices, func(w *wish) { w.sent = true })
	impatient := random.IntN(6) == 0 // does not ask again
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

// askLibrary is askFor without HTTP.
func (c *callers) askLibrary(ctx context.Context, random *rand.Rand, i int) {
	c.note([]int{i}, func(w *wish) { w.sent = true })
	n, impatient := c.at(i).notification(), random.IntN(6) == 0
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

// learn takes the ids from the answer of a batch, or of a single request.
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

// accept notes what was accepted, and of a batch what was not.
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

// isOver tells a refusal of what would expire before it is due: it was asked for again when its time was over.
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

// retryable reports whether a status is expected during faults. Only scenarios make enough concurrent requests for a 429.
func (c *callers) retryable(status int) bool {
	return status >= 500 || (status == http.StatusTooManyRequests && c.scenarios > 0)
}

// ask sends one request and reads the whole answer.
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

// cancelOne cancels a wish that is to be: which these are follows from the seed. The latest is most likely to wait yet.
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

// readOne sees that what was accepted is there.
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

// again repeats the latest call that was accepted, and tells whether it was answered. The answer has to be the same job.
func (c *callers) again(ctx context.Context) bool {
	c.mu.Lock()
	i := c.latest
	for i > 0 && (c.wishes[i].id == uuid.Nil || c.hasTenant(i) || !c.at(i).SendAt.IsZero()) { // these times are new in each request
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

// redrive brings back what has failed for good, and every third time what was refused.
func (c *callers) redrive(ctx context.Context) {
	status := "DEAD_LETTERED"
	if c.redrives++; c.redrives%3 == 0 {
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

// idIn is the id in the answer to a single request, or none.
func idIn(answer []byte) uuid.UUID {
	var told struct{ ID uuid.UUID }
	_ = json.Unmarshal(answer, &told)
	return told.ID
}
