package integration

import (
	"database/sql"
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// scheduleRow is a row returned by the SQL function schedule.
type scheduleRow struct {
	ID       uuid.NullUUID
	Replayed sql.NullBool
	Error    sql.NullString
	Detail   sql.NullString
}

func (a scheduleRow) String() string {
	argument, _, _ := strings.Cut(a.Detail.String, ":")
	switch {
	case a.Error.String == "key_reused":
		return "reused"
	case a.Error.Valid:
		return argument
	case a.Replayed.Bool:
		return "replay"
	default:
		return "new"
	}
}

func scheduleInSQL(b *bundle, tx pgx.Tx, n notifyq.Notification) scheduleRow {
	b.t.Helper()
	orNull := func(given bool, value any) any {
		if !given {
			return nil
		}
		return value
	}
	rows, err := tx.Query(b.t.Context(), b.sql(`select * from @try_schedule($1, $2, $3, $4, $5, $6::bigint * interval '1 microsecond', $7, $8, $9, $10, $11)`),
		n.IdempotencyKey, n.Recipient, string(n.Channel), string(n.Payload), orNull(!n.SendAt.IsZero(), n.SendAt), n.Delay.Microseconds(),
		orNull(!n.ExpiresAt.IsZero(), n.ExpiresAt), orNull(n.Priority != 0, int(n.Priority)), orNull(n.MaxAttempts != 0, n.MaxAttempts),
		orNull(n.OnAmbiguous != "", string(n.OnAmbiguous)), n.Tenant)
	require.NoError(b.t, err)
	result, err := pgx.CollectExactlyOneRow(rows, pgx.RowToStructByPos[scheduleRow])
	require.NoError(b.t, err, "%+v", n)
	return result
}

// The library treats a job stored by the SQL function as a replay of its own request, and vice versa.
func TestScheduleInSQLMatchesTheLibrary(t *testing.T) {
	t.Parallel()
	b := limitedBundle(t)
	client := b.newClient(b.Pool, notifyq.ClientConfig{MaxAttempts: notifyq.DefaultMaxAttempts})
	now := time.Now().UTC().Truncate(time.Microsecond)
	b.inTx(pgx.ReadCommitted, func(tx pgx.Tx) {
		for _, c := range callersCases(now) {
			outcomes := make([]string, len(c.ns))
			for i, n := range c.ns {
				n.SendAt, n.Delay = n.SendAt.Add(999).Truncate(time.Microsecond), n.Delay.Truncate(time.Microsecond) // PostgreSQL's precision
				if c.ns[i].SendAt.IsZero() {
					n.SendAt = time.Time{}
				}
				if c.name == "replay, written otherwise" { // the function does not normalize recipients
					require.Equal(t, "recipient", scheduleInSQL(b, tx, n).String())
					n.Recipient = "u@example.test"
				}
				result := scheduleInSQL(b, tx, n)
				outcomes[i] = map[string]string{
					"idempotency_key": "IdempotencyKey", "payload": "Payload", "send_at": "SendAt", "expires_at": "ExpiresAt",
				}[result.String()]
				if outcomes[i] == "" {
					outcomes[i] = result.String()
				}
				again, err := client.ScheduleTx(t.Context(), tx, n)
				if result.Error.Valid {
					require.Error(t, err, c.name)
					continue
				}
				require.NoError(t, err, c.name)
				require.True(t, again.Replayed)
				require.Equal(t, result.ID.UUID, again.ID)
			}
			require.Equal(t, c.want, strings.Join(outcomes, ", "), c.name)
		}
	})
}

func TestPayloadsOfSQLHaveTheLibrarysFingerprint(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	deep := func(n int) string { return strings.Repeat("[", n) + strings.Repeat("]", n) }
	b.inTx(pgx.ReadCommitted, func(tx pgx.Tx) {
		for _, payload := range []string{
			`null`, ` true `, "\t\"text\"\n", `-0`, ` 1.0 `, `1E+2`, `1e-400`, `1e308`, `1.8e308`, `1e-16384`, `1e-999999999999`,
			`0e99999999999`, `-0.0e-99999`, `0.` + strings.Repeat("0", 20000) + `1`, `1.` + strings.Repeat("3", 20000), strings.Repeat("9", 308), strings.Repeat("9", 309),
			`0.` + strings.Repeat("0", 400) + `1e700`, `0.` + strings.Repeat("0", 400) + `1e710`, `1000e305`, `1000e306`, `-1e309`, `1e999999999`, `179769313486231580793e289`,
			`[]`, `{}`, ` [ ] `, ` { } `, `[ 1 , [ 2 ] , { "a" : [ ] } ]`, `{"b":1,"a":{"d":[1.50,"x"],"c":null}}`,
			`{"":1," ":2,"é":3,"z":4,"Z":5,"😀":6,"\uffee":7,"a\u0000":8}`, `{"":1," ":2,"é":3,"z":4,"Z":5,"😀":6,"\uffee":7}`,
			`"\u0001\u001f\b\f\n\r\t\/\\\"\u007f\u0080\u2028\u00e9\ud83d\ude00'<>&"`, "\"\u007f\u0085\u2028\u00ad\"",
			`"\ud800"`, `"\udc00\ud800"`, `"\u0000"`, `{"a":1,"\u0061":2}`, `{"a":{"b":1,"b":1}}`, `[01]`, `[1,]`, `{"a" 1}`, `nul`, `1 2`, "", " ",
			"\ufeff{}", deep(64), deep(65), deep(30000), `{"a":` + deep(63) + `}`, `{"a":` + deep(64) + `}`,
			`"` + strings.Repeat("x", notifyq.MaxPayloadBytes-2) + `"`, `"` + strings.Repeat("x", notifyq.MaxPayloadBytes-1) + `"`,
		} {
			n := email(uuid.NewString())
			n.Payload, n.MaxAttempts = json.RawMessage(payload), 3
			n.Recipient = `"o\'k"+ann@example.test`
			result := scheduleInSQL(b, tx, n)
			again, err := b.client.ScheduleTx(t.Context(), tx, n)
			short := payload[:min(len(payload), 80)]
			if err != nil {
				require.Equal(t, "payload", result.String(), "%q %v", short, err)
				continue
			}
			require.Equal(t, "new", result.String(), "%q %+v", short, result)
			require.True(t, again.Replayed, short)
		}
	})
}

// No argument aborts the caller's transaction, and none is accepted that the library rejects.
func TestScheduleInSQLRefusesWhatTheLibraryRefuses(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.inTx(pgx.ReadCommitted, func(tx pgx.Tx) {
		for _, c := range []struct {
			change func(n *notifyq.Notification)
			want   string
		}{
			{func(n *notifyq.Notification) { n.IdempotencyKey = " \u200b\u3000\U000e0020" }, "idempotency_key"},
			{func(n *notifyq.Notification) { n.IdempotencyKey = "a\u202eb" }, "idempotency_key"},
			{func(n *notifyq.Notification) { n.IdempotencyKey = "a\u0085" }, "idempotency_key"},
			{func(n *notifyq.Notification) { n.IdempotencyKey = "a\n" }, "idempotency_key"},
			{func(n *notifyq.Notification) { n.IdempotencyKey = strings.Repeat("é", 128) }, "idempotency_key"},
			{func(n *notifyq.Notification) { n.Channel = "1" }, "channel"},
			{func(n *notifyq.Notification) { n.Channel = "" }, "channel"},
			{func(n *notifyq.Notification) { n.Channel = "EMAIL\n" }, "channel"},
			{func(n *notifyq.Notification) { n.Recipient = "" }, "recipient"},
			{func(n *notifyq.Notification) { n.Recipient = "ann@" }, "recipient"},
			{func(n *notifyq.Notification) { n.Tenant = "a\x01" }, "tenant"},
			{func(n *notifyq.Notification) { n.Tenant = strings.Repeat("a", 65) }, "tenant"},
			{func(n *notifyq.Notification) { n.Delay = -time.Second }, "delay"},
			{func(n *notifyq.Notification) { n.Delay = notifyq.Horizon + time.Microsecond }, "delay"},
			{func(n *notifyq.Notification) { n.Delay, n.SendAt = time.Second, time.Now() }, "delay"},
			{func(n *notifyq.Notification) { n.Priority = 4 }, "priority"},
			{func(n *notifyq.Notification) { n.MaxAttempts = 1001 }, "max_attempts"},
			{func(n *notifyq.Notification) { n.OnAmbiguous = "drop" }, "on_ambiguous"},
		} {
			n := email("k")
			c.change(&n)
			require.Equal(t, c.want, scheduleInSQL(b, tx, n).String(), "%+v", n)
			_, err := b.client.ScheduleTx(t.Context(), tx, n)
			require.ErrorIs(t, err, notifyq.ErrInvalid, "%+v", n)
		}
		_, err := tx.Exec(t.Context(), b.sql(`select * from @try_schedule(null, null, null, null); select @wake()`))
		require.NoError(t, err)
	})
	require.Zero(t, b.count("@notifications"))
}

// An erased job must not be sent again.
func TestScheduleInSQLFindsAnErasedJob(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	id := b.scheduled(email("k")).ID
	erased, err := b.client.EraseRecipient(t.Context(), "u@example.test")
	require.NoError(t, err)
	require.Equal(t, 1, erased.Erased)
	b.inTx(pgx.ReadCommitted, func(tx pgx.Tx) {
		result := scheduleInSQL(b, tx, email("k"))
		require.Equal(t, "replay", result.String())
		require.Equal(t, id, result.ID.UUID)
	})
}

func TestScheduleInSQLWaitsForAKeyThatIsNotCommitted(t *testing.T) {
	t.Parallel()
	for _, committed := range []bool{true, false} {
		b := newBundle(t)
		first := beginPgx(b, b.client, "")
		_, err := first.schedule(email("k"))
		require.NoError(t, err)
		b.inTx(pgx.ReadCommitted, func(tx pgx.Tx) {
			result := make(chan scheduleRow, 1)
			go func() {
				defer close(result)
				result <- scheduleInSQL(b, tx, email("k"))
			}()
			b.awaitLock()
			if committed {
				require.NoError(t, first.commit())
			} else {
				require.NoError(t, first.rollback())
			}
			require.Equal(t, committed, (<-result).Replayed.Bool)
		})
		require.Equal(t, 1, b.count("@notifications"))
	}
}
