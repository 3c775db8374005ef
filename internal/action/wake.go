package action

import (
	"context"
	"slices"
	"sync"

	"github.com/notifyq/notifyq/internal/postgres/listen"
)

// Wakers wakes the loops for one kind of work, first in this process and then in others.
type Wakers struct {
	Others *listen.Notifier

	mu    sync.Mutex
	funcs map[int]func()
	peers []*listen.Peer
	next  int
}

func (c *Client) NewWakers(kind string) *Wakers {
	w := &Wakers{funcs: make(map[int]func())}
	w.Others = listen.NewNotifier(kind, c.Log, func(ctx context.Context, kind string) error {
		return c.Background.Do("NOTIFY", func() error { return c.Store.Notify(ctx, c.Pool, kind, w.markers()...) })
	})
	return w
}

// AddPeer is like Add, for a loop that can spare its peers the wake-up.
func (w *Wakers) AddPeer(p *listen.Peer) (remove func()) {
	removeFunc := w.Add(p.Wake)

	w.mu.Lock()
	defer w.mu.Unlock()

	w.peers = append(w.peers, p)
	return func() {
		w.mu.Lock()
		w.peers = slices.DeleteFunc(w.peers, func(other *listen.Peer) bool { return other == p })
		w.mu.Unlock()

		removeFunc()
	}
}

func (w *Wakers) markers() []string {
	w.mu.Lock()
	defer w.mu.Unlock()

	var markers []string
	for _, p := range w.peers {
		if marker := p.Marker(); marker != "" {
			markers = append(markers, marker)
		}
	}
	return markers
}

func (w *Wakers) Add(f func()) (remove func()) {
	w.mu.Lock()
	defer w.mu.Unlock()

	id := w.next
	w.next++
	w.funcs[id] = f
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		delete(w.funcs, id)
	}
}

func (w *Wakers) Wake(ctx context.Context) {
	w.WakeHere()
	w.Others.Trigger(ctx)
}

func (w *Wakers) WakeHere() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, f := range w.funcs {
		f()
	}
}

// Wake is like notifyq.Client.Wake, but has a context for the pool's hooks.
func (c *Client) Wake(ctx context.Context) {
	c.JobWakers.Wake(ctx)
	c.RelayWakers.Wake(ctx)
}
