package integration

import (
	"net/http"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/migrate"
	"github.com/notifyq/notifyq/notifyqtest"
	"github.com/notifyq/notifyq/notifyqtype"
	"github.com/notifyq/notifyq/templates"
	"github.com/notifyq/notifyq/users"
)

const copiedJobs = "@notification_queue where waits_for = 'copy' and next_attempt_at = 'infinity'"

// runInProduction lets a worker send one job, and so record the database.
func (b *bundle) runInProduction() {
	b.t.Helper()
	worker := b.start(b.config(accepting()))
	b.await(b.schedule(), notifyq.StatusSent)
	require.NoError(b.t, worker.stop())
}

// becomeCopy stands for a dump and restore.
func (b *bundle) becomeCopy() {
	b.t.Helper()
	b.exec(`delete from @database_origins; insert into @database_origins values (1, 1)`)
}

// recordOrigin does what a worker does when it starts.
func (b *bundle) recordOrigin() {
	b.t.Helper()
	b.store.RecordsOrigin = true
	_, err := b.store.RecordOrigin(b.t.Context(), b.Pool)
	require.NoError(b.t, err)
}

// awaitCopy waits until a worker has found the copy, so that later jobs are its own.
func (b *bundle) awaitCopy() {
	b.t.Helper()
	b.awaitRowCount("@database_origins where copied_at is not null", 1)
}

func (b *bundle) reportsCopy(c *notifyq.Client) bool {
	b.t.Helper()
	health, err := c.Health(b.t.Context(), notifyq.HealthParams{Timeout: patience})
	require.NoError(b.t, err)
	require.Empty(b.t, health.Unchecked)

	for _, problem := range health.Problems {
		if problem.Code == notifyqtype.ProblemDatabaseCopied {
			return true
		}
	}
	return false
}

// at returns a bundle for the same schema in another database.
func (b *bundle) at(url string) *bundle {
	b.t.Helper()
	db := *b.DB
	db.URL = url
	db.Pool = openPool(b.t, url)

	other := bundleOn(b.t, &db)
	other.keys.Store(b.keys.Load())
	return other
}

func (b *bundle) runTool(name string, args ...string) {
	b.t.Helper()
	command := exec.CommandContext(b.t.Context(), name, args...)
	output, err := command.CombinedOutput()
	if command.Err != nil || strings.Contains(string(output), "version mismatch") {
		b.t.Skip("pg_dump is missing or older than the server")
	}
	require.NoError(b.t, err, "%s", output)
}

func (b *bundle) dumpToFile() string {
	b.t.Helper()
	file := filepath.Join(b.t.TempDir(), "notifyq.dump")
	b.runTool("pg_dump", "--format=custom", "--schema="+b.Schema, "--file="+file, b.URL)
	return file
}

