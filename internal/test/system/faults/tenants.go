//go:build linux

package main

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/publishers/webhook"
)

// With config.Features, a tenth of the jobs belong to tenants. They have limits, a category, suppressions, delivery reports
// and a webhook endpoint each.
const (
	ratedTenant, cappedTenant, weightedTenant = "rated", "capped", "weighted"

	suppressedRecipient = "suppressed@example.test"
	tenantCategory      = "news"
	// quotaShare is the jobs of a run for each unit of the capped tenant's quota, which runs out about halfway.
	quotaShare = 200
)

func tenants() []string { return []string{ratedTenant, cappedTenant, weightedTenant} }

func encryptionKey() string { return base64.StdEncoding.EncodeToString(make([]byte, 32)) }

// ofTenant gives request i a tenant.
func ofTenant(i int, r request) request {
	r.tenant = tenants()[i%len(tenants())]
	r.Category = tenantCategory
	r.Recipient = fmt.Sprintf("r%d@example.test", i)
	if i%25 == 0 {
		r.Channel = notifyq.ChannelEmail
		r.Recipient = suppressedRecipient
	}
	return r
}

// tenancy is the tenants' part of a run.
type tenancy struct {
	client    *notifyq.Client // bypasses the proxies
	receivers map[string]*receiver

	mu       sync.Mutex
	unsent   []notifyq.Report
	recorded map[uuid.UUID]notifyq.ReportKind
}

func (s *system) tenantSettings() []string {
	if !s.cfg.Features {
		return nil
	}
	return []string{"ENCRYPTION_KEYS=" + encryptionKey(), "TENANT_WEBHOOK_ALLOW_CIDRS=127.0.0.0/8"}
}

func (s *system) addTenants(ctx context.Context) error {
	sender, err := webhook.NewSender(webhook.SenderConfig{AllowCIDRs: []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}})
	if err != nil {
		return err
	}

	client, err := notifyq.NewClient(s.server.admin, notifyq.ClientConfig{
		Logger:         s.rogue.log,
		TenantWebhooks: &notifyq.TenantWebhooks{EncryptionKeys: []string{encryptionKey()}, Sender: sender},
	})
	if err != nil {
		return err
	}

	s.tenancy = &tenancy{
		client:    client,
		receivers: map[string]*receiver{},
		recorded:  map[uuid.UUID]notifyq.ReportKind{},
	}

	s.gateway.onAccepted = s.queueReport
	var op notifyq.Operation
	for _, tenant := range tenants() {
		r, err := newReceiver(ctx, s.cfg.Seed, s.gateway.wish)
		if err != nil {
			return err
		}

		s.tenancy.receivers[tenant] = r
		outcomes := notifyq.WebhookSettings{URL: r.url, Events: []string{"notification.sent", "notification.failed", "notification.dead_lettered"}}
		if _, r.secret, err = client.ForTenant(tenant).WebhookEndpoints().Create(ctx, "main", outcomes, op); err != nil {
			return err
		}
	}

	_, err = client.Suppressions().Add(ctx, notifyq.Suppression{
		AllTenants: true,
		Channel:    notifyq.ChannelEmail,
		Address:    suppressedRecipient,
	}, op)

	quotas := map[notifyq.Channel]notifyq.Quota{keysIgnored: {Monthly: s.quota()}}
	return errors.Join(err,
		client.Policies().Set(ctx, tenantCategory, notifyq.Policy{Limits: []notifyq.CategoryLimit{{Max: 3, Window: time.Minute}}}, op),
		client.Limits().Set(ctx, ratedTenant, notifyq.TenantLimits{RatePerSecond: s.callers.rate / libraryEvery}, op),
		client.Limits().Set(ctx, cappedTenant, notifyq.TenantLimits{Quotas: quotas}, op),
		client.Limits().Set(ctx, weightedTenant, notifyq.TenantLimits{Weight: 3}, op))
}

func (s *system) quota() int64 { return int64(max(1, s.cfg.Jobs/quotaShare)) }

// isTenants reports whether the provider's number for a job is that of a tenant's request. Fallbacks and digests have others.
func (s *system) isTenants(request uint64) bool {
	return request < uint64(len(s.callers.wishes)) && s.callers.hasTenant(int(request))
}

// queueReport makes the provider report on a tenant's message that it has accepted.
func (s *system) queueReport(job uuid.UUID, request uint64) {
	if !s.isTenants(request) {
		return
	}

	report := notifyq.Report{Provider: "gateway", EventID: job.String(), JobID: job, Kind: notifyq.ReportDelivered}
	if request%10 == 1 {
		report.Kind = notifyq.ReportBounced
	}

	s.tenancy.mu.Lock()
	defer s.tenancy.mu.Unlock()

	s.tenancy.unsent = append(s.tenancy.unsent, report)
}

// sendReports records the queued reports through the library worker's proxy, and keeps them if that fails.
func (s *system) sendReports(ctx context.Context) {
	t := s.tenancy
	t.mu.Lock()
	batch := t.unsent[:min(len(t.unsent), batchSize)]
	t.mu.Unlock()

	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()

	if _, err := s.rogue.currentClient().RecordReports(ctx, batch); err != nil {
		return
	}

	t.mu.Lock()
	defer t.mu.Unlock()

	t.unsent = t.unsent[len(batch):]
	for _, r := range batch {
		t.recorded[r.JobID] = r.Kind
	}
}

// liftQuota checks the quota by the provider's count, and removes it so that the queue can drain.
func (s *system) liftQuota(ctx context.Context, r *report) error {
	used := 0
	s.gateway.mu.Lock()

	for id, subject := range s.gateway.subjects {
		if subject.ignored && s.isTenants(subject.wish) && s.callers.at(int(subject.wish)).tenant == cappedTenant &&
			slices.ContainsFunc(s.gateway.calls[id], func(c call) bool { return c.ending == accepted }) {
			used++
		}
	}
	s.gateway.mu.Unlock()

	r.count("tenants", fmt.Sprintf("jobs accepted under a quota of %d", s.quota()), used)
	if int64(used) > s.quota() && s.callers.began.UTC().Month() == time.Now().UTC().Month() {
		r.violate("quota", "the provider accepted %d jobs under a quota of %d", used, s.quota())
	}

	return s.tenancy.client.Limits().Set(ctx, cappedTenant, notifyq.TenantLimits{}, notifyq.Operation{})
}

// retryTenantEvents skips the retry delays of tenants' webhooks, which last hours. It reports whether any is unpublished.
func (s *system) retryTenantEvents(ctx context.Context) bool {
	tag, err := s.server.admin.Exec(ctx, `
		update notifyq.webhook_deliveries set next_attempt_at = case when claim_token is null then now() else next_attempt_at end
		 where published_at is null and parked_at is null`)
	return err != nil || tag.RowsAffected() > 0
}
