// Command history finds the calls whose cost grows with the stored history. It builds a database with 50,000 notices and one
// with 500,000, and prints the pages that each call uses in both.
//
//	cd internal/test/bench
//	go run ./history
//	go run ./history -quick                # a smoke test; ignore its figures
//	go run ./history -only 'Mark|Stats' -v # also prints each call's costliest statements
//	go run ./history -url postgres://…     # keeps the databases on this server for the next run
//	go run ./history -cases                # measures only the cases that need other data; see cases.go
//	go run ./history -idle                 # measures only the idle workers; see idle.go
//
// Pages are the shared buffers that a call's statements hit or read, according to pg_stat_statements. They do not depend on the
// machine's load. Each call runs four times, and the cheapest run counts, because a new connection must first fill its caches.
// The table also has the call's round trips and the server's execution time, both in the larger database. Only that time needs an idle
// machine.
//
// Only these calls are expected to grow:
//
//   - Stats and the health report, up to their limits.
//   - A bulk redrive, which reads one page for each stored failure.
//   - SetTiming, which reads the user's jobs or the tenant's pending jobs.
//   - An essential notice, while its tenant is at its cap on inbox items.
//
// # The databases
//
// A notice has an inbox item, an email, an event and a delivery report. One user has a tenth of the notices, and her tenant has 45%.
// Of the emails, 1% have failed and 1% were cancelled. There is one suppression for every hundred notices.
//
// The latest 1,000 notices pass through the API and a worker, and are unread. The others are copies of them, which are read, and
// spread over 80 days. A call therefore has the same result in both databases, unless it counts all jobs or all failures. Autovacuum
// is off, and the tables are vacuumed once they are filled.
//
// The server at -url needs a superuser, and pg_stat_statements in shared_preload_libraries. Turn its autovacuum off. Each run works on
// copies of the databases history_50000 and history_500000. Drop those to build them again.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"net"
	"os"
	"os/signal"
	"regexp"
	"slices"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/dev/devdb"
)

var (
	quick   = flag.Bool("quick", false, "use little data, for a smoke test")
	only    = flag.String("only", "", "measure only the calls whose names match this regular expression")
	verbose = flag.Bool("v", false, "print the costliest statements of each call")
	url     = flag.String("url", "", "use this server, and keep the databases on it")
	cases   = flag.Bool("cases", false, "measure only the cases that need other data")
	idle    = flag.Bool("idle", false, "measure only the idle workers")
	beside  = flag.String("beside", "", "also measure the idle workers of this build of the command, and print the ratio")
)

// runs is how often each call is measured.
const runs = 4

// result is the cost of one run of a call.
type result struct {
	name     string
	pages    int64
	trips    int64
	serverMS float64
	used     []usage
}

// margins are long, because a statement that times out is not counted.
var margins = timing.Margins{Timeout: time.Minute}

func main() {
	flag.Parse()

	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()

	selected, err := regexp.Compile(*only)
	if err != nil {
		return err
	}

	server, err := devdb.Start(ctx, devdb.Config{
		URL:      *url,
		Fast:     true,
		Settings: map[string]string{"shared_preload_libraries": "pg_stat_statements", "shared_buffers": "1GB", "autovacuum": "off"},
	})
	if err != nil {
		return err
	}
	defer func() { _ = server.Stop() }()

	admin, err := pgxpool.New(ctx, server.URL())
	if err != nil {
		return err
	}
	defer admin.Close()

	if _, err := admin.Exec(ctx, "create extension if not exists pg_stat_statements"); err != nil {
		return err
	}

	switch {
	case *idle:
		return printIdle(ctx, admin)
	case *cases:
		return printCases(ctx, admin)
	case *only != "":
		return printCalls(ctx, admin, selected)
	}

	if err := printCalls(ctx, admin, selected); err != nil {
		return err
	}
	if err := printCases(ctx, admin); err != nil {
		return err
	}
	return printIdle(ctx, admin)
}