// The staging worker keeps running while its schema is replaced, and meets each stage of the restore.
func TestSystemDumpUnderARunningWorkerSendsNothingAndOpensNoInbox(t *testing.T) {
	t.Parallel()
	production := newBundle(t)
	production.runInProduction()
	waiting := production.scheduleMany(20)
	productionUsers := production.usersWithAnn()
	dump := production.dumpToFile()

	staging := production.at(dbtest.NewDatabase(t))
	restore := func(section string) {
		staging.runTool("pg_restore", "--dbname="+staging.URL, "--exit-on-error", "--section="+section, dump)
	}
	restore("pre-data")
	restore("post-data")
	staging.exec(`insert into @schema_version values ($1)`, one[int32](production, "select version from @schema_version"))

	p := accepting()
	staging.start(staging.config(p))
	first := staging.schedule(func(n *notifyq.Notification) { n.IdempotencyKey = "before the refresh" })
	staging.await(first, notifyq.StatusSent)

	require.Eventually(t, func() bool { // it can deadlock with the worker
		_, err := staging.Pool.Exec(t.Context(), "drop schema "+staging.Schema+" cascade")
		return err == nil
	}, patience, poll)
	restore("pre-data")

	// A parallel restore can load the queue first.
	staging.restoreTables(dump, "notification_queue")
	staging.logs.await(t, "worker.poll_failed")
	staging.restoreTables(dump, "notifications", "database_origins", "schema_version", "users", "notification_outcomes")
	require.Equal(t, len(waiting), staging.count("@notification_queue where waits_for is null"))
	require.Eventually(t, func() bool { // building a key can deadlock with the worker too
		_ = exec.CommandContext(t.Context(), "pg_restore", "--dbname="+staging.URL, "--section=post-data", dump).Run()
		return staging.count("pg_indexes where schemaname = $1", staging.Schema) == production.count("pg_indexes where schemaname = $1", staging.Schema)
	}, patience, poll)

	staging.awaitRowCount(copiedJobs, len(waiting))
	second := staging.schedule(func(n *notifyq.Notification) { n.IdempotencyKey = "after the refresh" })
	staging.await(second, notifyq.StatusSent)
	requireOnce(t, p, []uuid.UUID{first, second})
	require.True(t, staging.reportsCopy(staging.client))
	require.False(t, production.reportsCopy(production.client))

	stagingUsers := staging.usersWithAnn()
	require.Equal(t, http.StatusOK, inboxStatus(t, stagingUsers, stagingUsers))
	require.Equal(t, http.StatusOK, inboxStatus(t, productionUsers, productionUsers))
	require.Equal(t, http.StatusUnauthorized, inboxStatus(t, stagingUsers, productionUsers))

	link, err := productionUsers.PreferencesURL(t.Context(), "ann")
	require.NoError(t, err)
	copiedLink, err := stagingUsers.PreferencesURL(t.Context(), "ann")
	require.NoError(t, err)
	require.Equal(t, link, copiedLink, "links in sent mail must survive a move")
}

func (b *bundle) usersWithAnn() *users.Client {
	b.t.Helper()
	people, err := users.New(b.Pool, b.client, users.Config{})
	require.NoError(b.t, err)
	require.NoError(b.t, people.Put(b.t.Context(), users.User{ID: "ann"}))
	return people
}

// inboxStatus reads ann's inbox from one client with a token from another.
func inboxStatus(t *testing.T, issuer, server *users.Client) int {
	t.Helper()
	token, err := issuer.Token(t.Context(), "ann", 0)
	require.NoError(t, err)
	return inboxStatusWith(t, token, server)
}

func inboxStatusWith(t *testing.T, token string, server *users.Client) int {
	t.Helper()
	request := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/me/inbox", nil)
	request.Header.Set("Authorization", "Bearer "+token)

	response := httptest.NewRecorder()
	server.Handler().ServeHTTP(response, request)
	return response.Code
}

func TestSystemOnlyACopyOfAUsedDatabaseHoldsJobs(t *testing.T) {
	t.Parallel()
	server := dbtest.NewServer(t)
	admin := bundleOn(t, server.New(t))
	inDatabase := func(name string) *bundle {
		return admin.at(strings.Replace(server.URL(), "/postgres?", "/"+name+"?", 1))
	}
	clone := func(from *bundle, template, name string) *bundle {
		from.Pool.Close()
		admin.exec("create database " + name + " template " + template)
		b := inDatabase(name)
		b.keys.Store(from.keys.Load())
		return b
	}
	requireSends := func(b *bundle, id uuid.UUID) {
		t.Helper()
		worker := b.start(b.config(accepting()))
		b.await(id, notifyq.StatusSent)
		require.False(t, b.reportsCopy(b.client))
		require.NoError(t, worker.stop())
	}

	admin.exec("create database unused")
	unused := inDatabase("unused")
	_, err := migrate.Up(t.Context(), unused.Pool, migrate.Options{Schema: unused.Schema})
	require.NoError(t, err)
	seeded := unused.schedule()

	used := clone(unused, "unused", "used")
	requireSends(used, seeded)
	waiting := used.schedule()
	used.exec("vacuum full")
	token, err := used.usersWithAnn().Token(t.Context(), "ann", 0)
	require.NoError(t, err)

	copied := clone(used, "used", "copied")
	worker := copied.start(copied.config(accepting()))
	copied.awaitRowCount(copiedJobs, 1)
	require.Equal(t, http.StatusUnauthorized, inboxStatusWith(t, token, copied.usersWithAnn()))
	require.NoError(t, worker.stop())

	standby := server.Standby(t)
	standby.CatchUp(t)
	standby.Promote(t)
	for _, successor := range []*dbtest.Server{standby, server.Upgrade(t)} {
		b := admin.at(strings.Replace(successor.URL(), "/postgres?", "/used?", 1))
		requireSends(b, waiting)
		require.Equal(t, http.StatusOK, inboxStatusWith(t, token, b.usersWithAnn()))
	}
}

