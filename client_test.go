package notifyq

import (
	"context"
	"errors"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/intake/fingerprint"
	"github.com/notifyq/notifyq/internal/store"
)

// FuzzNotification checks that accepted input is within the documented bounds and has a stable fingerprint, and that a
// rejection names the field without quoting the input.
func FuzzNotification(f *testing.F) {
	f.Add("order-1", "ann@example.test", "EMAIL", "acme", []byte(`{"subject":"hi"}`))
	f.Add("k\x00", "ann\r\nBcc: eve@example.test", "EMAIL", "", []byte(`{"a":1,"a":2}`))
	f.Add("\u202ek", " ", "1", "\xff", []byte(`{"\ud800":1}`))
	f.Add(strings.Repeat("k", MaxIdempotencyKeyBytes+1), "r", "E-M.A_1", "t", []byte("[]"))
	f.Fuzz(func(t *testing.T, key, recipient, channel, tenant string, payload []byte) {
		n := Notification{
			IdempotencyKey: key, Recipient: recipient, Channel: Channel(channel), Tenant: tenant, Payload: payload,
			Priority: PriorityNormal, MaxAttempts: 1, OnAmbiguous: AmbiguousRetry,
		}
		err := n.check(MaxPayloadBytes)
		if err != nil {
			var refused *InvalidError
			require.True(t, errors.As(err, &refused), "%v", err)
			require.NotEmpty(t, refused.Field)
			require.NotEmpty(t, refused.Rule)
			for _, given := range []string{key, recipient, tenant, string(payload)} {
				if len(given) > 40 { // shorter input may match the error's own text
					require.NotContains(t, err.Error(), given)
				}
			}
			return
		}
		for text, most := range map[string]int{key: MaxIdempotencyKeyBytes, recipient: MaxRecipientBytes, channel: MaxChannelBytes} {
			require.NotEmpty(t, strings.TrimSpace(text))
			require.LessOrEqual(t, len(text), most)
		}
		for _, text := range []string{key, recipient, channel, tenant} {
			require.True(t, utf8.ValidString(text))
			require.False(t, strings.ContainsAny(text, "\x00\r\n\u2028\u2029\u202e"))
		}
		job := store.NewJob{Channel: channel, Recipient: recipient, Payload: payload, Priority: 2, MaxAttempts: 1}
		first := fingerprint.Of(&job)
		require.NoError(t, n.check(MaxPayloadBytes))
		require.Equal(t, first, fingerprint.Of(&job))
	})
}

// FuzzCursor checks that a cursor is accepted only exactly as issued for that list, and that errors do not quote it.
func FuzzCursor(f *testing.F) {
	tenant, other := "acme", "other"
	lists := []store.Filter{{}, {Tenant: &tenant}, {Tenant: &other}, {RecipientKey: &tenant}, {Channel: &tenant}, {Status: new(int16)}}
	good := new(ListParams).sealCursor(lists[0], uuid.MustParse("0198c5f2-0000-7000-8000-000000000001"))
	for _, text := range []string{good, good + "\n", good[:20] + "\n" + good[21:], good + "=", "canary@example.test", "%00", "AQ"} {
		f.Add(text, []byte{1, 2, 3})
	}
	f.Fuzz(func(t *testing.T, text string, id []byte) {
		if text == "" {
			return // the first page
		}
		p := ListParams{Cursor: text}
		for _, list := range lists {
			last, err := p.openCursor(list)
			if err == nil {
				require.Equal(t, text, new(ListParams).sealCursor(list, last))
				continue
			}
			var refused *InvalidError
			require.True(t, errors.As(err, &refused))
			require.Equal(t, InvalidError{Field: "Cursor", Rule: "must be a cursor returned by a previous page with the same filters"}, *refused)
		}
		var last uuid.UUID
		copy(last[:], id)
		sealed := ListParams{Cursor: new(ListParams).sealCursor(lists[1], last)}
		for i, list := range lists {
			opened, err := sealed.openCursor(list)
			require.Equal(t, i == 1, err == nil, "only its own list takes it")
			if err == nil {
				require.Equal(t, last, opened)
			}
		}
	})
}

// FuzzParkedCursor checks that only the canonical cursor of an event is accepted.
func FuzzParkedCursor(f *testing.F) {
	good := sealParkedCursor(uuid.MustParse("0198c5f2-0000-7000-8000-000000000001"))
	for _, text := range []string{"", good, good + "\n", good[:20] + "\r\n" + good[20:], good + "=", good[:21] + "B", "canary@example.test"} {
		f.Add(text, []byte{1, 2, 3})
	}
	f.Fuzz(func(t *testing.T, text string, id []byte) {
		last, err := openParkedCursor(text)
		switch {
		case text == "":
			require.NoError(t, err)
			require.Zero(t, last, "the first page")
		case err == nil:
			require.Equal(t, text, sealParkedCursor(last))
		default:
			require.Equal(t, &InvalidError{Field: "Cursor", Rule: "must be a cursor returned by a previous page"}, err)
		}
		copy(last[:], id)
		opened, err := openParkedCursor(sealParkedCursor(last))
		require.NoError(t, err)
		require.Equal(t, last, opened)
	})
}

// A call in a shared transaction may be stored after its caller has returned and reused the buffer.
func TestCallerMayReusePayloadAfterCancellation(t *testing.T) {
	t.Parallel()
	pool, err := pgxpool.New(t.Context(), "host=127.0.0.1 port=1") // nothing connects
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	c, err := NewClient(pool, ClientConfig{})
	require.NoError(t, err)
	taken, reused, stored := make(chan bool), make(chan bool), make(chan string)
	c.commits.Run = func(_ context.Context, calls []*commitCall) []*commitCall {
		taken <- true
		<-reused
		stored <- string(calls[0].Ask.Payload)
		return nil
	}

	ctx, leave := context.WithCancel(t.Context())
	go func() {
		<-taken
		leave()
	}()
	payload := []byte(`{"to":"ann"}`)
	_, err = c.Schedule(ctx, Notification{IdempotencyKey: "k", Recipient: "ann", Channel: ChannelEmail, Payload: payload})
	require.ErrorIs(t, err, context.Canceled)
	copy(payload, `{"to":"bob"}`)
	reused <- true
	require.JSONEq(t, `{"to":"ann"}`, <-stored)
}
