package httpapi

import (
	"context"
	"net/http"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"github.com/notifyq/notifyq"
)

type channelStateBody struct {
	_                struct{}  `additionalProperties:"true"`
	Channel          string    `json:"channel" example:"EMAIL"`
	Paused           bool      `json:"paused"`
	PausedAt         timestamp `json:"pausedAt" nullable:"true"`
	PausedBy         *string   `json:"pausedBy"`
	Reason           *string   `json:"reason" doc:"The reason given for pausing the channel"`
	DoubtedAt        timestamp `json:"doubtedAt" nullable:"true" doc:"When a circuit opened, if no call on the channel has succeeded since. GET /holds lists all open circuits"`
	NextTryAt        timestamp `json:"nextTryAt" nullable:"true" doc:"When a worker will next probe the provider"`
	Workers          int       `json:"workers" minimum:"0" doc:"Number of running workers that serve the channel"`
	Due              int       `json:"due" minimum:"0" doc:"Number of due jobs waiting to be claimed, capped at 10,001"`
	WaitSeconds      float64   `json:"waitSeconds" minimum:"0" doc:"How long the oldest due job has been waiting"`
	ReadyWaitSeconds float64   `json:"readyWaitSeconds" minimum:"0" doc:"Like waitSeconds, but ignoring tenants, destinations and recipients that are held back"`
	RateLimited      int       `json:"rateLimited" minimum:"0" doc:"Number of jobs deferred by a recipient rate limit, among the next 300 due jobs of each priority"`
}

// channelStatesBody is the response to a list of channels.
type channelStatesBody struct {
	_     struct{}           `additionalProperties:"true"`
	Items []channelStateBody `json:"items" nullable:"false"`
}

func (a *api) channelStatesEndpoint() endpoint {
	return endpoint{
		op: huma.Operation{
			OperationID: "list-channels", Method: http.MethodGet, Path: "/channels", Summary: "List channels",
			Description: "Returns the channels that are paused, are served by a worker or have pending jobs.",
			Tags:        []string{tagChannels},
		},
		scope:      ScopeRead,
		allTenants: true,
		successes:  []success{{status: http.StatusOK, doc: "The channels", body: channelStatesBody{}}},
		serve: func(ctx context.Context, c *call) (reply, error) {
			states, err := c.client.ChannelStates(ctx)
			return reply{body: channelStatesBody{Items: newChannelStateBodies(states)}}, err
		},
	}
}

func newChannelStateBodies(states []notifyq.ChannelState) []channelStateBody {
	items := make([]channelStateBody, len(states))
	for i := range states {
		s := &states[i]
		items[i] = channelStateBody{
			Channel: string(s.Channel), Paused: !s.PausedAt.IsZero(), PausedAt: timestamp(s.PausedAt), PausedBy: orNull(s.PausedBy), Reason: orNull(s.PausedFor),
			DoubtedAt: timestamp(s.DoubtedAt), NextTryAt: timestamp(s.ProbeAt), Workers: s.Workers, Due: s.Due,
			WaitSeconds: s.Lag.Round(time.Millisecond).Seconds(), RateLimited: s.Limited,
			ReadyWaitSeconds: s.ReadyLag.Round(time.Millisecond).Seconds(),
		}
	}
	return items
}
