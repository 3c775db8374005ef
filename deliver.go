package notifyq

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"

	"github.com/notifyq/notifyq/internal/engine"
	"github.com/notifyq/notifyq/internal/policy/optout"
)

// providerKey identifies a provider. The name is empty for a channel's only one.
type providerKey struct{ channel, name string }

func (cfg *WorkerConfig) providerOf(j *engine.Job) ProviderConfig {
	return cfg.byKey[providerKey{j.Channel, j.Provider()}]
}

func (w *Worker) laneConfig(channel Channel, p ProviderConfig) engine.LaneConfig {
	lane := engine.LaneConfig{
		Channel: string(channel), Concurrency: p.Concurrency, RatePerSecond: p.RatePerSecond, RateShared: p.RateShared,
		Batching: w.batching(p),
	}
	var members []engine.ProviderConfig
	for _, m := range p.members() {
		lane.Timeout = max(lane.Timeout, m.Timeout)
		members = append(members, engine.ProviderConfig{
			Name: m.Name, Timeout: m.Timeout, Concurrency: m.Concurrency, RatePerSecond: m.RatePerSecond, RateShared: m.RateShared,
			Batching: w.batching(m),
		})
	}
	lane.Outlasts = lane.Timeout > w.cfg.Lease-LeaseMargin
	if r := p.Route; r != nil {
		lane.Route = &engine.Route{Failover: members[:len(r.Failover)], Accounts: members[len(r.Failover):], IgnorePins: r.AllowDuplicates}
		if r.ForTenant != nil {
			lane.Route.ForTenant = func(tenant string) (name string) {
				name = "?" // unknown, if the hook panics
				defer w.recoverHook(channel, "ForTenant")
				return r.ForTenant(tenant)
			}
		}
	}
	return lane
}

func (w *Worker) batching(p ProviderConfig) engine.Batching {
	batcher, _ := p.Provider.(BatchProvider)
	return engine.Batching{Max: p.maxBatch(), Accepts: func(j *engine.Job) bool {
		defer w.recoverHook(Channel(j.Channel), "CanBatch")
		return batcher.CanBatch(deliveryOf(j))
	}}
}

func (w *Worker) recoverHook(channel Channel, hook string) {
	if p := recover(); p != nil {
		w.log.Error("provider.hook_panicked", "channel", channel, "hook", hook, "panicType", fmt.Sprintf("%T", p))
	}
}

var errNoProvider = Misconfigured(errors.New("the worker does not have the provider that this job is pinned to, or that ForTenant named"))

// deliver makes one attempt.
func (w *Worker) deliver(ctx context.Context, j *engine.Job) engine.Result {
	provider := w.cfg.providerOf(j).Provider
	if provider == nil {
		return engineResult(ctx, Receipt{}, errNoProvider)
	}
	receipt, err := provider.Deliver(ctx, finalDelivery(j))
	return w.resultOf(ctx, j, receipt, err)
}

// deliverBatch makes one attempt for each job, in one call.
func (w *Worker) deliverBatch(ctx context.Context, jobs []*engine.Job) []engine.Result {
	batcher, ok := w.cfg.providerOf(jobs[0]).Provider.(BatchProvider)
	if !ok || len(jobs) == 1 {
		return []engine.Result{w.deliver(ctx, jobs[0])}
	}
	batch := make([]Delivery, len(jobs))
	for i, j := range jobs {
		batch[i] = finalDelivery(j)
	}
	returned := batcher.DeliverBatch(ctx, batch)
	if len(returned) != len(jobs) {
		err := Ambiguous(fmt.Errorf("the provider returned %d results for a batch of %d", len(returned), len(jobs)))
		returned = slices.Repeat([]DeliveryResult{{Err: err}}, len(jobs))
	}
	results := make([]engine.Result, len(jobs))
	for i, r := range returned {
		results[i] = w.resultOf(ctx, jobs[i], r.Receipt, r.Err)
	}
	return results
}

// finalDelivery fills in placeholders, which may come from shared content or the Prepare hook.
func finalDelivery(j *engine.Job) Delivery {
	d := deliveryOf(j)
	if d.UnsubscribeURL != "" {
		d.Payload = optout.Fill(d.Payload, d.UnsubscribeURL)
	}
	return d
}

func deliveryOf(j *engine.Job) Delivery {
	return Delivery{
		Key: j.ID, Attempt: int(j.AttemptCount), FirstAttemptAt: j.FirstAttemptAt.UTC(), Tenant: j.Tenant,
		Recipient: j.Recipient, Channel: Channel(j.Channel), Payload: j.Payload,
		Group: j.Group, Category: j.Category, TimeZone: j.TimeZone, Sensitive: j.Sensitive, UnsubscribeURL: j.UnsubscribeURL(),
		TraceContext: j.TraceContext, Legacy: j.Legacy, Priority: Priority(j.Priority), ExpiresAt: j.ExpiresAt(),
	}
}

func engineResult(ctx context.Context, receipt Receipt, err error) engine.Result {
	if err == nil {
		return engine.Result{Class: engine.ClassSent, ProviderID: cleanText(receipt.ProviderID, 255), Warning: cleanError(receipt.Warning)}
	}
	r := engine.Result{
		Class: engine.Class(classOf(err)), Error: cleanError(err.Error()), ErrorCode: cleanText(CodeOf(err), 64), Scope: ScopeOf(err).kind(),
		NotAccepted: IsNotSent(err) || IsRejected(err),
	}
	var marked *deliveryError
	var network *net.OpError
	switch {
	case errors.As(err, &marked):
		r.Throttled, r.Unanswered = marked.throttled, marked.class == classAmbiguous && !marked.responded
		r.NotAccepted = !wrapsAmbiguous(marked)
	case IsUnavailable(err):
		r.Class = engine.ClassUnavailable
	case ctx.Err() != nil && !r.NotAccepted:
		r.Class, r.Unanswered = engine.ClassTimeout, true // the request may have been sent
	case errors.As(err, &network) && network.Op == "dial":
		r.NotAccepted = true
	}
	r.RetryAfter, _ = RetryDelay(err)
	return r
}

// wrapsAmbiguous reports whether any mark in err's chain is ambiguous. Outer marks only decide how the job is retried.
func wrapsAmbiguous(err error) bool {
	marked, ok := errors.AsType[*deliveryError](err)
	return ok && (marked.class == classAmbiguous || wrapsAmbiguous(marked.err))
}