func TestCopyIsDecidedBeforeAnyWorkerHasRun(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	require.ErrorIs(t, b.client.CancelCopy(t.Context(), operator), notifyq.ErrNotCopy)
	require.Zero(t, b.count("@database_origins"), "a template must stay unused")

	ids := b.scheduleMany(3)
	b.becomeCopy()
	require.True(t, b.reportsCopy(b.client))
	requireInvalid(t, b.client.ForTenant("acme").ReleaseCopy(t.Context(), operator), "Tenant")

	require.NoError(t, b.client.ReleaseCopy(t.Context(), operator))
	require.False(t, b.reportsCopy(b.client))
	require.Equal(t, 1, b.count("@operations where what = 'release_copy' and actor = $1", operator.Actor))

	p := accepting()
	b.start(b.config(p))
	b.awaitCount(notifyq.StatusSent, len(ids))
	requireOnce(t, p, ids)
}

func TestWorkersFinishTheDecisionAboutALargeCopy(t *testing.T) {
	t.Parallel()
	for _, want := range []notifyq.Status{notifyq.StatusSent, notifyq.StatusCancelled} {
		t.Run(string(want), func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)
			ids := b.scheduleMany(1010, ownedBy("acme"))
			later := b.schedule(func(n *notifyq.Notification) { n.Delay = time.Hour })
			b.becomeCopy()

			p := accepting()
			cfg := b.config(p)
			cfg.RecoveryInterval = time.Hour // the decision must wake the sweep
			b.start(cfg)
			b.awaitRowCount(copiedJobs, len(ids))
			require.Empty(t, p.all())
			require.True(t, b.reportsCopy(b.client.ForTenant("acme")))
			b.logs.await(t, "worker.database_copied")

			codes, cause := b.causes(ids[0], notifyqtype.CauseDatabaseCopied)
			require.NotContains(t, codes, notifyqtype.CauseNotDue)
			require.Equal(t, "notifyq copy release", cause.Command)
			b.causes(later, notifyqtype.CauseDatabaseCopied)

			own := b.schedule(func(n *notifyq.Notification) { n.Delay = time.Hour })
			if want == notifyq.StatusSent {
				require.NoError(t, b.client.ReleaseCopy(t.Context(), operator))
			} else {
				require.NoError(t, b.client.CancelCopy(t.Context(), operator))
			}
			require.False(t, b.reportsCopy(b.client))

			b.awaitRowCount("@database_origins where sweep_after is null", 1)
			require.Equal(t, notifyq.StatusPending, b.job(own).Status)
			if want == notifyq.StatusSent {
				b.awaitCount(want, len(ids))
				requireOnce(t, p, ids)
				require.Equal(t, notifyq.StatusPending, b.job(later).Status)
			} else {
				b.awaitCount(want, len(ids)+1)
				require.Equal(t, notifyq.ReasonCopied, b.job(later).Reason)
				require.Empty(t, p.all())
			}
		})
	}
}

