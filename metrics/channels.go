package metrics

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/notifyq/notifyq/internal/server/sampler"
	"github.com/notifyq/notifyq/internal/store"
)

// channelCollector exports the channel states from the last sample.
type channelCollector struct {
	sampler *sampler.Sampler

	paused         *prometheus.Desc
	circuitOpen    *prometheus.Desc
	due            *prometheus.Desc
	oldestDue      *prometheus.Desc
	oldestReady    *prometheus.Desc
	limited        *prometheus.Desc
	workers        *prometheus.Desc
	holds          *prometheus.Desc
	bounceRatio    *prometheus.Desc
	complaintRatio *prometheus.Desc
	reports        *prometheus.Desc
	sharedReports  *prometheus.Desc
	accountsDown   *prometheus.Desc
	budget         *prometheus.Desc
}

func newChannelCollector(s *sampler.Sampler) *channelCollector {
	return &channelCollector{
		sampler: s,
		paused:  newDesc("channel_paused", "1 if an operator has paused the channel.", "channel"),
		circuitOpen: newDesc("channel_provider_left_alone",
			"1 if a circuit is open and nothing else on the channel succeeds.", "channel"),
		due: newDesc("channel_due_jobs", "Due jobs waiting to be claimed, capped at 10,001 per channel.", "channel"),
		oldestDue: newDesc("channel_oldest_due_seconds",
			"How long the channel's oldest due job has been waiting, even if the channel is paused.",
			"channel"),
		oldestReady: newDesc("channel_oldest_ready_seconds",
			"How long the channel's oldest due job has been waiting, ignoring tenants, destinations and recipients that are held back.",
			"channel"),
		limited: newDesc("channel_rate_limited_jobs",
			"Jobs deferred by a recipient rate limit, among the channel's next 300 due jobs of each priority.", "channel"),
		workers: newDesc("channel_workers", "Running workers that serve the channel.", "channel"),
		holds: newDesc("channel_holds",
			"Open circuits and lowered rates outside tenants' own accounts, counted up to 1,000 in total. Absent if there are none.",
			"channel", "scope", "cause"),

		bounceRatio: newDesc("channel_bounce_ratio",
			"Hard bounces per sent message over the last 24 to 25 hours. Absent without reports.",
			"channel"),
		complaintRatio: newDesc("channel_complaint_ratio",
			"Spam complaints per sent message over the last 24 to 25 hours. Absent without reports.",
			"channel"),
		reports: newDesc("channel_reports",
			"Reports over the last 24 to 25 hours, by kind: bounced or complained.",
			"channel", "kind"),
		sharedReports: newDesc("channel_shared_reports",
			"Sent, bounced and complained messages, without those reported for tenants' accounts.", "channel", "kind"),
		accountsDown: newDesc("channel_accounts_down", "Failing tenants' accounts during an outage of all, otherwise 0.", "channel"),

		budget: newDesc("channel_budget_used_ratio",
			"Used share of the daily budget outside its reserve. From 1, jobs below HIGH priority wait. Absent without a budget.",
			"channel"),
	}
}

func (c *channelCollector) Describe(ch chan<- *prometheus.Desc) {
	ch <- c.paused
	ch <- c.circuitOpen
	ch <- c.due
	ch <- c.oldestDue
	ch <- c.oldestReady
	ch <- c.limited
	ch <- c.workers
	ch <- c.holds
	ch <- c.bounceRatio
	ch <- c.complaintRatio
	ch <- c.reports
	ch <- c.sharedReports
	ch <- c.accountsDown
	ch <- c.budget
}

func (c *channelCollector) Collect(ch chan<- prometheus.Metric) {
	last, _ := c.sampler.Current()
	if last == nil {
		return
	}

	for i := range last.Channels {
		state := &last.Channels[i]
		name := string(state.Channel)
		ch <- gauge(c.paused, boolToFloat(!state.PausedAt.IsZero()), name)
		ch <- gauge(c.circuitOpen, boolToFloat(!state.DoubtedAt.IsZero()), name)
		ch <- gauge(c.due, float64(state.Due), name)
		ch <- gauge(c.oldestDue, state.Lag.Seconds(), name)
		ch <- gauge(c.oldestReady, state.ReadyLag.Seconds(), name)
		ch <- gauge(c.limited, float64(state.Limited), name)
		ch <- gauge(c.workers, float64(state.Workers), name)
		ch <- gauge(c.accountsDown, float64(state.AccountsDown), name)

		if b := state.Budget; b.Daily > 0 {
			ch <- gauge(c.budget, float64(state.BudgetUsed)/float64(b.Daily-b.Reserve), name)
		}

		if r := state.Reports; r.Sent > 0 {
			ch <- gauge(c.bounceRatio, float64(r.Bounced)/float64(r.Sent), name)
			ch <- gauge(c.complaintRatio, float64(r.Complained)/float64(r.Sent), name)
			ch <- gauge(c.reports, float64(r.Bounced), name, "bounced")
			ch <- gauge(c.reports, float64(r.Complained), name, "complained")

			shared := store.SharedReports(r, state.AccountReports)
			ch <- gauge(c.sharedReports, float64(shared.Sent), name, "sent")
			ch <- gauge(c.sharedReports, float64(shared.Bounced), name, "bounced")
			ch <- gauge(c.sharedReports, float64(shared.Complained), name, "complained")
		}
	}

	// Tenants and destinations are not labels: they are unbounded and may be personal data.
	type holdLabels struct{ channel, scope, cause string }
	holds := map[holdLabels]float64{}
	for i := range last.Holds {
		h := &last.Holds[i]
		if h.Provider == store.TenantAccount {
			continue // it would raise one alert for the operator, and suppress another
		}

		labels := holdLabels{channel: string(h.Channel), scope: string(h.Scope), cause: h.Cause}
		holds[labels]++
	}

	for labels, n := range holds {
		ch <- gauge(c.holds, n, labels.channel, labels.scope, labels.cause)
	}
}
