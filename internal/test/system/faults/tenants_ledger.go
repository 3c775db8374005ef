//go:build linux

package main

import (
	"context"
	"errors"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq"
)

// tenantLedger checks suppressions, delivery reports, usage and tenants' webhooks.
type tenantLedger struct {
	*system
	*report
	jobs     map[uuid.UUID]entry
	attempts attempts
}

func (l tenantLedger) check(ctx context.Context) error {
	for id, e := range l.jobs {
		l.checkSuppression(e)
		if kind, ok := l.tenancy.recorded[id]; ok {
			l.checkReport(e, kind)
		}
	}
	return errors.Join(l.checkBilling(ctx), l.checkWebhooks(ctx))
}

func (l tenantLedger) checkSuppression(e entry) {
	i, requested := wishOf(e.Key)
	listed := requested && e.Tenant != "" && l.callers.at(i).Recipient == suppressedRecipient
	switch {
	case listed && len(l.gateway.calls[e.ID]) > 0:
		l.violate("suppression", "job %s reached the provider despite a suppression", e.ID)
	case e.Reason != notifyq.ReasonSuppressed:
	case listed:
		l.count("tenants", "jobs suppressed", 1)
	default:
		l.violate("lost", "job %s was suppressed without a cause", e.ID)
	}
}

func (l tenantLedger) checkReport(e entry, kind notifyq.ReportKind) {
	l.count("reports", string(kind), 1)
	if e.DeliveryState != string(kind) {
		l.violate("reports", "job %s was reported as %s, but its delivery state is %q", e.ID, kind, e.DeliveryState)
	}
	if e.Status != statusSent && e.Status != statusCancelled {
		l.violate("reports", "job %s was reported as %s, but has status %d (%s)", e.ID, kind, e.Status, e.Reason)
	}
	if e.Reason == notifyq.ReasonReported {
		l.count("reports", "that settled an unknown outcome", 1)
	}
}

// billable counts each tenant's sent jobs. A cancelled job counts too, if a report proves that an attempt sent it.
func (l tenantLedger) billable() map[string]int64 {
	sent := map[string]int64{}
	for id, e := range l.jobs {
		_, reported := l.tenancy.recorded[id]
		switch {
		case e.Status == statusSent:
			sent[e.Tenant]++
		case e.Status == statusCancelled && reported && len(l.attempts[id]) > 0:
			sent[e.Tenant]++
			l.count("reports", "that billed a cancelled job of "+e.Tenant, 1)
		}
	}

	return sent
}

func (l tenantLedger) checkBilling(ctx context.Context) error {
	page, err := l.tenancy.client.Usage(ctx, notifyq.UsageParams{})
	if err != nil {
		return err
	}

	billed := map[string]int64{}
	for _, day := range page.Items {
		billed[day.Tenant] += day.Sent
		l.count("tenants", "jobs billed", int(day.Sent))
	}

	sent := l.billable()
	for _, tenant := range tenants() {
		if billed[tenant] != sent[tenant] {
			l.violate("usage", "tenant %s sent %d jobs and is billed for %d", tenant, sent[tenant], billed[tenant])
		}
	}
	return nil
}

// checkWebhooks requires each endpoint to have received exactly its tenant's events.
func (l tenantLedger) checkWebhooks(ctx context.Context) error {
	rows, err := l.server.admin.Query(ctx, `
		select e.id, n.tenant from notifyq.outbox_events e join notifyq.notifications n on n.id = e.job_id where n.tenant <> ''`)
	if err != nil {
		return err
	}

	var id uuid.UUID
	var tenant string
	own := map[string]int{}
	_, err = pgx.ForEachRow(rows, []any{&id, &tenant}, func() error {
		own[tenant]++
		if got := l.tenancy.receivers[tenant].events[id]; got == nil || !got.taken {
			l.violate("lost", "tenant %s did not receive event %s", tenant, id)
		}
		return nil
	})

	for tenant, r := range l.tenancy.receivers {
		l.count("tenants", "events received", len(r.events))
		if len(r.events) > own[tenant] || len(r.problems) > 0 {
			l.violate("events", "tenant %s has %d events and received %d: %q", tenant, own[tenant], len(r.events), r.problems)
		}
	}
	return err
}
