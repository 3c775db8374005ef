package notifyq

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/intake/deliveryreport"
	"github.com/notifyq/notifyq/internal/intake/groupcommit"
	"github.com/notifyq/notifyq/internal/operate/jobs"
	"github.com/notifyq/notifyq/internal/postgres/replica"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// ReportKind is the event that a delivery report describes. See [notifyqtype.ReportKind].
type ReportKind = notifyqtype.ReportKind

// Kinds of delivery reports. See [notifyqtype.ReportKind].
const (
	ReportAccepted     = notifyqtype.ReportAccepted
	ReportDropped      = notifyqtype.ReportDropped
	ReportSent         = notifyqtype.ReportSent
	ReportDelayed      = notifyqtype.ReportDelayed
	ReportDelivered    = notifyqtype.ReportDelivered
	ReportSoftBounced  = notifyqtype.ReportSoftBounced
	ReportBounced      = notifyqtype.ReportBounced
	ReportComplained   = notifyqtype.ReportComplained
	ReportUnsubscribed = notifyqtype.ReportUnsubscribed
	ReportResubscribed = notifyqtype.ReportResubscribed
	ReportStopped      = notifyqtype.ReportStopped
	ReportRestarted    = notifyqtype.ReportRestarted
)

// MaxReports is the largest number of reports in one call to [Client.RecordReports]. See [notifyqtype.MaxReports].
const MaxReports = notifyqtype.MaxReports

// Report is a delivery report about one address of a message. See [notifyqtype.Report].
type Report = notifyqtype.Report

// RecordedReports is the result of [Client.RecordReports]. See [notifyqtype.RecordedReports].
type RecordedReports = notifyqtype.RecordedReports

// ReasonReported is the Reason of a SENT job whose unknown outcome was settled by a delivery report, or that [Client.Replay]
// ended. See [notifyqtype.ReasonReported].
const ReasonReported = notifyqtype.ReasonReported

// Reports returns up to 1,000 of a job's delivery reports, oldest first, including those about a cc or bcc. EventID is
// not kept. It returns [ErrNotFound] for an unknown job.
func (c *Client) Reports(ctx context.Context, id uuid.UUID) ([]Report, error) {
	var owners []store.Job
	var rows []store.Report
	err := c.base().Read(ctx, action.ReadTimeout, func(ctx context.Context, from replica.Server) (found bool, err error) {
		owners, err = c.base().Store.Jobs(ctx, from.Pool, c.base().Tenant, id)
		if err != nil {
			return false, err
		}
		if len(owners) == 0 {
			return false, nil
		}

		rows, err = c.base().Store.Reports(ctx, from.Pool, id)
		return true, err
	})
	if err != nil {
		return nil, action.DatabaseError("read", err)
	}
	if len(owners) == 0 {
		return nil, ErrNotFound
	}

	job := jobs.Visible(c.base(), &owners[0])
	return reportsFromRows(&job, rows), nil
}

func reportsFromRows(job *Job, rows []store.Report) []Report {
	reports := make([]Report, len(rows))
	for i := range rows {
		r := &rows[i]
		reports[i] = Report{
			Provider:        r.Provider,
			Kind:            ReportKind(r.Kind),
			JobID:           job.ID,
			Channel:         job.Channel,
			At:              action.UTC(r.At),
			Code:            r.Code,
			SuppressFor:     r.SuppressFor,
			Unauthenticated: !r.Authenticated,
			MayBeOptOut:     r.MayBeOptOut,
			List:            r.List,
		}

		if job.ErasedAt.IsZero() { // an earlier release erases a job without deleting its reports
			reports[i].ProviderID = r.ProviderID
			reports[i].Address = cmp.Or(r.Address, job.Recipient)
			reports[i].Detail = r.Detail
		}
	}

	return reports
}

const (
	maxReportEventIDBytes = 512
	maxReportAddressBytes = 4096
	maxReportListBytes    = 128
	maxReportDetailBytes  = 1024
	maxSharedReports      = 10 // a call with more gets its own transaction
)

