//go:build linux

package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
)

// ending is the result of a call, as the provider saw it.
type ending uint8

const (
	unanswered  ending = iota // not accepted, and no response
	accepted                  // accepted, with a response
	unheard                   // accepted, but the response was lost
	recognized                // deduplicated: a success response for a key that was already accepted
	failedOnce                // transient error
	refusedOnce               // permanent error
	blamedOnce                // account error
)

func (e ending) accepts() bool { return e == accepted || e == unheard }

// call is one provider call. It uses wall-clock time, because it is compared with the database's timestamps.
type call struct {
	at      int64 // microseconds
	who     uint8 // an index into gateway.callers
	attempt uint8
	ending  ending
	primary bool // it went to the primary provider of the failover day
	moved   bool // it went to a user's new address
}

func (c call) time() time.Time { return time.UnixMicro(c.at) }

// keysIgnored is the channel whose provider ignores idempotency keys. The others accept each key once.
const keysIgnored notifyq.Channel = "SMS"

// gateway is the mock provider. The binaries call it over HTTP, and the in-process worker calls it directly.
type gateway struct {
	url        string
	door       *door
	temper     *temper
	calendar   calendar
	poisoned   func(wish uint64) bool              // selects the requests that always get 403; nil: none
	scenarios  int                                 // of the booking day; see alwaysRefused
	takes      time.Duration                       // response latency
	onAccepted func(job uuid.UUID, request uint64) // optional

	mu       sync.Mutex
	calls    map[uuid.UUID][]call
	subjects map[uuid.UUID]subject
	callers  []string
	total    int
	hang     chan struct{} // if not nil, every call blocks until it is closed
	problems []string
}

// subject describes the notification behind a delivery key, as seen in its first call.
type subject struct {
	wish    uint64 // the request number, which the seed reproduces, unlike the job ID
	content uint64
	ignored bool // the provider ignores this job's idempotency key
}

// order is a request to the provider.
type order struct {
	DeliveryKey uuid.UUID
	Attempt     int
	Recipient   string
	Channel     notifyq.Channel
	Payload     json.RawMessage

	primary bool
}

func (o order) subject() subject {
	recipient := strings.TrimPrefix(o.Recipient, movedPrefix) // a user's job may move between calls
	s := subject{binary.BigEndian.Uint64(o.DeliveryKey[8:]), contentOf(recipient, string(o.Channel), o.Payload), o.Channel == keysIgnored}
	var wish struct{ N *uint64 }
	if json.Unmarshal(o.Payload, &wish) == nil && wish.N != nil { // absent from jobs that a test schedules directly
		s.wish = *wish.N
	}
	return s
}

// quote returns the sensitive part of the payload, if any, because vendors quote messages in their errors.
func (o order) quote() string {
	if bytes.Contains(o.Payload, []byte(secretMark)) {
		return " " + secretMark
	}
	return ""
}

func newGateway(ctx context.Context, seed uint64) (*gateway, error) {
	g := &gateway{
		temper:   newTemper(seed, providerMoods()),
		calls:    map[uuid.UUID][]call{},
		subjects: map[uuid.UUID]subject{},
	}

	var err error
	g.door, err = newDoor(ctx, g)
	if err != nil {
		return nil, err
	}

	g.url = "http://" + g.door.address
	return g, nil
}

const anyPort = "127.0.0.1:0"

// serve starts an HTTP server on loopback. It closes idle connections quickly, so that they do not count
// toward resource baselines.
func serve(ctx context.Context, address string, handler http.Handler) (*http.Server, string, error) {
	listener, err := (&net.ListenConfig{}).Listen(ctx, "tcp", address)
	if err != nil {
		return nil, "", err
	}

	server := &http.Server{Handler: handler, ReadHeaderTimeout: 10 * time.Second, IdleTimeout: 2 * time.Second}
	go func() { _ = server.Serve(listener) }()
	return server, "http://" + listener.Addr().String(), nil
}

