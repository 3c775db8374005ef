package main

import (
	"io"
	"net/http"
	"net/http/httptest"
	"sync"
	"time"
)

// receiver serves webhook endpoints, and records when each distinct event was first accepted.
type receiver struct {
	urls    []string
	servers []*httptest.Server
	delay   time.Duration
	hurry   func() // ends the delay of current and later requests
	hurried chan struct{}

	mu       sync.Mutex
	accepted map[string]time.Time // by event ID
}

// startReceiver gives each endpoint its own port, because HTTP clients pool connections by address.
func startReceiver(endpoints int, delay time.Duration) *receiver {
	r := &receiver{delay: delay, hurried: make(chan struct{}), accepted: make(map[string]time.Time)}
	r.hurry = sync.OnceFunc(func() { close(r.hurried) })

	for range endpoints {
		server := httptest.NewServer(r)
		r.servers = append(r.servers, server)
		r.urls = append(r.urls, server.URL)
	}
	return r
}

func (r *receiver) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	if _, err := io.Copy(io.Discard, req.Body); err != nil {
		w.WriteHeader(http.StatusBadRequest)
		return
	}

	if r.delay > 0 {
		select {
		case <-time.After(r.delay):
		case <-r.hurried:
		case <-req.Context().Done():
			return
		}
	}

	r.accept(req.Header.Get("Webhook-Id"))
	w.WriteHeader(http.StatusNoContent)
}

func (r *receiver) accept(id string) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if _, again := r.accepted[id]; !again {
		r.accepted[id] = time.Now()
	}
}

func (r *receiver) acceptedAt(id string) (at time.Time, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()

	at, ok = r.accepted[id]
	return at, ok
}

func (r *receiver) count() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.accepted)
}

func (r *receiver) close() {
	r.hurry()
	for _, server := range r.servers {
		server.Close()
	}
}
