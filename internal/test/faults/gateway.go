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

// ending is what became of a call at the provider.
type ending uint8

const (
	unanswered  ending = iota // neither accepted nor answered
	accepted                  // and answered
	unheard                   // accepted, and the answer was lost
	recognized                // a key that had been accepted: answered, and not accepted again
	failedOnce                // told to try again
	refusedOnce               // told not to
	blamedOnce                // told that the account is at fault
)

func (e ending) accepts() bool { return e == accepted || e == unheard }

// call is one at the provider. Times are the wall clock's, since they are compared with the database's.
type call struct {
	at      int64 // microseconds
	who     uint8 // an index into gateway.callers
	attempt uint8
	ending  ending
	primary bool // it went to the primary provider of the failover day
}

func (c call) time() time.Time { return time.UnixMicro(c.at) }

// keysIgnored is the channel whose provider accepts a key as often as it comes. Those of the others accept each once.
const keysIgnored notifyq.Channel = "SMS"

// gateway is the provider: an HTTP server for the binaries, and a function for the worker in this process.
type gateway struct {
	url        string
	door       *door
	temper     *temper
	calendar   calendar
	poisoned   func(wish uint64) bool              // what is refused with 403, each time; nil: nothing
	takes      time.Duration                       // until it answers
	onAccepted func(job uuid.UUID, request uint64) // optional

	mu       sync.Mutex
	calls    map[uuid.UUID][]call
	subjects map[uuid.UUID]subject
	callers  []string
	total    int
	hang     chan struct{} // while it is there, every call waits for its end
	problems []string
}

// subject is what a key is about, as its first call had it.
type subject struct {
	wish    uint64 // its number, which a seed repeats, as it does not repeat ids
	content uint64
	ignored bool // that the key was accepted before
}

// order is what the provider is asked.
type order struct {
	DeliveryKey uuid.UUID
	Attempt     int
	Recipient   string
	Channel     notifyq.Channel
	Payload     json.RawMessage

	primary bool
}

func (o order) subject() subject {
	s := subject{binary.BigEndian.Uint64(o.DeliveryKey[8:]), contentOf(o.Recipient, string(o.Channel), o.Payload), o.Channel == keysIgnored}
	var wish struct{ N *uint64 }
	if json.Unmarshal(o.Payload, &wish) == nil && wish.N != nil { // none in what a test schedules by hand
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
	g := &gateway{temper: newTemper(seed, providerMoods()), calls: map[uuid.UUID][]call{}, subjects: map[uuid.UUID]subject{}}
	var err error
	if g.door, err = newDoor(ctx, g); err != nil {
		return nil, err
	}
	g.url = "http://" + g.door.address
	return g, nil
}

const anyPort = "127.0.0.1:0"

// serve starts an HTTP server on loopback. Idle connections go soon, so that they are no part of anybody's baseline.
func serve(ctx context.Context, address string, handler http.Handler) (*http.Server, string, error) {
	listener, err := (&net.ListenConfig{}).Listen(ctx, "tcp", address)
	if err != nil {
		return nil, "", err
	}
	server := &http.Server{Handler: handler, ReadHeaderTimeout: 10 * time.Second, IdleTimeout: 2 * time.Second}
	go func() { _ = server.Serve(listener) }()
	return server, "http://" + listener.Addr().String(), nil
}

// ServeHTTP is asked at /name-of-the-process.
func (g *gateway) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var o order
	if json.NewDecoder(r.Body).Decode(&o) != nil {
		return // whoever asked was killed while it did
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
		case <-r.Context().Done(): // whoever asked has died
		}
		fallthrough
	default:
		g.end(place, accepted)
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(answer)
	}
}

// hangs waits if calls have to, and tells that whoever asked has left meanwhile.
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

// babble answers with what is no HTTP.
func babble(w http.ResponseWriter) {
	conn, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		panic(http.ErrAbortHandler)
	}
	_, _ = conn.Write([]byte("EHLO \x00\xff garbage\n\n"))
	_ = conn.Close()
}

// place is where a call stands in the log.
type place struct {
	key uuid.UUID
	n   int
}

// arrive notes a call and says how it is treated.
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
	g.calls[o.DeliveryKey] = append(calls, call{at: now, who: g.caller(who), attempt: uint8(o.Attempt), primary: o.primary})
	return place{o.DeliveryKey, len(calls)}, g.treatment(subject.wish, len(calls))
}

func (g *gateway) treatment(wish uint64, times int) treatment {
	if g.poisoned != nil && g.poisoned(wish) {
		return treatment{turnedAway, http.StatusForbidden}
	}
	if t := g.calendar.treat(time.Now(), wish, g.temper.draw(wish, times)); t.mood != "" {
		return t
	}
	return treatment{mood: g.temper.towards(wish, times)}
}

func (g *gateway) isPoisoned(job uuid.UUID) bool { return g.poisoned != nil && g.poisoned(g.wish(job)) }

// wish is the number by which a seed repeats what happens to a job, as far as the provider knows it.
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

// end notes what became of a call, before it is answered. Who honours keys accepts each once.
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

// count is the number of calls so far.
func (g *gateway) count() int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.total
}