// ServeHTTP handles a provider call. The path is the name of the calling process.
func (g *gateway) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var o order
	if json.NewDecoder(r.Body).Decode(&o) != nil {
		return // the worker was killed mid-request
	}

	_, _ = io.Copy(io.Discard, r.Body)
	if header := r.Header.Get("Idempotency-Key"); header != o.DeliveryKey.String() {
		g.problem("a call for %s has the key %q in its header", o.DeliveryKey, header)
	}

	place, t := g.arrive(strings.TrimPrefix(r.URL.Path, "/"), o)
	if g.hangs(r.Context()) {
		return
	}

	pause(r.Context(), g.takes)
	answer := map[string]string{"id": "g-" + o.DeliveryKey.String()}
	switch t.mood {
	case turnedAway:
		g.end(place, t.ending())
		if t.status == http.StatusTooManyRequests {
			w.Header().Set("Retry-After", "1")
		}
		w.WriteHeader(t.status)
	case failing:
		g.end(place, failedOnce)
		w.WriteHeader(http.StatusServiceUnavailable)
		_, _ = io.WriteString(w, o.quote())
	case refusing:
		g.end(place, refusedOnce)
		w.WriteHeader(http.StatusUnprocessableEntity)
		_, _ = io.WriteString(w, o.quote())
	case hanging:
		<-r.Context().Done()
	case breaking:
		babble(w)
	case losing:
		g.end(place, unheard)
		panic(http.ErrAbortHandler)
	case late:
		g.end(place, unheard)
		<-r.Context().Done()
	case babbling:
		g.end(place, accepted)
		_, _ = w.Write([]byte("\x00\xff{]" + strings.Repeat("garbage", 100)))
	case slow:
		select {
		case <-time.After(providerTimeout / 4):
		case <-r.Context().Done(): // the worker has died
		}
		fallthrough
	default:
		g.end(place, accepted)
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(answer)
	}
}

// hangs blocks while g.hang is open, and reports whether the caller disconnected meanwhile.
func (g *gateway) hangs(ctx context.Context) bool {
	g.mu.Lock()
	hang := g.hang
	g.mu.Unlock()

	if hang == nil {
		return false
	}

	select {
	case <-hang:
		return false
	case <-ctx.Done():
		return true
	}
}

// babble responds with malformed HTTP.
func babble(w http.ResponseWriter) {
	conn, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		panic(http.ErrAbortHandler)
	}
	_, _ = conn.Write([]byte("EHLO \x00\xff garbage\n\n"))
	_ = conn.Close()
}

// place is a call's position in the log.
type place struct {
	key uuid.UUID
	n   int
}

// arrive logs a call and returns its treatment.
func (g *gateway) arrive(who string, o order) (place, treatment) {
	now := time.Now().UnixMicro()
	subject := o.subject()
	g.mu.Lock()
	defer g.mu.Unlock()

	g.total++
	calls := g.calls[o.DeliveryKey]

	if first, known := g.subjects[o.DeliveryKey]; !known {
		g.subjects[o.DeliveryKey] = subject
	} else if first != subject {
		g.problems = append(g.problems, fmt.Sprintf("%s was delivered with two different contents", o.DeliveryKey))
	}

	g.calls[o.DeliveryKey] = append(calls, call{
		at:      now,
		who:     g.caller(who),
		attempt: uint8(o.Attempt),
		primary: o.primary,
		moved:   strings.HasPrefix(o.Recipient, movedPrefix),
	})

	return place{o.DeliveryKey, len(calls)}, g.treatment(subject.wish, len(calls))
}

func (g *gateway) treatment(wish uint64, times int) treatment {
	if g.poisoned != nil && g.poisoned(wish) {
		return treatment{turnedAway, http.StatusForbidden}
	}
	if wish < uint64(g.scenarios*scenarioSize) && alwaysRefused(int(wish)) {
		return treatment{mood: refusing}
	}

	if t := g.calendar.treat(time.Now(), wish, g.temper.draw(wish, times)); t.mood != "" {
		return t
	}

	return treatment{mood: g.temper.towards(wish, times)}
}

func (g *gateway) isPoisoned(job uuid.UUID) bool {
	return g.poisoned != nil && g.poisoned(g.wish(job))
}

// wish returns a job's request number, or 0 if the provider has not seen the job. With the seed, it
// determines the job's treatment.
func (g *gateway) wish(job uuid.UUID) uint64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.subjects[job].wish
}

func (g *gateway) caller(name string) uint8 {
	for i, known := range g.callers {
		if known == name {
			return uint8(i)
		}
	}

	g.callers = append(g.callers, name)
	return uint8(len(g.callers) - 1)
}

// end records a call's result before the response is sent. A provider that honors idempotency keys accepts each key once.
func (g *gateway) end(p place, e ending) {
	g.mu.Lock()
	defer g.mu.Unlock()

	calls := g.calls[p.key]
	acceptedHere := func(c call) bool { return c.ending.accepts() && c.primary == calls[p.n].primary }
	if e.accepts() && !g.subjects[p.key].ignored && slices.ContainsFunc(calls, acceptedHere) {
		e = map[ending]ending{accepted: recognized, unheard: unanswered}[e]
	}

	calls[p.n].ending = e
	if e.accepts() && g.onAccepted != nil {
		g.onAccepted(p.key, g.subjects[p.key].wish)
	}
}

func (g *gateway) problem(format string, args ...any) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.problems = append(g.problems, fmt.Sprintf(format, args...))
}

// count returns the number of calls so far.
func (g *gateway) count() int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.total
}
