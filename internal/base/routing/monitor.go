package routing

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/notifyq/notifyq/internal/base/registration"
)

const (
	// maxWarnings limits the size of a process's row. Further topics are reported once these are fixed.
	maxWarnings = 20

	recheckInterval = 2 * time.Second
)

// Monitor holds the topics whose requests a mixed relay misroutes. It is safe for concurrent use.
type Monitor struct {
	log     *slog.Logger
	changed chan struct{}

	// These are sets of topics, of which each database that receives requests has a few.
	routed   sync.Map // the broker has acknowledged a request on its own route
	watching sync.Map // a lookup of Finder.Watch is running

	mu       sync.Mutex
	warnings map[string]warning // by topic
}

type warning struct {
	cause   Cause
	recheck func(context.Context) (Cause, error) // nil if only a request can show a fix
}

// NewMonitor returns a Monitor without warnings.
func NewMonitor(log *slog.Logger) *Monitor {
	return &Monitor{log: log, changed: make(chan struct{}, 1), warnings: map[string]warning{}}
}

// Settings returns what the process registers for Health, which is nothing without a warning. m may be nil.
func (m *Monitor) Settings() []registration.Setting {
	if m == nil {
		return nil
	}

	var all []registration.Setting
	warnings := m.snapshot()
	for _, topic := range slices.Sorted(maps.Keys(warnings)) {
		all = append(all, registration.Misrouted(topic, string(warnings[topic].cause)))
	}
	return all
}

// Changed signals to one receiver that Settings has changed. m may be nil.
func (m *Monitor) Changed() <-chan struct{} {
	if m == nil {
		return nil
	}
	return m.changed
}

// Run clears the warnings whose cause is gone, until ctx ends. The next request may be hours away, or go through another relay.
func (m *Monitor) Run(ctx context.Context) {
	ticker := time.NewTicker(recheckInterval)
	defer ticker.Stop()

	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
			m.recheck(ctx)
		}
	}
}

func (m *Monitor) recheck(ctx context.Context) {
	for topic, w := range m.snapshot() {
		if w.recheck == nil {
			continue
		}

		if cause, err := w.recheck(ctx); err == nil && cause == None {
			m.clear(topic)
		}
	}
}

func (m *Monitor) snapshot() map[string]warning {
	m.mu.Lock()
	defer m.mu.Unlock()
	return maps.Clone(m.warnings)
}

func (m *Monitor) warn(topic string, w warning) {
	if m.set(topic, w) {
		m.log.Warn("relay.requests_misrouted", "topic", topic, "cause", string(w.cause), "remedy", w.cause.Remedy())
		m.signal()
	}
}

func (m *Monitor) set(topic string, w warning) (changed bool) {
	m.mu.Lock()
	defer m.mu.Unlock()

	last, known := m.warnings[topic]
	if !known && len(m.warnings) == maxWarnings {
		return false
	}

	m.warnings[topic] = w
	return last.cause != w.cause
}

func (m *Monitor) clear(topic string) {
	m.mu.Lock()
	_, known := m.warnings[topic]
	delete(m.warnings, topic)
	m.mu.Unlock()

	if known {
		m.log.Info("relay.routing_recovered", "topic", topic)
		m.signal()
	}
}

func (m *Monitor) signal() {
	select {
	case m.changed <- struct{}{}:
	default:
	}
}
