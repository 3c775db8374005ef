package migrate

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/notifyq/notifyq/internal/store/schema"
)

// This file keeps migrations away from the application's objects in a shared schema.
//
// Suppose that the schema has version 44 and a table users, which migration 045 creates with IF NOT EXISTS. The table is either
// the application's, or an interrupted upgrade left it. The version cannot tell, because an online script records it only at its
// end. The table counts as notifyq's if it starts with the migration's columns, and the table that is created before it exists.
//
// Names that PostgreSQL chooses, such as users_pkey, need no check. It chooses another if one is taken.

// object is a table, view, index or function that a migration names.
type object struct {
	kind          string
	name          string
	version       int // of the migration that introduces it
	previousTable string
	traits        []string // see takenNamesTemplate
}

var (
	// These match the text after CREATE.
	tablePattern    = regexp.MustCompile(`(?s)^table (?:if not exists )?"\w+"\.(\w+) \((.*?)\n\)`)
	viewPattern     = regexp.MustCompile(`^(?:or replace )?view "\w+"\.(\w+)`)
	indexPattern    = regexp.MustCompile(`^(?:unique )?index (?:concurrently )?(?:if not exists )?(\w+) on "\w+"\.(\w+)(?: \((\w+)[,)])?`)
	functionPattern = regexp.MustCompile(`^(?:or replace )?function "\w+"\.(\w+)\(([^)]*)\)([^$;]*)`)

	columnPattern          = regexp.MustCompile(`\n    (\w+) +(timestamp|\w+)`) // the catalog spells timestamptz in several words
	parameterPattern       = regexp.MustCompile(`(?:^|,)\s*(?:out |inout )?(\w+)`)
	tableNamePattern       = regexp.MustCompile(`table (?:if not exists )?"\w+"\.(\w+)`)
	indexConstraintPattern = regexp.MustCompile(`constraint (\w+) (?:primary key|unique|exclude)`)
)

// allObjects lists the objects that the migrations name, including those that they drop later.
var allObjects = sync.OnceValues(func() ([]object, error) {
	migrations, err := loadMigrations(context.Background(), schema.Default)
	if err != nil {
		return nil, err
	}

	objects := []object{{kind: "table", name: schema.VersionTable}}
	previousTable := schema.VersionTable
	for _, migration := range migrations {
		for _, o := range parseObjects(migration.UpSQL) {
			// A redefined object keeps the traits that all its definitions share.
			i := slices.IndexFunc(objects, func(first object) bool { return first.kind == o.kind && first.name == o.name })
			if i >= 0 {
				objects[i].traits = slices.DeleteFunc(objects[i].traits, func(trait string) bool { return !slices.Contains(o.traits, trait) })
				continue
			}

			o.version = int(migration.Sequence)
			o.previousTable = previousTable
			objects = append(objects, o)
			if o.kind == "table" {
				previousTable = o.name
			}
		}
	}

	return objects, nil
})

// parseObjects returns the objects that a migration defines, in order.
func parseObjects(sql string) []object {
	var objects []object
	for part := range strings.SplitSeq("\n"+sql, "\ncreate ") {
		if o, ok := parseCreate(part); ok {
			objects = append(objects, o)
		}

		// A constraint's index has the constraint's name, and belongs to the table that was named last.
		for _, match := range indexConstraintPattern.FindAllStringSubmatchIndex(part, -1) {
			tables := tableNamePattern.FindAllStringSubmatch(part[:match[0]], -1)
			table := tables[len(tables)-1][1]
			name := part[match[2]:match[3]]
			objects = append(objects, object{kind: "index", name: name, traits: []string{"on " + table}})
		}
	}
	return objects
}

func parseCreate(sql string) (object, bool) {
	if match := tablePattern.FindStringSubmatch(sql); match != nil {
		traits := []string{"relkind r"}
		for i, column := range columnPattern.FindAllStringSubmatch(match[2], -1) {
			if column[1] == "constraint" || column[1] == "primary" {
				break
			}
			traits = append(traits, fmt.Sprintf("%d %s %s", i+1, column[1], column[2]))
		}
		return object{kind: "table", name: match[1], traits: traits}, true
	}

	if match := viewPattern.FindStringSubmatch(sql); match != nil {
		return object{kind: "view", name: match[1], traits: []string{"relkind v"}}, true
	}

	if match := indexPattern.FindStringSubmatch(sql); match != nil {
		traits := []string{"on " + match[2]}
		if firstColumn := match[3]; firstColumn != "" {
			traits = append(traits, "by "+firstColumn)
		}
		return object{kind: "index", name: match[1], traits: traits}, true
	}

	// A function's body is no evidence, because migration tools may change its comments and line endings.
	if match := functionPattern.FindStringSubmatch(sql); match != nil {
		var traits []string
		for _, parameter := range parameterPattern.FindAllStringSubmatch(match[2], -1) {
			traits = append(traits, parameter[1])
		}
		if strings.Contains(match[3], "set search_path = pg_catalog, pg_temp") {
			traits = append(traits, `"search_path=pg_catalog, pg_temp"`)
		}
		return object{kind: "function", name: match[1], traits: traits}, true
	}

	return object{}, false
}

