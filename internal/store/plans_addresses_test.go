package store

import (
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/intake/address"
)

// checkAddresses changes the recipients, and gives a fifth of the jobs one that differs from their key.
func (p *planTables) checkAddresses(t *testing.T) {
	const index = "notifications_address"
	p.exec(t, `update @notifications set recipient = case when idempotency_key ~ '[01]$' then 'a' || recipient_key else recipient_key end`)
	p.exec(t, `update @outbox_events set address_hash = hashtext(id::text), recipient_key = id::text where failure_count > 0`)
	p.exec(t, `reindex index @`+index)
	p.analyze(t)
	var entries, differing int
	require.NoError(t, p.pool.QueryRow(t.Context(), `
		select (select reltuples::int from pg_class where relname = $1), count(*) from notifyq.notifications where recipient <> recipient_key`,
		index).Scan(&entries, &differing))
	require.InEpsilon(t, differing, entries, 0.2, "plain jobs have no entry")

	for _, tenant := range append(planTenants(), new("many")) {
		e := Erasure{Of: RecipientKey{Key: "au101"}, Tenant: tenant, ByAddress: true}
		batch := e.args(pgUUID(uuid.Nil), planBatch)
		list := p.listPlan(Filter{Tenant: tenant, Addresses: []RecipientKey{e.Of}}.splitByIndexRange()[0], uuid.Max)
		list.indexScan = ""
		list.reads = []string{index, jobByID, queueByID, outcomeByID}
		list.pages = 150
		_, forms := p.store.formsQuery(nil, []string{e.Of.Key}, address.Dropped(), true, 1000)
		if tenant != nil {
			forms = append(forms, tenant)
		}
		p.check(t, "addresses of "+tenantName(tenant), map[string]planned{
			"list":              list,
			"forms":             {sql: p.store.addressFormsText(tenant), args: forms, reads: []string{index}, pages: 2000},
			"find withdrawable": {sql: e.renderScan(p.store, findWithdrawableSQL, "$4"), args: batch, reads: []string{index, outcomeByID}, pages: 50},
			"lock finished":     {sql: e.renderScan(p.store, lockFinishedSQL, "$4"), args: batch, reads: []string{index, outcomeByID}, pages: 50},
			"unerased":          {sql: e.renderScan(p.store, unerasedSQL, firstID), args: e.args(nil), reads: []string{index}, pages: 50},
		})
	}
	args := []any{"au101", "many", nil}
	p.check(t, "addresses of events", map[string]planned{
		"outbox": {sql: p.store.sql(eraseEventsOfAddress.outbox), args: args, reads: []string{"outbox_events_address"}},
		"outbox without hash": {
			sql: p.store.sql(eraseEventsWithoutHash.outbox), args: args, reads: []string{"outbox_events_recipient", "notifications_idempotency"},
		},
	})
}

// checkUsers gives half of the jobs one user, which makes a tenant's index look like a cheap way to find a user's jobs.
func (p *planTables) checkUsers(t *testing.T) {
	const index = "notifications_user"
	p.exec(t, `update @notifications set user_id = case when idempotency_key ~ '[0-4]$' then 'admin' else recipient_key end`)
	p.exec(t, `update @outbox_events set user_id = id::text where failure_count > 0`)
	p.analyze(t)
	for _, tenant := range []*string{new(""), new("rare"), new("many")} {
		e := Erasure{Of: RecipientKey{Key: "u101"}, Tenant: tenant, ByUser: true}
		batch := e.args(pgUUID(uuid.Nil), planBatch)
		list := p.listPlan(Filter{Tenant: tenant, User: "u101"}, uuid.Max)
		list.indexScan = index
		p.check(t, "users of "+tenantName(tenant), map[string]planned{
			"list":              list,
			"find":              {sql: p.store.sql(findUsersSQL), args: []any{"admin", tenant, 5}, reads: []string{index}, pages: 50},
			"find withdrawable": {sql: e.renderScan(p.store, findWithdrawableSQL, "$4"), args: batch, reads: []string{index, outcomeByID}, pages: 100},
			"lock finished":     {sql: e.renderScan(p.store, lockFinishedSQL, "$4"), args: batch, reads: []string{index, outcomeByID}, pages: 100},
			"unerased":          {sql: e.renderScan(p.store, unerasedSQL, firstID), args: e.args(nil), reads: []string{index}, pages: 50},
		})
	}
	p.check(t, "users", map[string]planned{
		"find":   {sql: p.store.sql(findUsersSQL), args: []any{"admin", nil, 5}, reads: []string{index}, pages: 50},
		"outbox": {sql: p.store.sql(eraseEventsOfUser.outbox), args: []any{"u101", "many", nil}, reads: []string{"outbox_events_user"}},
	})
}