// RecordReports stores up to [MaxReports] delivery reports, and returns after the commit. Reports may repeat and arrive
// in any order, so the call is safe to retry. See [docs/guides/bounces.md].
//
// The same transaction updates the jobs' delivery states, the suppression list and the outbox. If a report is invalid,
// it stores nothing and returns an [*InvalidError]. A report without a job affects all tenants, or the tenant of a
// scoped client.
//
// [docs/guides/bounces.md]: https://github.com/notifyq/notifyq/blob/main/docs/guides/bounces.md
func (c *Client) RecordReports(ctx context.Context, reports []Report) (total RecordedReports, err error) {
	if c.base().ScopeErr != nil {
		return total, c.base().ScopeErr
	}
	if len(reports) == 0 {
		return total, nil
	}
	if len(reports) > MaxReports {
		return total, action.Invalid("reports", "must have at most 10,000 items")
	}

	hop := core.ReportHopOf(ctx)
	batch := make([]deliveryreport.Report, len(reports))
	for i := range reports {
		if err := checkReport(&reports[i], fmt.Sprintf("reports[%d].", i)); err != nil {
			return total, err
		}
		batch[i] = c.normalizeReport(&reports[i])
		batch[i].Repeated = hop.Repeated
		batch[i].HasNext = hop.HasNext
	}

	if len(batch) <= maxSharedReports {
		batch, err = c.base().Reports.Do(ctx, batch)
	} else {
		batch, err = c.commitReports(ctx, batch)
	}
	if err != nil {
		return total, action.DatabaseError("record reports", err)
	}

	i := slices.IndexFunc(batch, func(r deliveryreport.Report) bool { return r.Widened })
	if i >= 0 && !c.base().WarnedOfList.Swap(true) {
		c.base().Log.Warn("operation.warning", "action", "record reports", "jobId", batch[i].JobID, "warning",
			"A recipient left one of a vendor's lists, and is suppressed in all categories because the job has none. "+
				"Give list mail a category.")
	}

	c.noteMoved(batch, hop)

	total = countRecorded(batch)
	mayHaveEvents := total.Settled > 0 || (c.base().ReportEvents && total.Stored > 0)
	if mayHaveEvents {
		c.base().RelayWakers.Wake(ctx)
	}
	return total, nil
}

// noteMoved asks for the reports to be repeated at the next database, or warns that nothing will do so.
func (c *Client) noteMoved(batch []deliveryreport.Report, hop *core.ReportHop) {
	if !slices.ContainsFunc(batch, func(r deliveryreport.Report) bool { return r.Moved }) {
		return
	}

	hop.Moved = true
	if hop.HasNext || hop.Repeated || c.base().WarnedOfMove.Swap(true) {
		return
	}

	c.base().Log.Warn("operation.warning", "action", "record reports", "warning",
		"A report concerns a tenant that has moved, and does not reach its new database. See docs/reference/shards.md.")
}

func checkReport(r *Report, field string) error {
	switch {
	case !deliveryreport.IsKind(string(r.Kind)):
		return action.Invalid(field+"Kind", "must be a known kind of report")
	case r.JobID == uuid.Nil && r.ProviderID == "" && r.Address == "":
		return action.Invalid(field+"JobID", "must be set if ProviderID and Address are empty")
	case len(r.EventID) > maxReportEventIDBytes:
		return action.Invalid(field+"EventID", "must be at most 512 bytes")
	}

	return cmp.Or(
		action.CheckChannel(field+"Provider", Channel(r.Provider)),
		action.CheckChannel(field+"Channel", cmp.Or(r.Channel, ChannelEmail)),
		action.CheckText(field+"Address", r.Address, maxReportAddressBytes),
		action.CheckText(field+"List", r.List, maxReportListBytes),
		action.CheckTime(field+"At", r.At),
		action.CheckDuration(field+"SuppressFor", r.SuppressFor, 0, Horizon),
	)
}

func (c *Client) normalizeReport(r *Report) deliveryreport.Report {
	channel := c.knownChannel(r.Channel)
	row := store.Report{
		ReportID:      store.ReportID{JobID: r.JobID},
		Kind:          string(r.Kind),
		Provider:      r.Provider,
		ProviderID:    action.CleanText(r.ProviderID, action.MaxTextBytes),
		Tenant:        c.base().Tenant,
		Channel:       string(channel),
		At:            r.At,
		Code:          action.CleanText(r.Code, action.MaxCodeBytes),
		Detail:        action.CleanText(r.Detail, maxReportDetailBytes),
		SuppressFor:   r.SuppressFor,
		Authenticated: !r.Unauthenticated,
		Events:        c.base().ReportEvents,
		MayBeOptOut:   r.MayBeOptOut,
		List:          r.List,
	}

	if r.Address != "" {
		row.Address = c.base().SuppressionAddress(channel, r.Address)
		if r.JobID == uuid.Nil && r.ProviderID != "" {
			row.RecipientKey = c.base().RecipientKey(channel, r.Address)
		}
	}
	return deliveryreport.Report{Report: row, EventID: r.EventID, International: c.base().InternationalNumber}
}

