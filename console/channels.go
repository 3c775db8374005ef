package console

import (
	"context"
	"net/http"

	"github.com/notifyq/notifyq"
)

// maxHolds limits the holds that the page lists.
const maxHolds = 50

type channelsPage struct {
	*overview
	OpenCircuits map[notifyq.Channel]bool
	ShownHolds   []shownHold
	MoreHolds    int
}

type shownHold struct {
	*notifyq.Hold
	Text string
}

// channels serves the list of channels, holds and workers.
func (s *site) channels(req *request) error {
	o, err := s.overviews.latest(req.ctx())
	if err != nil {
		return err
	}
	page := channelsPage{overview: o, OpenCircuits: o.openCircuits(), MoreHolds: max(len(o.Holds.Value)-maxHolds, 0)}
	for i := range min(len(o.Holds.Value), maxHolds) {
		h := &o.Holds.Value[i]
		page.ShownHolds = append(page.ShownHolds, shownHold{h, holdText(h, 0)})
	}
	req.render(http.StatusOK, "channels", "Channels and workers", page)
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
