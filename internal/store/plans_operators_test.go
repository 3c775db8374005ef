package store

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/intake/address"
)

const (
	queueByID   = "notification_queue_pkey"
	outcomeByID = "notification_outcomes_pkey"
	jobByID     = "notifications_pkey"
	slotByID    = "rate_limit_reservations_pkey"
)

// operatorPlans run only on request, but their plans are forced too, because they may select one job among millions.
func (p *planTables) operatorPlans() map[string]planned {
	none := (*string)(nil)
	id, by := pgUUID(anID), []any{"actor", "reason"}
	all := map[string]planned{
		"cancel":      {sql: p.store.sql(cancelSQL), args: append([]any{id, none}, by...), reads: []string{queueByID, slotByID, optionsByName}},
		"redrive":     {sql: p.store.sql(redriveSQL), args: append([]any{id, none}, by...), reads: []string{policyByKey, policyExpiry, outcomeByID, jobByID, "notification_attempts_pkey"}},
		"cancel many": {sql: p.store.sql(cancelManySQL), args: []any{uuids(p.ids()), none, "actor", "reason", nil, nil, true}, reads: []string{queueByID, slotByID, optionsByName}},
		"send now":    {sql: p.store.sql(sendNowSQL), args: append([]any{id, none}, by...), reads: []string{queueByID, jobByID, policyByKey, policyExpiry}},
		"named forms": {sql: p.store.sql(namedFormsSQL), args: []any{"ann@example.com", none}, reads: []string{"notifications_named_recipient"}},
		"copies":      {sql: p.store.sql(findCopiesOfAll), args: []any{id, none, planBatch, "ann", ""}, reads: []string{jobByID}},
		"tenant's copies": {
			sql: p.store.sql(findCopiesOfTenant), args: []any{id, "rare", planBatch, "ann", ""}, reads: []string{"notifications_tenant"},
		},
		"unsent mail": {
			sql: p.store.sql(findUnsentMailOfAll), args: []any{id, none, planBatch, "ann", nil, "@"},
			reads: []string{queueByID, "notification_outcomes_status", jobByID, "contents_hash"}, sorts: 2,
		},
		"tenant's unsent mail": {
			sql: p.store.sql(findUnsentMailOfTenant), args: []any{id, "rare", planBatch, "ann", nil, "@"},
			reads: []string{"notification_queue_tenant", queueByID, "notification_outcomes_tenant_status", jobByID, "contents_hash"}, sorts: 2,
		},
		"outdate claim":    {sql: p.store.sql(outdateClaimSQL), args: []any{id}, reads: []string{queueByID}},
		"outdated claims":  {sql: p.store.sql(outdatedClaimsSQL), args: []any{none}, reads: []string{"notification_queue_processing"}},
		"read unsent mail": {sql: p.store.sql(unsentMailSQL), args: []any{id}, reads: []string{jobByID, queueByID}},
		"erase finished": {
			sql: p.store.sql(eraseFinishedSQL), args: []any{uuids(p.ids()), []string{"key"}},
			reads: []string{jobByID, outcomeByID, "notification_attempts_pkey", slotByID, "delivery_reports_pkey"},
		},
	}
	for _, tenant := range planTenants() {
		maps.Insert(all, maps.All(p.tenantPlans(tenant)))
		maps.Insert(all, maps.All(p.redrivePlans(tenant)))
	}
	return all
}

// planTenants covers all tenants, the empty tenant and a tenant with few jobs.
func planTenants() []*string {
	none, rare := "", "rare"
	return []*string{nil, &none, &rare}
}

func tenantName(tenant *string) string {
	if tenant == nil {
		return "all"
	}
	return fmt.Sprintf("tenant %q", *tenant)
}

// recipientPlans must read only the recipient's jobs, although its tenant has nearly half of all jobs.
func (p *planTables) recipientPlans() map[string]planned {
	many := "many"
	recipient := "u1000"
	index := "notifications_tenant_recipient"
	e := Erasure{Of: RecipientKey{Key: recipient}, Tenant: &many}
	list := p.listPlan(Filter{Tenant: &many, RecipientKey: &recipient}, uuid.Max)
	list.pages = 150
	forms, args := p.store.formsQuery(&many, []string{recipient}, address.Dropped(), true, 1000)
	return map[string]planned{
		"list":       list,
		"erase held": {sql: e.renderScan(p.store, unerasedSQL, firstID), args: e.args(nil), reads: []string{index}, pages: 50},
		"forms":      {sql: forms, args: args, reads: []string{index}, pages: 2000},
	}
}

