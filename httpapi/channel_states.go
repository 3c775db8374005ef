package httpapi

import (
	"context"
	"net/http"
	"time"

	"github.com/danielgtaylor/huma/v2"
)

// channelStateBody is how a channel stands.
type channelStateBody struct {
	_           struct{}  `additionalProperties:"true"`
	Channel     string    `json:"channel" example:"EMAIL"`
	Paused      bool      `json:"paused"`
	PausedAt    timestamp `json:"pausedAt" nullable:"true"`
	PausedBy    *string   `json:"pausedBy"`
	Reason      *string   `json:"reason" doc:"Why it is paused"`
	DoubtedAt   timestamp `json:"doubtedAt" nullable:"true" doc:"Since when all workers leave its provider alone, since it fails"`
	NextTryAt   timestamp `json:"nextTryAt" nullable:"true" doc:"When one of them tries it"`
	Workers     int       `json:"workers" minimum:"0" doc:"Known ones that live and serve it"`
	Due         int       `json:"due" minimum:"0" doc:"Jobs that wait to be claimed, counted up to 10,001"`
	WaitSeconds float64   `json:"waitSeconds" minimum:"0" doc:"How long the oldest of them has waited"`
	RateLimited int       `json:"rateLimited" minimum:"0" doc:"Jobs that wait for their recipient's rate limit, among the 300 of each priority that are due next"`
}

// channelStatesBody is the answer to a list of channels.
type channelStatesBody struct {
	_     struct{}           `additionalProperties:"true"`
	Items []channelStateBody `json:"items" nullable:"false"`
}

func (a *api) channelStatesEndpoint() endpoint {
	return endpoint{
		op: huma.Operation{
			OperationID: "list-channels", Method: http.MethodGet, Path: "/channels", Summary: "List the channels",
			Description: "Those that somebody has paused, serves or has waiting jobs for.",
			Tags:        []string{tagChannels},
		},
		scope:      ScopeRead,
		allTenants: true,
		successes:  []success{{status: http.StatusOK, words: "The channels", body: channelStatesBody{}}},
		serve: func(ctx context.Context, c *call) (reply, error) {
			states, err := c.client.ChannelStates(ctx)
			items := make([]channelStateBody, len(states))
			for i := range states {
				s := &states[i]
				items[i] = channelStateBody{
					Channel: string(s.Channel), Paused: !s.PausedAt.IsZero(), PausedAt: timestamp(s.PausedAt), PausedBy: orNull(s.PausedBy), Reason: orNull(s.PausedFor),
					DoubtedAt: timestamp(s.DoubtedAt), NextTryAt: timestamp(s.ProbeAt), Workers: s.Workers, Due: s.Due,
					WaitSeconds: s.Lag.Round(time.Millisecond).Seconds(), RateLimited: s.Limited,
				}
			}
			return reply{body: channelStatesBody{Items: items}}, err
		},
	}
}
