package released_test

import (
	"context"
	"encoding/json"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"testing"
	"testing/fstest"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/cmd/internal/app"
	"github.com/notifyq/notifyq/cmd/internal/cli"
	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/httpapi"
	"github.com/notifyq/notifyq/internal/server/scrape"
	"github.com/notifyq/notifyq/internal/server/standalone"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/webhooktest"
	"github.com/notifyq/notifyq/metrics"
	"github.com/notifyq/notifyq/reports"
	"github.com/notifyq/notifyq/users"
	usersapi "github.com/notifyq/notifyq/users/api"
)

const (
	smtpToken = "0123456789abcdef0123456789abcdef"
	headID    = "01890000-0000-7000-8000-000000000002"
	redriveID = "01890000-0000-7000-8000-000000000001"
)

// failedSQL dead-letters every queued job, and adds what only workers write. No worker runs, so the state is the same on
// every run.
const failedSQL = `
with q as (delete from @notification_queue returning *)
insert into @notification_outcomes (id, finished_at, first_attempt_at, status, attempt_count, max_attempts, tenant, reason, last_error, error_code, provider)
select id, now(), now(), 4, 1, max_attempts, tenant, 'exhausted', 'busy', 'E1', 'ses' from q;
insert into @notification_attempts (id, redrive_count, number, started_at, ended_at, class, error, worker, error_code, provider)
select id, 0, 1, now(), now(), 'transient', 'busy', 'w', 'E1', 'ses' from @notification_outcomes;
insert into @webhook_endpoints (name, target) values ('default', '');
insert into @outbox_events (id, job_id, status, redrive_count, attempt_count, parked_at, parked_reason, endpoint)
select @event_id(id, status, 0), id, status, 0, 1, now(), 'refused', 'default' from @notification_outcomes;
select @publish('t', 'b', 'k', ordered => true, id => '` + headID + `');
update @outbox_events set failure_count = 1, next_attempt_at = now() + interval '1 hour' where order_key is not null;
insert into @workers (id, lock_key, beats, draining, name, version, channels, left_alone, left_until, left_for, seen_at)
values (gen_random_uuid(), 1, true, false, 'w', '', '{EMAIL}', '{EMAIL}', array[now() + interval '1 hour'], array[gen_random_uuid()], now() + interval '1 hour');
insert into @holds (channel, open, kind, tenant, destination, recipient, cause, wide, job_id, since, probe_at, retry_at, expires_at)
values ('EMAIL', true, 5, '', '', 0, 'failing', true, gen_random_uuid(), now(), now(), now(), now() + interval '1 hour');
update @notifications set delivery_state = 'complained', delivery_state_at = now() where idempotency_key = 'second';
insert into @tenant_usage (sent, day, tenant, channel) values (1, '2026-01-02', 'acme', 'EMAIL');
insert into @redrives (id, status, per_second, total, more, actor, reason, state, failure)
values ('` + redriveID + `', 4, 0, 1, false, 'ann', 'fixed', 'failed', 'x')`

