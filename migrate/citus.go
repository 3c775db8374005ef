package migrate

import (
	"context"
	"fmt"
	"regexp"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/tern/v2/migrate"

	"github.com/notifyq/notifyq/internal/store/schema"
)

var (
	statementPattern      = regexp.MustCompile(`(?ms)^\S.*?;$(?:\nend;$)?`) // includes the END of a SQL function body
	alterTablePattern     = regexp.MustCompile(`(?ms)^alter table (\S+)\n.+`)
	nextChangePattern     = regexp.MustCompile(`,\n    (add|alter|drop) `)
	dropTwoIndexesPattern = regexp.MustCompile(`drop index if exists (\S+), (\S+);`)
)

// inPLpgSQL recreates check_invariants() in PL/pgSQL, because Citus cannot run SQL functions that read its tables.
const inPLpgSQL = `
do $$
declare made text := rtrim(pg_get_functiondef('%s.check_invariants()'::regprocedure), e' \n');
begin
    if made like '%% LANGUAGE sql%%BEGIN ATOMIC%%END' then
        execute replace(replace(made, ' LANGUAGE sql', ' LANGUAGE plpgsql'), e'\nBEGIN ATOMIC\n',
                        e'\nAS $body$\n#variable_conflict use_column\nBEGIN RETURN QUERY\n') || ' $body$';
    end if;
end $$;`

const onCitusSQL = "select pg_catalog.current_setting('citus.version', true) is not null"

// onCitus reports whether the server runs Citus.
func onCitus(ctx context.Context, conn *pgx.Conn) (bool, error) {
	var citus bool
	if err := conn.QueryRow(ctx, onCitusSQL).Scan(&citus); err != nil {
		return false, err
	}
	return citus, nil
}

// stepsForCitus rewrites a migration into steps that Citus supports.
func stepsForCitus(migration *migrate.Migration, schemaName string, from int) []step {
	steps := stepsOf(migration)
	for i, s := range steps {
		// A new schema is not in use, so it needs no concurrent index builds.
		if from == 0 {
			s.sql = inOneTransaction(s.sql)
		}
		if !concurrentPattern.MatchString(s.sql) {
			s.separateStatements = forCitus(s.sql)
		}
		steps[i] = s
	}

	if migration.Sequence == schema.Version {
		steps = append(steps, step{
			description: "make check_invariants() run on Citus",
			sql:         fmt.Sprintf(inPLpgSQL, schema.Quote(schemaName)),
		})
	}
	return steps
}

// forCitus splits sql into equivalent single statements. Citus forwards the whole query text to its nodes, so each
// statement must be sent separately. Adding a constraint or dropping an index must be the only action in its statement.
// A DO block is no alternative, because tables created in it stay on the coordinator. A step that contains $$ is
// already a single statement.
func forCitus(sql string) []string {
	if strings.Contains(sql, "$$") {
		return []string{dropTwoIndexesPattern.ReplaceAllString(sql, "drop index if exists $1; drop index if exists $2;")}
	}

	if table := alterTablePattern.FindStringSubmatch(sql); table != nil {
		sql = nextChangePattern.ReplaceAllString(sql, ";\nalter table "+table[1]+" $1 ")
	}

	return statementPattern.FindAllString(sql, -1)
}

func execEach(ctx context.Context, conn *pgx.Conn, statements []string) error {
	for _, sql := range statements {
		if _, err := conn.Exec(ctx, sql); err != nil {
			return err
		}
	}
	return nil
}