// knownChannel corrects the case of a configured channel's name, because a report for "email" would suppress nothing on EMAIL.
func (c *Client) knownChannel(name Channel) Channel {
	i := slices.IndexFunc(c.base().CustomChannels, func(known Channel) bool { return strings.EqualFold(string(known), string(name)) })
	if i < 0 || slices.Contains(c.base().CustomChannels, name) {
		return name
	}
	return c.base().CustomChannels[i]
}

func countRecorded(batch []deliveryreport.Report) RecordedReports {
	var total RecordedReports
	for i := range batch {
		switch batch[i].Result {
		case deliveryreport.Stored:
			total.Stored++
		case deliveryreport.Duplicate:
			total.Duplicates++
		case deliveryreport.Ignored:
			total.Ignored++
		}

		if batch[i].Settled {
			total.Settled++
		}
	}

	return total
}

// commitReports returns a copy of the batch with its results.
func (c *Client) commitReports(ctx context.Context, batch []deliveryreport.Report) ([]deliveryreport.Report, error) {
	var done []deliveryreport.Report
	err := c.base().InTx(ctx, func(tx store.Querier) error {
		done = slices.Clone(batch)
		return deliveryreport.Record(ctx, c.base().Store, tx, done)
	})
	return done, err
}

type reportCall = groupcommit.Call[[]deliveryreport.Report, []deliveryreport.Report]

func newReportCommits(c *Client) action.ReportCommits {
	return &groupcommit.Group[[]deliveryreport.Report, []deliveryreport.Report]{
		Run:      c.commitReportCalls,
		Name:     "RecordReports",
		Logger:   c.base().Log,
		Unshared: c.base().HasPoolHook,
		Alone: func(ctx context.Context, call *reportCall) {
			call.Result, call.Err = c.commitReports(ctx, call.Request)
		},
	}
}

func (c *Client) commitReportCalls(ctx context.Context, calls []*reportCall) (separate []*reportCall) {
	var all []deliveryreport.Report
	for _, call := range calls {
		all = append(all, call.Request...)
	}

	all, err := c.commitReports(ctx, all)
	if len(calls) > 1 && store.IsRowError(err) {
		return calls
	}

	for _, call := range calls {
		call.Err = err
		if err != nil {
			continue
		}

		call.Result = all[:len(call.Request)]
		all = all[len(call.Request):]
	}
	return nil
}

// ExpectReports makes all workers wait for a report before they retry an unknown outcome on these channels, for the next
// 30 days; see WorkerConfig.ReportWait. Every authenticated report of a delivery has the same effect, so call it at
// startup to cover the time before the first one. A tenant-scoped client gets [ErrInvalid].
func (c *Client) ExpectReports(ctx context.Context, channels ...Channel) error {
	if err := c.base().CheckUnscoped("channels are shared by all tenants"); err != nil {
		return err
	}
	if len(channels) == 0 {
		return nil
	}

	var counts []store.ReportCounts
	sorted := slices.Sorted(slices.Values(channels))
	for _, channel := range slices.Compact(sorted) {
		if err := action.CheckChannel("channels", channel); err != nil {
			return err
		}
		counts = append(counts, store.ReportCounts{Channel: string(channel), Expected: true})
	}

	_, err := action.Perform(ctx, c.base(), action.OwnTx, action.Action[action.None]{
		Name: "expect reports",
		Run: func(q store.Querier) (action.None, error) {
			return action.None{}, c.base().Store.CountReports(ctx, q, counts)
		},
	})
	return err
}

// RecordReportAuth records whether a request to a provider's report webhook was authentic. After one that was not,
// [Client.Health] returns [notifyqtype.ProblemReportsRejected] until an authentic one arrives, or for a day. The handler of package
// reports calls it.
func (c *Client) RecordReportAuth(ctx context.Context, provider string, authentic bool) error {
	_, err := action.Perform(ctx, c.base(), action.OwnTx, action.Action[action.None]{
		Name:          "record report authentication",
		ValidationErr: action.CheckChannel("provider", Channel(provider)),
		Run: func(q store.Querier) (action.None, error) {
			return action.None{}, c.base().Store.RecordReportAuth(ctx, q, c.base().TenantName(), provider, authentic)
		},
	})
	return err
}