// script lists commands in the order in which they run. The words before " | " name the command in the list.
const script = `
status |
check |
workers |
failures |
explain | first
show | first
history | first
list |
deliverability |
usage | -month 2026-01
bounce |
events |
events -blocked |
events -topic | t
events discard -topic | t -dry-run
events discard | {head} -yes -reason r
events redrive ID | events redrive {event} -reason r
events redrive | -all -yes -reason r
enable | default -reason r
redrives |
redrives follow | {redrive}
redrives resume | {redrive} -reason r
redrives pause | {redrive} -reason r
redrives cancel | {redrive} -reason r
redrive -dry-run | -status DEAD_LETTERED
redrive ID | redrive {job} -reason r
send-now | {job} -reason r
reveal | {job} -reason r
cancel ID | cancel {job} -reason r
send | bob@example.com -text hi -key third -group news -category offers -time-zone UTC -expires-at 2999-01-01T00:00:00Z
send -replace | bob@example.com -text hi -key fourth -group news -digest-window 1h -digest-key d
group pause | news -reason r
group show | news
group list | news
group resume | news -reason r
cancel -key | fourth -reason r
requests stop | -category offers -dry-run
group cancel | news -yes -reason r
cancel -dry-run | -channel EMAIL
erase | bob@example.com -yes -reason r
pause | EMAIL -reason r
resume | EMAIL -reason r
policies set | offers -reason r -policy {"limits":[{"max":2,"windowSeconds":60}],"quietHours":[{"from":"21:00","until":"08:00"}],"timeZone":"UTC"}
policies show | offers
policies |
policies delete | offers -reason r
limits set | acme -rate 5 -daily EMAIL=10 -monthly EMAIL=100 -reason r
limits pause | acme -reason r
limits show | acme
tenants |
audit |
limits |
limits resume | acme -reason r
limits delete | acme -reason r
senders set | acme acme.example -reason r
senders show | acme
senders delete | acme -reason r
budgets set | SMS -daily 1000 -reason r
budgets |
budgets delete | SMS -reason r
suppressions add | eve@example.com -channel EMAIL -reason r
suppressions list |
suppressions remove | eve@example.com -type manual -reason r
suppressions import | - -type manual -tenant Acme -reason r
replay | - -vendor-log -yes -reason r
copy release | -yes -reason r
webhooks create | crm -tenant acme -to https://example.com/a -reason r
webhooks update | crm -tenant acme -events * -reason r
webhooks show | crm -tenant acme
webhooks | -all
webhooks rotate | crm -tenant acme -reason r
webhooks test | crm -tenant acme -reason r
webhooks deliveries | crm -tenant acme
webhooks replay | crm -tenant acme -state pending -reason r
webhooks disable | crm -tenant acme -reason r
webhooks enable | crm -tenant acme -reason r
webhooks delete | crm -tenant acme -yes -reason r
users list |
users show | u1
users retract | u1 -group g -yes -reason r
users erase | u1 -yes -reason r
purge | acme -yes -reason r
templates check | {templates}`

// cliOutput returns the members that each command prints with -o json, against a real API and database. It omits tail,
// which runs until it is interrupted and prints the same objects as list.
func cliOutput(t *testing.T) surface {
	db := dbtest.New(t)
	client, err := notifyq.NewClient(db.Pool, dbtest.WithMargins(notifyq.ClientConfig{
		Schema: db.Schema, TenantWebhooks: webhooktest.Config(), Logger: slog.New(slog.DiscardHandler),
	}))
	require.NoError(t, err)
	job, event := addFailedJobs(t, db, client)
	_, err = db.Pool.Exec(t.Context(), "insert into "+db.Schema+".database_origins values (1, 1)") // it is a copy
	require.NoError(t, err)
	url := serveAPI(t, client)
	backendURL := serveBackendAPI(t, client)
	usersURL := serveUsersAPI(t, db, client)
	templates := t.TempDir()
	require.NoError(t, os.CopyFS(templates, fstest.MapFS{"t/sms.tmpl": {Data: []byte("{{.Data.a}}")}}))
	ids := strings.NewReplacer("{templates}", templates, "{job}", job.String(), "{event}", event.String(), "{redrive}", redriveID, "{head}", headID)
	input := map[string]string{"bounce": "From: a@example.com\n\nText", "suppressions import": "email\neve@example.com\n"}
	input["replay"] = "01890000-0000-7000-8000-000000000001"
	found := make(surface)
	for line := range strings.Lines(strings.TrimSpace(script)) {
		name, args, _ := strings.Cut(ids.Replace(line), " |")
		if !strings.HasSuffix(name, " ID") {
			args = name + args
		}
		var out, problems strings.Builder
		p := cli.Program{
			Args: strings.Fields("-o json -url " + url + " " + args), Stdin: strings.NewReader(input[name]), Stdout: &out, Stderr: &problems,
		}
		if name == "bounce" {
			p.Environ = []string{"NOTIFYQ_API_KEY=" + smtpToken}
		}
		if strings.HasPrefix(name, "senders ") || name == "purge" {
			p.Args[3] = backendURL
		}
		if strings.HasPrefix(name, "users ") {
			p.Args[3] = usersURL
		}
		cli.Main(p) // some commands print their result and then exit with a code other than 0
		require.NotEmpty(t, out.String(), "%s: %s", args, &problems)
		found.addLines(t, "notifyq "+name+" output", out.String())
	}
	for command := range cliFlags(t) {
		if words := strings.Fields(command); len(words) == 2 && words[1] != "tail" {
			require.Contains(t, script, "\n"+words[1]+" ", "add the command to script")
		}
	}
	found.addLines(t, "notifyq-api keys list output", listedKeys(t, db))
	return found
}

