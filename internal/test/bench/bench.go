package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq/internal/dev/devdb"
	"github.com/notifyq/notifyq/internal/test/binaries"
)

// bench holds the state of one run.
type bench struct {
	options
	server   *devdb.Server
	binaries string // the directory of notifyq-api and notifyq-worker
	results  []*result
	pasts    map[string]bool // template databases that were already created
}

// result holds the figures of every round of a measurement.
type result struct {
	measurement
	rounds map[string][]figures // by contender
}

func (o options) run(ctx context.Context) error {
	selected, err := o.selected()
	if err != nil {
		return err
	}

	b, err := o.start(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = b.server.Stop() }()

	folder, err := os.MkdirTemp("", "notifyq-bench-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(folder) }()

	if err := b.prepare(ctx, folder, selected); err != nil {
		return err
	}

	at, err := b.conditions(ctx)
	if err != nil {
		return err
	}

	fmt.Println(at)
	for _, m := range selected {
		if err := b.measure(ctx, m); err != nil {
			return err
		}
	}

	if o.json == "" {
		return nil
	}

	return writeJSON(o.json, at, b.results)
}

// start begins a run on a new PostgreSQL server.
func (o options) start(ctx context.Context) (*bench, error) {
	server, err := devdb.Start(ctx, devdb.Config{Fast: o.quick, Settings: map[string]string{"max_connections": "400"}})
	if err != nil {
		return nil, err
	}
	return &bench{options: o, server: server, pasts: make(map[string]bool)}, nil
}

func (o options) selected() ([]measurement, error) {
	all := measurements(o)
	if o.only == "" {
		return o.selectContenders(all)
	}

	var out []measurement
	for name := range strings.SplitSeq(o.only, ",") {
		i := slices.IndexFunc(all, func(m measurement) bool { return m.name == strings.TrimSpace(name) })
		if i < 0 {
			return nil, fmt.Errorf("-only: unknown measurement %q; choose from %s", name, strings.Join(names(all), ", "))
		}
		out = append(out, all[i])
	}
	return o.selectContenders(out)
}

// selectContenders applies -contenders. It drops the targets, which may refer to other contenders.
func (o options) selectContenders(all []measurement) ([]measurement, error) {
	if o.contenders == "" {
		return all, nil
	}

	pattern, err := regexp.Compile("^(?:" + o.contenders + ")$")
	if err != nil {
		return nil, fmt.Errorf("-contenders: %w", err)
	}

	var out []measurement
	for _, m := range all {
		m.targets = nil
		m.contenders = slices.DeleteFunc(slices.Clone(m.contenders), func(c contender) bool { return !pattern.MatchString(c.name) })
		if len(m.contenders) > 0 {
			out = append(out, m)
		}
	}

	if len(out) == 0 {
		return nil, fmt.Errorf("-contenders: no contender's whole name matches %q", o.contenders)
	}
	return out, nil
}

// prepare builds the binaries if a selected measurement needs them.
func (b *bench) prepare(ctx context.Context, folder string, selected []measurement) error {
	if !slices.Contains(names(selected), "http") && !slices.Contains(names(selected), "idle") {
		return nil
	}

	b.binaries = os.Getenv("NOTIFYQ_TEST_BINARIES")
	if b.binaries != "" {
		return nil
	}

	b.binaries = folder
	return binaries.Build(ctx, folder)
}

// measure interleaves the contenders' rounds, so that background load affects all of them alike.
func (b *bench) measure(ctx context.Context, m measurement) error {
	r := &result{measurement: m, rounds: make(map[string][]figures)}
	b.results = append(b.results, r)
	rounds := b.rounds
	if m.atMost > 0 {
		rounds = min(rounds, m.atMost)
	}

	for round := range rounds {
		for _, c := range m.contenders {
			fmt.Fprintf(os.Stderr, "\r\033[K%s, round %d of %d: %s …", m.name, round+1, rounds, c.name)
			f, err := b.contend(ctx, m, c)
			fmt.Fprint(os.Stderr, "\r\033[K")
			if err != nil {
				return fmt.Errorf("%s: %s: %w", m.name, c.name, err)
			}
			r.rounds[c.name] = append(r.rounds[c.name], f)
		}
	}

	r.print(os.Stdout)
	return nil
}

// contend runs one contender once, in a new database.
func (b *bench) contend(ctx context.Context, m measurement, c contender) (f figures, err error) {
	conn, err := pgx.Connect(ctx, b.server.URL())
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close(context.WithoutCancel(ctx)) }()

	name := fmt.Sprintf("bench_%d", time.Now().UnixNano())
	from, err := b.past(ctx, conn, c.task)
	if err != nil {
		return nil, err
	}

	if _, err := conn.Exec(ctx, "create database "+name+from); err != nil {
		return nil, err
	}
	defer func() {
		_, dropped := conn.Exec(context.WithoutCancel(ctx), "drop database "+name+" with (force)")
		err = errors.Join(err, dropped)
	}()

	t := c.task
	t.DSN = b.dsn(name)
	t.Binaries = b.binaries
	if b.profiles != "" && t.build == "" {
		t.Profile = profilePath(b.profiles, m, c)
	}

	return runWithServers(ctx, t)
}

