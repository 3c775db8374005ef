package dbtest

import (
	"context"
	"errors"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"
)

// Locks is a FROM item with the rows of pg_locks that belong to the current database.
const Locks = `(select l.* from pg_locks l join pg_database d on d.oid = l.database where d.datname = current_database()) locks`

// NewDatabase creates an empty database for one test and returns its URL. Options are appended to CREATE DATABASE, such as
// "encoding 'LATIN1'". When the test ends, its connections are terminated and it is dropped.
func NewDatabase(t testing.TB, options ...string) string {
	t.Helper()
	p := shared.start(t)
	d, err := p.create(t.Context(), "template0", options...)
	if err != nil {
		t.Fatalf("dbtest: %v", err)
	}

	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), cleanupTimeout)
		defer cancel()
		if err := p.drop(ctx, d); err != nil {
			t.Errorf("drop database: %v", err)
		}
	})
	return d.url
}

// database is a database on the shared server, with its reusable schemas.
type database struct {
	schemaPool
	name string
	url  string

	sessions atomic.Pointer[sessions] // an earlier test's, or nil
}

// databasePool lends each running test a database. A schema is not enough, because recipient locks, plan invalidation and
// the vacuum horizon all apply to a whole database.
//
// Each database is a copy of a migrated template, because copying takes a tenth of the migrations' time. The copies' tables have
// the same OIDs, so look for a table's locks in [Locks].
type databasePool struct {
	root database // the one in the server's URL

	mu       sync.Mutex
	template *database // nil until a test needs a schema
	idle     []*database
	lent     map[testing.TB]*database

	drops errgroup.Group
}

func newDatabasePool(address string, admin *pgxpool.Pool) (*databasePool, error) {
	citus, err := hasCitus(admin)
	return &databasePool{
		root: database{schemaPool: schemaPool{admin: admin, citus: citus}, url: address},
		lent: make(map[testing.TB]*database),
	}, err
}

// lend returns t's database, which no other test gets until t ends.
func (p *databasePool) lend(t testing.TB) (d *database, err error) {
	if p.root.citus { // a new database would not be part of the cluster
		return &p.root, nil
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	d = p.lent[t]
	if d != nil {
		return d, nil
	}

	if last := len(p.idle) - 1; last >= 0 {
		d = p.idle[last]
		p.idle = p.idle[:last]
	} else if d, err = p.copyTemplate(t.Context()); err != nil {
		return nil, err
	}

	p.lent[t] = d
	t.Cleanup(func() { p.takeBack(t) })
	return d, nil
}

// takeBack keeps t's database for another test if its schemas are reusable, and drops it otherwise.
func (p *databasePool) takeBack(t testing.TB) {
	p.mu.Lock()
	defer p.mu.Unlock()

	d := p.lent[t]
	delete(p.lent, t)
	if len(d.idle) > 0 && !d.spoiled {
		p.idle = append(p.idle, d)
		return
	}

	// DROP DATABASE waits for every session of the server to respond, and another test may have frozen one.
	p.drops.Go(func() error { return p.drop(context.Background(), d) })
}

// copyTemplate returns a new database with one idle schema. The caller holds p.mu.
func (p *databasePool) copyTemplate(ctx context.Context) (*database, error) {
	// PostgreSQL 15 began to copy through the WAL by default, which takes twice as long.
	const strategySQL = `select case when current_setting('server_version_num')::int >= 150000 then 'strategy file_copy' else '' end`
	var strategy string
	if err := p.root.admin.QueryRow(ctx, strategySQL).Scan(&strategy); err != nil {
		return nil, err
	}

	if p.template == nil {
		if err := p.createTemplate(ctx, strategy); err != nil {
			return nil, err
		}
	}

	d, err := p.create(ctx, p.template.name, strategy)
	if err != nil {
		return nil, err
	}

	d.disposable = true
	return d, d.reset(ctx, p.template.idle[0])
}

func (p *databasePool) createTemplate(ctx context.Context, strategy string) error {
	d, err := p.create(ctx, "template0", strategy)
	if err != nil {
		return err
	}
	defer d.admin.Close() // a database with sessions cannot be copied

	s, err := d.acquire(ctx)
	if err != nil {
		return err
	}

	d.idle = []pooledSchema{s}
	p.template = d
	return nil
}

func (p *databasePool) create(ctx context.Context, template string, options ...string) (*database, error) {
	u, err := url.Parse(p.root.url)
	if err != nil || u.Scheme == "" {
		return nil, errors.New("the server's URL must be in the form postgres://…")
	}

	d := &database{name: uniqueName("d")}
	if _, err := p.root.admin.Exec(ctx, "create database "+d.name+" template "+template+" "+strings.Join(options, " ")); err != nil {
		return nil, err
	}

	u.Path = "/" + d.name
	d.url = u.String()
	d.admin, err = connect(ctx, d.url, withoutJIT)
	return d, err
}

func (p *databasePool) drop(ctx context.Context, d *database) error {
	d.disconnect()
	_, err := p.root.admin.Exec(ctx, "drop database "+d.name+" with (force)")
	return err
}

// dropIdle removes everything that is kept for reuse. Call it after the last test.
func (p *databasePool) dropIdle(ctx context.Context) error {
	err := p.root.close(ctx)
	if p.template != nil {
		err = errors.Join(err, p.drop(ctx, p.template))
	}
	for _, d := range p.idle {
		err = errors.Join(err, p.drop(ctx, d))
	}
	return err
}

func (p *databasePool) disconnect() {
	for _, d := range p.idle {
		d.disconnect()
	}
	p.root.disconnect()
}