// tenantPlans cover queries for one tenant or all. They must use a tenant index where one exists.
func (p *planTables) tenantPlans(tenant *string) map[string]planned {
	recipient := "notifications_recipient_key"
	ended := "notification_outcomes_status"
	latest := jobByID
	if tenant != nil {
		ended = "notification_outcomes_tenant_status"
	}
	if hasName(tenant) {
		recipient, latest = "notifications_tenant_recipient", "notifications_tenant"
	}
	e := Erasure{Of: RecipientKey{Key: "u1000"}, Tenant: tenant}
	bulk := Bulk{Status: StatusDeadLettered, Tenant: tenant, Every: time.Second}
	byStatus, byKey := bulk.byStatus(), bulk.byKey("u1000")
	found, foundArgs := p.store.sql(byStatus.find), bulk.scanArgs(byStatus, uuid.Nil, planBatch)
	bulk.RecipientKeys = []RecipientKey{{Key: "u1000"}}
	foundTo, foundToArgs := p.store.sql(byKey.find), bulk.scanArgs(byKey, uuid.Nil, planBatch)
	length, lengthArgs := p.store.sql(byKey.length), bulk.scanArgs(byKey, uuid.Nil, planBatch)
	forms, formArgs := p.store.formsQuery(tenant, []string{"u1000"}, address.Dropped(), true, 1000)
	channels, channelArgs := p.store.channelsQuery(tenant)
	plans := map[string]planned{
		"redrive many": {
			sql: p.store.sql(redriveManySQL), args: append(bulk.filterArgs(), uuids(p.ids()), micros(time.Second), "actor", "reason", nil, nil),
			reads: []string{policyByKey, policyExpiry, outcomeByID, jobByID, "operations_paced", "notification_attempts_pkey"},
		},
		"find redrivable":       {sql: found, args: foundArgs, sorts: 1, reads: []string{policyByKey, policyExpiry, ended, outcomeByID, jobByID}},
		"find those of one":     {sql: foundTo, args: foundToArgs, sorts: 1, reads: []string{policyByKey, policyExpiry, recipient, outcomeByID, jobByID}},
		"length of recipient's": {sql: length, args: lengthArgs, reads: []string{recipient}},
		"find withdrawable": {
			sql: e.renderScan(p.store, findWithdrawableSQL, "$4"), args: e.args(pgUUID(uuid.Nil), planBatch), reads: []string{recipient, outcomeByID},
		},
		"lock finished": {sql: e.renderScan(p.store, lockFinishedSQL, "$4"), args: e.args(pgUUID(uuid.Nil), planBatch), reads: []string{recipient, outcomeByID}},
		"erase held":    {sql: e.renderScan(p.store, unerasedSQL, firstID), args: e.args(nil), reads: []string{recipient}},
		"forms":         {sql: forms, args: formArgs, reads: []string{recipient}},
		"channels":      {sql: channels, args: channelArgs, most: readCap, reads: slices.Compact([]string{"channel_states_pkey", jobByID, latest})},
	}
	named := map[string]planned{}
	for name, plan := range plans {
		named[name+" of "+tenantName(tenant)] = plan
	}
	return named
}