func printCalls(ctx context.Context, admin *pgxpool.Pool, selected *regexp.Regexp) (err error) {
	sizes := []int{50_000, 500_000}
	if *quick {
		sizes = []int{2000, 4000}
	}

	results := make([][]result, len(sizes))
	for i, size := range sizes {
		results[i], err = measureAll(ctx, admin, size, selected)
		if err != nil {
			return fmt.Errorf("%d notices: %w", size, err)
		}
	}

	fmt.Printf("%-52s %10d %10d %7s %6s %10s\n", "pages at this many notices", sizes[0], sizes[1], "ratio", "trips", "server ms")
	for i, small := range results[0] {
		large := results[1][i]
		ratio := float64(large.pages) / float64(small.pages)
		fmt.Printf("%-52s %10d %10d %7.1f %6d %10.1f\n", small.name, small.pages, large.pages, ratio, large.trips, large.serverMS)
	}
	return nil
}

func measureAll(ctx context.Context, admin *pgxpool.Pool, size int, selected *regexp.Regexp) ([]result, error) {
	d, err := openCopy(ctx, admin, size)
	if err != nil {
		return nil, err
	}
	defer d.pool.Close()

	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // closes the bells

	var results []result
	for _, c := range slices.Concat(d.jobCalls(ctx), d.operatorCalls(ctx), d.consoleCalls(ctx), d.userCalls(ctx), d.lastCalls(ctx)) {
		if !selected.MatchString(c.name) {
			continue
		}

		r, err := measure(ctx, admin, c)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", c.name, err)
		}
		results = append(results, r)
	}
	return results, nil
}

// measure returns a call's cheapest run.
func measure(ctx context.Context, admin *pgxpool.Pool, c call) (result, error) {
	var best result
	for i := range runs {
		r, err := measureOnce(ctx, admin, c)
		if err != nil {
			return result{}, err
		}
		if i == 0 || r.pages < best.pages || (r.pages == best.pages && r.trips <= best.trips) {
			best = r
		}
	}

	best.logCostliest()
	return best, nil
}

func (r result) logCostliest() {
	for _, u := range r.used {
		if *verbose && u.Pages > r.pages/20 {
			log.Printf("%s: %d pages in %d calls of %s", r.name, u.Pages, u.Calls, u.Statement)
		}
	}
}

// usage is a row of pg_stat_statements.
type usage struct {
	Pages     int64
	Calls     int64
	ServerMS  float64
	Statement string
}

func measureOnce(ctx context.Context, admin *pgxpool.Pool, c call) (result, error) {
	if c.prepare != nil {
		if err := c.prepare(); err != nil {
			return result{}, err
		}
	}

	if _, err := admin.Exec(ctx, "select pg_stat_statements_reset()"); err != nil {
		return result{}, err
	}

	writes.Store(0)
	if err := c.do(); err != nil {
		return result{}, err
	}
	r := result{name: c.name, trips: writes.Load()}

	const usedSQL = `
select shared_blks_hit + shared_blks_read, calls, total_exec_time, left(regexp_replace(query, '\s+', ' ', 'g'), 200)
  from pg_stat_statements s join pg_database d on d.oid = s.dbid
 where d.datname = $1 and s.toplevel order by 1 desc`

	rows, _ := admin.Query(ctx, usedSQL, workingCopy) // CollectRows returns the error
	used, err := pgx.CollectRows(rows, pgx.RowToStructByPos[usage])
	if err != nil {
		return result{}, err
	}

	r.used = used
	for _, u := range used {
		r.pages += u.Pages
		r.serverMS += u.ServerMS
	}
	return r, nil
}

// writes counts the round trips to the working copy, because pgx writes once for each.
var writes atomic.Int64

type countedConn struct{ net.Conn }

func (c countedConn) Write(p []byte) (int, error) {
	writes.Add(1)
	return c.Conn.Write(p)
}

func dialCounted(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	return countedConn{conn}, nil
}
