package notifyq

import "fmt"

// ReportRates counts a channel's messages and delivery reports over the last 24 hours, plus the current one. It is zero
// if no delivery, bounce or complaint was reported.
type ReportRates struct {
	// Sent is the number of sent jobs or of reported deliveries and bounces, whichever is larger.
	Sent int
	// Bounced excludes soft bounces.
	Bounced, Complained int
}

// Problems with the sender's reputation.
const (
	ProblemBounceRate    ProblemCode = "bounce_rate"    // too many of the channel's messages bounce
	ProblemComplaintRate ProblemCode = "complaint_rate" // too many recipients report spam
)

// reputationProblems uses the thresholds of the alert rules. They are below the rates at which vendors review an account:
// 5% for bounces and 0.1% for complaints.
func (s *snapshot) reputationProblems() (all []Problem) {
	for i := range s.channels {
		channel, rates := s.channels[i].Channel, s.channels[i].Reports
		for _, rule := range []struct {
			code              ProblemCode
			name, advice      string
			count, least      int
			warning, critical float64
		}{
			{ProblemBounceRate, "bounce", "Find the source of the invalid addresses", rates.Bounced, 10, 0.02, 0.04},
			{ProblemComplaintRate, "complaint", "Pause the campaign that causes the complaints", rates.Complained, 3, 0.0005, 0.0008},
		} {
			rate := float64(rule.count) / float64(max(rates.Sent, 1))
			if rule.count < rule.least || rate < rule.warning {
				continue
			}
			p := Problem{
				Code: rule.code, Level: HealthWarning, Channel: channel, Count: rule.count,
				Text: fmt.Sprintf("The %s channel's %s rate over the last day is %.2f%%.", channel, rule.name, 100*rate),
				Do:   rule.advice + " before the vendor suspends the account.",
			}
			if rate >= rule.critical {
				p.Level = HealthCritical
			}
			all = append(all, p)
		}
	}
	return all
}
