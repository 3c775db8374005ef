package notifyq

import (
	"context"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/policy/breaker"
	"github.com/notifyq/notifyq/internal/policy/diagnosis"
	"github.com/notifyq/notifyq/internal/store"
)

// Hold describes a set of a channel's jobs that workers are holding back or slowing down.
type Hold struct {
	Channel Channel
	Scope   Scope // never ScopeMessage
	// AllTenants reports whether the hold applies to every tenant. Otherwise it applies to Tenant, which is empty for
	// jobs without a tenant.
	AllTenants bool
	Tenant     string
	// Destination is the mail domain or URL host. It is set only for ScopeDestination.
	Destination string
	// CircuitOpen is true if the scope's circuit is open, and false if its rate is lowered. A scope can have one hold of
	// each type.
	CircuitOpen bool
	// Cause is "failing", "unanswered", "misconfigured", "unavailable" or "throttled". Later releases may add causes.
	Cause string
	// JobID identifies a job in the scope whose error led to the hold. For ScopeRecipient, it also identifies the
	// recipient.
	JobID uuid.UUID
	Since time.Time
	// ProbeAt is the earliest time of the next probe, and may be in the past. It is zero unless CircuitOpen is true.
	ProbeAt time.Time
	// Provider is set if the channel has a [Route]. FailedOver then reports whether another provider is taking the scope's
	// jobs, except those that this one may have accepted.
	Provider   string
	FailedOver bool
}

// Holds returns up to 1,000 current holds, widest scope first. A lowered rate is listed until about 20 seconds after the
// last throttled call.
//
// Holds reads from the primary. It fails with a validation error on a client returned by [Client.ForTenant]; use
// [Client.Explain] to check one of a tenant's jobs.
func (c *Client) Holds(ctx context.Context) ([]Hold, error) {
	if err := c.checkWhole("holds can span tenants"); err != nil {
		return nil, err
	}
	rows, err := c.store.Holds(ctx, c.pool)
	if err != nil {
		return nil, databaseError("holds", err)
	}
	holds := make([]Hold, len(rows))
	for i := range rows {
		holds[i] = holdFromRow(&rows[i])
	}
	return holds, nil
}

func holdFromRow(r *store.HoldRow) Hold {
	h := Hold{
		Channel: Channel(r.Channel), Scope: Scope(breaker.KindName(r.Kind)), Tenant: r.Tenant,
		AllTenants:  r.Kind == store.ScopeDestination || r.Kind == store.ScopeProvider,
		CircuitOpen: r.Open, Cause: r.Cause, JobID: r.Job, Since: utc(r.Since), Provider: r.Provider, FailedOver: r.FailedOver,
	}
	if h.Scope == ScopeDestination {
		h.Destination = r.Destination
	}
	if r.Open {
		h.ProbeAt = utc(r.ProbeAt)
	}
	return h
}

func (h Hold) summary() string {
	return diagnosis.Hold{
		Channel: string(h.Channel), Scope: string(h.Scope), Tenant: h.Tenant, AllTenants: h.AllTenants, Destination: h.Destination,
		CircuitOpen: h.CircuitOpen, Cause: h.Cause, Provider: h.Provider, FailedOver: h.FailedOver,
	}.Summary()
}
