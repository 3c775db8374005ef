package relay

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"
	"golang.org/x/sync/semaphore"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// endpoints holds the endpoints that this relay has used. Their shared state is in the database. It is written when it
// changes and read every few seconds, never per event.
type endpoints struct {
	relay    *Relay
	capacity *capacity
	adding   sync.Mutex // serializes additions to prevent duplicates
	mu       sync.Mutex
	byName   map[string]*endpoint
	watched  map[string]*endpoint // those that may have no room

	deferred chan struct{} // signals that this relay has deferred an event
	passes   int           // of loop, which owns it

	// For pacingLoop:
	pacer    uuid.UUID                       // identifies this relay, whose ID need not be unique
	refusing map[store.EndpointKey]*endpoint // those that have refused a request since its last pass; under mu
	refused  chan struct{}
}

const defaultEndpointSync = 5 * time.Second

func newEndpoints(r *Relay) *endpoints {
	shared := &capacity{
		slots:          r.cfg.Concurrency,
		singleEndpoint: r.cfg.Only.Name != "",
		manyEndpoints:  r.cfg.Tenants,
		staysClosed:    r.cfg.CircuitsStayClosed,
		random:         r.cfg.Random,
	}
	return &endpoints{
		relay:    r,
		capacity: shared,
		byName:   make(map[string]*endpoint),
		watched:  make(map[string]*endpoint),
		deferred: make(chan struct{}, 1),
		pacer:    uuid.New(),
		refusing: make(map[store.EndpointKey]*endpoint),
		refused:  make(chan struct{}, 1),
	}
}

// find returns the endpoint, and registers it if it is new. It returns nil if a tenant's endpoint has changed since the
// claim.
func (p *endpoints) find(ctx context.Context, info Endpoint) (*endpoint, error) {
	if ep := p.lookUp(info); ep != nil || p.relay.cfg.Tenants {
		return ep, nil
	}

	// Look again under the lock, because another send may have registered the endpoint meanwhile.
	p.adding.Lock()
	defer p.adding.Unlock()

	if ep := p.lookUp(info); ep != nil {
		return ep, nil
	}

	ctx, cancel := p.relay.callContext(ctx)
	defer cancel()

	stored, err := p.relay.cfg.Store.RegisterEndpoints(ctx, p.relay.cfg.Pool, []store.EndpointKey{info.key()})
	if err != nil {
		return nil, err
	}
	if len(stored) == 0 {
		return nil, nil
	}

	return p.add(info, stored[0]), nil
}

func (p *endpoints) add(info Endpoint, state store.Endpoint) *endpoint {
	ep := &endpoint{info: info, capacity: p.capacity, sendTime: usualSendTime}
	ep.turns = semaphore.NewWeighted(int64(ep.maxConcurrency()))
	p.update(ep, state)

	p.mu.Lock()
	defer p.mu.Unlock()

	p.byName[info.Name] = ep
	p.capacity.endpoints.Store(int64(len(p.byName)))
	return ep
}

// room returns how many events to claim, whether the claim is for a probe, and when to check again, if known. It restricts
// claims only if the publisher has a single endpoint: otherwise the next event may be for any endpoint.
func (p *endpoints) room(now time.Time) (events int, probe bool, again time.Time) {
	if !p.capacity.singleEndpoint {
		return p.capacity.slots, false, time.Time{}
	}

	ep := p.lookUp(p.relay.cfg.Only)
	if ep == nil {
		return p.capacity.slots, false, time.Time{}
	}

	return ep.room(p.relay.inFlight.activeCount(), now)
}

// lookUp returns nil if the endpoint is new or its settings have changed.
func (p *endpoints) lookUp(info Endpoint) *endpoint {
	if ep := p.named(info.Name); ep != nil && ep.info == info {
		return ep
	}
	return nil
}

func (p *endpoints) named(name string) *endpoint {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.byName[name]
}

func (p *endpoints) list() []*endpoint {
	p.mu.Lock()
	defer p.mu.Unlock()

	list := make([]*endpoint, 0, len(p.byName))
	for _, ep := range p.byName {
		list = append(list, ep)
	}
	return list
}

// loop synchronizes endpoint state with the database. It registers a publisher's only endpoint before any event.
func (p *endpoints) loop(ctx context.Context) {
	if p.relay.cfg.Endpoint == nil {
		return
	}

	for ctx.Err() == nil {
		if err := p.syncOnce(ctx); err != nil && ctx.Err() == nil {
			p.relay.log.Warn("relay.endpoints_failed", "error", store.Describe(err))
		}
		timing.Sleep(ctx, timing.Jitter(p.syncInterval(), p.relay.cfg.Random()))
	}
}

