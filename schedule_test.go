package notifyq_test

import (
	"fmt"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// BenchmarkScheduleTx reports the CPU time of the caller's server process, which is on the coordinator of a Citus cluster.
// The server must run on Linux.
func BenchmarkScheduleTx(b *testing.B) {
	for _, tenant := range []string{"", "acme"} {
		b.Run("tenant="+tenant, func(b *testing.B) {
			db, ctx := dbtest.New(b), b.Context()
			client, err := notifyq.NewClient(db.Pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: db.Schema}))
			require.NoError(b, err)
			if tenant != "" {
				client = client.ForTenant(tenant)
			}
			conn, err := db.Pool.Acquire(ctx)
			require.NoError(b, err)
			defer conn.Release()
			micros := func() (used float64) {
				require.NoError(b, conn.QueryRow(ctx, `select split_part(pg_read_file('/proc/self/schedstat'), ' ', 1)::float8 / 1000`).Scan(&used))
				return used
			}
			n := notifyq.Notification{Channel: notifyq.ChannelEmail, Recipient: "ann@example.com", Payload: fmt.Appendf(nil, `{"text":"%01000d"}`, 0)}
			before := micros()
			for b.Loop() {
				n.IdempotencyKey = uuid.NewString()
				require.NoError(b, pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
					_, err := client.ScheduleTx(ctx, tx, n)
					return err
				}))
			}
			b.ReportMetric((micros()-before)/float64(b.N), "server-µs/op")
		})
	}
}

func TestEraseFindsCopiesThatAnEncoderEscaped(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	for address, written := range map[string]string{
		"ann+shop@example.com": `ann\u002Bshop@example.com`,
		"bo+shop@example.com":  `bo+shop@example.com`,
		"o'neil@example.com":   `o\u0027neil@example.com`,
		"r&d@example.com":      `r\u0026d@example.com`,
		"josé@example.com":     `jos\u00e9@example.com`,
		"+14155550123":         `Call \u002B14155550123.`,
	} {
		id := b.schedule(1, func(n *notifyq.Notification) { n.Payload = []byte(`{"text":"` + written + `"}`) })[0]
		erased, err := b.client.EraseRecipient(t.Context(), address)
		require.NoError(t, err)
		require.Contains(t, erased.Warning, ": "+id.String()+".", address)
	}
}

func TestErasuresInALargeQueueAreLoggedOnce(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	batch := make([]notifyq.Notification, 10_000)
	for i := range batch {
		batch[i] = notifyq.Notification{IdempotencyKey: fmt.Sprint(i), Channel: notifyq.ChannelEmail, Recipient: "u@example.test", Payload: []byte(`{}`)}
	}
	_, err := b.client.ScheduleMany(t.Context(), batch)
	require.NoError(t, err)
	for _, address := range []string{"ann@example.com", "ben@example.com"} {
		erased, err := b.client.EraseRecipient(t.Context(), address)
		require.NoError(t, err)
		require.NotEmpty(t, erased.Warning)
	}
	require.Len(t, b.logged("operation.warning"), 1)
}
