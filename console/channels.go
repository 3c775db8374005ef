package console

import (
	"cmp"
	"net/http"
	"slices"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/textrule"
	"github.com/notifyq/notifyq/internal/policy/holdtext"
	"github.com/notifyq/notifyq/notifyqtype"
)

// maxHolds limits the holds that the page lists.
const maxHolds = 50

// channelRow is a channel in a table.
type channelRow struct {
	notifyq.ChannelState
	State  badge
	Series *timeSeries // set only on the overview
}

// channelStates names the problems that determine a channel's state.
var channelStates = map[notifyq.ProblemCode]string{
	notifyqtype.ProblemNoWorker:       "no worker",
	notifyqtype.ProblemChannelPaused:  "paused",
	notifyqtype.ProblemCircuitOpen:    "circuit open",
	notifyqtype.ProblemChannelLagging: "lagging",
	notifyqtype.ProblemChannelFailing: "failing",
	notifyqtype.ProblemJobsHeld:       "jobs held",
	notifyqtype.ProblemFailedOver:     "failed over",
	notifyqtype.ProblemJobsStalled:    "stalled",
	notifyqtype.ProblemWritesBlocked:  "blocked",

	notifyqtype.ProblemBudgetExhausted: "budget used",
}

// tenantStates are further states in a tenant's view. For an operator, one tenant's limits do not describe the channel.
var tenantStates = map[notifyq.ProblemCode]string{notifyqtype.ProblemTenantPaused: "paused", notifyqtype.ProblemTenantLimited: "limited"}

// ChannelsKnown reports whether the channels could be read.
func (o *overview) ChannelsKnown() bool {
	return !o.down && !slices.Contains(o.Health.Unchecked, "channels")
}

// channelRows labels each channel with its most severe problem. It is active only if every check completed.
func (o *overview) channelRows(viewer Viewer) []channelRow {
	worst := map[notifyq.Channel]badge{} // "" holds a problem of all channels

	// The most severe problems come first, so going backward lets them overwrite the others.
	for _, p := range slices.Backward(o.Health.Problems) {
		text := channelStates[p.Code]
		if viewer.Tenant != nil {
			text = cmp.Or(text, tenantStates[p.Code])
		}
		if text != "" {
			worst[p.Channel] = badge{Text: text, Class: levelBadges[p.Level].Class}
		}
	}

	rows := make([]channelRow, len(o.Health.Channels))
	for i, c := range o.Health.Channels {
		fallback := badge{Text: "active", Class: "good"}
		switch {
		case !c.PausedAt.IsZero():
			fallback = badge{Text: "paused", Class: "warn"}
		case len(o.Health.Unchecked) > 0:
			fallback = badge{Text: "unknown", Class: "off"}
		case c.Workers == 0 && viewer.Tenant == nil:
			fallback = badge{Text: "no worker", Class: "off"}
		}

		rows[i] = channelRow{ChannelState: c, State: cmp.Or(worst[c.Channel], worst[""], fallback)}
	}

	return rows
}

type channelsPage struct {
	*overview
	Channels   []channelRow
	ShownHolds []notifyq.Hold
	MoreHolds  int
}

// AsOf returns the time of the channels' states, which may come from the cache.
func (p channelsPage) AsOf() stamp { return stamp{p.Health.CheckedAt} }

// Describe summarizes a hold in one sentence.
func (channelsPage) Describe(h notifyq.Hold) string {
	return holdtext.Summary(h) + "."
}

// serveChannels serves the list of channels, holds and workers.
func (s *site) serveChannels(req *request) error {
	o := req.overview()
	if o.down {
		return errDatabase
	}

	page := channelsPage{overview: o, Channels: o.channelRows(req.viewer)}
	page.ShownHolds, page.MoreHolds = truncate(o.Holds.Value, maxHolds)
	req.render(http.StatusOK, "channels", "Channels and workers", page)
	return nil
}

func (s *site) pauseChannel(req *request) error {
	channel, err := req.pausableChannel()
	if err != nil {
		return err
	}
	return req.pause(channel, "Channel paused. Jobs that are already processing will finish.")
}

func (s *site) resumeChannel(req *request) error {
	channel, err := req.pausableChannel()
	if err != nil {
		return err
	}
	return req.resume(channel, "Channel resumed.")
}

func (req *request) pausableChannel() (pausable, error) {
	name := req.r.PathValue("channel")
	if textrule.Channel(name) != "" {
		return pausable{}, errNoPage
	}

	return pausable{
		noun: "channel",
		page: "channels",
		set: func(client *notifyq.Client, paused bool, op notifyq.Operation) error {
			if paused {
				return client.PauseChannel(req.ctx(), notifyq.Channel(name), op)
			}
			return client.ResumeChannel(req.ctx(), notifyq.Channel(name), op)
		},
	}, nil
}