func (p *endpoints) syncInterval() time.Duration {
	return cmp.Or(p.relay.cfg.EndpointSync, defaultEndpointSync)
}

func (p *endpoints) syncOnce(ctx context.Context) error {
	if only := p.relay.cfg.Only; only.Name != "" {
		if _, err := p.find(ctx, only); err != nil {
			return err
		}
	}

	steps := []func(context.Context) error{p.report, p.refresh, p.redriveEnabled}
	if p.relay.cfg.Tenants {
		steps = []func(context.Context) error{p.report, p.forgetIdle, p.announceMissed}
	}

	for _, step := range steps {
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

// report writes what this relay has observed.
func (p *endpoints) report(ctx context.Context) error {
	for _, ep := range p.list() {
		if err := p.reportOne(ctx, ep); err != nil {
			return err
		}
	}
	return nil
}

func (p *endpoints) reportOne(ctx context.Context, ep *endpoint) error {
	report, changed := ep.takeReport(time.Now())
	if !changed {
		return nil
	}

	var stored store.Endpoint
	err := p.relay.taskCall(ctx, func(ctx context.Context) (err error) {
		var found bool
		stored, found, err = p.relay.cfg.Store.ReportEndpoint(ctx, p.relay.cfg.Pool, report)
		if found {
			p.update(ep, stored)
		}
		return err
	})
	if err != nil {
		ep.restoreReport(report)
		return err
	}

	if p.relay.cfg.Tenants && !stored.DisabledAt.IsZero() {
		return p.announce(ctx)
	}
	return nil
}

// announce writes the missing events about tenants' disabled endpoints.
func (p *endpoints) announce(ctx context.Context) error {
	cfg := &p.relay.cfg
	return p.relay.taskCall(ctx, func(ctx context.Context) error {
		written, err := cfg.Store.AnnounceDisabled(ctx, cfg.Pool, cfg.RelaysDisabled)
		if err != nil {
			return err
		}

		if written > 0 {
			cfg.WakeOthers(ctx)
		}
		return nil
	})
}

// announceEvery is how many passes of loop lie between two searches for missing events.
const announceEvery = 6

// announceMissed catches up after a crash, and after the relay that takes these events was down.
func (p *endpoints) announceMissed(ctx context.Context) error {
	due := p.passes%announceEvery == 0
	p.passes++
	if !due {
		return nil
	}
	return p.announce(ctx)
}

// refresh reads changes by other relays and operators, in batches.
func (p *endpoints) refresh(ctx context.Context) error {
	const batchSize = 1000

	for batch := range slices.Chunk(p.list(), batchSize) {
		err := p.relay.taskCall(ctx, func(ctx context.Context) error { return p.refreshBatch(ctx, batch) })
		if err != nil {
			return err
		}
	}

	return nil
}

func (p *endpoints) refreshBatch(ctx context.Context, batch []*endpoint) error {
	unread := make(map[store.EndpointKey]*endpoint, len(batch))
	for _, ep := range batch {
		unread[ep.info.key()] = ep
	}

	rows, err := p.relay.cfg.Store.Endpoints(ctx, p.relay.cfg.Pool, slices.Collect(maps.Keys(unread)))
	for _, row := range rows { // also those that were read before an error
		p.update(unread[row.EndpointKey], row)
		delete(unread, row.EndpointKey)
	}
	if err != nil {
		return err
	}
	if len(unread) == 0 {
		return nil
	}

	// An endpoint whose row was deleted could be neither disabled nor enabled.
	rows, err = p.relay.cfg.Store.RegisterEndpoints(ctx, p.relay.cfg.Pool, slices.Collect(maps.Keys(unread)))
	if err != nil {
		return err
	}

	for _, row := range rows {
		p.update(unread[row.EndpointKey], row)
	}
	return nil
}

// redriveEnabled redrives events that are parked as disabled although their endpoint is enabled. This happens when its
// address changes, or when a relay parks an event just after an operator enables it.
func (p *endpoints) redriveEnabled(ctx context.Context) error {
	var enabled []string
	for _, ep := range p.list() {
		if ep.longEnabled(time.Now()) {
			enabled = append(enabled, ep.info.Name)
		}
	}

	if len(enabled) == 0 {
		return nil
	}

	var names []string
	err := p.relay.taskCall(ctx, func(ctx context.Context) (err error) {
		names, err = p.relay.cfg.Store.Held(ctx, p.relay.cfg.Pool, enabled)
		return err
	})
	if err != nil {
		return err
	}

	for _, name := range names {
		if err := p.redriveEndpoint(ctx, name); err != nil {
			return err
		}
	}
	return nil
}

func (p *endpoints) redriveEndpoint(ctx context.Context, name string) error {
	const batch = 200 // small enough for a short statement_timeout
	scope := store.ParkedFilter{Endpoint: name, Reason: "disabled"}
	action := store.NewBulkAction(notifyqtype.Operation{Actor: p.relay.cfg.ID, Reason: "the endpoint is enabled"}, "")

	for ctx.Err() == nil {
		var redriven int
		err := p.relay.taskCall(ctx, func(ctx context.Context) error {
			return store.InTx(ctx, p.relay.cfg.Pool, func(q store.Querier) (err error) {
				redriven, scope.After, err = p.relay.cfg.Store.RedriveEvents(ctx, q, scope, batch, 0, action)
				return err
			})
		})
		if err != nil {
			return err
		}
		if redriven == 0 {
			return nil
		}

		p.relay.log.Info("endpoint.held_events_are_back", "endpoint", name, "events", redriven)
		p.relay.Wake()
	}

	return nil
}

// update caches an endpoint's stored state and logs changes.
func (p *endpoints) update(ep *endpoint, after store.Endpoint) {
	before := ep.update(after)
	log := p.relay.log.With("endpoint", ep.info.Name)
	switch {
	case before.DisabledAt.IsZero() && !after.DisabledAt.IsZero():
		if p.relay.cfg.Tenants { // the operator does not need to act
			log.Info("webhook.endpoint_disabled", "tenant", ep.info.Tenant, "reason", after.Reason)
			return
		}
		log.Error("endpoint.disabled", "reason", after.Reason, "failingSince", after.FailingSince.UTC())
		p.watch(ep)
	case !before.DisabledAt.IsZero() && after.DisabledAt.IsZero():
		log.Info("endpoint.enabled")
		p.relay.Wake()
	case before.FailingSince.IsZero() && !after.FailingSince.IsZero():
		log.Warn("endpoint.failing")
	case !before.FailingSince.IsZero() && after.FailingSince.IsZero():
		log.Info("endpoint.recovered")
	}
}

// Tenants can have too many endpoints to register and poll each one. Their stored state arrives with every claim instead.

// forgetAfter is how long a tenant's endpoint stays in memory without a claim.
const forgetAfter = 10 * time.Minute

// track adds or updates the endpoints of deliveries whose claim was sent at the given time.
func (p *endpoints) track(events []*Event, sent time.Time) {
	for _, e := range events {
		if e.Delivery.Endpoint == nil || e.isTest() {
			continue
		}

		info := p.relay.cfg.Endpoint(e)
		state := e.Delivery.Endpoint.Health()
		ep := p.lookUp(info)
		if ep == nil {
			ep = p.add(info, state)
		} else if ep.noteClaim(state, sent) {
			p.update(ep, state)
		}

		e.heldBy = ep
		ep.held.Add(1)
	}
}

// noteClaim notes a claim, and reports whether the state that it returned must replace the cached state.
func (e *endpoint) noteClaim(state store.Endpoint, sent time.Time) bool {
	e.mu.Lock()
	defer e.mu.Unlock()

	// The cached state may be newer than the claim's.
	if sent.Before(e.confirmedAt) {
		return false
	}

	e.confirmedAt = sent
	return state != e.stored
}

// forgetIdle drops idle endpoints, including deleted ones.
func (p *endpoints) forgetIdle(context.Context) error {
	cutoff := time.Now().Add(-forgetAfter)

	p.mu.Lock()
	defer p.mu.Unlock()

	maps.DeleteFunc(p.byName, func(_ string, e *endpoint) bool {
		e.mu.Lock()
		defer e.mu.Unlock()

		// The count of failed events decides whether a rarely used endpoint is disabled, so it is kept longer.
		if len(e.circuit.failedEvents) > 0 {
			return e.active == 0 && e.confirmedAt.Before(cutoff.Add(-e.info.DisableAfter))
		}

		return e.active == 0 && e.confirmedAt.Before(cutoff)
	})
	maps.DeleteFunc(p.watched, func(name string, _ *endpoint) bool { return p.byName[name] == nil })
	return nil
}
