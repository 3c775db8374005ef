package notifyqtest

import (
	"context"
	"io"
	"log"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/notifyq/notifyq"
)

// HTTPService creates harnesses for an HTTP-based provider. Each harness runs a loopback server that imitates the
// vendor's API:
//
//	notifyqtest.TestProvider(t, notifyqtest.HTTPService{…}.Open)
type HTTPService struct {
	// Provider creates the provider under test for the server at url. The URL's path contains Canary.
	Provider func(url string) (notifyq.Provider, error)
	// Notification returns a valid delivery whose message is text.
	Notification func(text string) notifyq.Delivery
	// Request extracts the key, recipient and text from an HTTP request. r.Body has already been read into body.
	Request func(r *http.Request, body []byte) Request
	// Answers holds the responses for Accepts, Rejects, Defers and Bars. Include Canary in the three error responses,
	// because real services often quote the rejected input. The server adds a Retry-After header for Defers.
	Answers map[Behaviour]HTTPAnswer
}

// HTTPAnswer is a canned response of an HTTPService.
type HTTPAnswer struct {
	Status int
	Body   string
	// Header may be nil.
	Header http.Header
}

// Open starts a harness and stops it when t finishes.
func (s HTTPService) Open(t *testing.T) ProviderHarness {
	t.Helper()
	for _, b := range []Behaviour{Accepts, Rejects, Defers, Bars} {
		if s.Answers[b].Status == 0 {
			t.Fatalf("HTTPService.Answers has no response for the behaviour %v", b)
		}
	}
	h := &httpHarness{HTTPService: s, t: t}
	ln, err := listen(quietAddress() + ":0")
	if err != nil {
		ln, err = listen("127.0.0.1:0")
	}
	if err != nil {
		t.Fatal(err)
	}
	h.address = ln.Addr().String()
	h.serve(ln)
	t.Cleanup(h.stop)
	if h.provider, err = s.Provider("http://" + h.address + "/" + Canary); err != nil {
		t.Fatal(err)
	}
	if p, ok := h.provider.(interface{ CloseIdleConnections() }); ok {
		t.Cleanup(p.CloseIdleConnections)
	}
	return h
}

// quietAddress returns a random loopback address, so that no other test takes the port while the server is stopped.
func quietAddress() string {
	return net.IPv4(127, byte(1+rand.N(250)), byte(rand.N(250)), byte(1+rand.N(250))).String()
}

func listen(address string) (net.Listener, error) {
	return new(net.ListenConfig).Listen(context.Background(), "tcp", address)
}

type httpHarness struct {
	HTTPService
	t        *testing.T
	provider notifyq.Provider
	address  string

	mu       sync.Mutex
	now      Behaviour
	requests []Request
	server   *http.Server // nil while stopped
	done     chan struct{}
}

func (h *httpHarness) Provider() notifyq.Provider { return h.provider }
func (h *httpHarness) Notification(text string) notifyq.Delivery {
	return h.HTTPService.Notification(text)
}

func (h *httpHarness) Requests() []Request {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.requests)
}

func (h *httpHarness) Behave(b Behaviour) bool {
	h.mu.Lock()
	h.now = b
	away := h.server == nil
	h.mu.Unlock()
	switch {
	case b == Away:
		h.stop()
	case away:
		ln, err := listen(h.address)
		if err != nil {
			h.t.Errorf("cannot restart the test server: %v", err)
			return true
		}
		h.serve(ln)
	}
	return true
}

func (h *httpHarness) serve(ln net.Listener) {
	server := &http.Server{
		Handler: http.HandlerFunc(h.answer), ErrorLog: log.New(io.Discard, "", 0), ReadHeaderTimeout: time.Minute,
	}
	done := make(chan struct{})
	h.mu.Lock()
	h.server, h.done = server, done
	h.mu.Unlock()
	go func() {
		defer close(done)
		_ = server.Serve(ln)
	}()
}

func (h *httpHarness) stop() {
	h.mu.Lock()
	server, done := h.server, h.done
	h.server = nil
	h.mu.Unlock()
	if server != nil {
		_ = server.Close()
		<-done
	}
}

func (h *httpHarness) answer(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return
	}
	request := h.Request(r, body)
	h.mu.Lock()
	now := h.now
	h.requests = append(h.requests, request)
	h.mu.Unlock()
	switch now {
	case Silent:
		<-r.Context().Done()
		return
	case Cuts, Away:
		panic(http.ErrAbortHandler)
	case Redirects:
		w.Header().Set("Location", "/"+Canary+"/elsewhere")
		w.WriteHeader(http.StatusTemporaryRedirect)
		return
	case Defers:
		w.Header().Set("Retry-After", "7")
	case Accepts, Rejects, Bars:
	}
	answer := h.Answers[now]
	for name, values := range answer.Header {
		w.Header()[name] = values
	}
	w.WriteHeader(answer.Status)
	_, _ = io.WriteString(w, answer.Body)
}
