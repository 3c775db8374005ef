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
//
// A function can share its name with the application's, as publish does with publish(integer). There are two exceptions:
//
//   - A pending migration looks up the name without arguments, as 023 does with enqueue. It would fail with 42725, or change the
//     privileges of the application's function.
//   - A pending migration introduces or calls the function, and both accept the same argument types. publish(text, text) is an
//     example, because publish has defaults. PostgreSQL could not tell their calls apart.

// object is a table, view, index or function that a migration names.
type object struct {
	kind          string
	name          string
	version       int // of the migration that introduces it
	previousTable string
	traits        []string // see takenNamesTemplate

	// Only a function has these.
	types      []string // of its input parameters, as the catalog spells them
	required   int      // how many of those have no default
	lastCall   int      // the last migration that calls it
	lastLookup int      // the last migration that names it without arguments
}

// signature identifies a function among its overloads.
func (o object) signature() string { return o.name + "(" + strings.Join(o.types, ", ") + ")" }

var (
	// These match the text after CREATE.
	tablePattern    = regexp.MustCompile(`(?s)^table (?:if not exists )?"\w+"\.(\w+) \((.*?)\n\)`)
	viewPattern     = regexp.MustCompile(`^(?:or replace )?view "\w+"\.(\w+)`)
	indexPattern    = regexp.MustCompile(`^(?:unique )?index (?:concurrently )?(?:if not exists )?(\w+) on "\w+"\.(\w+)(?: \((\w+)[,)])?`)
	functionPattern = regexp.MustCompile(`^(?:or replace )?function "\w+"\.(\w+)\(([^)]*)\)([^$;]*)`)

	columnPattern          = regexp.MustCompile(`\n    (\w+) +(timestamp|\w+)`) // the catalog spells timestamptz in several words
	parameterPattern       = regexp.MustCompile(`(?:^|,)\s*(out |inout )?(\w+) ([\w\[\]]+)( default)?`)
	tableNamePattern       = regexp.MustCompile(`table (?:if not exists )?"\w+"\.(\w+)`)
	indexConstraintPattern = regexp.MustCompile(`constraint (\w+) (?:primary key|unique|exclude)`)

	referencePattern     = regexp.MustCompile(`(function )?"\w+"\.(\w+)(\()?`)
	catalogLookupPattern = regexp.MustCompile(`proname (?:= '\w+'|in \([^)]*\))`)
	quotedNamePattern    = regexp.MustCompile(`'(\w+)'`)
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
			i := slices.IndexFunc(objects, func(first object) bool { return first.kind == o.kind && first.signature() == o.signature() })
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

	for _, migration := range migrations {
		calls, lookups := parseReferences(migration.UpSQL)
		for i, o := range objects {
			if o.kind == "function" && slices.Contains(calls, o.name) {
				objects[i].lastCall = int(migration.Sequence)
			}
			if o.kind == "function" && slices.Contains(lookups, o.name) {
				objects[i].lastLookup = int(migration.Sequence)
			}
		}
	}

	return objects, nil
})

// parseReferences returns the names that a migration calls, and those that it uses without arguments. Both may include tables.
func parseReferences(sql string) (calls, lookups []string) {
	for _, match := range referencePattern.FindAllStringSubmatch(sql, -1) {
		isDefinition := match[1] != "" // or a grant or a comment
		name := match[2]
		hasArguments := match[3] != ""

		switch {
		case !hasArguments:
			lookups = append(lookups, name)
		case !isDefinition:
			calls = append(calls, name)
		}
	}

	for _, condition := range catalogLookupPattern.FindAllString(sql, -1) {
		for _, match := range quotedNamePattern.FindAllStringSubmatch(condition, -1) {
			lookups = append(lookups, match[1])
		}
	}

	return calls, lookups
}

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

	if match := functionPattern.FindStringSubmatch(sql); match != nil {
		return parseFunction(match[1], match[2], match[3]), true
	}

	return object{}, false
}

// parseFunction takes no traits from the body, because migration tools may change its comments and line endings.
func parseFunction(name, parameters, attributes string) object {
	o := object{kind: "function", name: name}
	for _, match := range parameterPattern.FindAllStringSubmatch(parameters, -1) {
		isOutput := match[1] == "out "
		hasDefault := match[4] != ""

		o.traits = append(o.traits, match[2])
		if isOutput {
			continue
		}

		o.types = append(o.types, strings.Replace(match[3], "timestamptz", "timestamp with time zone", 1))
		if !hasDefault {
			o.required++
		}
	}

	o.traits = append(o.traits, `"`+o.signature()+`"`)
	if strings.Contains(attributes, "set search_path = pg_catalog, pg_temp") {
		o.traits = append(o.traits, `"search_path=pg_catalog, pg_temp"`)
	}
	return o
}

// These describe p, a row of pg_proc. The setting quote_all_identifiers would quote the types.
const (
	typesSQL     = `replace(pg_catalog.oidvectortypes(p.proargtypes), '"', '')`
	signatureSQL = `concat(p.proname, '(', ` + typesSQL + `, ')')`
)

// takenNamesTemplate describes the application's objects that have a needed name, or returns an empty string. An object is
// notifyq's if it has all the needed traits. A table or view also needs its name for a type.
//
// A function with null types needs its name for itself. Otherwise, an overload conflicts if it has the same types, or if the
// shortest call that both could accept has the same types in both.
const takenNamesTemplate = `select coalesce(string_agg(pg_catalog.pg_describe_object(o.catalog, o.oid, 0), ', ' order by needed.name, o.oid), '')
          from pg_catalog.pg_namespace n, (values
            %s
          ) needed (kind, name, previous_table, traits, types, required), lateral (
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
            union all select p.tableoid, p.oid, p.proargnames || p.proconfig || ` + signatureSQL + `
              from pg_catalog.pg_proc p, greatest(needed.required, p.pronargs - p.pronargdefaults) shortest
             where p.pronamespace = n.oid and p.proname = needed.name::name and needed.kind = 'function'
               and (needed.types is null or needed.types = ` + typesSQL + `
                    or (string_to_array(needed.types, ', ')::regtype[])[1:shortest] = array(
                        select (case when p.provariadic <> 0 and i >= p.pronargs then p.provariadic else p.proargtypes[i - 1] end)::regtype
                          from generate_series(1, shortest) i order by i))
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
		if o.isNeededAfter(from) {
			rows = append(rows, o.neededRow(from))
		}
	}
	if len(rows) == 0 {
		return "select ''", nil
	}

	return fmt.Sprintf(takenNamesTemplate, strings.Join(rows, ",\n            "), schemaName), nil
}

// isNeededAfter reports whether a migration after version from could conflict with an object of the same name.
func (o object) isNeededAfter(from int) bool {
	if o.kind != "function" {
		return o.version > from
	}
	return max(o.version, o.lastCall, o.lastLookup) > from
}

// neededRow returns the object's row in takenNamesTemplate.
func (o object) neededRow(from int) string {
	traits := "'{" + strings.Join(o.traits, ", ") + "}'"
	switch {
	case from <= 0: // the first migration is atomic, so no object can be notifyq's yet
		traits = "null"
	case o.version <= from: // the function is installed, so its signature is enough
		traits = `'{"` + o.signature() + `"}'`
	}

	types := "null"
	if o.kind == "function" && o.lastLookup <= max(from, 0) {
		types = "'" + strings.Join(o.types, ", ") + "'"
	}

	return fmt.Sprintf("('%s', '%s', '%s', %s, %s, %d)", o.kind, o.name, o.previousTable, traits, types, o.required)
}

// checkNames fails if the application's objects conflict with a migration after version from.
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
