package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
)

const hostileTenant = `<img src=x onerror=alert(1)> & "Søn" שלום`

// seedMail sends a newsletter for two tenants, with every kind of delivery report.
func (m *incident) seedMail(ctx context.Context) error {
	kinds := []notifyq.ReportKind{notifyq.ReportDelivered, notifyq.ReportComplained, notifyq.ReportDelivered, notifyq.ReportDropped, notifyq.ReportBounced}
	var reports []notifyq.Report
	for i := range 40 {
		n := sample{name: "news", channel: notifyq.ChannelEmail, recipient: "reader#@example.com"}.notification(i)
		n.Tenant = "retail"
		n.Category = "newsletter"
		n.Group = "october-issue"
		if i < 8 {
			n.Tenant = hostileTenant
			n.Category = "a-category-with-a-very-long-name-that-cannot-fit"
			n.Group = strings.Repeat("<b>wide</b>", 5)
		}

		made, err := m.client.Schedule(ctx, n)
		if err != nil {
			return err
		}

		r := notifyq.Report{Provider: "ses", JobID: made.ID, Kind: kinds[i%len(kinds)]}
		if r.Kind == notifyq.ReportBounced {
			r.Code = "5.1.1"
			r.Detail = "550 5.1.1 <" + n.Recipient + ">: no such mailbox"
			m.bounced = made.ID
		}

		reports = append(reports, r)
	}

	for _, r := range reports {
		if err := m.waitUntilSent(ctx, r.JobID); err != nil {
			return err
		}
	}

	m.delivered = reports[10].JobID
	_, err := m.client.RecordReports(ctx, reports)
	return errors.Join(err, m.seedAudit(ctx))
}

func (m *incident) waitUntilSent(ctx context.Context, id uuid.UUID) error {
	for range 600 {
		if job, err := m.client.Get(ctx, id); err != nil || job.Status == notifyq.StatusSent {
			return err
		}
		time.Sleep(100 * time.Millisecond)
	}
	return fmt.Errorf("job %s was not sent", id)
}

// seedAudit adds entries with long and hostile text, and an action of a later release.
func (m *incident) seedAudit(ctx context.Context) error {
	_, revealed := m.client.Reveal(ctx, m.bounced, notifyq.Operation{Actor: "support", Reason: "ticket 4711: reader39@example.com called from +1 202 555 0199"})
	op := notifyq.Operation{Actor: strings.Repeat("<b>actor</b>", 6), Reason: strings.Repeat("<script>alert(1)</script>", 8)}
	_, err := m.pool.Exec(ctx, "insert into "+m.schema+".operations (what, actor, reason, affected) values ('compact_archive', 'cron', '', 1200)")
	return errors.Join(revealed, err, m.client.Limits().Set(ctx, hostileTenant, notifyq.TenantLimits{Backlog: 1000, BacklogReserve: 100}, op))
}
