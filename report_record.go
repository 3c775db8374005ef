package notifyq

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/intake/delivery"
	"github.com/notifyq/notifyq/internal/intake/groupcommit"
	"github.com/notifyq/notifyq/internal/store"
)

const (
	maxReportEventIDBytes = 512
	maxReportAddressBytes = 4096
	maxSharedReports      = 10 // a call with more gets its own transaction
)

// RecordReports stores up to [MaxReports] delivery reports, and returns after the commit. The same transaction updates
// the jobs' delivery states, the suppression list and the outbox. If a report is invalid, it stores nothing and returns
// an [*InvalidError]. Reports may be repeated and may arrive in any order, so the call is safe to retry.
//
// If an attempt had an unknown outcome, an authenticated report with its JobID makes the job SENT, unless the job was
// cancelled or the report's Kind is ReportAccepted, ReportDropped, ReportStopped or ReportRestarted.
//
// A report without a job suppresses its address for all tenants, or for the tenant of a scoped client.
func (c *Client) RecordReports(ctx context.Context, reports []Report) (total RecordedReports, err error) {
	switch {
	case c.broken != nil || len(reports) == 0:
		return total, c.broken
	case len(reports) > MaxReports:
		return total, invalid("reports", "must have at most 10,000 items")
	}
	batch := make([]delivery.Report, len(reports))
	for i := range reports {
		if err := reports[i].check(fmt.Sprintf("reports[%d].", i)); err != nil {
			return total, err
		}
		batch[i] = c.normalizeReport(&reports[i])
	}
	if len(batch) <= maxSharedReports {
		batch, err = c.reports.Do(ctx, batch)
	} else {
		batch, err = c.commitReports(ctx, batch)
	}
	if err != nil {
		return total, databaseError("record reports", err)
	}
	if total = countRecorded(batch); total.Settled > 0 || c.cfg.ReportEvents && total.Stored > 0 {
		c.relays.wake()
	}
	return total, nil
}

func (r *Report) check(field string) error {
	switch {
	case !delivery.IsKind(string(r.Kind)):
		return invalid(field+"Kind", "must be a known kind of report")
	case r.JobID == uuid.Nil && r.ProviderID == "" && r.Address == "":
		return invalid(field+"JobID", "must be set if ProviderID and Address are empty")
	case len(r.EventID) > maxReportEventIDBytes:
		return invalid(field+"EventID", "must be at most 512 bytes")
	}
	return cmp.Or(
		checkChannel(field+"Provider", Channel(r.Provider)),
		checkChannel(field+"Channel", cmp.Or(r.Channel, ChannelEmail)),
		checkText(field+"Address", r.Address, maxReportAddressBytes),
		checkTime(field+"At", r.At),
		checkDuration(field+"SuppressFor", r.SuppressFor, 0, Horizon),
	)
}

func (c *Client) normalizeReport(r *Report) delivery.Report {
	channel := c.knownChannel(r.Channel)
	row := store.Report{
		ReportID: store.ReportID{JobID: r.JobID}, Kind: string(r.Kind), Provider: r.Provider, ProviderID: cleanText(r.ProviderID, 255),
		Tenant: c.tenant, Channel: string(channel), At: r.At, Code: cleanText(r.Code, 64), Detail: cleanText(r.Detail, 1024),
		SuppressFor: r.SuppressFor, Authenticated: !r.Unauthenticated, Events: c.cfg.ReportEvents,
	}
	if r.Address != "" {
		row.Address = c.suppressionAddress(channel, r.Address)
		if r.JobID == uuid.Nil && r.ProviderID != "" {
			row.RecipientKey = c.recipientKey(channel, r.Address)
		}
	}
	return delivery.Report{Report: row, EventID: r.EventID}
}

// knownChannel corrects the case of a configured channel's name, because a report for "email" would suppress nothing on EMAIL.
func (c *Client) knownChannel(name Channel) Channel {
	i := slices.IndexFunc(c.cfg.Channels, func(known Channel) bool { return strings.EqualFold(string(known), string(name)) })
	if i < 0 || slices.Contains(c.cfg.Channels, name) {
		return name
	}
	return c.cfg.Channels[i]
}

func countRecorded(batch []delivery.Report) (total RecordedReports) {
	for i := range batch {
		switch batch[i].Result {
		case delivery.Stored:
			total.Stored++
		case delivery.Duplicate:
			total.Duplicates++
		case delivery.Ignored:
			total.Ignored++
		}
		if batch[i].Settled {
			total.Settled++
		}
	}
	return total
}

// commitReports returns a copy of the batch with its results.
func (c *Client) commitReports(ctx context.Context, batch []delivery.Report) (done []delivery.Report, err error) {
	err = c.inTx(ctx, func(tx store.Querier) error {
		done = slices.Clone(batch)
		return delivery.Record(ctx, c.store, tx, done)
	})
	return done, err
}

// reportCommits lets concurrent calls share a transaction, because most vendors send one report per request.
type (
	reportCommits = groupcommit.Group[[]delivery.Report, []delivery.Report]
	reportCall    = groupcommit.Call[[]delivery.Report, []delivery.Report]
)

func newReportCommits(c *Client) *reportCommits {
	return &reportCommits{Run: c.commitReportCalls, Alone: func(ctx context.Context, call *reportCall) {
		call.Answer, call.Err = c.commitReports(ctx, call.Ask)
	}}
}

func (c *Client) commitReportCalls(ctx context.Context, calls []*reportCall) (separate []*reportCall) {
	var all []delivery.Report
	for _, call := range calls {
		all = append(all, call.Ask...)
	}
	all, err := c.commitReports(ctx, all)
	if len(calls) > 1 && store.IsRowError(err) {
		return calls
	}
	for _, call := range calls {
		if call.Err = err; err == nil {
			call.Answer, all = all[:len(call.Ask)], all[len(call.Ask):]
		}
	}
	return nil
}
