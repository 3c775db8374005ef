package e2e_test

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
)

const (
	restorer     = "restorer-0123456789abcdef"
	userOperator = "user-operator-0123456789abcdef"
	maxErasures  = 50 // rounds with erasures, which are slow
)

// A drill gives each message a unique text. It must reach the gateway once if it starts with "once", and otherwise never.
type drill struct {
	*system
	gateway *gateway
	wanted  map[string]int

	mu     sync.Mutex
	events strings.Builder
}

// It follows docs/guides/restore.md. The gateway does not deduplicate.
func TestSystemRestoreDrill(t *testing.T) {
	begin(t)
	rounds, _ := strconv.Atoi(os.Getenv("NOTIFYQ_TEST_RESTORE_ROUNDS"))
	rounds = max(rounds, 3)
	d, dir := &drill{gateway: newGateway(t), wanted: map[string]int{}}, t.TempDir()
	hook := httptest.NewServer(d)
	t.Cleanup(hook.Close)
	d.system = assemble(t, 1, append(d.gateway.settings(), "WEBHOOK_URL="+hook.URL, "WEBHOOK_SECRET="+secretOf("new"), "LOG_LEVEL=info",
		"WEBHOOK_ALLOW_CIDRS=127.0.0.0/8", "REQUEST_EVENTS=true", "REPORT_EVENTS=true", "RESTORE_EVENTS=true", "USERS=true",
		"API_KEYS="+apiKeys+","+restorer+":*:schedule+read+operate+users+tenants,"+userOperator+":*:operate+users")...)
	call := d.as(restorer)
	call.do(http.MethodPut, "/categories/news", `{"via":[{"channel":"PUSH"}]}`).want(http.StatusOK)

	// SMS flows during the backup. EMAIL is sent after it, and PUSH only after the restore.
	call.post("/channels/EMAIL/pause", "").want(http.StatusOK)
	call.post("/channels/PUSH/pause", "").want(http.StatusOK)
	var changes []func()
	for i := range rounds {
		changes = append(changes, d.round(call, i))
	}
	d.as(rival).schedule("purged", `"channel":"PUSH"`, `"payload":{"text":"never-purged"}`)
	for i := range 5 * rounds {
		d.send(call, "SMS", fmt.Sprint("flow", i), fmt.Sprint("once-flow", i), fmt.Sprintf(`"delaySeconds":%d`, i%2))
	}
	d.gateway.hold("flying")
	d.send(call, "SMS", "flying", "once-flying")
	d.gateway.awaits("flying", 1)
	dump := filepath.Join(dir, "notifyq.dump")
	d.tool("pg_dump", "--format=custom", "--schema="+d.db.Schema, "--file="+dump, d.db.URL)

	d.gateway.release("flying")
	for _, change := range changes {
		change()
	}
	call.post("/tenants/rival/purge", "").want(http.StatusAccepted)
	call.post("/channels/EMAIL/resume", "").want(http.StatusOK)
	d.drains("notification_queue where channel <> 'PUSH' and next_attempt_at < now() + interval '1 hour'",
		"finished_jobs", "outbox_events where published_at is null")
	d.mu.Lock()
	events := d.events.String()
	d.mu.Unlock()
	var last page
	call.get("/notifications?recipient=last@x.test&limit=100").want(http.StatusOK).into(&last)
	call.post("/notifications/"+last.Items[0].ID+"/send-now", "").want(http.StatusOK) // only the gateway knows of this digest
	d.gateway.awaits("last@x.test", 1)
	d.workers[0].kill()
	d.api.kill()

	_, err := d.db.Pool.Exec(t.Context(), "drop schema "+d.db.Schema+" cascade")
	require.NoError(t, err)
	d.tool("pg_restore", "--dbname="+d.db.URL, "--no-owner", "--no-acl", "--exit-on-error", dump)
	d.tool("psql", d.db.URL, "-c", "analyze")
	d.tool(binary(t, "notifyq-api"), "migrate", "up")
	d.api = d.start("notifyq-api")
	until(t, "the API is ready", func() bool { return statusOf(t, d.api.base()+"/readyz") == http.StatusOK })
	d.requireScopes(events)
	d.replay(dir, events)
	var ledger strings.Builder
	for _, c := range d.gateway.seen("") {
		fmt.Fprintf(&ledger, "%s,<%s@x.test>,%s\n", c.Recipient, c.DeliveryKey, map[bool]string{true: "rejected", false: "sent"}[isRefused(c)])
	}
	require.Regexp(t, `sent jobs +1 applied`, d.replay(dir, ledger.String(), "-vendor-log"))
	require.NotRegexp(t, `[1-9][0-9,]* applied`, d.replay(dir, events))
	d.as(restorer).post("/channels/EMAIL/resume", "").want(http.StatusOK)
	d.as(restorer).post("/channels/PUSH/resume", "").want(http.StatusOK)
	d.as(restorer).post("/copy/release", "").want(http.StatusOK)
	d.worker()
	d.drains("notification_queue where tenant = 'shop'")
	d.compare()
}

func (d *drill) ServeHTTP(_ http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	d.mu.Lock()
	defer d.mu.Unlock()
	if err == nil {
		d.events.Write(append(body, '\n'))
	}
}

func (d *drill) send(c *caller, channel, to, text string, members ...string) job {
	if strings.HasPrefix(text, "once") {
		d.wanted[text] = 1
	}
	members = append(members, `"channel":"`+channel+`"`, `"idempotencyKey":"`+text+`"`, `"payload":{"text":"`+text+`"}`)
	return c.post("/notifications?tenant=shop", notification(to, members...)).want(http.StatusCreated).job()
}

