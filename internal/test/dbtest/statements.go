package dbtest

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
)

// statementsFile lists the statements that the product may send. TestStatementsFileIsCurrent generates it.
const statementsFile = "internal/store/statements.sql"

// uncheckedSenders lists the paths whose statements need not be in statementsFile.
var uncheckedSenders = []string{
	"migrate/",       // runs the migration files, and statements that name the catalog's objects and roles
	"internal/dev/",  // the demo has tables of its own
	"internal/test/", // test support
	"examples/",      // applications
}

// forwarders lists the paths that pass on their callers' statements, which may be a test's.
var forwarders = []string{
	"internal/store/conn.go", "internal/store/index_scan.go", "internal/store/sqltx.go", "internal/store/tx.go", "internal/store/unit.go",
	"internal/store/restore_watch.go",
	"internal/postgres/dbpool/tracer.go", "internal/server/health/server.go", "internal/base/guard/", thisFile,
}

const thisFile = "internal/test/dbtest/statements.go"

// Statements returns the product's fixed statements for a schema, by name, such as "users.inboxSQL".
func Statements(t testing.TB, schema string) map[string]string {
	t.Helper()
	all := maps.Clone(declaredStatements(t).byName)
	for name, text := range all {
		all[name] = strings.ReplaceAll(text, defaultQualifier, `"`+schema+`".`)
	}
	return all
}

// declared is the content of statementsFile.
type declared struct {
	byName   map[string]string
	fixed    map[string]bool // by text
	builders []*regexp.Regexp
}

func declaredStatements(t testing.TB) *declared {
	t.Helper()
	all, err := readDeclared()
	if err != nil {
		t.Fatalf("dbtest: %v", err)
	}
	return all
}

// packageDir is read before a test can change the working directory.
var packageDir, _ = os.Getwd()

var readDeclared = sync.OnceValues(func() (*declared, error) {
	for dir := packageDir; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if file, err := os.ReadFile(filepath.Join(dir, statementsFile)); err == nil {
			return parseDeclared(string(file)), nil
		}
	}
	return nil, fmt.Errorf("no directory above %s has %s", packageDir, statementsFile)
})

var quotedPlaceholder = regexp.MustCompile(`\\\{\w+\\\}`)

func parseDeclared(file string) *declared {
	all := &declared{byName: map[string]string{}, fixed: map[string]bool{"begin": true}} // pgx sends it for BeginFunc
	for _, entry := range strings.Split(file, "\n-- name: ")[1:] {
		name, text, _ := strings.Cut(strings.TrimSuffix(entry, ";\n"), "\n")
		if strings.HasPrefix(text, "-- builder: ") {
			_, template, _ := strings.Cut(text, "\n")
			pattern := quotedPlaceholder.ReplaceAllString(regexp.QuoteMeta(template), ".*")
			all.builders = append(all.builders, regexp.MustCompile(`(?s)^`+pattern+`$`))
			continue
		}

		all.byName[name] = text
		all.fixed[text] = true
	}

	return all
}

// builds reports whether a builder can produce text.
func (d *declared) builds(text string) bool {
	return slices.ContainsFunc(d.builders, func(b *regexp.Regexp) bool { return b.MatchString(text) })
}

const defaultQualifier = `"notifyq".`

// inDefaultSchema returns a statement as statementsFile would show it.
func inDefaultSchema(sql string) string {
	sql = strings.TrimSpace(sql)
	before, _, qualified := strings.Cut(sql, `".`)
	if start := strings.LastIndexByte(before, '"'); qualified && start >= 0 {
		return strings.ReplaceAll(sql, before[start:]+`".`, defaultQualifier)
	}
	return sql
}

// statementChecker is a pgx tracer that collects the product's statements that statementsFile lacks.
type statementChecker struct {
	declared *declared
	accepted sync.Map // by text as it was sent

	mu         sync.Mutex
	undeclared map[string]string // the sender, by text
}

// CheckStatements returns a tracer that fails t if the product sends a statement that statements.sql lacks. DB.Pool already
// has one, and so has a pool made from its Config. A benchmark gets nil.
func CheckStatements(t testing.TB) pgx.QueryTracer {
	t.Helper()
	if _, ok := t.(*testing.B); ok {
		return nil
	}

	c := newStatementChecker(t)
	t.Cleanup(func() { c.report(t) })
	return c
}

func newStatementChecker(t testing.TB) *statementChecker {
	t.Helper()
	return &statementChecker{declared: declaredStatements(t), undeclared: map[string]string{}}
}

// report fails t for each undeclared statement, and then forgets all statements.
func (c *statementChecker) report(t testing.TB) {
	c.mu.Lock()
	defer c.mu.Unlock()

	for sql, sender := range c.undeclared {
		t.Errorf("%s sent a statement that is not in %s. Declare it and regenerate that file:\n%s", sender, statementsFile, sql)
	}

	clear(c.undeclared)
	c.accepted.Clear()
}

func (c *statementChecker) check(sql string) {
	if _, ok := c.accepted.Load(sql); ok {
		return
	}

	text := inDefaultSchema(sql)
	if c.declared.fixed[text] {
		c.accepted.Store(sql, true)
		return
	}

	sender, checked := findSender()
	if !checked {
		return
	}
	if c.declared.builds(text) {
		c.accepted.Store(sql, true)
		return
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	c.undeclared[text] = sender
}

// findSender returns the innermost caller in this repository that is no forwarder, and whether it is product code.
func findSender() (position string, checked bool) {
	var callers [64]uintptr
	frames := runtime.CallersFrames(callers[:runtime.Callers(1, callers[:])])
	frame, more := frames.Next()
	root := strings.TrimSuffix(frame.File, thisFile)

	for more {
		frame, more = frames.Next()
		if strings.HasSuffix(frame.File, "_test.go") {
			break
		}

		file, ours := strings.CutPrefix(frame.File, root)
		isDependency := !ours || strings.Contains(file, "@") // a module cache may be inside the checkout
		if !isDependency && !isUnder(file, forwarders) {
			return fmt.Sprintf("%s:%d", file, frame.Line), !isUnder(file, uncheckedSenders)
		}
	}

	return "", false
}

func isUnder(file string, paths []string) bool {
	return slices.ContainsFunc(paths, func(path string) bool { return strings.HasPrefix(file, path) })
}

// TraceQueryStart implements pgx.QueryTracer.
func (c *statementChecker) TraceQueryStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceQueryStartData) context.Context {
	c.check(data.SQL)
	return ctx
}

// TraceBatchStart implements pgx.BatchTracer.
func (c *statementChecker) TraceBatchStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceBatchStartData) context.Context {
	for _, query := range data.Batch.QueuedQueries {
		c.check(query.SQL)
	}
	return ctx
}

// TraceQueryEnd implements pgx.QueryTracer.
func (*statementChecker) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

// TraceBatchQuery implements pgx.BatchTracer.
func (*statementChecker) TraceBatchQuery(context.Context, *pgx.Conn, pgx.TraceBatchQueryData) {}

// TraceBatchEnd implements pgx.BatchTracer.
func (*statementChecker) TraceBatchEnd(context.Context, *pgx.Conn, pgx.TraceBatchEndData) {}
