// Package awstest is a mock of SQS and SNS on loopback. It enforces the documented limits, most of which moto ignores.
//
//	server := awstest.Start(t, "events.fifo")
//	publisher, err := aws.New(aws.Config{URL: server.URL("sqs", "events.fifo"), Credentials: awstest.Credentials})
//	messages := server.Messages()
//
// It shares no code with the publisher or the AWS SDK.
package awstest

import (
	"context"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// The only account, and its key.
const (
	Region  = "eu-central-1"
	Account = "123456789012"
	KeyID   = "AKIDEXAMPLE"
	Secret  = "canary/secret+key"
)

// Credentials returns the key that a Server accepts.
func Credentials(context.Context) (id, secret, session string, err error) {
	return KeyID, Secret, "", nil
}

// Message is a message that a queue or topic has stored.
type Message struct {
	Service         string // sqs or sns
	Target          string
	Body            string
	Attributes      map[string]string
	GroupID         string
	DeduplicationID string
}

// Server serves both APIs.
type Server struct {
	t           testing.TB
	address     string
	running     *http.Server
	serving     sync.WaitGroup
	connections atomic.Int64

	mu         sync.Mutex
	limits     map[string]int // MaximumMessageSize by name, or 0 for the default
	messages   []Message
	seen       map[string]bool // deduplication IDs, with their service and target
	middleware Middleware
	skew       time.Duration
}

// Middleware handles a request in place of the mock, which is next.
type Middleware func(w http.ResponseWriter, r *http.Request, next http.Handler)

// Start returns a server that has a queue and a topic of each name. It stops when the test ends.
func Start(t testing.TB, names ...string) *Server {
	t.Helper()
	s := &Server{t: t, address: "127.0.0.1:0", limits: map[string]int{}, seen: map[string]bool{}}
	for _, name := range names {
		s.Create(name, 0)
	}

	s.Restart()
	t.Cleanup(s.Stop)
	return s
}

// Stop closes the listener and all connections.
func (s *Server) Stop() {
	if s.running == nil {
		return
	}

	_ = s.running.Close()
	s.serving.Wait()
	s.running = nil
}

// Restart listens at the same address, unless the server is running.
func (s *Server) Restart() {
	s.t.Helper()
	if s.running != nil {
		return
	}

	listener := s.listen()
	s.address = listener.Addr().String()

	server := &http.Server{Handler: http.HandlerFunc(s.intercept), ConnState: s.countConnection}
	s.running = server
	s.serving.Go(func() { _ = server.Serve(listener) })
}

// listen waits for the port, which a client's connection may have taken meanwhile.
func (s *Server) listen() net.Listener {
	deadline := time.Now().Add(time.Minute)
	for {
		listener, err := new(net.ListenConfig).Listen(s.t.Context(), "tcp", s.address)
		if err == nil {
			return listener
		}
		if time.Now().After(deadline) {
			s.t.Fatal(err)
		}
		time.Sleep(10 * time.Millisecond)
	}
}

func (s *Server) countConnection(_ net.Conn, state http.ConnState) {
	if state == http.StateNew {
		s.connections.Add(1)
	}
}

// Connections returns how many connections the server has accepted.
func (s *Server) Connections() int { return int(s.connections.Load()) }

// URL returns a publisher's URL for the service sqs or sns. A parameter is like body=base64.
func (s *Server) URL(service, name string, params ...string) string {
	query := strings.Join(append([]string{"endpoint=http://" + s.address}, params...), "&")
	return service + "://" + Region + "/" + Account + "/" + name + "?" + query
}

// Create adds a queue and a topic, or changes their MaximumMessageSize. Zero means the service's default.
func (s *Server) Create(name string, maxBytes int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.limits[name] = maxBytes
}

// Use passes later requests to middleware. Nil removes it.
func (s *Server) Use(middleware Middleware) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.middleware = middleware
}

// SetSkew puts the server's clock ahead of the machine's.
func (s *Server) SetSkew(skew time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.skew = skew
}

// Messages returns the stored messages in order. FIFO stores no duplicates.
func (s *Server) Messages() []Message {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.messages)
}

func (s *Server) intercept(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	middleware := s.middleware
	now := time.Now().Add(s.skew)
	s.mu.Unlock()

	w.Header().Set("Date", now.UTC().Format(http.TimeFormat))
	next := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { s.serve(w, r, now) })
	if middleware == nil {
		next(w, r)
		return
	}
	middleware(w, r, next)
}

func (s *Server) serve(w http.ResponseWriter, r *http.Request, now time.Time) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return
	}

	api := sns()
	if r.Header.Get("X-Amz-Target") != "" {
		api = sqs()
	}

	if !isSigned(r, body, api.name, now) {
		Refuse(w, r, http.StatusForbidden, api.badSignature)
		return
	}

	c, ok := api.parse(r, body)
	if !ok {
		Refuse(w, r, http.StatusBadRequest, "InvalidAction")
		return
	}

	if code := s.handle(api, c); code != "" {
		Refuse(w, r, http.StatusBadRequest, code)
		return
	}
	api.answer(w, c)
}

// handle returns an error code, or "".
func (s *Server) handle(api api, c call) string {
	name, isLocal := strings.CutPrefix(c.address, api.addressPrefix)
	if !isLocal {
		return api.badAddress
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	limit, exists := s.limits[name]
	if !exists {
		return api.missing
	}
	if !c.publishes {
		return ""
	}
	if code := api.check(c, name, limit); code != "" {
		return code
	}

	id := api.name + " " + name + " " + c.deduplicationID
	if c.deduplicationID != "" && s.seen[id] {
		return ""
	}
	s.seen[id] = true

	m := Message{
		Service:         api.name,
		Target:          name,
		Body:            c.body,
		Attributes:      map[string]string{},
		GroupID:         c.groupID,
		DeduplicationID: c.deduplicationID,
	}
	for name, a := range c.attributes {
		m.Attributes[name] = a.StringValue
	}
	s.messages = append(s.messages, m)
	return ""
}
