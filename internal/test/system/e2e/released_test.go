package e2e_test

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store/schema"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// releasedBinaries returns the directory of the latest release's binaries. It skips the test in a checkout without that commit.
func releasedBinaries(t *testing.T) string {
	t.Helper()
	var stderr strings.Builder
	cmd := exec.CommandContext(t.Context(), "../../../../.ci/released-binaries")
	cmd.Stderr = &stderr
	dir, err := cmd.Output()
	if cmd.ProcessState.ExitCode() == 3 {
		t.Skip(stderr.String())
	}
	require.NoError(t, err, stderr.String())
	return strings.TrimSpace(string(dir))
}

// rolling is a deployment in which two versions work on one schema.
type rolling struct {
	*system
	gateway  *gateway
	receiver *receiver
	folder   string // with the binaries of the released version
	jobs     []job  // that were accepted
}

// newRolling creates the latest release's schema and starts the current API on it. That API is ready at once, unless
// migrations have been added since the release.
func newRolling(t *testing.T, settings ...string) *rolling {
	t.Helper()
	r := &rolling{gateway: newGateway(t), receiver: newReceiver(t), folder: releasedBinaries(t)}
	db := dbtest.New(t)
	_, err := db.Pool.Exec(t.Context(), "drop schema "+db.Schema+" cascade")
	require.NoError(t, err)
	migrateUp(t, filepath.Join(r.folder, "notifyq-api"), db)
	r.system = assembleOn(t, db, 0, slices.Concat(r.gateway.settings(), r.receiver.settings(), []string{
		"JOB_VISIBILITY_TIMEOUT_SECONDS=6",
		"WORKER_CONCURRENCY=1", "WORKER_BATCH_SIZE=1", // so that two jobs at once are one for each worker
	}, settings)...)
	return r
}

// migrate applies the migrations that are newer than the release, if there are any, and waits for the current API.
func (r *rolling) migrate() {
	r.t.Helper()
	migrateUp(r.t, binary(r.t, "notifyq-api"), r.db)
	version, err := schema.Installed(r.t.Context(), r.db.Pool, r.db.Schema)
	require.NoError(r.t, err)
	require.Equal(r.t, schema.Version, version)
	r.awaitReady(r.api)
}

func (r *rolling) awaitReady(p *process) {
	r.t.Helper()
	until(r.t, p.name+" is ready", func() bool { return p.hasExited() || r.probe(p).get("/readyz").status == http.StatusOK })
}

// migrateUp runs one version's migrate up.
func migrateUp(t *testing.T, api string, db *dbtest.DB) {
	t.Helper()
	command := exec.CommandContext(t.Context(), api, "migrate", "up")
	command.Env = []string{"DATABASE_URL=" + db.URL, "DATABASE_SCHEMA=" + db.Schema}
	printed, err := command.CombinedOutput()
	require.NoError(t, err, string(printed))
}

// released starts a binary of the released version.
func (r *rolling) released(name string) *process {
	r.t.Helper()
	p := launchFile(r.t, filepath.Join(r.folder, name), r.environ)
	r.processes = append(r.processes, p)
	p.listens()
	return p
}

func (r *rolling) schedule(c *caller, recipient string, members ...string) job {
	r.t.Helper()
	j := c.schedule(recipient, members...)
	r.jobs = append(r.jobs, j)
	return j
}

// both starts two concurrent deliveries, one on each worker, and returns their jobs.
func (r *rolling) both(c *caller, name string) (pair []job) {
	r.t.Helper()
	for _, p := range r.processes { // otherwise the first call's short lease can expire while the second worker starts
		r.awaitReady(p)
	}
	for _, recipient := range []string{name + "-1", name + "-2"} {
		r.gateway.hold(recipient)
		pair = append(pair, r.schedule(c, recipient))
	}
	for _, j := range pair {
		r.gateway.awaits(j.Recipient, 1)
	}
	return pair
}

func (r *rolling) letGo(pair []job) {
	for _, j := range pair {
		r.gateway.release(j.Recipient)
	}
}

