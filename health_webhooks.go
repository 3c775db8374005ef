package notifyq

import "github.com/notifyq/notifyq/internal/base/shell"

// webhookProblems covers tenants' webhooks. An operator sees whether deliveries are claimed, and a tenant sees its own
// endpoints, so that one tenant's broken endpoint does not raise a warning for the operator.
func (s *snapshot) webhookProblems() (all []Problem) {
	if lag := s.outbox.DeliveryLag; lag >= 2*s.LagWarning {
		all = append(all, Problem{
			Code: ProblemEventsLagging, Level: HealthWarning, Since: s.now.Add(-lag), Text: "Deliveries to tenants' webhook endpoints are lagging.",
			Do: "Check that a worker is running with ENCRYPTION_KEYS or WorkerConfig.TenantWebhooks.",
		})
	}
	for i := range s.webhooks {
		e := &s.webhooks[i]
		p := Problem{Level: HealthWarning, Tenant: e.Tenant, Endpoint: e.Name}
		switch disabled := !e.DisabledAt.IsZero(); {
		case disabled && e.Reason != disabledManually:
			p.Code, p.Since, p.Text = ProblemEndpointDisabled, utc(e.DisabledAt), "Webhook endpoint "+e.Name+" is disabled. Its events are parked."
			p.Do, p.Command = "Enable the endpoint once it has recovered.", shell.Join("notifyq", "webhooks", "enable", e.Name)
		case !disabled && e.Failures >= repeatedFailures:
			p.Code, p.Since, p.Do = ProblemEventsFailing, utc(e.FailingSince), "Check the errors in its delivery log."
			p.Text = "Webhook endpoint " + e.Name + " has failed " + count(int(e.Failures), "time") + " in a row."
		default:
			continue
		}
		all = append(all, p)
	}
	return all
}
