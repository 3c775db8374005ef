//go:build system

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

// slowBatches are of the largest size.
const slowBatches = 4

// wild is the tenant shop, whose clients have gone wild: by mistake, not by malice.
type wild struct {
	base    string
	running sync.WaitGroup
	stop    context.CancelFunc
	opened  atomic.Int64 // connections
	settled atomic.Int64 // slow batches that are in the API's memory, or were refused

	mu        sync.Mutex
	responses map[string]int // by habit and status
	faults    map[string]int // refusals that are none of 429 and 503, or do not say when to come again
}

// habit is what some of its clients do again and again.
type habit struct {
	name, key      string
	clients        int
	method, target string
	length         int64
	body           func(ctx context.Context) io.Reader
	holds          bool // they keep their connections for nothing
}

// habits are those of the tenant's programs. Each has a key, and a bug: with one key for all, the API might refuse one for what another
// holds, and not be tried by it.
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

// goWild begins all at once, and returns when all are there.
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

// end lets go of everything.
func (w *wild) end() {
	w.stop()
	w.running.Wait()
}

// live goes on until ctx ends.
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
		if target = next; !served {
			// Refused, a habit comes 50 times a second at most: it is not the machine that is tried.
			select {
			case <-time.After(time.Duration(h.clients) * 20 * time.Millisecond):
			case <-ctx.Done():
			}
		}
	}
}

// ask sends one request, and returns what to ask for next: the page behind, if there is one.
func (w *wild) ask(ctx context.Context, client *http.Client, h *habit, target string) (next string, served bool) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var body io.Reader
	if h.body != nil {
		body = h.body(ctx)
	}
	r, err := http.NewRequestWithContext(ctx, h.method, w.base+target, body)
	if err != nil {
		panic(err) // the habits are written here
	}
	r.ContentLength = h.length
	r.Header.Set("Authorization", "Bearer "+h.key)
	if body != nil {
		r.Header.Set("Content-Type", "application/json")
	}
	resp, err := client.Do(r)
	if err != nil {
		if ctx.Err() == nil {
			w.note(h.name+": cut off", false) // as clients are that take long to send a head, which they may on a busy machine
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

// batch has so many notifications of the same size, and together at most so many bytes.
func batch(key string, bytes, count int) string {
	all := make([]string, count)
	for i := range all {
		all[i] = sized(fmt.Sprintf("%s-%d", key, i), (bytes-len(`{"notifications":[]}`))/count-1)
	}
	return `{"notifications":[` + strings.Join(all, ",") + `]}`
}

// sized is a notification of so many bytes.
func sized(key string, bytes int) string {
	of := func(payload int) string {
		return notification("ann", fmt.Sprintf(`"idempotencyKey":%q`, key), `"payload":"`+strings.Repeat("x", payload)+`"`)
	}
	return of(bytes - len(of(0)))
}

// silence is where a body stops without an end.
type silence struct{ ctx context.Context }

func (s silence) Read([]byte) (int, error) {
	<-s.ctx.Done()
	return 0, s.ctx.Err()
}

// slowly is a body whose end takes ten seconds. It settles after the first of them, when the API has the rest in memory, or when it is
// refused.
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
