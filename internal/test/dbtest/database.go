package dbtest

import (
	"context"
	"errors"
	"net/url"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
)

// NewDatabase creates an empty database for one test and returns its URL. Options are appended to CREATE DATABASE, such as
// "encoding 'LATIN1'". When the test ends, its connections are terminated and it is dropped.
func NewDatabase(t testing.TB, options ...string) string {
	t.Helper()
	p := shared.start(t)
	d, err := p.create(t.Context(), options...)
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
}

// databasePool lends each running test a database. A schema is not enough, because recipient locks, plan invalidation and
// the vacuum horizon all apply to a whole database.
type databasePool struct {
	root database // the one in the server's URL

	mu   sync.Mutex
	idle []*database
	lent map[testing.TB]*database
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
	} else if d, err = p.create(t.Context()); err != nil {
		return nil, err
	}

	p.lent[t] = d
	t.Cleanup(func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.lent, t)
		p.idle = append(p.idle, d)
	})
	return d, nil
}

func (p *databasePool) create(ctx context.Context, options ...string) (*database, error) {
	u, err := url.Parse(p.root.url)
	if err != nil || u.Scheme == "" {
		return nil, errors.New("the server's URL must be in the form postgres://…")
	}

	d := &database{name: uniqueName("d")}
	if _, err := p.root.admin.Exec(ctx, "create database "+d.name+" template template0 "+strings.Join(options, " ")); err != nil {
		return nil, err
	}

	u.Path = "/" + d.name
	d.url = u.String()
	d.admin, err = connect(ctx, d.url, withoutJIT)
	return d, err
}

func (p *databasePool) drop(ctx context.Context, d *database) error {
	d.admin.Close()
	_, err := p.root.admin.Exec(ctx, "drop database "+d.name+" with (force)")
	return err
}

// dropIdle removes everything that is kept for reuse. Call it after the last test.
func (p *databasePool) dropIdle(ctx context.Context) error {
	err := p.root.close(ctx)
	for _, d := range p.idle {
		err = errors.Join(err, p.drop(ctx, d))
	}
	return err
}

func (p *databasePool) disconnect() {
	for _, d := range p.idle {
		d.admin.Close()
	}
	p.root.admin.Close()
}
