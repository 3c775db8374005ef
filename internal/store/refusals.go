package store

import (
	"context"
	"slices"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
)

// YieldsToRedrive reports whether a redrive removes e: a provider has refused the address as dead, and cannot have meant an
// opt-out.
func (e *Suppression) YieldsToRedrive() bool { return e.Refused && e.Undeliverable() && !e.MayBeOptOut }

var confirmRefusalsSQL = register(`update @suppressions s set refused = null where s.id = any($1::uuid[]) and s.refused`)

// confirmRefusals keeps a redrive from removing the entries that a report, an operator or a possible opt-out has repeated.
// existing are the entries that AddSuppressions has locked but not rewritten.
func (s *Store) confirmRefusals(ctx context.Context, q Querier, existing []Suppression) error {
	var ids []uuid.UUID
	for i := range existing {
		if e := &existing[i]; e.Undeliverable() && !e.YieldsToRedrive() {
			ids = append(ids, e.ID)
		}
	}
	if len(ids) == 0 {
		return nil
	}

	_, err := q.Exec(ctx, s.sql(confirmRefusalsSQL), uuids(ids))
	return err
}

// AddressesOf returns the canonical forms of a job's recipient. It reads only the channel, the recipient and the payload.
type AddressesOf func(job *Claimed) []string

// Only a Web Push payload has an address, its endpoint. A redriven job is never sensitive.
var redrivenRecipientsSQL = register(`
select n.tenant, n.channel, n.recipient, case when strpos(n.payload::text, '"subscription"') > 0 then n.payload end
  from unnest($1::uuid[]) x (id)
  join @notifications n on n.id = any(array[x.id])`)

// Entries are locked in ID order, like those of AddSuppressions. The condition is checked again, because a report or an
// operator may have replaced an entry since it was read.
var removeRefusalsSQL = register(`
with locked as materialized (
    select s.id from @suppressions s where s.id = any($1::uuid[]) and s.refused and s.may_be_opt_out is not true order by s.id for update
), gone as (
    delete from @suppressions s using locked where s.id = any(array[locked.id]) returning s.tenant
)
select count(*), case when min(tenant) = max(tenant) then min(tenant) end from gone`)

// removeRefusals deletes the entries that would fail redriven jobs again. A refusal's entry has its job's tenant, so the
// entries of other tenants and those for all tenants stay.
func (s *Store) removeRefusals(ctx context.Context, q Querier, jobs []uuid.UUID, addressesOf AddressesOf, redrive BulkAction) error {
	if len(jobs) == 0 {
		return nil
	}

	ids, err := s.findRefusals(ctx, q, jobs, addressesOf)
	if err != nil {
		return err
	}
	if len(ids) == 0 {
		return nil
	}

	var removed int
	var tenant *string // if all entries have the same
	if err := q.QueryRow(ctx, s.sql(removeRefusalsSQL), uuids(ids)).Scan(&removed, &tenant); err != nil {
		return err
	}
	if removed == 0 {
		return nil
	}

	record := AuditRecord{What: "remove_suppressions", By: redrive.Operation, Tenant: tenant, Affected: removed}
	if redrive.ID != uuid.Nil {
		// The removals of a redrive are one entry for each tenant, because a tenant must see only its own count.
		scope := AllTenants
		if tenant != nil {
			scope = *tenant
		}
		record.BulkID = uuid.NewSHA1(redrive.ID, []byte(scope))
	}
	return s.Audit(ctx, q, record)
}

func (s *Store) findRefusals(ctx context.Context, q Querier, jobs []uuid.UUID, addressesOf AddressesOf) ([]uuid.UUID, error) {
	redriven, err := collect(ctx, q, s.sql(redrivenRecipientsSQL), []any{uuids(jobs)}, scanRedrivenRecipient)
	if err != nil {
		return nil, err
	}

	forms := make([][]string, len(redriven))
	for i := range redriven {
		forms[i] = addressesOf(&redriven[i])
	}

	entries, err := s.ReadSuppressions(ctx, q, slices.Concat(forms...))
	if err != nil {
		return nil, err
	}

	var ids []uuid.UUID
	for i := range redriven {
		for _, address := range forms[i] {
			for _, e := range entries[address] {
				if e.YieldsToRedrive() && e.Tenant == redriven[i].Tenant && e.Channel == redriven[i].Channel {
					ids = append(ids, e.ID)
				}
			}
		}
	}
	return ids, nil
}

func scanRedrivenRecipient(row pgx.CollectableRow) (job Claimed, err error) {
	err = row.Scan(&job.Tenant, &job.Channel, &job.Recipient, &job.Payload)
	return job, err
}
