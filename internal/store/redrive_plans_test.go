package store

import (
	"time"

	"github.com/google/uuid"
)

// redrivePlans cover background redrives and the failure summary.
func (p *planTables) redrivePlans(tenant *string) map[string]planned {
	ended, none := "notification_outcomes_status", (*string)(nil)
	if tenant != nil {
		ended = "notification_outcomes_tenant_status"
	}
	choice := Choice{Bulk: Bulk{Status: StatusDeadLettered, Tenant: tenant, RecipientKeys: []RecipientKey{{Key: "hot"}}}, Channel: "EMAIL", ErrorFilter: ErrorFilter{Kind: "x"}}
	found, foundArgs := p.store.chosen(&choice, time.Now(), anID, planBatch)
	failures, failureArgs := p.store.latestFailures(tenant, StatusFailed, planBatch)
	id := pgUUID(uuid.Nil)
	of := " of " + tenantName(tenant)
	return map[string]planned{
		"find chosen" + of: {
			sql: found, args: foundArgs, reads: []string{ended, outcomeByID, jobByID}, bounds: map[string]string{ended: "ROW(status, id) > ROW("},
		},
		"latest failures" + of: {sql: failures, args: failureArgs, reads: []string{ended, jobByID}},
		"redrive step" + of: {
			sql:   p.store.sql(stepRedriveSQL),
			args:  append(choice.scope(), uuids(p.ids()), micros(time.Second), optionalTime(time.Now()), optionalTime(time.Now()), "actor", "reason", id),
			reads: []string{outcomeByID, jobByID},
		},
		"catch up": { // sorts only the given jobs
			sql: p.store.sql(catchUpSQL), args: []any{uuids(p.ids())}, reads: []string{"notification_queue_pkey", "redrives_pkey"}, sorts: 1,
		},
		"take redrive":     {sql: p.store.sql(takeRedriveSQL), args: []any{id, planBatch}, reads: []string{"redrives_pkey"}},
		"running redrives": {sql: p.store.sql(runningRedrivesSQL), reads: []string{"redrives_open"}},
		"redrives":         {sql: p.store.sql(redrivesSQL), args: []any{none}, reads: []string{"redrives_pkey"}},
	}
}