func TestDecisionBetweenVerdictAndRecordStrandsNoCopiedJob(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := b.scheduleMany(3)
	b.crash(3)
	b.becomeCopy()
	b.recordOrigin()

	wait := func(id uuid.UUID) {
		token := one[uuid.UUID](b, "select claim_token from @notification_queue where id = $1", id)
		_, err := b.store.Record(t.Context(), b.Pool, &store.Batch{Waiting: []store.Waiting{{ID: id, Token: token, For: store.WaitsForCopy}}})
		require.NoError(t, err)
	}
	wait(ids[0])
	require.Equal(t, 1, b.count(copiedJobs))

	b.inTx(pgx.ReadCommitted, func(tx pgx.Tx) {
		_, err := b.store.DecideCopy(t.Context(), tx, store.ReleaseCopy, notifyqtype.Operation{})
		require.NoError(t, err)
		wait(ids[1])
	})
	wait(ids[2])
	require.Zero(t, b.count(pausedJobs))
}

func TestCancelledCopySendsNoRedrivenJob(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	failed := b.scheduleMany(2)
	b.end(notifyq.StatusFailed, notifyq.ReasonRefused, failed...)
	b.becomeCopy()
	require.NoError(t, b.client.CancelCopy(t.Context(), operator))

	p := accepting()
	b.start(b.config(p))
	_, err := b.client.Redrive(t.Context(), failed[0], operator)
	require.NoError(t, err)
	require.Equal(t, notifyq.ReasonCopied, b.await(failed[0], notifyq.StatusCancelled).Reason)

	require.NoError(t, b.client.ReleaseCopy(t.Context(), operator))
	_, err = b.client.Redrive(t.Context(), failed[1], operator)
	require.NoError(t, err)
	b.await(failed[1], notifyq.StatusSent)
	requireOnce(t, p, failed[1:])
}

func TestNewDigestLeavesOutCopiedItems(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	item := func(window time.Duration) func(*notifyq.Notification) {
		return func(n *notifyq.Notification) {
			n.Recipient = "ann@example.test"
			n.Digest = &notifyq.Digest{Window: window}
		}
	}
	copied := b.schedule(item(time.Hour))
	b.becomeCopy()
	b.start(b.config(accepting()))
	b.awaitCopy()

	own := b.schedule(item(time.Hour))
	_, err := b.client.SendNow(t.Context(), own, operator)
	require.NoError(t, err)
	b.awaitCount(notifyq.StatusSent, 1)
	require.Equal(t, notifyq.StatusPending, b.job(copied).Status)
}

func TestWorkerWithAllowedRecipientsHoldsAndRecordsNothing(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	cfg := b.config(accepting())
	cfg.AllowedRecipients = []string{"@example.test"}
	b.start(cfg)
	b.await(b.schedule(), notifyq.StatusSent)
	require.Zero(t, b.count("@database_origins"))

	b.becomeCopy()
	b.await(b.schedule(), notifyq.StatusSent)
	require.Equal(t, 1, b.count("@database_origins where table_oid = 1 and copied_at is null"))
	require.Eventually(t, func() bool { return !b.reportsCopy(b.client) }, patience, poll)
}

func TestCopyHoldsTenantsWebhooksButNoOutboxEvent(t *testing.T) {
	t.Parallel()
	for _, release := range []bool{true, false} {
		t.Run(map[bool]string{true: "release", false: "cancel"}[release], func(t *testing.T) {
			t.Parallel()
			h := newHookFixture(t)
			h.create("acme", "crm")

			const copied = 45 // several claims
			h.sendTest()
			h.exec(`insert into @webhook_deliveries (id, event_id, endpoint_id, created_at, next_attempt_at, topic, key, body)
				select gen_random_uuid(), gen_random_uuid(), endpoint_id, created_at, next_attempt_at, 'invoice.paid', key, body
				  from @webhook_deliveries, generate_series(1, $1::int)`, copied-2)
			h.expire(h.job("acme", "ann")) // its event is written in the copy
			h.publish(1)
			h.becomeCopy()

			publisher := &notifyqtest.Publisher{}
			h.worker(func(cfg *notifyq.WorkerConfig) {
				cfg.Publisher = publisher
				cfg.Relay.Topics = "*"
			})
			h.awaitRowCount("@webhook_deliveries where next_attempt_at = 'infinity' and failure_count = 0", copied)
			require.Zero(t, h.awaitLog(notifyq.WebhookPending, copied)[0].NextAttemptAt)
			h.awaitRowCount("@outbox_events where published_at is not null", 2)
			h.ping()
			require.Len(t, h.received("crm"), 1)

			if release {
				require.NoError(t, h.client.ReleaseCopy(t.Context(), operator))
				h.awaitLog(notifyq.WebhookPublished, copied+1)
				require.Len(t, h.received("crm"), copied+1)
			} else {
				require.NoError(t, h.client.CancelCopy(t.Context(), operator))
				h.awaitLog(notifyq.WebhookParked, copied)
				h.ping()
				require.Len(t, h.received("crm"), 2)
			}
		})
	}
}