// redrivePlans cover background redrives and the failure summary.
func (p *planTables) redrivePlans(tenant *string) map[string]planned {
	ended, none := "notification_outcomes_status", (*string)(nil)
	if tenant != nil {
		ended = "notification_outcomes_tenant_status"
	}
	choice := Choice{Bulk: Bulk{Status: StatusDeadLettered, Tenant: tenant, RecipientKeys: []RecipientKey{{Key: "hot"}}}, Channel: "EMAIL", ErrorFilter: ErrorFilter{Kind: "x"}}
	found, foundArgs := p.store.matchingQuery(&choice, time.Time{}, anID, planBatch)
	failures, failureArgs := p.store.sql(failuresStatement(tenant)), []any{tenant, StatusFailed, planBatch, ErrorLength, time.Now()}
	id := pgUUID(uuid.Nil)
	of := " of " + tenantName(tenant)
	return map[string]planned{
		"find chosen" + of: {
			sql: found, args: foundArgs, reads: []string{policyByKey, policyExpiry, ended, outcomeByID, jobByID, "notification_attempts_pkey"},
			bounds: map[string]string{ended: "ROW(status, id) > ROW("},
		},
		"latest failures" + of: {
			sql: failures, args: failureArgs, reads: []string{policyByKey, policyExpiry, ended, jobByID, outcomeByID, "notifications_idempotency"},
		},
		"redrive step" + of: {
			sql:   p.store.sql(stepRedriveSQL),
			args:  append(choice.filterArgs(), uuids(p.ids()), micros(time.Second), optionalTime(time.Now()), optionalTime(time.Now()), "actor", "reason", id),
			reads: []string{policyByKey, policyExpiry, outcomeByID, jobByID, "notification_attempts_pkey"},
		},
		"catch up": { // sorts only the given jobs
			sql: p.store.sql(catchUpSQL), args: []any{uuids(p.ids())}, reads: []string{"notification_queue_pkey", "redrives_pkey"}, sorts: 1,
		},
		"take redrive":     {sql: p.store.sql(takeRedriveSQL), args: []any{id, planBatch}, reads: []string{"redrives_pkey"}},
		"running redrives": {sql: p.store.sql(runningRedrivesSQL), reads: []string{"redrives_open"}},
		"redrives":         {sql: p.store.sql(redrivesSQL), args: []any{none}, reads: []string{"redrives_pkey"}},
	}
}

// listPlans cover every filter. The cursor must be part of the index condition.
func (p *planTables) listPlans() map[string]planned {
	all := map[string]planned{}
	for _, f := range allFilters() {
		all[filterName(f)] = p.listPlan(f, p.jobs[planBatch/2].ID)
	}
	return all
}

// allFilters are the combinations of filters; a tenant's name may be empty.
func allFilters() (filters []Filter) {
	rare := "rare"
	none := ""
	recipient := "hot"
	channel := "SMS"
	for _, tenant := range []*string{nil, &none, &rare} {
		for _, r := range []*string{nil, &recipient} {
			for _, c := range []*string{nil, &channel} {
				for status := int16(-1); status <= 5; status++ {
					f := Filter{Tenant: tenant, RecipientKey: r, Channel: c}
					if status >= 0 {
						f.Status = &status
					}
					filters = append(filters, f)
				}
			}
		}
	}
	for _, tenant := range planTenants() {
		filters = append(filters, Filter{Tenant: tenant, Error: ErrorFilter{Contains: "full"}}.splitByIndexRange()...)
		filters = append(filters, Filter{Tenant: tenant, ProviderID: "rare"}.splitByIndexRange()...)
	}
	for _, tenant := range []*string{&none, &rare} {
		filters = append(filters, Filter{Tenant: tenant, Group: "k5"}, Filter{Tenant: tenant, Group: "k5", Status: new(StatusFailed)})
	}
	return filters
}

func filterName(f Filter) string {
	var parts []string
	for name, value := range map[string]*string{"tenant": f.Tenant, "recipient": f.RecipientKey, "channel": f.Channel} {
		if value != nil {
			parts = append(parts, fmt.Sprintf("%s %q", name, *value))
		}
	}
	if f.Status != nil {
		parts = append(parts, fmt.Sprint("status ", *f.Status))
	}
	return strings.Join(append(parts, f.Error.Contains, f.ProviderID, f.Group), ", ")
}

func (p *planTables) listPlan(f Filter, before uuid.UUID) planned {
	w, _ := f.indexScan()
	most := readCap
	if w.shared {
		most = readCapShared
	}
	sql, args := p.store.listQuery(f, w, before, most, planBatch)
	return planned{sql: sql, args: args, most: most, walks: true, indexScan: filterIndex(f)}
}

