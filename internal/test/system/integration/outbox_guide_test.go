package integration

import (
	"context"
	"errors"
	"os"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"
)

// outboxGuide returns the first group of each match of pattern in the guide.
func outboxGuide(t *testing.T, pattern string) (found []string) {
	t.Helper()
	page, err := os.ReadFile("../../../../docs/guides/outbox.md")
	require.NoError(t, err)

	for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(string(page), -1) {
		found = append(found, match[1])
	}
	require.NotEmpty(t, found)
	return found
}

// applicationPool returns a pool whose tables are created in a new schema, and that schema's name.
func (b *bundle) applicationPool() (*pgxpool.Pool, string) {
	name := "shop_" + uuid.NewString()[:8]
	b.exec("create schema " + name)

	cfg := b.Pool.Config()
	cfg.ConnConfig.RuntimeParams["search_path"] = name
	pool, err := pgxpool.NewWithConfig(b.t.Context(), cfg)
	require.NoError(b.t, err)

	b.t.Cleanup(func() {
		defer pool.Close()
		_, err := pool.Exec(context.Background(), "drop schema "+name+" cascade")
		require.NoError(b.t, err)
	})
	return pool, name
}

func TestOutboxGuideTriggerPublishesWithTheGuidesGrants(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	pool, shop := b.applicationPool()
	script := `
		create role shop;
		create table orders (id bigint, status text, coupon_id int, note text);
		grant usage on schema shop to shop;
		grant all on orders to shop;` +
		strings.Join(outboxGuide(t, "(?s)```sql\n(.*?)```"), "") + `
		set local role shop;
		insert into orders values (17, 'created', null, 'é "a\b"');
		update orders set status = 'paid', coupon_id = 5;
		reset role;
		drop owned by shop;
		drop role shop;`
	_, err := pool.Exec(t.Context(), strings.NewReplacer("notifyq", b.Schema, "shop", shop).Replace(script))
	require.NoError(t, err)

	p := acknowledging()
	b.relay(p)

	created := b.next(p)
	require.Equal(t, "order.created", created.Topic)
	require.Equal(t, "17", created.Key)
	require.JSONEq(t, `{"id": 17, "status": "created", "coupon_id": null, "note": "é \"a\\b\""}`, string(created.Body))
	require.Equal(t, map[string]string{"Content-Type": "application/json"}, created.Headers)

	paid := b.next(p)
	require.Equal(t, "order.paid", paid.Topic)
	require.Equal(t, "5", paid.Headers["Coupon"])
}

// create table handled_events (id uuid primary key, handled_at timestamptz not null default now());
func handleOnce(ctx context.Context, pool *pgxpool.Pool, eventID string, handle func(pgx.Tx) error) error {
	return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		inserted, err := tx.Exec(ctx, "insert into handled_events (id) values ($1) on conflict do nothing", eventID)
		if err != nil {
			return err
		}
		if inserted.RowsAffected() == 0 {
			return nil // a duplicate
		}

		return handle(tx)
	})
}

func TestOutboxGuideConsumerHandlesAnEventOnce(t *testing.T) {
	t.Parallel()
	pool, _ := newBundle(t).applicationPool()
	_, err := pool.Exec(t.Context(), outboxGuide(t, `// (create table .*)`)[0])
	require.NoError(t, err)

	id := uuid.NewString()
	failure := errors.New("the handler failed")
	require.ErrorIs(t, handleOnce(t.Context(), pool, id, func(pgx.Tx) error { return failure }), failure)

	var handled atomic.Int64
	var consumers errgroup.Group
	for range 4 {
		consumers.Go(func() error {
			return handleOnce(t.Context(), pool, id, func(pgx.Tx) error {
				handled.Add(1)
				return nil
			})
		})
	}
	require.NoError(t, consumers.Wait())
	require.EqualValues(t, 1, handled.Load())
}