// The latest release keeps running on the migrated schema, and each version finishes the other's jobs.
func TestSystemRollingUpgrade(t *testing.T) {
	begin(t)
	r := newRolling(t)
	before := newCaller(t, r.released("notifyq-api").base())
	before.key = shop
	old := r.released("notifyq-worker")
	before.ends(r.schedule(before, "first").ID, "SENT")
	r.migrate()
	today := r.as(shop)
	before.ends(r.schedule(before, "migrated").ID, "SENT")
	current := r.worker()

	for from, to := range map[*caller]*caller{before: today, today: before} {
		name := strings.TrimPrefix(from.base, "http://")
		asked := r.schedule(from, name, `"priority":"HIGH"`)
		again := to.post("/notifications", notification(name, `"priority":"HIGH"`)).want(http.StatusOK)
		require.Equal(t, asked.ID, again.job().ID)
		to.post("/notifications", notification(name, `"priority":"LOW"`)).refused(http.StatusConflict, "idempotency_key_reused")
		later := from.schedule(name+"-later", `"delaySeconds":3600`)
		to.delete("/notifications/" + later.ID).want(http.StatusOK)
		require.Equal(t, "CANCELLED", from.job(later.ID).Status)
	}
	pair := r.both(before, "together")
	r.letGo(pair)
	for _, j := range pair {
		today.ends(j.ID, "SENT")
		require.Equal(t, 1, today.job(j.ID).AttemptCount)
	}
	for _, p := range []*process{old, current} {
		until(t, "both deliver", func() bool { return p.logged("job.sent", pair[0].ID)+p.logged("job.sent", pair[1].ID) == 1 })
	}

	r.takesOver(today, old)
	r.released("notifyq-worker")
	r.takesOver(before, current)
	r.account(today)
}

// One version's API stores a user, a templated notice and a filtered redrive. The other version's API and worker do the rest.
// Each version also applies a notice from SQL, and retracts the other's scheduled notice.
func TestSystemRollingUpgradeWithUsers(t *testing.T) {
	begin(t)
	const key = "people-0123456789abcdef"
	dir := t.TempDir()
	require.NoError(t, os.CopyFS(dir, fstest.MapFS{
		"mention/email.tmpl": {Data: []byte(`{{define "subject"}}Hello {{.User.Name}}{{end}}{{define "text"}}Hi{{end}}`)},
		"mention/inbox.tmpl": {Data: []byte(`{{define "title"}}Hello{{end}}`)},
	}))
	r := newRolling(t, "USERS=true", "TEMPLATES_DIR="+dir, "PUBLIC_URL=https://notify.example", "REQUEST_EVENTS=true",
		"ALLOWED_RECIPIENTS=@example.test", "API_KEYS="+apiKeys+","+key+":*:schedule+read+operate+users")
	oldAPI := r.released("notifyq-api")
	r.awaitReady(oldAPI)
	before := r.probe(oldAPI)
	before.key = key
	before.do(http.MethodPut, "/categories/mention", `{"via":[{"channel":"EMAIL"}]}`).want(http.StatusOK)
	before.do(http.MethodPut, "/categories/news", `{"via":[{"channel":"INBOX"},{"channel":"EMAIL"}]}`).want(http.StatusOK)
	// Each version must deliver under the release's safeguards.
	before.do(http.MethodPut, "/policies/mention", `{"expireAfterSeconds":3600}`).want(http.StatusOK)
	before.do(http.MethodPut, "/channels/EMAIL/budget", `{"daily":100}`).want(http.StatusOK)
	r.migrate()
	today := r.as(key)

	for _, c := range []struct {
		user     string
		from, to *caller
		worker   func() *process
	}{
		{"ann", before, today, func() *process { return r.worker() }},
		{"ben", today, before, func() *process { return r.released("notifyq-worker") }},
	} {
		address := c.user + "@example.test"
		r.gateway.plan(address, http.StatusUnprocessableEntity)
		notice := `{"idempotencyKey":"k","category":"mention","to":["` + c.user + `"]}`
		c.to.do(http.MethodPut, "/users/"+c.user, `{}`).want(http.StatusOK)
		require.Contains(t, c.to.post("/notices", notice).want(http.StatusOK).body, `"unreached":["`+c.user)
		c.from.do(http.MethodPut, "/users/"+c.user, `{"name":"`+c.user+`","addresses":{"EMAIL":"`+address+`"}}`).want(http.StatusOK)
		var first, again struct{ Jobs, Replayed []string }
		c.from.post("/notices", notice).want(http.StatusOK).into(&first)
		require.Len(t, first.Jobs, 1)
		c.to.post("/notices", notice).want(http.StatusOK).into(&again)
		require.Equal(t, []string{c.user}, again.Replayed)

		worker := c.worker()
		c.to.ends(first.Jobs[0], "FAILED")
		c.from.post("/redrives", `{"status":"FAILED","errorContains":"422","reason":"fixed"}`).want(http.StatusOK)
		r.gateway.awaits(address, 2)
		c.to.ends(first.Jobs[0], "SENT")
		require.Contains(t, string(r.gateway.seen(address)[1].Payload), "Hello "+c.user)
		require.Contains(t, today.get("/users/"+c.user+"/explain").want(http.StatusOK).body, `"status":"SENT"`)
		require.NotContains(t, c.from.get("/status").want(http.StatusOK).body, "settings_differ")

		_, err := r.db.Pool.Exec(t.Context(), "select "+r.db.Schema+".notify_json($1)", strings.Replace(notice, `"k"`, `"sql"`, 1))
		require.NoError(t, err)
		r.gateway.awaits(address, 3)
		worker.terminate()
		require.Zero(t, worker.code())

		later := `{"idempotencyKey":"later-` + c.user + `","category":"news","template":"mention","to":["` + c.user + `"],` +
			`"group":"order","sendAt":"` + time.Now().Add(time.Hour).Format(time.RFC3339) + `"}`
		c.from.post("/notices", later).want(http.StatusOK)
		var retracted struct{ Items, Cancelled int }
		c.to.post("/notices/retract", `{"group":"order"}`).want(http.StatusOK).into(&retracted)
		require.Equal(t, []int{1, 1}, []int{retracted.Items, retracted.Cancelled})
		require.Contains(t, c.from.post("/notices", later).want(http.StatusOK).body, `"retracted":true`)
	}
	r.db.CheckInvariants(t)
}

