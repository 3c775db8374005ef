package vendorsdk

import (
	"testing"

	"github.com/go-telegram/bot"
	"github.com/go-telegram/bot/models"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/providers/telegram"
)

func TestTelegram(t *testing.T) {
	t.Parallel()
	r := record(t)
	ours, err := telegram.New(telegram.Config{Token: "123:ABC", URL: r.URL})
	require.NoError(t, err)
	theirs, err := bot.New("123:ABC", bot.WithHTTPClient(0, r.client()), bot.WithSkipGetMe())
	require.NoError(t, err)
	message := bot.SendMessageParams{ChatID: "-100", Text: "Grüße & more", ParseMode: models.ParseModeHTML}
	const payload = `{"text":"Grüße & more","telegram":{"parse_mode":"HTML"}}`

	accepted := response{Status: 200, Body: `{"ok":true,"result":{"message_id":4711,"chat":{"id":-100}}}`}
	want := r.sent(accepted, func() {
		receipt, err := theirs.SendMessage(t.Context(), &message)
		require.NoError(t, err)
		require.Equal(t, 4711, receipt.ID)
	})
	got, outcome := r.deliver(ours, "-100", payload, accepted)
	same(t, want, got)
	require.Equal(t, telegram.DefaultURL, "https://"+want.Host)
	require.Equal(t, "4711", outcome)

	var limited *bot.TooManyRequestsError
	r.sent(response{
		Status: 429, Body: `{"ok":false,"error_code":429,"description":"Too Many Requests: retry after 34","parameters":{"retry_after":34}}`,
	}, func() {
		_, err := theirs.SendMessage(t.Context(), &message)
		require.ErrorAs(t, err, &limited)
		require.Equal(t, 34, limited.RetryAfter)
	})
	moved := response{Status: 400, Body: `{"ok":false,"error_code":400,"description":"Bad Request: group chat was upgraded to a supergroup chat",
		"parameters":{"migrate_to_chat_id":-1001}}`}
	var migrated *bot.MigrateError
	r.sent(moved, func() {
		_, err := theirs.SendMessage(t.Context(), &message)
		require.ErrorAs(t, err, &migrated)
	})
	_, outcome = r.deliver(ours, "-100", payload, moved)
	require.Equal(t, "telegram: 400 Bad Request: migrated: group chat was upgraded to a supergroup chat; send to the new chat ID -1001", outcome)
}
