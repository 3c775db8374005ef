package store

import (
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/base/consent"
	"github.com/notifyq/notifyq/internal/test/level"
)

func TestSystemPlansOfPurges(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	p := newPlanTables(t)
	p.fillEmpty(t, smallRows)
	p.analyze(t)
	rows, _ := p.pool.Query(t.Context(), p.store.expand(`select id from @notifications where tenant <> '' limit $1`), planBatch)
	ids, err := pgx.CollectRows(rows, pgx.RowTo[uuid.UUID])
	require.NoError(t, err)
	var tenant string
	require.NoError(t, p.pool.QueryRow(t.Context(), p.store.expand(`select tenant from @notifications where id = $1`), ids[0]).Scan(&tenant))

	sql, waiting := p.store.sql, []string{"user_notices_scheduled_group", "groups_pkey", "notifications_group"}
	scheduled := append([]string{"user_notices_pkey"}, waiting...)
	items := ItemFilter{GroupKey: GroupKey{tenant, "g"}, StoredBefore: lastTime}
	deaths := deathColumns.args([]Suppression{{Tenant: tenant, Channel: "PUSH", Address: "a", CreatedAt: lastTime}})
	plans := map[string]planned{
		"lock":           {sql: sql(lockPurgedJobsSQL), args: []any{tenant, pgUUID(uuid.Nil), planBatch}, reads: []string{"notifications_tenant"}},
		"erase contacts": {sql: sql(eraseContactsSQL), args: []any{[]string{"a"}, tenant, nil}, reads: []string{"user_contacts_address"}},
		"address users":  {sql: sql(usersOfAddressesSQL), args: []any{[]string{"a"}, tenant, 1}, reads: []string{"user_contacts_address", "users_ref"}, sorts: 1},
		"is notice":      {sql: sql(isNoticeSQL), args: []any{tenant, "a"}, reads: []string{"user_notices_key"}},
		"drop items":     {sql: sql(dropScheduledSQL), args: items.args("", planBatch), reads: scheduled},
		"drop all items": {sql: sql(dropScheduledInAllTenantsSQL), args: items.args("", planBatch), reads: scheduled},
		"revived":        {sql: sql(revivedDevicesSQL), args: deaths, reads: []string{"user_contacts_address"}},
		"hide devices":   {sql: sql(hideDevicesSQL), args: deaths, reads: []string{"user_contacts_address"}},
		"user stored":    {sql: sql(userStoredSQL), args: []any{tenant, "a"}, reads: []string{"users_pkey"}},
		"address owners": {sql: sql(addressOwnersSQL), args: []any{[]string{"a"}, tenant, false}, reads: []string{"user_contacts_address"}},
		"vacate":         {sql: sql(vacateAddressesSQL), args: []any{[]string{"a"}, tenant}, reads: []string{"user_contacts_address", "user_contacts_pkey"}},
		"sign-up hashes": {sql: sql(removeSignUpHashesSQL), args: []any{uuids(ids)}, reads: []string{"suppressions_pkey"}},
		"closed tenants": {
			sql:   sql(closedTenantsSQL),
			args:  []any{[]string{tenant}},
			reads: []string{"tenant_limits_pkey", "tenant_purges_pkey"},
		},
		"moved tenants":  {sql: sql(movedTenantsSQL), args: []any{[]string{"acme"}}, reads: []string{"tenant_limits_pkey"}},
		"moved messages": {sql: sql(findMovedMessagesSQL), args: []any{[]string{"id"}}, reads: []string{"job_owners_provider_id"}},
		"purges":         {sql: sql(purgesSQL), args: []any{[]string{tenant}}, reads: []string{"tenant_purges_pkey"}},
		"keep owners":    {sql: sql(keepUnfinishedOwnersSQL), args: []any{uuids(ids)}, reads: []string{"notification_queue_pkey", "notifications_pkey"}},
		"states": {
			sql: sql(purgeStatesSQL), args: []any{uuids(ids)}, reads: []string{"notification_queue_pkey", "notification_outcomes_pkey", "outbox_events_pkey"},
		},
		"jobs": {sql: sql(purgeJobsSQL), args: []any{uuids(ids)}, reads: []string{
			"notifications_pkey", "notification_attempts_pkey", "delivery_reports_pkey", "rate_limit_reservations_pkey", "category_usage_pkey",
			"finished_jobs_pkey",
		}},
	}
	for name, st := range map[string]statement{"group": countGroupItemsSQL, "all tenants": countEveryGroupItemSQL, "any": countAnyItemsSQL} {
		plans["count items of "+name] = planned{sql: sql(st), args: items.args("", "", "", 1), reads: waiting}
	}
	plans["count items of user"] = planned{
		sql: sql(countUserItemsSQL), args: items.args("", "", "a", 1),
		reads: []string{"user_notices_scheduled", "users_pkey", "groups_pkey", "notifications_group"},
	}
	const contacts, preferences, byAddress = "user_contacts_pkey", "user_preferences_pkey", "user_contacts_address"
	plans["next contacts"] = planned{sql: sql(nextContactsSQL), args: []any{tenant, planBatch}, reads: []string{contacts}}
	plans["contacts since"] = planned{sql: sql(contactsSinceSQL), args: []any{[]string{"a"}}, reads: []string{byAddress, "users_ref"}}
	refs := []string{uuid.Nil.String()}
	people := func(st statement, args []any, reads ...string) planned {
		return planned{sql: sql(st), args: args, reads: append(reads, contacts, preferences, byAddress)}
	}
	plans["choices of users"] = people(choicesOfUsersSQL, []any{refs}, "users_ref")
	plans["people by key"] = people(peopleByKeySQL, []any{[]string{tenant}, refs})
	plans["people by address"] = people(peopleByAddressSQL, []any{[]string{"a"}, tenant}, "user_contacts_past", "users_ref")
	plans["people in range"] = people(peopleInRangeSQL, []any{pgUUID(uuid.Nil), pgUUID(uuid.Nil)}, "users_ref")
	plans["store choices"] = planned{
		sql:   sql(storeChoicesSQL),
		args:  choiceColumns.args([]NewChoice{{Choice: consent.Choice{Channel: "EMAIL", State: consent.Off}, Now: true}}),
		reads: []string{"users_ref"},
	}

	period := []any{"", "", cursorTime(Cursor{}), storedTime(farFuture), planBatch}
	plans["tenant's opt-outs"] = planned{
		sql:   sql(tenantOptOutsSQL),
		args:  append([]any{tenant}, period...),
		reads: []string{contacts, "user_preferences_tenant_listed", "user_preferences_tenant_category_off"},
	}
	plans["all opt-outs"] = planned{
		sql:   sql(allOptOutsSQL),
		args:  append([]any{nil}, period...),
		reads: []string{contacts, "user_preferences_listed", "user_preferences_category_off"},
	}
	reads := map[string][]string{
		"events": {"outbox_events_pkey"}, "owners": {"job_owners_pkey", "delivery_reports_pkey"}, "reports": {"delivery_reports_pkey"},
		"endpoints": {"tenant_endpoints_name"}, "deliveries": {"tenant_endpoints_pkey", "webhook_deliveries_pkey"},
		"suppressions": {"suppressions_tenant", "suppressions_pkey"}, "contents": {"contents_tenant", "contents_pkey"}, "redrives": {"redrives_pkey"},
		"groups": {"groups_pkey"}, "policies": {"category_policies_pkey"},
		"users": {"users_pkey"}, "contacts": {"user_contacts_pkey"}, "preferences": {"user_preferences_pkey"}, "notices": {"user_notices_pkey"},
		"timings": {"user_timings_pkey"}, "signals": {"outbox_signals_pkey", "outbox_events_order"},
	}
	for _, step := range purgeSteps[1:] {
		plans[step.name] = planned{sql: sql(step.sql), args: []any{tenant, cursorTime(Cursor{}), pgUUID(uuid.Nil), planBatch}, reads: reads[step.name]}
	}
	p.check(t, "analyzed", plans)
}
