package e2e_test

import (
	"crypto/rand"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
)

// beforeNode gives the Node program's category unsubscribe links, and prints the guide's first key and its database.
const beforeNode = `notifyq policies update orders -policy '{"unsubscribe": true}' -reason test
echo "first key $API_KEY in $DATABASE_URL"
`

// serviceBlock returns the first code block of a language in the service's guide.
func serviceBlock(t *testing.T, language string) string {
	t.Helper()
	page, err := os.ReadFile("../../../../docs/guides/run-service.md")
	require.NoError(t, err)

	_, rest, found := strings.Cut(string(page), "```"+language+"\n")
	require.True(t, found, language)
	code, _, _ := strings.Cut(rest, "```")
	return code
}

// nodeProgram returns a function that runs the guide's program, as a role that has only the guide's grants.
func nodeProgram(t *testing.T, db *pgx.Conn) func(email string) error {
	t.Helper()
	modules := os.Getenv("NOTIFYQ_TEST_NODE_MODULES")
	if modules == "" {
		t.Skip("NOTIFYQ_TEST_NODE_MODULES does not name a directory with the npm package pg")
	}

	dir := t.TempDir()
	require.NoError(t, os.Symlink(modules, filepath.Join(dir, "node_modules")))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "order.mjs"), []byte(serviceBlock(t, "js")), 0o600))

	// The last statement uses a subchannel, for which scheduling reads more columns.
	role := "shop_" + strings.ToLower(rand.Text())
	_, err := db.Exec(t.Context(), strings.ReplaceAll(`begin;
		create role shop login password 'secret';
		create table public.orders (id int generated always as identity, email text);
		grant select, insert on public.orders to shop;`+serviceBlock(t, "sql")+`
		commit;
		begin;
		set local role shop;
		select notifyq.schedule_json('{"idempotencyKey":"push","channel":"PUSH.ios","recipient":"token","payload":{}}');
		rollback`, "shop", role))
	require.NoError(t, err)

	cfg := db.Config()
	databaseURL := fmt.Sprintf("postgres://%s:secret@localhost:%d/%s?host=%s", role, cfg.Port, cfg.Database, url.QueryEscape(cfg.Host))
	return func(email string) error {
		node := exec.CommandContext(t.Context(), "node", "order.mjs", email)
		node.Dir = dir
		node.Env = []string{"SHOP_DATABASE_URL=" + databaseURL}
		if out, err := node.CombinedOutput(); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	}
}

// checkNodeProgram checks that the guide's program and its first API key share idempotency keys and unsubscribes.
func checkNodeProgram(t *testing.T, base string, log, mail *output) {
	t.Helper()
	printed := regexp.MustCompile(`first key (\S+) in (.+)`).FindStringSubmatch(log.String())
	require.NotNil(t, printed)
	db, err := pgx.Connect(t.Context(), printed[2])
	require.NoError(t, err)
	defer db.Close(t.Context())

	order := nodeProgram(t, db)
	post := func(path, contentType, body string) int {
		request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, base+path, strings.NewReader(body))
		require.NoError(t, err)
		request.Header.Set("Authorization", "Bearer "+printed[1])
		request.Header.Set("Content-Type", contentType)
		response, err := http.DefaultClient.Do(request)
		require.NoError(t, err)
		defer response.Body.Close()
		return response.StatusCode
	}

	require.Equal(t, http.StatusCreated, post("/notifications", "application/json", `{"idempotencyKey":"order-1","channel":"EMAIL",
		"category":"orders","recipient":"eve@shop.example","payload":{"subject":"Your order","text":"Thank you"}}`))
	link := regexp.MustCompile(`(/unsubscribe/[^>]+)>`)
	until(t, "a mail with an unsubscribe link arrives", func() bool { return link.MatchString(mail.String()) })
	require.NoError(t, order("eve@shop.example"), "it repeats order-1")

	path := link.FindStringSubmatch(mail.String())[1]
	require.Equal(t, http.StatusOK, post(path, "application/x-www-form-urlencoded", "List-Unsubscribe=One-Click"))
	require.NoError(t, order("eve@shop.example"))
	require.NoError(t, order("max@shop.example"))
	require.ErrorContains(t, order("max@shop,example"), "error: recipient: ")

	var jobs string
	until(t, "the jobs end", func() bool {
		require.NoError(t, db.QueryRow(t.Context(), `select string_agg(idempotency_key || ' ' || status, ', ' order by idempotency_key)
			from notifyq.notification_jobs where idempotency_key like 'order-%'`).Scan(&jobs))
		return !strings.Contains(jobs, "PENDING") && !strings.Contains(jobs, "PROCESSING")
	})
	require.Equal(t, "order-1 SENT, order-2 CANCELLED, order-3 SENT", jobs)
	require.Equal(t, 2, strings.Count(mail.String(), "Subject: Your order"))

	var orders int
	require.NoError(t, db.QueryRow(t.Context(), `select count(*) from public.orders`).Scan(&orders))
	require.Equal(t, 3, orders, "the refused order is rolled back")
}
