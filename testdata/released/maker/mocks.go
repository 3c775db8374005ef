package main

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
)

// mocks are the provider, which answers by the recipient's name, and receivers of events, which answer by their path.
type mocks struct {
	url string

	mu    sync.Mutex
	calls map[string]int    // by delivery key
	links map[string]string // the latest unsubscribe link, by recipient
}

func newMocks() *mocks {
	m := &mocks{calls: map[string]int{}, links: map[string]string{}}
	mux := http.NewServeMux()
	mux.HandleFunc("/provider", m.deliver)
	mux.HandleFunc("/backup", m.deliver)
	for path, status := range map[string]int{"/good": http.StatusOK, "/failing": http.StatusInternalServerError, "/gone": http.StatusGone} {
		respond := func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) }
		mux.HandleFunc(path, respond)
		mux.HandleFunc(path+"/", respond)
	}
	mux.HandleFunc("/hanging", hang)
	mux.HandleFunc("/refusing", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Retry-After", "600")
		http.Error(w, "down for maintenance", http.StatusServiceUnavailable)
	})
	m.url = httptest.NewServer(mux).URL
	return m
}

func (m *mocks) deliver(w http.ResponseWriter, r *http.Request) {
	var d struct{ DeliveryKey, Recipient, UnsubscribeURL string }
	if json.NewDecoder(r.Body).Decode(&d) != nil {
		return
	}
	m.mu.Lock()
	m.calls[d.DeliveryKey]++
	call := m.calls[d.DeliveryKey]
	m.links[d.Recipient] = d.UnsubscribeURL
	m.mu.Unlock()
	name, _, _ := strings.Cut(d.Recipient, "@")
	switch {
	case strings.HasPrefix(name, "moved") && r.URL.Path != "/backup":
		w.WriteHeader(http.StatusServiceUnavailable)
	case strings.HasSuffix(name, "unsure"):
		panic(http.ErrAbortHandler) // closes the connection without a response
	case name == "unknown":
		w.WriteHeader(http.StatusUnprocessableEntity)
	case name == "down", strings.HasPrefix(name, "outage-"), name == "flaky" && call == 1, name == "fixed" && call < 3:
		w.WriteHeader(http.StatusServiceUnavailable)
	case name == "stuck", name == "slow" && call == 1, name == "once":
		hang(w, r)
	default:
		_ = json.NewEncoder(w).Encode(map[string]string{"id": "m-" + d.DeliveryKey})
	}
}

func (m *mocks) link(recipient string) string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.links[recipient]
}

// hang answers nothing until the caller gives up.
func hang(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }
