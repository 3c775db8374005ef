package console

import (
	"context"
	"net/http"

	"github.com/notifyq/notifyq"
)

type channelsPage struct {
	*overview
	OpenCircuits map[notifyq.Channel]bool
}

// channels serves the list of channels and workers.
func (s *site) channels(req *request) error {
	o, err := s.overviews.latest(req.ctx())
	if err != nil {
		return err
	}
	req.render(http.StatusOK, "channels", "Channels and workers", channelsPage{o, o.openCircuits()})
	return nil
}

func (s *site) pauseChannel(req *request) error {
	return s.changeChannel(req, req.client.PauseChannel, "paused")
}

func (s *site) resumeChannel(req *request) error {
	return s.changeChannel(req, req.client.ResumeChannel, "resumed")
}

func (s *site) changeChannel(req *request, change func(ctx context.Context, channel notifyq.Channel, op notifyq.Operation) error, notice string) error {
	op, err := req.operation()
	if err != nil {
		return err
	}
	if err := change(req.ctx(), notifyq.Channel(req.r.PathValue("channel")), op); err != nil {
		return err
	}
	return req.done("channels", notice)
}
