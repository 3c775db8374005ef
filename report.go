package notifyq

import (
	"context"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/operate/reporting"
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
	return reporting.OfJob(ctx, c.base(), id)
}

// RecordReports stores up to [MaxReports] delivery reports, and returns after the commit. Reports may repeat and arrive
// in any order, so the call is safe to retry. See [docs/guides/bounces.md].
//
// The same transaction updates the jobs' delivery states, the suppression list and the outbox. If a report is invalid,
// it stores nothing and returns an [*InvalidError]. A report without a job affects all tenants, or the tenant of a
// scoped client.
//
// [docs/guides/bounces.md]: https://github.com/notifyq/notifyq/blob/main/docs/guides/bounces.md
func (c *Client) RecordReports(ctx context.Context, reports []Report) (total RecordedReports, err error) {
	return reporting.Record(ctx, c.base(), reports)
}

// ExpectReports makes all workers wait for a report before they retry an unknown outcome on these channels, for the next
// 30 days; see WorkerConfig.ReportWait. Every authenticated report of a delivery has the same effect, so call it at
// startup to cover the time before the first one. A tenant-scoped client gets [ErrInvalid].
func (c *Client) ExpectReports(ctx context.Context, channels ...Channel) error {
	return reporting.Expect(ctx, c.base(), channels...)
}

// RecordReportAuth records whether a request to a provider's report webhook was authentic. After one that was not,
// [Client.Health] returns [notifyqtype.ProblemReportsRejected] until an authentic one arrives, or for a day. The handler of package
// reports calls it.
func (c *Client) RecordReportAuth(ctx context.Context, provider string, authentic bool) error {
	return reporting.RecordAuth(ctx, c.base(), provider, authentic)
}

// DeliverabilityParams selects the jobs that [Client.Deliverability] counts. See [notifyqtype.DeliverabilityParams].
type DeliverabilityParams = notifyqtype.DeliverabilityParams

// DeliverabilityCounts counts sent jobs. See [notifyqtype.DeliverabilityCounts].
type DeliverabilityCounts = notifyqtype.DeliverabilityCounts

// DeliverabilityPage holds the counts of one range of jobs. See [notifyqtype.DeliverabilityPage].
type DeliverabilityPage = notifyqtype.DeliverabilityPage

// Deliverability counts delivered, bounced and complained jobs. It reads the jobs that retention has not deleted,
// newest first, for about a second. Reports about a cc or bcc, and those without a job, are not counted.
//
// A page also ends once it has 5,000 rows. A tenant, a group or a shorter period makes the count faster.
func (c *Client) Deliverability(ctx context.Context, p DeliverabilityParams) (page DeliverabilityPage, err error) {
	return reporting.Deliverability(ctx, c.base(), p)
}
