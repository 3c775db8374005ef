package telegram

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/errorkind"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/notifyqtest"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
	"github.com/notifyq/notifyq/providers/internal/vendorapi/vendortest"
)

func TestMain(m *testing.M) {
	dbtest.ExtendTimeouts()
	dbtest.Main(m)
}

func open(url string) (notifyq.Provider, error) {
	return New(Config{Token: "123456:" + notifyqtest.Canary, URL: url})
}

func notification(text string) notifyq.Delivery {
	payload, _ := json.Marshal(map[string]string{"text": text})
	return notifyq.Delivery{Recipient: "@" + notifyqtest.Canary, Channel: "TELEGRAM", Payload: payload}
}

func failed(code int, description, parameters string) string {
	return fmt.Sprintf(`{"ok":false,"error_code":%d,"description":"%s","parameters":{%s},"canary":%q}`, code, description, parameters, notifyqtest.Canary)
}

func TestContract(t *testing.T) {
	t.Parallel()
	notifyqtest.TestProvider(t, notifyqtest.HTTPService{
		Provider:     open,
		Notification: notification,
		Request: func(r *http.Request, body []byte) notifyqtest.Request {
			var sent struct {
				Chat string `json:"chat_id"`
				Text string
			}
			_ = json.Unmarshal(body, &sent)
			return notifyqtest.Request{Key: r.Header.Get("Idempotency-Key"), Recipient: sent.Chat, Text: sent.Text}
		},
		Answers: map[notifyqtest.Behaviour]notifyqtest.HTTPAnswer{
			notifyqtest.Accepts: {Status: 200, Body: `{"ok":true,"result":{"message_id":7}}`},
			notifyqtest.Rejects: {Status: 403, Body: failed(403, "Forbidden: bot was blocked by the user", "")},
			notifyqtest.Defers:  {Status: 429, Body: failed(429, "Too Many Requests: retry after 7", `"retry_after":7`)},
			notifyqtest.Bars:    {Status: 401, Body: failed(401, "Unauthorized", "")},
		},
	}.Open)
}

func TestResponses(t *testing.T) {
	t.Parallel()
	vendortest.Responses(t, vendorapi.New("telegram", responses, parseResponse), open, notification("Hi"), []vendortest.Recorded{
		{Status: 200, Body: `{"ok":true,"result":{"message_id":4711,"chat":{"id":-100}}}`, Outcome: vendorapi.Accepted, Want: "4711"},
		{Status: 401, Body: failed(401, "Unauthorized", ""), Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider, Want: "401 Unauthorized"},
		{Status: 403, Body: failed(403, "Forbidden: bot was blocked by the user", ""), Outcome: vendorapi.Permanent, Suppress: "stop", Want: "403 Forbidden: blocked: bot was blocked by the user"},
		{Status: 403, Body: failed(403, "Forbidden: bot can't initiate conversation with a user", ""), Outcome: vendorapi.Permanent, Want: "403 Forbidden: not_started: bot can't initiate conversation with a user"},
		{Status: 404, Body: failed(404, "Not Found", ""), Outcome: vendorapi.Misconfigured, Want: "404 Not Found"},
		{Status: 408, Outcome: vendorapi.Retried, Want: "408 Request Timeout"},
		{
			Status: 429, Body: failed(429, "Too Many Requests: retry after 34", `"retry_after":34`), Wait: 34 * time.Second,
			Outcome: vendorapi.Throttled, Scope: notifyq.ScopeRecipient, Want: "429 Too Many Requests: retry after 34",
		},
		{Status: 400, Body: failed(400, "Bad Request: chat not found", ""), Outcome: vendorapi.Permanent, Want: "400 Bad Request: chat_not_found: chat not found"},
		{
			Status: 400, Body: failed(400, "Bad Request: group chat was upgraded to a supergroup chat", `"migrate_to_chat_id":-1001`),
			Outcome: vendorapi.Permanent, Want: "400 Bad Request: migrated: group chat was upgraded to a supergroup chat; send to the new chat ID -1001",
		},
		{Status: 502, Body: "<html>", Outcome: vendorapi.Ambiguous, Want: "502 Bad Gateway"},
		{Status: 600, Outcome: vendorapi.Ambiguous, Want: "600"},
		{Status: 400, Body: failed(400, "Logged out", ""), Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider, Want: "400 Bad Request: logged_out: Logged out"},
		{Status: 400, Body: failed(400, "Bad Request: retry after 8", ""), Outcome: vendorapi.Throttled, Scope: notifyq.ScopeRecipient, Wait: 8 * time.Second, Want: "400 Bad Request: flood: retry after 8"},
		{Status: 403, Body: "<html>", Outcome: vendorapi.Misconfigured, Want: "403 Forbidden"},
		{Status: 403, Body: failed(403, "Forbidden: chat was deleted", ""), Outcome: vendorapi.Permanent, Want: "403 Forbidden: forbidden: chat was deleted"},
		{
			Status: 400, Body: failed(400, "Bad Request: the bot has already been closed", ""),
			Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider, Want: "400 Bad Request: logged_out: the bot has already been closed",
		},
	})
	vendortest.Documented(t, "telegram.md", "Telegram", responses)
}

