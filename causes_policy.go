package notifyq

import "github.com/notifyq/notifyq/internal/policy/category"

// Causes for jobs that wait for the Prepare hook or their category's [Policy].
const (
	CauseSnoozed        CauseCode = "snoozed"            // WorkerConfig.Prepare returned Snooze
	CauseNoPolicy       CauseCode = "policy_unavailable" // the pre-send gate could not read its rules
	CauseQuietHours     CauseCode = "quiet_hours"        // the recipient is in the category's quiet hours
	CauseCategoryLimit  CauseCode = "category_limit"     // the recipient has reached one of the category's limits
	CausePolicyUnusable CauseCode = "policy_unusable"    // a worker lacks the time zone or UnsubscribeURL, or the policy is malformed
)

// policyCause explains a job that its category's policy has deferred.
func policyCause(job *Job, waitsFor string) Cause {
	c := Cause{Until: job.NextAttemptAt}
	switch category.ParseWait(waitsFor).Reason {
	case category.WaitQuiet:
		c.Code, c.Text = CauseQuietHours, "The recipient is in the quiet hours"
	case category.WaitLimit:
		c.Code, c.Text = CauseCategoryLimit, "The recipient has reached a limit"
	default:
		c.Code, c.Text, c.Do = CausePolicyUnusable, "The worker could not apply the policy", "Search the workers' logs for policy.unusable. A worker may lack time zone data or the URL for unsubscribe links."
	}
	c.Text += " of the " + job.Category + " category. The job is deferred until " + clock(c.Until) + "."
	return c
}
