package store

import "testing"

func TestReportStatementsUseTheirIndexes(t *testing.T) {
	t.Parallel()
	p := newPlanTables(t)
	p.fillEmpty(t, smallRows)
	p.analyze(t)
	p.claim(t)
	const (
		job, live, ended          = "notifications_pkey", "notification_queue_pkey", "notification_outcomes_pkey"
		attempt, byJob, byAddress = "notification_attempts_pkey", "delivery_reports_pkey", "delivery_reports_address"
	)
	ids, texts := uuids(p.ids()), []string{"a"}
	keys, settlements := reportIDColumns.args([]Report{{}}), settlementColumns.args([]Settlement{{ID: anID}})
	plan := func(s statement, args []any, reads ...string) planned {
		return planned{sql: p.store.sql(s), args: args, reads: reads}
	}
	p.check(t, "pinned", map[string]planned{
		"lock jobs": plan(lockReportedJobsSQL, []any{ids}, job),
		"state":     plan(setDeliveryStatesSQL, deliveryStateColumns.args([]ReportedJob{{ID: anID}}), job),
		"find":      plan(findMessagesSQL, []any{texts, texts, planBatch}, job, ended, "notifications_recipient_key"),
		"unsettled": plan(unsettledSQL, []any{ids}, live, ended, attempt),
		"evidence":  plan(evidenceSQL, []any{ids, texts}, job, attempt, byJob, "report_counts_pkey"),
		"lock":      plan(lockUnsettledSQL, settlements, live, ended),
		"settle":    plan(settleSQL, settlements, job, live, ended, "rate_limit_reservations_pkey", "worker_options_pkey"),
		"list":      plan(reportsSQL, []any{ids}, byJob),
		"about":     plan(reportsAboutSQL, []any{texts, texts}, byAddress),
		"recheck":   plan(claimRechecksSQL, []any{planBatch}, byJob, "delivery_reports_recheck"),
		"end":       plan(endRechecksSQL, keys, byJob),
		"delete":    plan(deleteReportsSQL, keys, byJob),
		"erase":     plan(eraseReportsSQL, []any{texts, "t"}, job, byJob, byAddress),
		"unmatched": plan(pruneUnmatchedReportsSQL, []any{planBatch}, byJob, "delivery_reports_unmatched"),
		"prune":     plan(pruneReportsSQL, []any{pgUUID(anID), 1, planBatch}, job, byJob),
	})
}
