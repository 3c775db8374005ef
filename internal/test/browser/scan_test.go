package main

import (
	"context"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// slowLists makes every list statement use up a page's time limit, as a long history does.
type slowLists struct{}

func (slowLists) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	return ctx
}

func (slowLists) TraceBatchStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceBatchStartData) context.Context {
	return ctx
}

func (slowLists) TraceBatchQuery(_ context.Context, _ *pgx.Conn, data pgx.TraceBatchQueryData) {
	if strings.Contains(data.SQL, "with job as") {
		time.Sleep(100 * time.Millisecond)
	}
}

func (slowLists) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}
func (slowLists) TraceBatchEnd(context.Context, *pgx.Conn, pgx.TraceBatchEndData) {}

func TestLongScanContinuesWithoutClicks(t *testing.T) {
	tab := openTab(t)
	db := dbtest.New(t)
	cfg := db.Pool.Config()
	cfg.ConnConfig.Tracer = slowLists{}
	pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	client, err := notifyq.NewClient(pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: db.Schema, MaxAttempts: 2}))
	require.NoError(t, err)
	oldest, err := client.Schedule(t.Context(), sample{name: "fax", channel: "FAX", recipient: "5550100"}.notification(0))
	require.NoError(t, err)
	require.NoError(t, seedSent(t.Context(), db.Pool, db.Schema))
	_, err = pool.Exec(t.Context(), "update "+db.Schema+".notification_outcomes set provider_id = 'fax-17' where id = $1", oldest.ID)
	require.NoError(t, err)
	server := httptest.NewServer((&incident{client: client}).service())
	t.Cleanup(server.Close)

	const finished = "main section:not(:has([data-continue]))"
	filter := func(channel string) chromedp.Action[chromedp.Void] {
		return chromedp.Navigate(server.URL + prefix + "activity?channel=" + channel)
	}
	search := func(text string) chromedp.Action[chromedp.Void] {
		return chromedp.Steps(chromedp.Navigate(server.URL+prefix+"find"), chromedp.SendKeys("main input[name=q]", text+kb.Enter))
	}
	for _, c := range []struct {
		open chromedp.Action[chromedp.Void]
		want string
	}{
		{filter("FAX"), "order-4000-fax"},
		{filter("TELEX"), "No jobs match these filters"},
		{search("fax-17"), "order-4000-fax"},
		{search("fax-18"), "No jobs found"},
	} {
		do(t, tab, c.open, chromedp.WaitVisible(finished))
		require.Contains(t, got(t, tab, chromedp.Text(finished)), c.want)
	}
}
