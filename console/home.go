package console

import (
	"cmp"
	"net/http"
	"slices"
	"time"

	"github.com/notifyq/notifyq"
)

// maxChannels keeps the overview small, because it refreshes every ten seconds.
const maxChannels = 12

var errRange = &pageError{http.StatusBadRequest, "Invalid time range", "The range must be 1h, 6h, 24h or 7d."}

type homePage struct {
	*overview
	Stats        part[notifyq.Stats]
	Outcomes     part[[]notifyq.Outcomes]
	Ranges       []timeRange
	Range        timeRange
	Charted      notifyq.Channel // empty means all channels
	Series       *timeSeries
	Channels     []channelRow
	MoreChannels int
}

// home serves the overview page.
func (s *site) home(req *request) error {
	query := req.r.URL.Query()
	name := cmp.Or(query.Get("range"), timeRanges[0].Name)
	i := slices.IndexFunc(timeRanges, func(r timeRange) bool { return r.Name == name })
	if i < 0 {
		return errRange
	}
	page := &homePage{overview: req.overview(), Ranges: timeRanges, Range: timeRanges[i], Charted: notifyq.Channel(query.Get("channel"))}
	page.Stats.Unavailable, page.Outcomes.Unavailable = true, true
	status := http.StatusOK
	switch {
	case page.down:
		status = http.StatusServiceUnavailable
	case req.viewer.Tenant != nil:
		page.Stats = loadOne(req.ctx(), s.options.Logger, req.client.Stats)
	default:
		page.Stats, page.Outcomes = req.cache().counts.latest(req.ctx()), req.cache().outcomes[page.Range].latest(req.ctx())
	}
	page.addChannels(page.channelRows(req.viewer), time.Now())
	req.render(status, "home", "Overview", page)
	return nil
}

// addChannels keeps the channels with the worst problems, and then the busiest.
func (p *homePage) addChannels(rows []channelRow, now time.Time) {
	sent := map[notifyq.Channel]int{}
	for _, o := range p.Outcomes.Value {
		sent[o.Channel] += o.Sent
	}
	slices.SortStableFunc(rows, func(a, b channelRow) int {
		return cmp.Or(cmp.Compare(a.State.rank(), b.State.rank()), cmp.Compare(sent[b.Channel], sent[a.Channel]))
	})
	p.Channels, p.MoreChannels = truncate(rows, maxChannels)
	if p.Outcomes.Unavailable {
		return
	}
	p.Series = newTimeSeries(p.Outcomes.Value, p.Charted, p.Range, now)
	for i := range p.Channels {
		p.Channels[i].Series = newTimeSeries(p.Outcomes.Value, p.Channels[i].Channel, p.Range, now)
	}
}

// truncate returns the first n items and the number omitted.
func truncate[T any](all []T, n int) (first []T, more int) {
	n = min(n, len(all))
	return all[:n], len(all) - n
}

// Note returns the line below a status's count, or "" if it is unknown.
func (p *homePage) Note(status notifyq.Status) string {
	switch status {
	case notifyq.StatusPending:
		return p.dueNote()
	case notifyq.StatusProcessing:
		return p.workersNote()
	default:
		jobs := p.Stats.Value.Jobs
		finished := jobs[notifyq.StatusSent] + jobs[notifyq.StatusFailed] + jobs[notifyq.StatusDeadLettered] + jobs[notifyq.StatusCancelled]
		if finished == 0 || p.Stats.Value.Estimated {
			return ""
		}
		return share(jobs[status], finished) + " of finished"
	}
}

func (p *homePage) dueNote() string {
	if !p.ChannelsKnown() {
		return ""
	}
	due := 0
	for i := range p.Health.Channels {
		due += p.Health.Channels[i].Due
	}
	return dueCount(due) + " due now"
}

func (p *homePage) workersNote() string {
	if p.Workers.Unavailable {
		return ""
	}
	running := 0
	for i := range p.Workers.Value {
		if w := &p.Workers.Value[i]; w.Alive && !w.Draining {
			running++
		}
	}
	return count(running, "worker") + " running"
}