func TestOnlyTheJobsErrorHasTheNewChatIDUntilErasure(t *testing.T) {
	level.Slow(t)
	t.Parallel()

	const (
		group      = "-4012345678"
		supergroup = "-1002345678901"
	)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusBadRequest)
		_, _ = io.WriteString(w, failed(400, "Bad Request: group chat was upgraded to a supergroup chat", `"migrate_to_chat_id":`+supergroup))
	}))
	defer server.Close()

	provider, err := open(server.URL)
	require.NoError(t, err)

	db := dbtest.New(t)
	client, err := notifyq.NewClient(db.Pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: db.Schema}))
	require.NoError(t, err)

	scheduled, err := client.Schedule(t.Context(), notifyq.Notification{
		IdempotencyKey: "deployed",
		Recipient:      group,
		Channel:        "CHAT",
		Payload:        []byte(`{"text":"Deployed"}`),
	})
	require.NoError(t, err)

	var logs bytes.Buffer
	require.NoError(t, notifyqtest.RunDue(t.Context(), db.Pool, dbtest.WithMargins(notifyq.WorkerConfig{
		Schema:    db.Schema,
		Providers: map[notifyq.Channel]notifyq.ProviderConfig{"CHAT": {Provider: provider}},
		Logger:    slog.New(slog.NewTextHandler(&logs, &slog.HandlerOptions{Level: slog.LevelDebug})),
	})))

	job, err := client.Get(t.Context(), scheduled.ID)
	require.NoError(t, err)
	require.Equal(t, notifyq.StatusFailed, job.Status)
	require.Equal(t, "migrated", job.ErrorCode)
	require.Contains(t, job.LastError, "send to the new chat ID "+supergroup)

	require.Contains(t, logs.String(), "job.fail")
	require.NotContains(t, logs.String(), supergroup[1:])
	require.NotContains(t, errorkind.Of(job.LastError), supergroup[1:], "Health and the lists of failures show this form")

	tablesWithID := func() []string {
		const query = `
select table_name::text from information_schema.tables
 where table_schema = $1 and table_type = 'BASE TABLE'
   and strpos(query_to_xml(format('table %I.%I', table_schema, table_name), true, true, '')::text, $2) > 0`
		var tables []string
		require.NoError(t, db.Pool.QueryRow(t.Context(), "select array("+query+")", db.Schema, supergroup).Scan(&tables))
		return tables
	}
	require.Contains(t, tablesWithID(), "notification_outcomes")

	_, err = client.EraseRecipient(t.Context(), group)
	require.NoError(t, err)
	require.Empty(t, tablesWithID())
}

func TestRequest(t *testing.T) {
	t.Parallel()
	paths, bodies := make(chan string, 1), make(chan string, 1)
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		paths <- r.URL.Path
		bodies <- string(body)
	}))
	defer server.Close()
	p, err := New(Config{Token: "123:a-B", URL: server.URL})
	require.NoError(t, err)
	defer p.CloseIdleConnections()
	_, err = p.Deliver(t.Context(), notifyq.Delivery{Recipient: "-100", Payload: []byte(
		`{"subject":"s","body":"<b>Hi</b>","telegram":{"chat_id":"other","parse_mode":"HTML","link_preview_options":{"is_disabled":true}}}`)})
	require.NoError(t, err)
	require.Equal(t, "/bot123:a-B/sendMessage", <-paths)
	require.JSONEq(t, `{"chat_id":"-100","text":"<b>Hi</b>","parse_mode":"HTML","link_preview_options":{"is_disabled":true}}`, <-bodies)
}

func TestSettings(t *testing.T) {
	t.Parallel()
	for field, cfg := range map[string]Config{
		"Token": {Token: "1:canary/.."},
		"URL":   {Token: "1:canary", URL: "http://canary.example"},
	} {
		_, err := New(cfg)
		require.ErrorContains(t, err, "invalid telegram "+field+": ")
		require.NotContains(t, err.Error(), "canary")
		require.NotContains(t, fmt.Sprintf("%v %+v %#v", cfg, &cfg, cfg), "canary")
	}
	long := strings.Repeat("a", 4097)
	require.EqualError(t, Check([]byte(`{"text":"`+long+`"}`)), "payload: text must have at most 4096 characters")
	require.NoError(t, Check([]byte(`{"text":"`+long+`","telegram":{"parse_mode":"HTML"}}`)), "its markup does not count")
}
