package store

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq/notifyqtype"
)

var sendersSQL = register(`select s.tenant, s.senders from @tenant_senders s where s.tenant = any($1::text[])`)

// SendersOfTenants returns the stored lists of allowed senders, by tenant. An empty list is not nil.
func (s *Store) SendersOfTenants(ctx context.Context, q Querier, tenants []string) (map[string][]string, error) {
	lists := map[string][]string{}
	err := query(ctx, q, s.sql(sendersSQL), []any{tenants}, func(rows pgx.Rows) error {
		var tenant string
		var senders []string
		_, err := pgx.ForEachRow(rows, []any{&tenant, &senders}, func() error {
			lists[tenant] = append([]string{}, senders...)
			return nil
		})
		return err
	})
	return lists, err
}

var (
	setSendersSQL = register(`
insert into @tenant_senders (tenant, senders) values ($1, $2::text[]) on conflict (tenant) do update set senders = excluded.senders`)
	deleteSendersSQL = register(`delete from @tenant_senders s where s.tenant = $1`)
)

// SetSenders replaces a tenant's list, which must not be nil.
func (s *Store) SetSenders(ctx context.Context, tx Querier, tenant string, senders []string) error {
	_, err := tx.Exec(ctx, s.sql(setSendersSQL), tenant, senders)
	return err
}

// DeleteSenders deletes a tenant's list, if it has one, and writes an audit entry.
func (s *Store) DeleteSenders(ctx context.Context, tx Querier, tenant string, by notifyqtype.Operation) (found bool, err error) {
	tag, err := tx.Exec(ctx, s.sql(deleteSendersSQL), tenant)
	if err != nil {
		return false, err
	}
	if tag.RowsAffected() == 0 {
		return false, nil
	}

	return true, s.Audit(ctx, tx, AuditRecord{What: "delete_senders", By: by, Tenant: &tenant, Affected: 1})
}