// runWithServers runs a task with the proxy, broker, SMTP sink and webhook receiver that it needs. They run in this process,
// so they are not part of the task's CPU time or profile.
func runWithServers(ctx context.Context, t task) (figures, error) {
	out := figures{}
	if t.Far || t.DatabaseDelay > 0 {
		proxy, dsn, err := startProxy(ctx, t.DSN, cmp.Or(t.DatabaseDelay, farDelay), &roundTrips{})
		if err != nil {
			return nil, err
		}
		defer proxy.Close()

		t.DSN = dsn
		out["ping ms"], err = pingTime(ctx, dsn)
		if err != nil {
			return nil, err
		}
	}

	if t.Broker {
		b, err := startBroker(ctx, t.BrokerDelay)
		if err != nil {
			return nil, err
		}
		defer b.stop()
		t.BrokerURL = b.url
	}

	sink := newMailSink(t)
	if t.SMTP {
		relay, err := startRelay(ctx, false, 0, sink.receive)
		if err != nil {
			return nil, err
		}
		defer relay.Close()
		t.SMTPPort = relay.client.Port
	}

	receiver := startReceiver(t.Endpoints, 0)
	defer receiver.close()
	t.EndpointURLs = receiver.urls

	f, err := runChild(ctx, t)
	if err != nil {
		return nil, err
	}
	if t.Endpoints > 0 && receiver.count() != t.Jobs {
		return nil, fmt.Errorf("the receiver got %d of %d webhooks", receiver.count(), t.Jobs)
	}

	maps.Copy(out, f)
	delete(out, mailsScheduled)
	return out, sink.verify(int(f[mailsScheduled]))
}

// past returns the CREATE DATABASE clause that copies a task's preexisting jobs from a template, which it creates on first use.
func (b *bench) past(ctx context.Context, conn *pgx.Conn, t task) (from string, err error) {
	if t.Finished+t.Tomorrow == 0 {
		return "", nil
	}

	name := fmt.Sprintf("past_%d_%d", t.Finished, t.Tomorrow)
	if !b.pasts[name] {
		if _, err := conn.Exec(ctx, "create database "+name); err != nil {
			return "", err
		}

		t.Do = "notifyq past"
		t.DSN = b.dsn(name)
		if _, err := runChild(ctx, t); err != nil {
			return "", err
		}
		b.pasts[name] = true
	}

	from = " template " + name
	if conn.PgConn().ParameterStatus("server_version") >= "15" {
		from += " strategy file_copy" // bypasses the WAL, as versions before 15 do
	}
	return from, nil
}

func (b *bench) dsn(database string) string {
	u, err := url.Parse(b.server.URL())
	if err != nil {
		panic(err) // devdb generated the URL
	}
	u.Path = "/" + database
	return u.String()
}