// filterIndex returns the index that a filter must scan.
func filterIndex(f Filter) string {
	named := hasName(f.Tenant)
	switch {
	case f.RecipientKey != nil && named:
		return "notifications_tenant_recipient"
	case f.RecipientKey != nil:
		return "notifications_recipient_key"
	case f.Group != "":
		return "notifications_group"
	case (f.Status == nil || *f.Status == 2) && named:
		return "notifications_tenant"
	case f.Status == nil || *f.Status == 2 && f.ProviderID == "" && (f.Tenant != nil || f.Channel != nil):
		return "notifications_pkey"
	case *f.Status < 2 && named:
		return "notification_queue_tenant"
	case *f.Status == 0:
		return "notification_queue_pkey"
	case *f.Status == 1:
		return "notification_queue_processing"
	case *f.Status == 2:
		return "notification_outcomes_pkey"
	case f.Tenant != nil:
		return "notification_outcomes_tenant_status"
	default:
		return "notification_outcomes_status"
	}
}

// explainPlans find why one job among millions is waiting.
func (p *planTables) explainPlans() map[string]planned {
	id := pgUUID(p.ids()[0])
	reads := []string{
		"channel_states_pkey", "notification_queue_flow", "notification_queue_pkey", "operations_channel", "rate_limit_reservations_pkey",
	}
	const most = 2 * (AheadCap + 1)
	return map[string]planned{
		"situation": {
			sql: p.store.sql(situationSQL), args: []any{id, AheadCap + 1}, reads: append([]string{"notification_queue_due"}, reads...),
			bounds: map[string]string{"notification_queue_flow": "subqueue) = "}, most: most, walks: true,
		},
		"a tenant's situation": {sql: p.store.sql(situationForTenantSQL), args: []any{id, AheadCap + 1}, reads: reads, most: most, walks: true},
		"last attempt":         {sql: p.store.sql(lastUnknownSQL), args: []any{id}, reads: []string{"notification_attempts_pkey", "notifications_pkey"}},
		"holds":                {sql: p.store.sql(holdsSQL), args: []any{maxHolds, nil}, reads: []string{"holds_pkey", queueByID, outcomeByID}, sorts: 1},
		"situations": {
			sql: p.store.sql(situationsSQL), args: []any{uuids(p.ids())},
			reads: []string{jobByID, "channel_states_pkey", "rate_limit_reservations_pkey"},
		},
		"holds on a job": {
			sql: p.store.sql(holdsOnSQL), args: []any{"EMAIL", []int16{4}, []string{"many"}, []string{""}, []int64{0}},
			reads: []string{"holds_pkey", queueByID, outcomeByID}, bounds: map[string]string{"holds_pkey": "recipient = "},
		},
		"essential categories": {
			sql: p.store.sql(essentialCategoriesSQL), args: []any{uuids(p.ids())}, reads: []string{jobByID, "category_policies_pkey", queueByID},
		},
		"erase holds":         {sql: p.store.sql(eraseHoldsSQL), args: []any{int64(1), "many"}, reads: []string{"holds_pkey"}},
		"erase holds of jobs": {sql: p.store.sql(eraseHoldsOfJobsSQL), args: []any{int16(ScopeRecipient), uuids(p.ids())}, reads: []string{"holds_pkey"}},
		"the event of an end": {sql: p.store.sql(jobEventSQL), args: []any{id}, reads: []string{"notification_outcomes_pkey", "outbox_events_pkey"}},
		"operations of a job": {sql: p.store.sql(jobOperationsSQL), args: []any{id, historyCap}, reads: []string{"operations_job"}},
		"who redrove many": {
			sql: p.store.sql(bulkOperationSQL), args: []any{int64(1), time.Unix(0, 0), "redrive_many"}, reads: []string{"operations_pkey"},
			bounds: map[string]string{"operations_pkey": "id < "},
		},
		"events of a job": {
			sql: p.store.sql(jobEventsSQL), args: []any{id, historyCap}, sorts: 1,
			reads: []string{"notification_queue_pkey", "notification_outcomes_pkey", "outbox_events_pkey"},
		},
		"note who looks": {sql: p.store.sql(auditRevealSQL), args: []any{id, "many", "ann", "asked"}, reads: []string{"notifications_pkey"}},
		"reveal":         {sql: p.store.sql(revealSQL), args: []any{id}, reads: []string{"notifications_pkey", "notification_queue_pkey", "notification_outcomes_pkey"}},
		"render state":   {sql: p.store.sql(renderStateSQL), args: []any{id}, reads: []string{"notifications_pkey", "notification_queue_pkey", "notification_outcomes_pkey"}},
		"keys that begin alike": {
			sql: p.store.sql(jobsByPrefixSQL), args: []any{"k1000", "k1000\U0010ffff", nil}, sorts: 1,
			reads: []string{"notifications_idempotency", "notifications_pkey", "notification_queue_pkey", "notification_outcomes_pkey"},
		},
		"a key of every tenant": {sql: p.store.sql(jobsByKeySQL), args: []any{"k1000"}, sorts: 1, reads: []string{"notifications_idempotency", jobByID, "notification_queue_pkey", "notification_outcomes_pkey"}},
	}
}