// One version stores a user's timing and her notices, and the other version's worker holds them. They go out when she changes
// her mind.
func TestSystemRollingUpgradeWithTiming(t *testing.T) {
	begin(t)
	const key = "people-0123456789abcdef"
	dir := t.TempDir()
	require.NoError(t, os.CopyFS(dir, fstest.MapFS{
		"comment/email.tmpl": {Data: []byte(`{{define "subject"}}New comment{{end}}{{define "text"}}{{.Data.text}}{{end}}`)},
		"comment/sms.tmpl":   {Data: []byte(`{{.Data.text}}`)},
	}))
	r := newRolling(t, "USERS=true", "TEMPLATES_DIR="+dir, "PUBLIC_URL=https://notify.example",
		"API_KEYS="+apiKeys+","+key+":*:schedule+read+operate+users")
	oldAPI := r.released("notifyq-api")
	r.awaitReady(oldAPI)
	before := r.probe(oldAPI)
	before.key = key

	via := fmt.Sprintf(`{"via":[{"channel":"EMAIL","offerDigestAt":%q},{"channel":"SMS","offerQuietHours":true}]}`, clockIn(6*time.Hour))
	before.do(http.MethodPut, "/categories/comment", via).want(http.StatusOK)
	ann := &timedUser{id: "ann", email: "ann@example.test", phone: "+15550101"}
	ann.choose(before)
	ann.notify(before, "first comment")

	r.migrate()
	today := r.as(key)
	ann.notify(today, "second comment")
	r.holdsThenSends(ann, r.worker(), today, before)

	ben := &timedUser{id: "ben", email: "ben@example.test", phone: "+15550102"}
	ben.choose(today)
	ben.notify(today, "first comment")
	ben.notify(before, "second comment")
	r.holdsThenSends(ben, r.released("notifyq-worker"), before, today)

	r.db.CheckInvariants(t)
}

