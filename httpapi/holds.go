package httpapi

import (
	"context"
	"net/http"

	"github.com/danielgtaylor/huma/v2"
)

type holdBody struct {
	_           struct{}  `additionalProperties:"true"`
	Channel     string    `json:"channel" example:"EMAIL"`
	Scope       string    `json:"scope" example:"destination" doc:"recipient, destination, tenant or provider"`
	AllTenants  bool      `json:"allTenants" doc:"True if the hold applies to every tenant"`
	Tenant      string    `json:"tenant" doc:"The affected tenant. Empty for jobs without a tenant, or if allTenants is true"`
	Destination *string   `json:"destination" doc:"The mail domain or URL host, if the scope is destination"`
	CircuitOpen bool      `json:"circuitOpen" doc:"True for an open circuit, false for a lowered rate"`
	Cause       string    `json:"cause" example:"failing" doc:"failing, unanswered, misconfigured, unavailable or throttled. Future versions may add causes"`
	JobID       string    `json:"jobId" format:"uuid" doc:"A job in the scope whose error led to the hold"`
	Since       timestamp `json:"since"`
	ProbeAt     timestamp `json:"probeAt" nullable:"true" doc:"The earliest time of the next probe; null for a lowered rate"`
	Provider    *string   `json:"provider" doc:"The name of the provider, if the channel has several"`
	FailedOver  bool      `json:"failedOver" doc:"True if another provider is taking the scope's jobs"`
}

// holdsBody is the response to a list of holds.
type holdsBody struct {
	_     struct{}   `additionalProperties:"true"`
	Items []holdBody `json:"items" nullable:"false"`
}

func (a *api) holdsEndpoint() endpoint {
	return endpoint{
		op: huma.Operation{
			OperationID: "list-holds", Method: http.MethodGet, Path: "/holds", Summary: "List holds",
			Description: "Returns up to 1,000 open circuits and lowered rates, widest scope first.",
			Tags:        []string{tagChannels},
		},
		scope:      ScopeRead,
		allTenants: true,
		successes:  []success{{status: http.StatusOK, doc: "The holds", body: holdsBody{}}},
		serve: func(ctx context.Context, c *call) (reply, error) {
			holds, err := c.client.Holds(ctx)
			items := make([]holdBody, len(holds))
			for i := range holds {
				h := &holds[i]
				items[i] = holdBody{
					Channel: string(h.Channel), Scope: string(h.Scope), AllTenants: h.AllTenants, Tenant: h.Tenant,
					Destination: orNull(h.Destination), CircuitOpen: h.CircuitOpen, Cause: h.Cause, JobID: h.JobID.String(),
					Since: timestamp(h.Since), ProbeAt: timestamp(h.ProbeAt), Provider: orNull(h.Provider), FailedOver: h.FailedOver,
				}
			}
			return reply{body: holdsBody{Items: items}}, err
		},
	}
}