// DeliverabilityParams selects the jobs that [Client.Deliverability] counts. See [notifyqtype.DeliverabilityParams].
type DeliverabilityParams = notifyqtype.DeliverabilityParams

// DeliverabilityCounts counts sent jobs. See [notifyqtype.DeliverabilityCounts].
type DeliverabilityCounts = notifyqtype.DeliverabilityCounts

// DeliverabilityPage holds the counts of one range of jobs. See [notifyqtype.DeliverabilityPage].
type DeliverabilityPage = notifyqtype.DeliverabilityPage

// deliverabilityScan is how long one page counts.
const deliverabilityScan = time.Second

// Deliverability counts delivered, bounced and complained jobs. It reads the jobs that retention has not deleted,
// newest first, for about a second. Reports about a cc or bcc, and those without a job, are not counted.
//
// A page also ends once it has 5,000 rows. A tenant, a group or a shorter period makes the count faster.
func (c *Client) Deliverability(ctx context.Context, p DeliverabilityParams) (page DeliverabilityPage, err error) {
	filter, err := c.deliveryFilter(&p)
	if err != nil {
		return page, err
	}

	before, err := deliveryCursor.Decode(p.Cursor)
	if err != nil {
		return page, err
	}

	var found store.DeliveryPage
	err = c.base().Read(ctx, action.ReadTimeout, func(ctx context.Context, from replica.Server) (complete bool, err error) {
		found, err = c.base().Store.CountDeliveries(ctx, from.Pool, filter, before, deliverabilityScan)
		return true, err
	})
	if err != nil {
		return page, action.DatabaseError("deliverability", err)
	}

	for _, s := range slices.SortedFunc(maps.Keys(found.Counts), store.Source.Compare) {
		n := found.Counts[s]
		page.Items = append(page.Items, DeliverabilityCounts{
			Tenant:      s.Tenant,
			Channel:     Channel(s.Channel),
			Group:       s.Group,
			Category:    s.Category,
			Sent:        n.Sent,
			Delivered:   n.Delivered,
			Bounced:     n.Bounced,
			Complained:  n.Complained,
			Dropped:     n.Dropped,
			HardBounced: n.HardBounced,
		})
	}

	slices.SortStableFunc(page.Items, func(a, b DeliverabilityCounts) int {
		return cmp.Or(
			cmp.Compare(b.HardBounced+b.Complained, a.HardBounced+a.Complained),
			cmp.Compare(b.Sent, a.Sent),
		)
	})

	if found.More {
		page.Next = deliveryCursor.Encode(found.Last)
		if filter.Tenant != nil || filter.Group == nil {
			page.ScannedTo = store.TimeOf(found.Last.ID)
		}
	}
	return page, nil
}

func (c *Client) deliveryFilter(p *DeliverabilityParams) (store.CountFilter, error) {
	list, err := jobs.ListFilter(c.base(), &ListParams{
		Tenant:   p.Tenant,
		Group:    p.Group,
		Category: p.Category,
		Channel:  p.Channel,
		Since:    p.Since,
		Until:    p.Until,
	})
	if err != nil {
		return store.CountFilter{}, err
	}

	filter := store.CountFilter{
		Tenant:     c.base().Tenant,
		Channel:    list.Channel,
		Created:    list.Created,
		ByGroup:    p.ByGroup,
		ByCategory: p.ByCategory,
	}

	if p.Tenant != "" {
		filter.Tenant = &p.Tenant
	}
	if p.Group != "" {
		filter.Group = &p.Group
	}
	if p.Category != "" {
		filter.Category = &p.Category
	}
	return filter, nil
}

var deliveryCursor = action.CursorFormat[store.DeliveryCursor]{
	Marshal: func(m store.DeliveryCursor) []byte { return append(m.ID[:], m.Tenant...) },
	Unmarshal: func(b []byte) (m store.DeliveryCursor, ok bool) {
		if len(b) < len(m.ID) {
			return m, false
		}
		m = store.DeliveryCursor{ID: uuid.UUID(b), Tenant: string(b[len(m.ID):])}
		return m, m.ID != uuid.Nil && action.CheckText("", m.Tenant, MaxTenantBytes) == nil
	},
}