// clockIn returns the time of day in UTC after d.
func clockIn(d time.Duration) string { return time.Now().UTC().Add(d).Format("15:04") }

// A timedUser gets email daily, and is in the quiet hours for SMS.
type timedUser struct {
	id, email, phone string
	texts            []string // of the notices
}

func (u *timedUser) choose(c *caller) {
	c.do(http.MethodPut, "/users/"+u.id, fmt.Sprintf(`{"addresses":{"EMAIL":%q,"SMS":%q}}`, u.email, u.phone)).want(http.StatusOK)
	u.setFrequency(c, "daily")
	u.setTiming(c, fmt.Sprintf(`{"quietHours":{"from":%q,"until":%q}}`, clockIn(-time.Hour), clockIn(6*time.Hour)))
}

func (u *timedUser) setFrequency(c *caller, frequency string) {
	u.setTiming(c, fmt.Sprintf(`{"frequencies":[{"category":"comment","channel":"EMAIL","frequency":%q}]}`, frequency))
}

func (u *timedUser) setTiming(c *caller, change string) {
	c.do(http.MethodPatch, "/users/"+u.id+"/timing", change).want(http.StatusOK)
}

func (u *timedUser) notify(c *caller, text string) {
	notice := fmt.Sprintf(`{"idempotencyKey":%[1]q,"category":"comment","to":[%[2]q],"data":{"text":%[1]q}}`, text, u.id)
	c.post("/notices", notice).want(http.StatusOK)
	u.texts = append(u.texts, text)
}

// holdsThenSends checks that a worker obeys a user's timing, and sends each text once after the choices end. The API same has
// the worker's version. It then stops the worker.
func (r *rolling) holdsThenSends(u *timedUser, worker *process, same, other *caller) {
	r.t.Helper()
	r.awaitNoRows("notification_queue", "status <> 0 or next_attempt_at < now() + interval '1 hour'")
	require.Empty(r.t, r.gateway.seen(u.email))
	require.Empty(r.t, r.gateway.seen(u.phone))

	u.setFrequency(same, "immediately")
	u.setTiming(other, `{"quietHours":{}}`)
	r.awaitNoRows("notification_queue", "true")

	mails := r.gateway.seen(u.email)
	require.Len(r.t, mails, 1, "the items of both versions join one digest")
	for _, text := range u.texts {
		require.Contains(r.t, string(mails[0].Payload), text)
	}
	require.Len(r.t, r.gateway.seen(u.phone), len(u.texts))

	worker.terminate()
	require.Zero(r.t, worker.code())
}

// takesOver kills one of the two workers in mid-delivery. The other one finishes its job.
func (r *rolling) takesOver(c *caller, victim *process) {
	r.t.Helper()
	r.published() // otherwise an event claimed by the victim would wait for its lease to expire
	pair := r.both(c, "killed-"+strings.TrimPrefix(victim.base(), "http://"))
	victim.kill()
	r.letGo(pair)
	lost := 0
	for _, j := range pair {
		c.ends(j.ID, "SENT")
		if c.attempts(j.ID)[0].Class == "lease_expired" {
			lost++
		}
	}
	require.Equal(r.t, 1, lost)
}

// account checks that every job was delivered under its own key and reported.
func (r *rolling) account(c *caller) {
	r.t.Helper()
	for _, j := range r.jobs {
		c.ends(j.ID, "SENT")
		for _, call := range r.gateway.seen(j.Recipient) {
			require.Equal(r.t, j.ID, call.DeliveryKey)
		}
		require.Len(r.t, r.receiver.awaits(j.ID, 1), 1)
	}
	r.published()
	r.db.CheckInvariants(r.t)
}

// published waits until no event is left.
func (r *rolling) published() {
	r.t.Helper()
	r.awaitNoRows("outbox_events", "published_at is null")
}

func (r *rolling) awaitNoRows(table, condition string) {
	r.t.Helper()
	sql := "select not exists (select from " + r.table(table) + " where " + condition + ")"
	until(r.t, table+" has no row where "+condition, func() (done bool) {
		err := r.db.Pool.QueryRow(r.t.Context(), sql).Scan(&done)
		return err == nil && done
	})
}
