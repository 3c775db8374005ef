package httpapi

import (
	"context"
	"net/http"

	"github.com/danielgtaylor/huma/v2"

	"github.com/notifyq/notifyq"
)

// channelBody is the response to a pause or resume.
type channelBody struct {
	_       struct{} `additionalProperties:"true"`
	Channel string   `json:"channel" example:"EMAIL"`
	Paused  bool     `json:"paused"`
}

func (a *api) pauseEndpoint() endpoint {
	e := a.channelEndpoint(true)
	e.op.OperationID, e.op.Path, e.op.Summary = "pause-channel", "/channels/{channel}/pause", "Pause a channel"
	e.op.Description = "Stops workers from claiming the channel's jobs, for all tenants. Jobs that are already claimed are " +
		"still processed."
	return e
}

func (a *api) resumeEndpoint() endpoint {
	e := a.channelEndpoint(false)
	e.op.OperationID, e.op.Path, e.op.Summary = "resume-channel", "/channels/{channel}/resume", "Resume a channel"
	e.op.Description = "Lets workers claim the channel's jobs again. Resuming a channel that is not paused has no effect."
	return e
}

func (a *api) channelEndpoint(paused bool) endpoint {
	return endpoint{
		op:         huma.Operation{Method: http.MethodPost, Tags: []string{tagChannels}},
		scope:      ScopeOperate,
		allTenants: true,
		body:       reasonOnly(),
		successes:  []success{{status: http.StatusOK, doc: "The channel", body: channelBody{}}},
		problems:   []int{http.StatusNotFound},
		serve: func(ctx context.Context, c *call) (reply, error) {
			channel := a.channel(c.request.PathValue("channel"))
			if !a.serves(channel) {
				return reply{}, notifyq.ErrNotFound
			}
			reason, err := decodeReason(c.body)
			if err != nil {
				return reply{}, err
			}
			change := c.client.ResumeChannel
			if paused {
				change = c.client.PauseChannel
			}
			err = change(ctx, channel, c.operation(reason))
			return reply{body: channelBody{Channel: string(channel), Paused: paused}}, err
		},
	}
}