// round schedules one of each kind of job, and returns what happens to them after the backup.
func (d *drill) round(c *caller, i int) (after func()) {
	const item = `"digest":{"windowSeconds":1}`
	n := strconv.Itoa(i)
	fallback := func(text string) string {
		return `"fallback":{"channel":"SMS","recipient":"` + text + `","payload":{"text":"` + text + `"}}`
	}
	d.send(c, "EMAIL", "a"+n+"@x.test", "once-primary"+n, fallback("never-fallback"+n))
	d.gateway.plan("refused"+n+"@x.test", http.StatusUnprocessableEntity)
	d.send(c, "EMAIL", "refused"+n+"@x.test", "never-primary"+n, fallback("once-fallback"+n))
	d.wanted["once-fallback"+n] = 1
	d.send(c, "EMAIL", "d"+n+"@x.test", "once-item"+n, item)
	d.send(c, "PUSH", "waiting"+n, "once-waiting"+n, item)
	cancelled := d.send(c, "PUSH", "c"+n, "never-cancelled"+n)
	d.send(c, "PUSH", "s"+n, "never-suppressed"+n)
	users, erases := []string{"out" + n}, i < maxErasures
	if erases {
		users = append(users, "forgotten-user"+n)
		d.send(c, "EMAIL", "last@x.test", "once-last"+n, `"digest":{"windowSeconds":86400}`)
		d.send(c, "PUSH", "forgotten"+n, "never-address"+n)
	}
	for kind, id := range users {
		c.do(http.MethodPut, "/users/"+id+"?tenant=shop", `{}`).want(http.StatusOK)
		c.post("/users/"+id+"/devices?tenant=shop", `{"channel":"PUSH","token":"token-`+id+`"}`).want(http.StatusOK)
		c.post("/notices?tenant=shop", fmt.Sprintf(`{"idempotencyKey":"n%d-%d","category":"news","to":[%q],"extra":{"PUSH":{"text":"never-user"}}}`,
			kind, i, id)).want(http.StatusOK)
	}
	return func() {
		d.send(c, "EMAIL", "d"+n+"@x.test", "once-newer"+n, item)
		c.delete("/notifications/" + cancelled.ID).want(http.StatusOK)
		c.post("/suppressions", `{"tenant":"shop","channel":"PUSH","address":"s`+n+`","type":"unsubscribe"}`).want(http.StatusOK)
		c.do(http.MethodPatch, "/users/out"+n+"/preferences?tenant=shop", `{"preferences":[{"category":"news","channel":"PUSH","enabled":false}]}`).want(http.StatusOK)
		if erases {
			c.post("/recipients/erase", `{"recipient":"forgotten`+n+`"}`).want(http.StatusOK)
			c.post("/users/forgotten-user"+n+"/erase?tenant=shop", "").want(http.StatusOK)
		}
	}
}

func isRefused(c delivery) bool { return strings.HasPrefix(c.Recipient, "refused") }

func (d *drill) tool(name string, args ...string) {
	command := exec.CommandContext(d.t.Context(), name, args...)
	command.Env = append(os.Environ(), d.environ...)
	output, err := command.CombinedOutput()
	if command.Err != nil || strings.Contains(string(output), "version mismatch") {
		d.t.Skip("pg_dump is missing or older than the server")
	}
	require.NoError(d.t, err, "%s", output)
}

func (d *drill) number(sql string) (n int) {
	require.NoError(d.t, d.db.Pool.QueryRow(d.t.Context(), strings.ReplaceAll(sql, "@", d.db.Schema+".")).Scan(&n))
	return n
}

// drains waits until the tables have no rows. Each name may be followed by a condition.
func (d *drill) drains(tables ...string) {
	for _, table := range tables {
		until(d.t, "no row is in "+table, func() bool { return d.number("select count(*) from @"+table) == 0 })
	}
}

func (d *drill) requireScopes(events string) {
	for pattern, scopes := range map[string][2]string{
		"tenant.purged": {"tenants", "tenants"}, "preference.changed": {"users", "tenants"}, "recipient.erased.*profileHash": {"users", "tenants"},
	} {
		event := regexp.MustCompile(".*" + pattern + ".*").FindString(events)
		for i, key := range []string{owner, userOperator} {
			require.Contains(d.t, d.as(key).post("/replay", event).refused(http.StatusForbidden, "missing_scope").body, scopes[i]+" scope")
		}
	}
}

func (d *drill) replay(dir, text string, flags ...string) string {
	file := filepath.Join(dir, "input")
	require.NoError(d.t, os.WriteFile(file, []byte(text), 0o600))
	printed, code := d.terminal(restorer).run(append([]string{"replay", file, "-yes", "-reason", "drill"}, flags...)...)
	require.Zero(d.t, code, printed)
	d.t.Log("\n" + printed)
	return printed
}

func (d *drill) compare() {
	got := map[string]int{}
	accepted := 0
	keys := map[string]bool{}
	texts := regexp.MustCompile(`"text": ?"((?:once|never)-\w+)"`)
	for _, c := range d.gateway.seen("") {
		require.False(d.t, keys[c.DeliveryKey], "a second call for %s", c.Recipient)
		keys[c.DeliveryKey] = true
		if !isRefused(c) {
			accepted++
			for _, m := range texts.FindAllSubmatch(c.Payload, -1) {
				got[string(m[1])]++
			}
		}
	}
	require.Equal(d.t, d.wanted, got)
	require.Equal(d.t, accepted, d.number(`select sum(sent) from (select sent from @tenant_usage union all select sent from @tenant_usage_log) u`))
	tables, err := d.db.TablesWith(d.t.Context(), "forgotten")
	require.NoError(d.t, err)
	require.Empty(d.t, tables)
	d.as(restorer).get("/tenants/rival/purge").want(http.StatusOK)
}
