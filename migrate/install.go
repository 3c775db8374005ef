package migrate

import (
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/tern/v2/migrate"

	"github.com/notifyq/notifyq/internal/store/schema"
)

// This file creates a test's schema from notifyqtest/schema.sql, which is quicker than the migrations. It takes no lock and cannot
// resume, because nobody else knows the schema's name.

func init() {
	schema.Install = func(ctx context.Context, pool *pgxpool.Pool, name, script string) error {
		_, err := upWithScript(ctx, pool, Options{Schema: name}, script)
		return err
	}
}

// scriptServesSQL reports whether the migrations would have the script's result. They adapt to Citus, to default privileges and to
// autovacuum's settings. They also explain why a server or a role is unsuitable.
const scriptServesSQL = `
	select current_setting('citus.version', true) is null
	   and not exists (select from pg_default_acl where defaclnamespace = 0 and pg_get_userbyid(defaclrole) = current_user)
	   and current_setting('autovacuum_vacuum_cost_limit')::int < 2000
	   and current_setting('vacuum_cost_limit')::int < 2000
	   and current_setting('autovacuum_vacuum_scale_factor')::float8 > 0.005
	   and current_setting('autovacuum_vacuum_insert_scale_factor')::float8 > 0.005
	   and current_setting('server_version_num')::int >= $1
	   and current_setting('server_encoding') = 'UTF8'
	   and not current_setting('transaction_read_only')::boolean
	   and has_database_privilege(current_database(), 'CREATE')`

// scriptSettingsSQL starts each step, because the script's tables are unqualified. The migrations have checked the same functions.
const scriptSettingsSQL = `select set_config('search_path', '{{.Schema}}, pg_temp', true), set_config('check_function_bodies', 'off', true);`

// installScript reports false if there is no script, or if it does not serve this database. It has then changed nothing.
func (s *session) installScript(ctx context.Context) (installed bool, err error) {
	if s.opts.script == "" {
		return false, nil
	}

	var serves bool
	if err := s.conn.QueryRow(ctx, scriptServesSQL, oldestServer).Scan(&serves); err != nil {
		return false, err
	}
	if !serves {
		return false, nil
	}

	script := strings.ReplaceAll(s.opts.script, "\r\n", "\n") // see loadTemplates
	for _, st := range stepsOf(&migrate.Migration{UpSQL: script}) {
		sql := strings.ReplaceAll(scriptSettingsSQL+st.sql, "{{.Schema}}", schema.Quote(s.opts.Schema))
		if _, err := s.conn.Exec(ctx, sql); err != nil {
			return false, fmt.Errorf("%s: %w", st.description, err)
		}

		b := &pgx.Batch{}
		b.Queue("commit and chain")
		s.queueOverrides(b)
		if err := s.conn.SendBatch(ctx, b).Close(); err != nil {
			return false, fmt.Errorf("%s: %w", st.description, err)
		}
	}
	return true, nil
}
