// Command maker fills a database using a release's binaries and library, and prints its rows as SQL. ../make compiles it
// inside that release's source tree, so it uses the release's import paths.
package main

import (
	"context"
	"fmt"
	"log"
	"log/slog"
	"os"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/devdb"
	"github.com/notifyq/notifyq/internal/schema"
)

const day = 24 * time.Hour

// patience is for each thing that is waited for.
const patience = time.Minute

// maker is a life of the system as long as the release was in use.
type maker struct {
	bin    string // the folder with the binaries
	url    string // of the database, in whose sessions it is as late as in the era
	era    string // begins the keys of what is made in it
	ago    time.Duration
	pool   *pgxpool.Pool
	client *notifyq.Client
	mocks  *mocks
	api    *process
}

func main() {
	slog.SetDefault(slog.New(slog.DiscardHandler))
	ctx := context.Background()
	server, err := devdb.Start(ctx, devdb.Config{Fast: true})
	check(err)
	m := &maker{bin: os.Args[1], mocks: newMocks()}
	m.url = server.URL() + "&search_path=" + schema.Default + ",pg_catalog&timezone=UTC"
	m.run("notifyq-api", "migrate", "up")
	m.manageKeys()
	for _, era := range []struct {
		name string
		ago  time.Duration
	}{{"old", 500 * day}, {"last", 40 * day}} {
		m.open(era.name, era.ago)
		m.live()
		m.pool.Close()
	}
	m.open("dump", 0)
	check(dump(ctx, m.pool, os.Stdout))
	m.pool.Close()
	check(server.Stop())
}

// open begins an era: the database's clock is the one that counts, and functions of the schema's own go before PostgreSQL's.
func (m *maker) open(era string, ago time.Duration) {
	ctx := context.Background()
	m.era, m.ago = era, ago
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
		end $$`, schema.Default))
	check(err)
	m.client, err = notifyq.NewClient(m.pool, notifyq.ClientConfig{})
	check(err)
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
			log.Panicf("%s: timed out waiting for %s %v", m.era, condition, args)
		}
	}
}

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}
