package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// slowBatches have the maximum size.
const slowBatches = 4

// wild simulates buggy, not malicious, clients of the tenant shop.
type wild struct {
	base    string
	running sync.WaitGroup
	stop    context.CancelFunc
	opened  atomic.Int64 // connections
	settled atomic.Int64 // slow batches that are in the API's memory, or were refused

	mu        sync.Mutex
	responses map[string]int // by habit and status
	faults    map[string]int // rejections that are not 429 or 503, or lack Retry-After
}

// habit is a request that some clients repeat.
type habit struct {
	name, key      string
	clients        int
	method, target string
	length         int64
	body           func(ctx context.Context) io.Reader
	holds          bool // the clients tie up their connections
}

// habits returns the tenant's buggy programs. Each has its own key: with a shared key, one could use up the quota and keep
// the others from loading the API.
func (w *wild) habits(stalled int) []habit {
	one, many := sized("one", 128<<10), batch("many", 8<<20, 1_000)
	retry := `{"status":"FAILED","recipient":"nobody"}`
	return []habit{
		{
			name: "stalled", key: shop, clients: stalled, method: http.MethodPost, target: "/notifications", length: int64(len(one)),
			body: func(ctx context.Context) io.Reader {
				return io.MultiReader(strings.NewReader(one[:127<<10]), silence{ctx})
			},
			holds: true,
		},
		{name: "unread", key: shopReader, clients: 200, method: http.MethodGet, target: "/notifications?limit=1000", holds: true},
		{
			name: "slow batch", key: shopWriter, clients: slowBatches, method: http.MethodPost, target: "/notifications/batch", length: int64(len(many)),
			body: func(context.Context) io.Reader {
				return slowly{strings.NewReader(many), sync.OnceFunc(func() { w.settled.Add(1) })}
			},
		},
		{
			name: "retry", key: shopNext, clients: 12, method: http.MethodPost, target: "/notifications/retry", length: int64(len(retry)),
			body: func(context.Context) io.Reader { return strings.NewReader(retry) },
		},
		{name: "pages of failed", key: shopNext, clients: 2, method: http.MethodGet, target: "/notifications?status=FAILED&limit=1000"},
		{name: "pages of a channel", key: shopNext, clients: 2, method: http.MethodGet, target: "/notifications?status=FAILED&channel=SMS"},
		{name: "pages of a recipient", key: shopNext, clients: 2, method: http.MethodGet, target: "/notifications?status=PENDING&recipient=user-7"},
	}
}

// goWild starts all clients and waits until they are active.
func goWild(t *testing.T, base string, stalled int) *wild {
	t.Helper()
	ctx, stop := context.WithCancel(t.Context())
	w := &wild{base: base, stop: stop, responses: map[string]int{}, faults: map[string]int{}}
	t.Cleanup(w.end)
	clients := 0
	for _, h := range w.habits(stalled) {
		clients += h.clients
		for range h.clients {
			w.running.Go(func() { w.live(ctx, &h) })
		}
	}
	until(t, "all wild clients are there", func() bool {
		return int(w.opened.Load()) >= clients && w.settled.Load() >= slowBatches
	})
	return w
}

// end stops all clients.
func (w *wild) end() {
	w.stop()
	w.running.Wait()
}

// live loops until ctx ends.
func (w *wild) live(ctx context.Context, h *habit) {
	client := http.Client{Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := (&net.Dialer{}).DialContext(ctx, network, address)
			if tcp, ok := conn.(*net.TCPConn); ok && h.holds {
				// Otherwise the kernel would buffer the response, and the API would notice the disconnect late.
				err = errors.Join(tcp.SetReadBuffer(4<<10), tcp.SetLinger(0))
			}
			w.opened.Add(1)
			return conn, err
		},
	}}
	target := h.target
	for ctx.Err() == nil {
		next, served := w.ask(ctx, &client, h, target)
		target = next
		if !served {
			// Limit a rejected habit to 50 requests a second, so that the test does not just saturate the CPU.
			select {
			case <-time.After(time.Duration(h.clients) * 20 * time.Millisecond):
			case <-ctx.Done():
			}
		}
	}
}

// ask sends one request and returns the next target, which is the next page if any.
func (w *wild) ask(ctx context.Context, client *http.Client, h *habit, target string) (next string, served bool) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var body io.Reader
	if h.body != nil {
		body = h.body(ctx)
	}
	r, err := http.NewRequestWithContext(ctx, h.method, w.base+target, body)
	if err != nil {
		panic(err) // the test defines these requests
	}
	r.ContentLength = h.length
	r.Header.Set("Authorization", "Bearer "+h.key)
	if body != nil {
		r.Header.Set("Content-Type", "application/json")
	}
	resp, err := client.Do(r)
	if err != nil {
		if ctx.Err() == nil {
			w.note(h.name+": cut off", false) // the server drops clients that send headers slowly, which can happen on a busy machine
		}
		return h.target, false
	}
	defer resp.Body.Close()
	fault := false
	switch resp.StatusCode {
	case http.StatusOK, http.StatusCreated:
		served = true
	case http.StatusTooManyRequests, http.StatusServiceUnavailable:
		fault = resp.Header.Get("Retry-After") == ""
	case http.StatusRequestTimeout: // the body took too long
	default:
		fault = true
	}
	w.note(fmt.Sprintf("%s: %d", h.name, resp.StatusCode), fault)
	if served && h.holds {
		<-ctx.Done()
	}
	_, _ = io.Copy(io.Discard, resp.Body)
	if link, _, found := strings.Cut(strings.TrimPrefix(resp.Header.Get("Link"), "<"), ">"); found {
		return link, served
	}
	return h.target, served
}

func (w *wild) note(what string, fault bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.responses[what]++
	if fault {
		w.faults[what]++
	}
}

// batch returns a batch of equally sized notifications within a total byte limit.
func batch(key string, bytes, count int) string {
	all := make([]string, count)
	for i := range all {
		all[i] = sized(fmt.Sprintf("%s-%d", key, i), (bytes-len(`{"notifications":[]}`))/count-1)
	}
	return `{"notifications":[` + strings.Join(all, ",") + `]}`
}

// sized returns a notification of a given size.
func sized(key string, bytes int) string {
	of := func(payload int) string {
		return notification("ann", fmt.Sprintf(`"idempotencyKey":%q`, key), `"payload":"`+strings.Repeat("x", payload)+`"`)
	}
	return of(bytes - len(of(0)))
}

// silence is a reader that blocks until ctx ends.
type silence struct{ ctx context.Context }

func (s silence) Read([]byte) (int, error) {
	<-s.ctx.Done()
	return 0, s.ctx.Err()
}

// slowly is a body whose tail takes ten seconds. It counts as settled after one second, when the API has buffered the rest, or when it is
// rejected.
type slowly struct {
	text   *strings.Reader
	settle func()
}

func (s slowly) Read(p []byte) (int, error) {
	const end, settled = 100 << 10, 70 << 10
	if s.text.Len() < settled {
		s.settle()
	}
	if s.text.Len() < end {
		time.Sleep(100 * time.Millisecond)
		p = p[:min(len(p), 1<<10)]
	}
	return s.text.Read(p)
}

// Close is called at the end of the request, whatever was read.
func (s slowly) Close() error {
	s.settle()
	return nil
}
