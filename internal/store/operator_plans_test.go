package store

import (
	"fmt"
	"maps"
	"slices"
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

// operatorPlans run only on request, but are pinned too, because they may select one job among millions.
func (p *planTables) operatorPlans() map[string]planned {
	none := (*string)(nil)
	id, by := pgUUID(anID), []any{"actor", "reason"}
	all := map[string]planned{
		"cancel":             {sql: p.store.sql(cancelSQL), args: append([]any{id, none}, by...), reads: []string{queueByID, slotByID}},
		"redrive":            {sql: p.store.sql(redriveSQL), args: append([]any{id, none}, by...), reads: []string{outcomeByID, jobByID}},
		"cancel for erasure": {sql: p.store.sql(cancelForErasureSQL), args: []any{uuids(p.ids())}, reads: []string{queueByID, slotByID}},
		"cancel many":        {sql: p.store.sql(cancelManySQL), args: []any{uuids(p.ids()), none, "actor", "reason", true}, reads: []string{queueByID, slotByID}},
		"send now":           {sql: p.store.sql(sendNowSQL), args: append([]any{id, none}, by...), reads: []string{queueByID}},
		"named forms":        {sql: p.store.sql(namedFormsSQL), args: []any{"ann@example.com", none}, reads: []string{"notifications_named_recipient"}},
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
	many, recipient, index := "many", "u1000", "notifications_tenant_recipient"
	e := Erasure{Of: RecipientKey{Key: recipient}, Tenant: &many}
	list := p.listPlan(Filter{Tenant: &many, RecipientKey: &recipient}, uuid.Max)
	list.pages = 150
	forms, args := p.store.forms(&many, []string{recipient}, address.Dropped(), true, 1000)
	return map[string]planned{
		"list":       list,
		"erase held": {sql: e.text(p.store, eraseHeldSQL, firstID), args: e.args(), reads: []string{index}, pages: 50},
		"forms":      {sql: forms, args: args, reads: []string{index}, pages: 2000},
	}
}

// tenantPlans cover queries for one tenant or all. They must use a tenant index where one exists.
func (p *planTables) tenantPlans(tenant *string) map[string]planned {
	recipient, ended, latest := "notifications_recipient_key", "notification_outcomes_status", jobByID
	if tenant != nil {
		ended = "notification_outcomes_tenant_status"
	}
	if hasName(tenant) {
		recipient, latest = "notifications_tenant_recipient", "notifications_tenant"
	}
	e := Erasure{Of: RecipientKey{Key: "u1000"}, Tenant: tenant}
	bulk := Bulk{Status: StatusDeadLettered, Tenant: tenant, Every: time.Second}
	found, foundArgs := p.store.bulk(findRedrivableSQL, &bulk, way{walk: endedAs(tenant, "$2", "$1")}, uuid.Nil, planBatch)
	bulk.RecipientKeys = []RecipientKey{{Key: "u1000"}}
	foundTo, foundToArgs := p.store.bulk(findRedrivableSQL, &bulk, way{jobsTo(tenant, "$2", "$8"), "u1000"}, uuid.Nil, planBatch)
	length, lengthArgs := p.store.bulk(lengthSQL, &bulk, way{jobsTo(tenant, "$2", "$8"), "u1000"}, uuid.Nil, planBatch)
	forms, formArgs := p.store.forms(tenant, []string{"u1000"}, address.Dropped(), true, 1000)
	channels, channelArgs := p.store.channels(tenant)
	plans := map[string]planned{
		"redrive many": {
			sql: p.store.sql(redriveManySQL), args: append(bulk.scope(), uuids(p.ids()), micros(time.Second), "actor", "reason"),
			reads: []string{outcomeByID, jobByID, "operations_paced"},
		},
		"find redrivable":       {sql: found, args: foundArgs, sorts: 1, reads: []string{ended, outcomeByID, jobByID}},
		"find those of one":     {sql: foundTo, args: foundToArgs, sorts: 1, reads: []string{recipient, outcomeByID, jobByID}},
		"length of recipient's": {sql: length, args: lengthArgs, reads: []string{recipient}},
		"find waiting": {
			sql: e.text(p.store, findWaitingSQL, "$4"), args: e.args(pgUUID(uuid.Nil), planBatch), sorts: 1, reads: []string{recipient, queueByID},
		},
		"lock finished": {sql: e.text(p.store, lockFinishedSQL, "$4"), args: e.args(pgUUID(uuid.Nil), planBatch), reads: []string{recipient, outcomeByID}},
		"erase held":    {sql: e.text(p.store, eraseHeldSQL, firstID), args: e.args(), reads: []string{recipient}},
		"forms":         {sql: forms, args: formArgs, reads: []string{recipient}},
		"channels":      {sql: channels, args: channelArgs, most: readCap, reads: slices.Compact([]string{"channel_states_pkey", jobByID, latest})},
	}
	named := map[string]planned{}
	for name, plan := range plans {
		named[name+" of "+tenantName(tenant)] = plan
	}
	return named
}
