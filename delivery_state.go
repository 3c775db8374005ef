package notifyq

import (
	"cmp"
	"context"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/postgres/replica"
	"github.com/notifyq/notifyq/internal/store"
)

// DeliveryState is the result of a delivery to a job's recipient, according to its reports. It is empty until one arrives.
type DeliveryState string

// The delivery states, lowest first. A job shows the highest that was reported.
const (
	DeliveryDropped    DeliveryState = "dropped"
	DeliveryDelivered  DeliveryState = "delivered"
	DeliveryBounced    DeliveryState = "bounced" // hard or soft
	DeliveryComplained DeliveryState = "complained"
)

// Topics of the events that ClientConfig.ReportEvents turns on.
const (
	TopicDropped    = "notification.dropped"
	TopicDelivered  = "notification.delivered"
	TopicBounced    = "notification.bounced"
	TopicComplained = "notification.complained"
)

// ReasonReported is the Reason of a SENT job whose unknown outcome was settled by a delivery report.
const ReasonReported = "reported"

// Reports returns up to 1,000 of a job's delivery reports, oldest first, including those about a cc or bcc. EventID is not
// kept. It returns [ErrNotFound] if the job does not exist or belongs to another tenant.
func (c *Client) Reports(ctx context.Context, id uuid.UUID) ([]Report, error) {
	if c.broken != nil {
		return nil, c.broken
	}
	var jobs []store.Job
	var rows []store.Report
	err := c.read(ctx, readLimit, func(ctx context.Context, from replica.Server) (found bool, err error) {
		if jobs, err = c.store.Jobs(ctx, from.Pool, c.tenant, id); err != nil || len(jobs) == 0 {
			return false, err
		}
		rows, err = c.store.Reports(ctx, from.Pool, id)
		return true, err
	})
	job, err := c.only(jobs, err)
	if err != nil {
		return nil, err
	}
	return reportsFromRows(&job, rows), nil
}

func reportsFromRows(job *Job, rows []store.Report) []Report {
	reports := make([]Report, len(rows))
	for i := range rows {
		r := &rows[i]
		reports[i] = Report{
			Provider: r.Provider, Kind: ReportKind(r.Kind), JobID: job.ID, Channel: job.Channel, At: utc(r.At), Code: r.Code,
			SuppressFor: r.SuppressFor, Unauthenticated: !r.Authenticated,
		}
		if job.ErasedAt.IsZero() { // an earlier release erases a job without deleting its reports
			reports[i].ProviderID, reports[i].Address, reports[i].Detail = r.ProviderID, cmp.Or(r.Address, job.Recipient), r.Detail
		}
	}
	return reports
}

// archivedReport mirrors the HTTP API's report.
type archivedReport struct {
	Kind          ReportKind   `json:"kind"`
	At            archivedTime `json:"at"`
	Provider      string       `json:"provider"`
	ProviderID    *string      `json:"providerId"`
	Address       *string      `json:"address"`
	Code          *string      `json:"code"`
	Detail        *string      `json:"detail"`
	Authenticated bool         `json:"authenticated"`
}

func archivedReports(reports []Report) (all []archivedReport) {
	for _, r := range reports {
		all = append(all, archivedReport{
			Kind: r.Kind, At: archivedTime(r.At), Provider: r.Provider, ProviderID: orNull(r.ProviderID), Address: orNull(r.Address),
			Code: orNull(r.Code), Detail: orNull(r.Detail), Authenticated: !r.Unauthenticated,
		})
	}
	return all
}