// addFailedJobs returns a dead-lettered job that has every kind of history, and its parked event.
func addFailedJobs(t *testing.T, db *dbtest.DB, client *notifyq.Client) (job, event uuid.UUID) {
	for _, key := range []string{"second", "first"} {
		s, err := client.Schedule(t.Context(), notifyq.Notification{
			IdempotencyKey: key, Recipient: "ann@example.com", Channel: notifyq.ChannelEmail, Payload: json.RawMessage(`{}`),
		})
		require.NoError(t, err)
		job = s.ID
	}
	_, err := db.Pool.Exec(t.Context(), strings.ReplaceAll(failedSQL, "@", db.Schema+"."))
	require.NoError(t, err)
	events, err := client.JobEvents(t.Context(), job)
	require.NoError(t, err)
	_, err = client.Reveal(t.Context(), job, notifyq.Operation{Actor: "ann", Reason: "ticket"})
	require.NoError(t, err)
	_, err = client.RecordReports(t.Context(), []notifyq.Report{{Provider: "ses", Kind: notifyq.ReportDelayed, JobID: job, Code: "4.0.0", Detail: "busy"}})
	require.NoError(t, err)
	return job, events[0].ID
}

// serveAPI returns the URL of an API without keys, once it has sampled its metrics.
func serveAPI(t *testing.T, client *notifyq.Client) string {
	bounces, err := reports.New(reports.Config{Client: client, SMTPTokens: []string{smtpToken}})
	require.NoError(t, err)
	counts, err := scrape.New(metrics.Config{Client: client})
	require.NoError(t, err)
	ctx, stop := context.WithCancel(t.Context())
	var sampler sync.WaitGroup
	sampler.Go(func() { counts.Run(ctx) })
	t.Cleanup(func() {
		stop()
		sampler.Wait()
	})
	for status := 0; status != http.StatusOK; { // each request waits for a sample
		r, w := httptest.NewRequestWithContext(ctx, http.MethodGet, "/metrics", nil), httptest.NewRecorder()
		r.Header.Set("Accept", "application/json")
		counts.ServeHTTP(w, r)
		status = w.Code
	}
	h, err := standalone.New(standalone.Config{
		Config:  httpapi.Config{Client: client, Timeout: time.Minute},
		Keyless: true,
		Metrics: counts,
		Reports: bounces,
	})
	require.NoError(t, err)
	server := httptest.NewServer(h)
	t.Cleanup(server.Close)
	return server.URL
}

// serveBackendAPI returns the URL of an API whose callers have the scope tenants, which keyless mode lacks.
func serveBackendAPI(t *testing.T, client *notifyq.Client) string {
	h, err := httpapi.New(httpapi.Config{Client: client, Timeout: time.Minute, Authenticate: func(*http.Request) (httpapi.Identity, error) {
		return httpapi.Identity{Actor: "backend", AllTenants: true, Scopes: []httpapi.Scope{httpapi.ScopeTenants}}, nil
	}})
	require.NoError(t, err)
	server := httptest.NewServer(h)
	t.Cleanup(server.Close)
	return server.URL
}

// listedKeys creates an API key and returns the output of notifyq-api keys list.
func listedKeys(t *testing.T, db *dbtest.DB) string {
	var out, problems strings.Builder
	for _, args := range []string{"keys create shop -tenant acme -scopes read", "keys list -o json"} {
		out.Reset()
		code := app.Main(app.Process{
			Role: settings.RoleAPI, Args: strings.Fields(args), Stdout: &out, Stderr: &problems,
			Environ: []string{"DATABASE_URL=" + db.URL, "DATABASE_SCHEMA=" + db.Schema},
		})
		require.Zero(t, code, "%s: %s", args, &problems)
	}
	return out.String()
}

// serveUsersAPI returns the URL of an API that has the user u1.
func serveUsersAPI(t *testing.T, db *dbtest.DB, client *notifyq.Client) string {
	people, err := users.New(db.Pool, client, users.Config{})
	require.NoError(t, err)
	require.NoError(t, people.Put(t.Context(), users.User{ID: "u1", Addresses: map[notifyq.Channel]string{"EMAIL": "u1@example.com"}}))
	h, err := usersapi.New(usersapi.Config{Users: people, Config: httpapi.Config{
		Client: client, Timeout: time.Minute, Authenticate: func(*http.Request) (httpapi.Identity, error) {
			return httpapi.Identity{Actor: "ann", AllTenants: true, Scopes: []httpapi.Scope{"read", "users", "operate", "schedule"}}, nil
		},
	}})
	require.NoError(t, err)
	server := httptest.NewServer(h)
	t.Cleanup(server.Close)
	return server.URL
}
