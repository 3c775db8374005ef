// Command maker fills a database using a release's binaries and library, and writes its rows as SQL. ../make compiles it
// inside that release's source tree, so it uses the release's import paths.
package main

import (
	"bytes"
	"context"
	"fmt"
	"log"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/dev/devdb"
	"github.com/notifyq/notifyq/internal/store/schema"
)

const day, tenMinutes = 24 * time.Hour, 10 * time.Minute

// patience is the timeout of each wait.
const patience = time.Minute

// lastWrite is when the fixture's latest era begins. It is noon UTC early in a month, so that the test knows which quotas
// and quiet hours apply. It is in the future, because the search for dead devices ignores suppressions that are old by the real clock.
var lastWrite = time.Date(time.Now().Year(), time.Now().Month()+1, 1, 12, 0, 0, 0, time.UTC)

// maker runs workloads in eras, each with its own database clock.
type maker struct {
	bin    string // the directory of the binaries
	url    string // of the database
	era    string // the prefix of the era's idempotency keys
	ago    time.Duration
	pool   *pgxpool.Pool
	client *notifyq.Client
	mocks  *mocks
	api    *process
	kept   application

	serverURL string // without the settings that psql refuses
	started   []*process
}

// The arguments are the directory of the binaries and the output directory, or only "relay" or "receive" for a child process.
func main() {
	slog.SetDefault(slog.New(slog.DiscardHandler))
	switch os.Args[1] {
	case "relay":
		runRelay()
		return
	case "receive":
		runReceiver()
		return
	}

	ctx := context.Background()
	server, err := devdb.Start(ctx, devdb.Config{Fast: true})
	check(err)
	defer func() { check(server.Stop()) }()
	m := &maker{bin: os.Args[1], mocks: newMocks(), serverURL: server.URL()}
	defer m.killAll()
	m.url = server.URL() + "&search_path=" + schema.Default + ",pg_catalog&timezone=UTC"
	m.run("notifyq-api", "migrate", "up")
	m.manageKeys()
	// The latest era runs first. What it leaves is then in the future for the other eras' workers, which do not deliver it.
	m.open("features", lastWrite)
	m.useFeatures()
	m.open("old", lastWrite.Add(-500*day))
	m.live()
	m.open("last", lastWrite.Add(-40*day))
	m.live()
	m.leaveOrderedEvents()

	m.writeRows(filepath.Join(os.Args[2], "data.sql"))
	check(os.WriteFile(filepath.Join(os.Args[2], "application.json"), m.kept.json(), 0o644))

	m.fillCopy()
	m.writeRows(filepath.Join(os.Args[2], "copy.sql"))
	m.pool.Close()
}

func (m *maker) writeRows(file string) {
	var rows bytes.Buffer
	check(dump(context.Background(), m.pool, &rows))
	check(os.WriteFile(file, rows.Bytes(), 0o644))
}

// open begins an era. It sets the database clock by shadowing PostgreSQL's time functions through the search path.
func (m *maker) open(era string, start time.Time) {
	ctx := context.Background()
	ago := time.Since(start)
	m.era, m.ago = era, ago
	if m.pool != nil {
		m.pool.Close()
	}
	var err error
	m.pool, err = pgxpool.New(ctx, m.url)
	check(err)
	for _, name := range []string{"now", "statement_timestamp", "clock_timestamp"} {
		_, err := m.pool.Exec(ctx, fmt.Sprintf(`create or replace function %s.%s() returns timestamptz language sql stable as
			$$select pg_catalog.%[2]s() - interval '%[3]d seconds'$$`, schema.Default, name, int64(ago.Seconds())))
		check(err)
	}
	_, err = m.pool.Exec(ctx, fmt.Sprintf(`do $$
		declare c record;
		begin
			for c in select d.adrelid::regclass as relation, a.attname
			           from pg_attrdef d join pg_attribute a on a.attrelid = d.adrelid and a.attnum = d.adnum
			           join pg_class r on r.oid = d.adrelid
			          where r.relnamespace = '%[1]s'::regnamespace and pg_get_expr(d.adbin, d.adrelid) like '%%statement_timestamp()'
			loop
				execute format('alter table %%s alter %%I set default %[1]s.statement_timestamp()', c.relation, c.attname);
			end loop;
			for c in select oid::regprocedure as name from pg_proc
			          where pronamespace = '%[1]s'::regnamespace and proconfig::text like '%%search_path%%'
			loop
				execute format('alter function %%s set search_path = %[1]s, pg_catalog, pg_temp', c.name);
			end loop;
		end $$`, schema.Default))
	check(err)
	m.client, err = notifyq.NewClient(m.pool, notifyq.ClientConfig{})
	check(err)
}

// skipAhead advances the era's clock until back is called. What happens meanwhile is in the future for the era's later workers.
func (m *maker) skipAhead(d time.Duration) (back func()) {
	ago := m.ago
	m.open(m.era, time.Now().Add(d-ago))
	return func() { m.open(m.era, time.Now().Add(-ago)) }
}

// until waits for a condition that the database can tell.
func (m *maker) until(condition string, args ...any) {
	for deadline := time.Now().Add(patience); ; time.Sleep(20 * time.Millisecond) {
		var yes bool
		check(m.pool.QueryRow(context.Background(), "select "+condition, args...).Scan(&yes))
		if yes {
			return
		}
		if time.Now().After(deadline) {
			var queue string
			check(m.pool.QueryRow(context.Background(), `select coalesce(json_strip_nulls(json_agg(q))::text, '')
				from (select * from notification_queue order by updated_at desc limit 3) q`).Scan(&queue))
			log.Panicf("%s: timed out waiting for %s %v; the latest queue rows are %s", m.era, condition, args, queue)
		}
	}
}

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}