// restore.md tells staging to cancel the copy, and also to have a list of allowed recipients.
func TestCancelledCopyAppliesNoNoticeUnderAListedWorker(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ctx := t.Context()

	people := b.signUpAnn(`"sendAt": "` + time.Now().Add(time.Hour).UTC().Format(time.RFC3339) + `",`)
	b.becomeCopy()
	require.NoError(t, b.client.CancelCopy(ctx, operator))

	p := accepting()
	runDue := func(allowed ...string) {
		cfg := b.config(p)
		cfg.AllowedRecipients = allowed
		people.Attach(&cfg)
		require.NoError(t, notifyqtest.RunDue(ctx, b.Pool, cfg))
	}

	runDue("@shop.example")
	b.exec("update @notification_queue set next_attempt_at = now()") // an hour passes
	runDue()
	require.Empty(t, p.all(), "the customer got a notice that came with the cancelled copy")
}

// Another worker has found the copy. A digest of its items would count as the copy's own job.
func TestListedWorkerBuildsNoDigestOfHeldItems(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	item := b.schedule(func(n *notifyq.Notification) { n.Digest = &notifyq.Digest{Window: time.Hour} })
	_, err := b.client.SendNow(t.Context(), item, operator)
	require.NoError(t, err)
	b.becomeCopy()
	b.recordOrigin()

	listed := b.config(accepting())
	listed.AllowedRecipients = []string{"@shop.example"}
	b.start(listed)
	b.awaitRowCount(copiedJobs, 1)
	require.Equal(t, 1, b.count("@notifications"))
}

// After a move without a release, a sign-up waits with its notice. The application's next notice to that user must not be lost.
func TestHeldSignUpLosesNoLaterNotice(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	people := b.signUpAnn("")
	b.becomeCopy()

	p := accepting()
	runDue := func() {
		cfg := b.config(p)
		people.Attach(&cfg)
		require.NoError(t, notifyqtest.RunDue(t.Context(), b.Pool, cfg))
	}
	runDue()

	_, err := people.Notify(t.Context(), users.Notice{Key: "later", Category: "welcome", To: []string{"ann"}})
	require.NoError(t, err)

	require.NoError(t, b.client.ReleaseCopy(t.Context(), operator))
	runDue()
	require.Len(t, p.all(), 2)
}

// signUpAnn writes a request that brings the user ann, with further JSON members.
func (b *bundle) signUpAnn(members string) *users.Client {
	t := b.t
	ctx := t.Context()

	set, err := templates.New(templates.Config{FS: fstest.MapFS{
		"welcome/email.tmpl": {Data: []byte(`{{define "subject"}}Welcome{{end}}{{define "text"}}Hello{{end}}`)},
	}})
	require.NoError(t, err)
	people, err := users.New(b.Pool, b.client, users.Config{Templates: set})
	require.NoError(t, err)
	require.NoError(t, people.SetCategory(ctx, "welcome", users.Category{Via: []users.Via{{Channel: notifyq.ChannelEmail}}}))

	request := `{"idempotencyKey": "k", "category": "welcome", "to": ["ann"], ` + members + `
		"newUsers": [{"id": "ann", "addresses": {"EMAIL": "ann@customer.example"}}]}`
	var refusal *string
	require.NoError(t, b.Pool.QueryRow(ctx, "select detail from "+b.Schema+".notify_json($1)", request).Scan(&refusal))
	require.Nil(t, refusal)

	return people
}