func (p *planTables) healthPlans() map[string]planned {
	tenant, hour := "many", micros(time.Hour)
	partition := []string{"notification_queue_flow"}
	return map[string]planned{
		"backlogs": {
			sql: p.store.sql(backlogsSQL), args: []any{[]string{"EMAIL"}, tenant, tenant, 10, 10}, reads: append(partition, jobByID, outcomeByID), walks: true,
			bounds: map[string]string{partition[0]: "subqueue) = "},
		},
		"hook waits": {
			sql: p.store.sql(hookWaitsSQL), args: []any{[]string{"EMAIL"}, []int16{2}, []string{"a"}, []string{resolveSuffix}, hour, hookWaitSample},
			reads: partition, walks: true,
		},
		"stalled": {sql: p.store.sql(stalledSQL), args: []any{nil, hour, hour}, reads: []string{"notification_queue_processing"}, walks: true},
		"results": {
			sql: p.store.resultsText(&tenant), args: []any{tenant, planBatch, hour},
			reads: []string{"notifications_tenant", "notification_queue_pkey", "notification_outcomes_pkey"},
		},
		"account waits": {
			sql: p.store.sql(readAccountWaitsSQL), args: []any{nil, planBatch},
			reads: []string{"holds_pkey", "notification_queue_processing"}, walks: true,
		},
		"account failures": {
			sql: p.store.sql(accountFailuresSQL), args: []any{planBatch, planBatch},
			reads: []string{"holds_pkey", "notification_queue_processing", jobByID, "notification_queue_pkey", "notification_outcomes_status"},
			walks: true,
		},
		"account successes": {sql: p.store.sql(accountSuccessesSQL), args: []any{planBatch}, reads: []string{outcomeByID, jobByID}},
		"failures for the operator": {
			sql: p.store.sql(operatorFailuresSQL), args: []any{nil, StatusFailed, planBatch, ErrorLength, time.Now()},
			reads: []string{policyByKey, policyExpiry, "notification_outcomes_status", jobByID, outcomeByID, "notifications_idempotency"},
		},
		"recent categories": {
			sql: p.store.sql(recentCategoriesOfTenantSQL), args: []any{tenant, planBatch}, reads: []string{"notifications_tenant"},
		},
		"tenant data": {sql: p.store.sql(tenantDataSQL), args: []any{[]string{tenant, "none"}}, reads: []string{
			"notifications_tenant", "tenant_limits_pkey", "suppressions_tenant", "category_policies_pkey", "tenant_endpoints_name", "groups_pkey",
			"contents_tenant", "redrives_owner", "api_keys_tenant", "tenant_senders_pkey",
			"tenant_usage_pkey", "tenant_usage_log_pkey", "tenant_purges_pkey", "users_pkey", "notice_requests_key",
		}},
		"tenants with prefix": {sql: p.store.sql(tenantsWithPrefixSQL), args: []any{"", 10}, reads: []string{"notifications_tenant"}},
		"may have tenants": {
			sql: p.store.sql(mayHaveTenantsSQL), most: 1,
			reads: []string{"notifications_tenant", "users_pkey", "tenant_limits_pkey", "api_keys_tenant"},
		},
		"served channels": {sql: p.store.sql(servedChannelsSQL), args: []any{10}, reads: []string{"workers_pkey"}},
		"sent channels":   {sql: p.store.sql(sentChannelsSQL), args: []any{10}, reads: []string{"outcome_minutes_pkey"}},
		"unblocked": {
			sql: p.store.sql(unblockedSQL), args: []any{uuids(p.ids()), time.Unix(0, 0), 10}, reads: append(partition, "notifications_pkey"), walks: true,
		},
	}
}
