// Package inbox keeps the messages that the mock provider accepts in -dev mode and shows them in the preview, the page at /inbox.
package inbox

import (
	"bytes"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/templates"
)

// The oldest messages are dropped beyond these limits.
const (
	maxMessages = 200
	maxBytes    = 128 << 20
)

// Refusal is a reason for which real providers would reject a message.
type Refusal struct {
	Providers []string
	Reason    string

	// All is true if every provider of the channel rejects the message, for this or another reason.
	All bool
}

// Inbox holds recent messages in memory. It is safe for concurrent use.
type Inbox struct {
	// Check returns the refusals of a message. It runs once, when the message is first displayed.
	Check func(notifyq.Delivery) []Refusal

	// Warning returns the warning of a message's job, or "". It may be nil.
	Warning func(ctx context.Context, job uuid.UUID) string

	// Console enables links to the console's job pages.
	Console bool

	// Users enables <notifyq-inbox>, and the page about it.
	Users bool

	// SampleUser is the user of the start page's samples, whose bell is shown by default. It is empty without samples.
	SampleUser string

	// Templates are previewed if their FS is set.
	Templates templates.Config

	checkMu     sync.Mutex
	lastChecked *directory

	mu      sync.Mutex
	entries []*entry // newest first
	bytes   int
}

type entry struct {
	notifyq.Delivery
	Received time.Time
	summary  func() summary
}

// summary is what the list shows of an entry's payload.
type summary struct {
	Title    string
	Refusals []Refusal
}

func (e *entry) Summary() summary { return e.summary() }

// Refused reports whether no real provider would accept the message.
func (s summary) Refused() bool { return len(s.Refusals) > 0 && s.Refusals[0].All }

// Add stores a message, unless the preview already has its key.
func (in *Inbox) Add(d notifyq.Delivery) {
	d.Payload = bytes.Clone(d.Payload)
	added := &entry{
		Delivery: d,
		Received: time.Now(),
		summary: sync.OnceValue(func() summary {
			return summary{Title: parseContent(d).title(), Refusals: in.Check(d)}
		}),
	}

	in.mu.Lock()
	defer in.mu.Unlock()

	if slices.ContainsFunc(in.entries, func(e *entry) bool { return e.Key == d.Key }) {
		return
	}

	in.entries = slices.Insert(in.entries, 0, added)
	in.bytes += len(d.Payload)

	for len(in.entries) > maxMessages || in.bytes > maxBytes {
		oldest := len(in.entries) - 1
		in.bytes -= len(in.entries[oldest].Payload)
		in.entries = slices.Delete(in.entries, oldest, oldest+1)
	}
}

// Find returns the newest message that matches.
func (in *Inbox) Find(matches func(notifyq.Delivery) bool) (notifyq.Delivery, bool) {
	for _, e := range in.list() {
		if matches(e.Delivery) {
			return e.Delivery, true
		}
	}
	return notifyq.Delivery{}, false
}

func (in *Inbox) list() []*entry {
	in.mu.Lock()
	defer in.mu.Unlock()
	return slices.Clone(in.entries)
}
