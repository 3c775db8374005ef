package migrate

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq/internal/store/schema"
)

// This file removes privileges that nobody meant to give.

// usersVersion is the released migration that copies every privilege on suppressions to the tables of users.
const usersVersion = 45

// copiedSQL lists the roles that got too much from that migration, each with the statement that takes it back. A role keeps what
// it has through default privileges, and what it also has on all jobs. To read users, it must also be able to read the suppression
// list's secret. Every role that runs notifyq's code on suppressions meets those conditions.
func copiedSQL(schemaName string) string {
	return fmt.Sprintf(`select a.grantee::regrole::text as role,
       format('revoke %%s on %%s from %%s', string_agg(distinct lower(a.privilege_type), ', '),
              string_agg(distinct format('%%I.%%I', n.nspname, c.relname), ', '), a.grantee::regrole) as remedy
  from pg_catalog.pg_namespace n join pg_catalog.pg_class c on c.relnamespace = n.oid, pg_catalog.aclexplode(c.relacl) a
 where n.nspname = '%[1]s' and c.relname in ('users', 'user_contacts', 'user_preferences', 'user_categories', 'user_notices')
   and a.grantee not in (0, c.relowner) and has_table_privilege(a.grantee, '%[2]s.suppressions', a.privilege_type)
   and not (has_table_privilege(a.grantee, '%[2]s.notifications', a.privilege_type)
            and (a.privilege_type <> 'SELECT' or has_table_privilege(a.grantee, '%[2]s.suppression_secret', 'SELECT')))
   and not exists (select from pg_catalog.pg_default_acl d, pg_catalog.aclexplode(d.defaclacl) x
                    where d.defaclrole = c.relowner and d.defaclobjtype = 'r' and d.defaclnamespace in (0, n.oid)
                      and x.grantee = a.grantee and x.privilege_type = a.privilege_type)
 group by a.grantee order by 1`, schemaName, schema.Quote(schemaName))
}

// forCopiedSQL runs a PL/pgSQL statement for each row g of copiedSQL.
func forCopiedSQL(schemaName, statement string) string {
	return "do $$\ndeclare g record;\nbegin\n    for g in " + copiedSQL(schemaName) + " loop\n        " + statement + ";\n    end loop;\nend $$;\n"
}

// revokeCopiedStep runs before usersVersion is recorded, so an interrupted upgrade repeats it. A later migration could not
// tell a copied privilege from one that was granted on purpose since.
func revokeCopiedStep(schemaName string) string {
	return "\n\n---- step: restrict the tables of users ----\n" + forCopiedSQL(schemaName, "execute g.remedy")
}

const copiedWarning = "role may have unintended access to users"

func warnOfCopiedPrivileges(ctx context.Context, conn *pgx.Conn, opts runOptions) error {
	var role, remedy string
	rows, _ := conn.Query(ctx, copiedSQL(opts.Schema)) // ForEachRow returns the error
	_, err := pgx.ForEachRow(rows, []any{&role, &remedy}, func() error {
		opts.Logger.WarnContext(ctx, copiedWarning, "schema", opts.Schema, "role", role, "remedy", remedy)
		return nil
	})
	return err
}

// These functions run as their owner. Statements name their arguments, because the application may have overloads.
const (
	recordErasure   = "record_erasure(text[], text, text, text, integer)"
	changeTenantKey = "change_tenant_key(text, text, text, bytea, text[], bigint, text, text)"
)

// revokePublicSQL protects the functions that run as their owner. After a restore without privileges, everybody may execute them.
func revokePublicSQL(schemaName string) string {
	return fmt.Sprintf("revoke execute on function %[1]s.%[2]s, %[1]s.%[3]s from public;\n", schema.Quote(schemaName), recordErasure, changeTenantKey)
}

// keepErasureSQL repeats the grants of the migration that created record_erasure, so that roles with handwritten grants can still erase.
const keepErasureSQL = `do $$
declare grantee text;
begin
    for grantee in select a.grantee::regrole::text from pg_catalog.pg_class c, pg_catalog.aclexplode(c.relacl) a
                    where c.oid = '%[1]s.operations'::regclass and a.privilege_type = 'INSERT' and a.grantee <> 0
                    union select 'pg_write_all_data' loop
        execute 'grant execute on function %[1]s.` + recordErasure + ` to ' || grantee;
    end loop;
end $$`

// revokePublic runs revokePublicSQL if that is needed. A role that cannot run it gets a warning.
func revokePublic(ctx context.Context, conn *pgx.Conn, opts runOptions) error {
	const sql = `
		select count(*) > 0, coalesce(bool_and(pg_catalog.pg_has_role(p.proowner, 'usage')), false)
		  from pg_catalog.pg_proc p join pg_catalog.pg_namespace n on n.oid = p.pronamespace and n.nspname = $1
		 where p.proname in ('record_erasure', 'change_tenant_key')
		   and ` + signatureSQL + ` in ('` + recordErasure + `', '` + changeTenantKey + `')
		   and pg_catalog.has_function_privilege('public', p.oid, 'execute')`

	var exposed, owner bool
	if err := conn.QueryRow(ctx, sql, opts.Schema).Scan(&exposed, &owner); err != nil {
		return err
	}
	if !exposed {
		return nil
	}
	if !owner {
		opts.Logger.WarnContext(ctx, "every role may execute privileged functions",
			"schema", opts.Schema,
			"remedy", "run migrate up as the schema's owner",
		)
		return nil
	}

	if err := lockSchema(ctx, conn, opts); err != nil { // concurrent grants on one function fail
		return err
	}

	statements := []string{
		fmt.Sprintf(keepErasureSQL, schema.Quote(opts.Schema)),
		revokePublicSQL(opts.Schema),
	}
	if err := execEach(ctx, conn, statements); err != nil {
		return explainError(fmt.Errorf("revoke the functions from PUBLIC: %w", err))
	}

	opts.Logger.InfoContext(ctx, "privileged functions revoked from PUBLIC", "schema", opts.Schema)
	return nil
}