// takenNamesTemplate describes the application's objects that have a needed name, or returns an empty string. An object is
// notifyq's if it has all the needed traits. A table or view also needs its name for a type. A function needs its name for
// itself, because grants name it without arguments.
const takenNamesTemplate = `select coalesce(string_agg(pg_catalog.pg_describe_object(o.catalog, o.oid, 0), ', ' order by needed.name, o.oid), '')
          from pg_catalog.pg_namespace n, (values
            %s
          ) needed (kind, name, previous_table, traits), lateral (
            select c.tableoid, c.oid, array(
                select concat('relkind ', c.relkind)
                union all select concat_ws(' ', a.attnum, a.attname, substring(a.atttypid::regtype::text from '[a-z0-9]+'))
                  from pg_catalog.pg_attribute a where a.attrelid = c.oid
                union all select unnest(array['on ' || t.relname, 'by ' || a.attname])
                  from pg_catalog.pg_index i join pg_catalog.pg_class t on t.oid = i.indrelid
                  left join pg_catalog.pg_attribute a on a.attrelid = t.oid and a.attnum = i.indkey[0] where i.indexrelid = c.oid)
              from pg_catalog.pg_class c where c.relnamespace = n.oid and c.relname = needed.name::name and needed.kind <> 'function'
            union all select t.tableoid, t.oid, null from pg_catalog.pg_type t
             where t.typnamespace = n.oid and t.typname = needed.name::name and t.typrelid = 0 and needed.kind in ('table', 'view')
            union all select p.tableoid, p.oid, p.proargnames || p.proconfig from pg_catalog.pg_proc p
             where p.pronamespace = n.oid and p.proname = needed.name::name and needed.kind = 'function'
            offset 0) o (catalog, oid, traits)
         where n.nspname = '%s' and (o.traits @> needed.traits::text[] and exists (
            select from pg_catalog.pg_class c where c.relnamespace = n.oid and c.relname = needed.previous_table::name)) is not true`

// beforeVersionTable stands for a schema in which not even the version table is notifyq's.
const beforeVersionTable = -1

// takenNamesSQL fills in takenNamesTemplate for the migrations after version from. schemaName must be valid.
func takenNamesSQL(schemaName string, from int) (string, error) {
	objects, err := allObjects()
	if err != nil {
		return "", err
	}

	var rows []string
	for _, o := range objects {
		switch {
		case o.version <= from:
			continue
		case from <= 0: // the first migration is atomic, so no object can be notifyq's yet
			rows = append(rows, fmt.Sprintf("('%s', '%s', null, null)", o.kind, o.name))
		default:
			rows = append(rows, fmt.Sprintf("('%s', '%s', '%s', '{%s}')", o.kind, o.name, o.previousTable, strings.Join(o.traits, ", ")))
		}
	}
	if len(rows) == 0 {
		return "select ''", nil
	}

	return fmt.Sprintf(takenNamesTemplate, strings.Join(rows, ",\n            "), schemaName), nil
}

// checkNames fails if the application uses a name that a migration after version from introduces.
func checkNames(ctx context.Context, db schema.Querier, schemaName string, from int) error {
	sql, err := takenNamesSQL(schemaName, from)
	if err != nil {
		return err
	}

	var taken string
	if err := db.QueryRow(ctx, sql).Scan(&taken); err != nil {
		return fmt.Errorf("look for the application's objects: %w", err)
	}
	if taken != "" {
		return &schema.Error{Problem: schema.NamesTaken, Schema: schemaName, Object: taken}
	}
	return nil
}

// installedSQL is true if the first migration has run. Either column proves it, so that a schema which has lost a table is not
// mistaken for the application's.
func installedSQL(schemaName string) string {
	return fmt.Sprintf(`exists (select from pg_catalog.pg_class c join pg_catalog.pg_attribute a on a.attrelid = c.oid
         where c.relnamespace = pg_catalog.to_regnamespace('%s')
           and (c.relname, a.attname) in (('claim_marks', 'marked_at'), ('notification_queue', 'reconciliation_granted')))`,
		schema.Quote(schemaName))
}

// checkVersionTable fails if the version table is the application's. tern and older releases of Flyway use the same name. Until the
// first migration commits, notifyq's table has one column, a primary key and the value 0.
func checkVersionTable(ctx context.Context, db schema.Querier, schemaName string) error {
	const sql = `
		select %s,
		       c.oid is not null or exists (select from pg_catalog.pg_type t where t.typnamespace = n.oid and t.typname = $2),
		       exists (select from pg_catalog.pg_attribute a
		                where a.attrelid = c.oid and a.attname = 'version' and a.atttypid = 'integer'::regtype
		                  and c.relkind = 'r' and c.relnatts = 1 and c.relhasindex
		                  and pg_catalog.has_table_privilege(c.oid, 'SELECT'))
		  from pg_catalog.to_regnamespace($1) n (oid)
		  left join pg_catalog.pg_class c on c.relnamespace = n.oid and c.relname = $2`

	var installed, exists, own bool
	row := db.QueryRow(ctx, fmt.Sprintf(sql, installedSQL(schemaName)), schema.Quote(schemaName), schema.VersionTable)
	if err := row.Scan(&installed, &exists, &own); err != nil {
		return fmt.Errorf("look up the version table: %w", err)
	}
	if installed || !exists {
		return nil
	}

	if own {
		sql := fmt.Sprintf("select array(select version from %s) = '{0}'", versionTable(schemaName))
		if err := db.QueryRow(ctx, sql).Scan(&own); err != nil {
			return fmt.Errorf("read the version table: %w", err)
		}
	}
	if own {
		return nil
	}

	// A concurrent call may have run the first migration in the meantime.
	if err := db.QueryRow(ctx, "select "+installedSQL(schemaName)).Scan(&installed); err != nil {
		return fmt.Errorf("look up the tables: %w", err)
	}
	if installed {
		return nil
	}

	return checkNames(ctx, db, schemaName, beforeVersionTable)
}
