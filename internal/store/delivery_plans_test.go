package store

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestDeliveryStatementsUseTheirIndexes(t *testing.T) {
	t.Parallel()
	p := newPlanTables(t)
	p.makeUpClaims()
	p.store.UseDeliveries()
	const key, due, deferred, log = "webhook_deliveries_pkey", "webhook_deliveries_due", "webhook_deliveries_deferred", "webhook_deliveries_log"
	const byID, byName = "tenant_endpoints_pkey", "tenant_endpoints_name"
	endpoint, id, ids, start := anID.String(), pgUUID(anID), uuids(p.ids()), lowAt(Mark{})
	_, forms := p.store.forms(nil, []string{"a"}, []string{" "}, true, 0)
	plans := map[string]planned{
		"claim":     {sql: p.store.sql(claimDeliveriesSQL), args: []any{start, id, planBatch, 1, id, "w", 1}, reads: []string{due, key}},
		"endpoints": {sql: p.store.sql(tenantEndpointsByIDSQL), args: []any{[]string{endpoint}}, reads: []string{byID}},
		"fan out":   {sql: p.store.sql(fanOutRecordedSQL), args: []any{ids}, reads: []string{"notification_outcomes_pkey", "notifications_pkey", byName}},
		"log":       {sql: p.store.sql(deliveryLogSQL), args: []any{endpoint, []int32{0, 2}, start, time.Now(), id, 50}, reads: []string{log}, sorts: 1},
		"lag":       {sql: p.store.sql(deliveryLagSQL), reads: []string{due}},
		"forms":     {sql: p.store.eventForms("@webhook_deliveries"), args: forms, reads: []string{"webhook_deliveries_recipient"}},
		"one":       {sql: p.store.sql(loggedDeliverySQL), args: []any{endpoint, []int32{0, 2}, start, time.Now(), id, id}, reads: []string{key}},
		"replay":    {sql: p.store.sql(replayDeliveriesSQL), args: []any{ids}, reads: []string{key}},
		"delete":    {sql: p.store.sql(deleteDeliveriesSQL), args: []any{"none"}, reads: []string{log, key}},
		"prune":     {sql: p.store.sql(pruneDeliveriesSQL), args: []any{1, planBatch}, reads: []string{"webhook_deliveries_ended", key}},
		"erase":     {sql: p.store.sql(eraseDeliveryKeysSQL), args: []any{"a", "a", nil}, reads: []string{"webhook_deliveries_recipient", byID}},
	}
	for name, reads := range map[string][]string{
		"backlogs": {deferred}, "resume": {deferred, key}, "resume probe": {deferred, key}, "disclaim": {due, key},
		"renew": {key}, "published": {key}, "failed": {key}, "released": {key, byID},
	} {
		shared := p.eventPlans()[name]
		plans[name] = planned{sql: shared.sql, args: shared.args, reads: reads}
	}
	p.analyze(t)
	_, err := p.pool.Exec(t.Context(), p.store.expand(`
		insert into @tenant_endpoints (id, tenant, name, target, url, topics, secret)
		select gen_random_uuid(), i, 'crm', '', '', '{}', '' from generate_series(1, 1000) i;
		insert into @webhook_deliveries (id, event_id, endpoint_id, created_at, next_attempt_at, topic, body)
		select gen_random_uuid(), gen_random_uuid(), '{endpoint}', now(), now(), 't', '' from generate_series(1, 1000)`, "{endpoint}", endpoint))
	require.NoError(t, err)
	p.check(t, "statistics of nothing", plans)
	p.analyze(t)
	p.check(t, "analyzed", plans)
}
