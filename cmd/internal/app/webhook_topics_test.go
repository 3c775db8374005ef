package app

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/notifyqtype"
)

// A team sends its own events to WEBHOOK_URL, but has not set WEBHOOK_TOPICS.
func TestSystemApplicationEventsWaitForWebhookTopics(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)
	client := newClient(t, db)

	var received buffer
	receiver := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		_, _ = received.Write([]byte(r.Header.Get("X-Webhook-Topic") + "\n"))
	}))
	defer receiver.Close()

	exec := func(sql string) {
		_, err := db.Pool.Exec(t.Context(), strings.ReplaceAll(sql, "@", db.Schema+"."))
		require.NoError(t, err)
	}
	countEvents := func(topic string) (count int) {
		query := "select count(*) from " + db.Schema + ".outbox_events where topic = $1"
		require.NoError(t, db.Pool.QueryRow(t.Context(), query, topic).Scan(&count))
		return count
	}

	// All events are older than the retention, and only the last one has been published.
	exec(`select @publish('order.paid', n::text, key => 'k', ordered => n > 1) from generate_series(1, 3) n`)
	exec(`select @publish('order.old', '0')`)
	exec(`update @outbox_events set created_at = now() - interval '9 days'`)
	exec(`update @outbox_events set published_at = created_at where topic = 'order.old'`)

	environ := append(fast(db), "WEBHOOK_URL="+receiver.URL, "WEBHOOK_SECRET="+canarySecret, "WEBHOOK_ALLOW_CIDRS=127.0.0.0/8",
		"EVENT_RETENTION_DAYS=1", "PARKED_EVENT_RETENTION_DAYS=1")
	worker := launch(t, settings.RoleWorker, environ...)

	schedule(t, client, canaryRecipient)
	until(t, "the job's event arrives", func() bool { return strings.Contains(received.String(), notifyq.TopicSent) })
	require.NotContains(t, received.String(), "order.paid")

	until(t, "Health names the topic and the setting", func() bool {
		health, err := client.Health(t.Context(), notifyq.HealthParams{})
		return err == nil && slices.ContainsFunc(health.Problems, func(p notifyq.Problem) bool {
			return p.Code == notifyqtype.ProblemNoRelay && strings.Contains(p.Text, `"order.paid"`) && strings.Contains(p.Do, "WEBHOOK_TOPICS")
		})
	})

	until(t, "retention has run", func() bool { return countEvents("order.old") == 0 })
	require.Equal(t, 3, countEvents("order.paid"))
	require.Zero(t, worker.end())

	launch(t, settings.RoleWorker, append(environ, "WEBHOOK_TOPICS=*")...)
	until(t, "the waiting events arrive", func() bool { return strings.Count(received.String(), "order.paid") == 3 })
}
