package integration

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store"
)

// randomBase64 returns size incompressible characters.
func randomBase64(seed byte, size int) string {
	raw := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(raw)
	return base64.StdEncoding.EncodeToString(raw)[:size]
}

func mailWith(key, payload string) notifyq.Notification {
	n := email(key)
	n.Recipient, n.Payload = key+"@example.test", []byte(payload)
	return n
}

func largeMail(key string, size int) notifyq.Notification {
	return mailWith(key, `{ "subject":"ü\u00fc\"\\", "to":"`+key+`",`+"\n"+`"n":1.10, "file":"`+randomBase64(0, size)+`é\"\\" }`)
}

// contentWriters returns each implementation that stores packed jobs.
func (b *bundle) contentWriters() map[string]func(notifyq.Notification) (uuid.UUID, error) {
	ctx := b.t.Context()
	cfg := b.Pool.Config()
	cfg.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeSimpleProtocol
	simple, err := pgxpool.NewWithConfig(ctx, cfg)
	require.NoError(b.t, err)
	b.t.Cleanup(simple.Close)
	idOf := func(s notifyq.Scheduled, err error) (uuid.UUID, error) { return s.ID, err }
	return map[string]func(notifyq.Notification) (uuid.UUID, error){
		"go": func(n notifyq.Notification) (uuid.UUID, error) { return idOf(b.client.Schedule(ctx, n)) },
		"simple": func(n notifyq.Notification) (uuid.UUID, error) {
			return idOf(b.newClient(simple, notifyq.ClientConfig{}).Schedule(ctx, n))
		},
		"sqltx": func(n notifyq.Notification) (uuid.UUID, error) {
			db := stdlib.OpenDBFromPool(b.Pool)
			defer db.Close()
			tx, err := db.BeginTx(ctx, nil)
			require.NoError(b.t, err)
			s, err := b.client.ScheduleSQLTx(ctx, tx, n)
			return s.ID, errors.Join(err, tx.Commit())
		},
		"sql": func(n notifyq.Notification) (uuid.UUID, error) {
			result := one[string](b, `select coalesce(id::text, detail) from @try_schedule($1, $2, $3, $4, tenant => $5, max_attempts => $6)`,
				n.IdempotencyKey, n.Recipient, string(n.Channel), string(n.Payload), n.Tenant, fewAttempts)
			if id, err := uuid.Parse(result); err == nil {
				return id, nil
			}
			return uuid.Nil, errors.New(result)
		},
	}
}

func (b *bundle) storeContent(text string) string {
	b.t.Helper()
	id, err := b.client.StoreContent(b.t.Context(), text)
	require.NoError(b.t, err)
	return id
}

func (b *bundle) pruneContents() int {
	b.t.Helper()
	done, err := b.store.PruneContents(b.t.Context(), b.Pool, uuid.Nil, 0, 100)
	require.NoError(b.t, err)
	return done.Deleted
}

func TestContentIsStoredOnceAndDeliveredByteForByte(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	c := accepting()
	b.run(c)
	id := b.storeContent("<p>\"é\"\n")
	for name, schedule := range b.contentWriters() {
		large, dense := largeMail(name, 100_000), mailWith(name+"-dense", `[`+strings.Repeat(`"`+strings.Repeat("é", 300)+`",`, 120)+`1]`)
		for want, n := range map[string]notifyq.Notification{
			string(large.Payload): large,
			string(dense.Payload): dense,
			`["<p>\"é\"\n", "Hi \"]}<p>\"é\"\n!"]`: mailWith(name+"-ref",
				`[{"$contentRef":"`+id+`"}, { "$contentRef" : [ {"text":"Hi \"]}"}, "`+id+`", {"text": "!"} ] }]`),
			`"only text"`:       mailWith(name+"-text", `{"$contentRef":[{"text":"only text"}]}`),
			`[1,"$contentRef"]`: mailWith(name+"-plain", `[1,"$contentRef"]`),
		} {
			job, err := schedule(n)
			require.NoError(t, err, n.IdempotencyKey)
			d := c.next(t)
			require.True(t, want == string(d.Payload), "%s: %.200s", n.IdempotencyKey, d.Payload)
			require.False(t, d.Legacy)
			require.True(t, b.scheduled(n).Replayed)
			revealed, err := b.client.Reveal(t.Context(), job, notifyq.Operation{Reason: "test"})
			require.NoError(t, err)
			require.True(t, want == string(revealed.Payload), "revealed %.200s", revealed.Payload)
		}
	}
	require.Equal(t, 3, b.count("@contents"))
	require.Zero(t, b.count("@notification_jobs where length(payload::text) > 400 or on_ambiguous <> 'retry'"))
}

func TestContentLimitsAndBadReferencesAreRejected(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	id := `"` + b.storeContent(strings.Repeat("x", 40_000)) + `"`
	foreign, err := b.client.ForTenant("other").StoreContent(t.Context(), "secret")
	require.NoError(t, err)
	for name, schedule := range b.contentWriters() {
		for payload, rule := range map[string]string{
			`"` + strings.Repeat("x", 65_535) + `"`:                     "at most 65536 bytes",
			`{"$contentRef":[` + id + `,` + id + `]}`:                   "at most 65536 bytes, including",
			`{"$contentRef":[` + strings.Repeat(id+",", 50) + id + `]}`: "at most 50",
			`{"$contentRef":"` + foreign + `"}`:                         "only stored content",
			`{"$contentRef":` + id + `,"a":1}`:                          "only member",
			`{"a":1,"$contentRef":` + id + `}`:                          "only member",
			`{"$contentRef":null}`:                                      "only member",
			`{"$contentRef":[]}`:                                        "only member",
			`{"$contentRef":{"text":"a"}}`:                              "only member",
			`{"$contentRef":["Hi",` + id + `]}`:                         "only member",
		} {
			n := mailWith("key", payload)
			n.Channel = "CHAT"
			_, err := schedule(n)
			require.ErrorContains(t, err, rule, "%s: %.100s", name, payload)
		}
	}
	require.Zero(t, b.count("@notifications"))

	b.client = b.newClient(b.Pool, notifyq.ClientConfig{PayloadLimits: map[notifyq.Channel]int{"CHAT": 70_000}})
	b.exec(`insert into @channel_states (channel, max_payload_bytes) values ('CHAT', 70000)`)
	for _, name := range []string{"go", "sql"} {
		schedule := b.contentWriters()[name]
		n := mailWith(name, `"`+strings.Repeat("x", 69_998)+`" `)
		n.Channel = "CHAT"
		_, err := schedule(n)
		require.ErrorContains(t, err, "at most 70000 bytes")
		n.Payload = n.Payload[:70_000]
		_, err = schedule(n)
		require.NoError(t, err)
	}
	_, err = notifyq.NewClient(b.Pool, notifyq.ClientConfig{PayloadLimits: map[notifyq.Channel]int{"CHAT": 40<<20 + 1}})
	requireInvalid(t, err, "PayloadLimits[CHAT]")
}

func TestContentIsExpandedForValidators(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	isBase64 := func(payload json.RawMessage) error { return json.Unmarshal(payload, new([]byte)) }
	client := b.newClient(b.Pool, notifyq.ClientConfig{Payloads: map[notifyq.Channel]func(json.RawMessage) error{"EMAIL": isBase64}})
	results, err := client.ScheduleMany(t.Context(), []notifyq.Notification{
		mailWith("bad", `{"$contentRef":"`+b.storeContent("!")+`"}`),
		mailWith("good", `{"$contentRef":"`+b.storeContent("QUJD")+`"}`),
		mailWith("plain", `"QUJD"`),
	})
	require.NoError(t, err)
	require.ErrorIs(t, results[0].Err, notifyq.ErrInvalid)
	require.NoError(t, errors.Join(results[1].Err, results[2].Err))
}

func TestContentIsErasedWithItsLastJob(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	other := largeMail("cy", 70_000)
	other.Tenant = "other"
	mails := []notifyq.Notification{
		largeMail("ann", 70_000), largeMail("bob", 70_000), other, mailWith("di", `{"$contentRef":"`+b.storeContent("private")+`"}`),
	}
	ids := b.scheduleAll(mails)
	for i, n := range mails {
		_, err := b.client.EraseRecipient(t.Context(), n.Recipient)
		require.NoError(t, err)
		for name, schedule := range b.contentWriters() {
			replayed, err := schedule(n)
			require.NoError(t, err, name)
			require.Equal(t, ids[i], replayed)
		}
		require.Equal(t, 3-i, b.count("@contents"))
		revealed, err := b.client.Reveal(t.Context(), ids[i], notifyq.Operation{Reason: "test"})
		require.NoError(t, err)
		require.Equal(t, "null", string(revealed.Payload))
	}
}

func TestContentSurvivesPruningWhileItIsScheduled(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	id := b.storeContent("used")
	b.storeContent("unused")
	require.Zero(t, b.pruneContents())
	b.exec(`update @contents set keep_until = now() - interval '1 second'`)
	b.inTx(pgx.ReadCommitted, func(tx pgx.Tx) {
		_, err := b.client.ScheduleManyTx(t.Context(), tx, []notifyq.Notification{mailWith("a", `{"$contentRef":"`+id+`"}`), largeMail("b", 70_000)})
		require.NoError(t, err)
		require.Equal(t, 1, b.pruneContents())
		b.scheduled(largeMail("c", 70_000)) // does not wait for the uncommitted copy
	})
	require.Zero(t, b.pruneContents())
	b.run(accepting())
	b.awaitCount(notifyq.StatusSent, 3)
}

func TestContentIsArchivedInBoundedBatchesAndThenDeleted(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	file := strings.Repeat("x", 4<<20)
	payload := `{"$contentRef":"` + b.storeContent(file) + `"}`
	for i, id := range b.scheduleAll([]notifyq.Notification{mailWith("a", payload), mailWith("b", payload), mailWith("c", payload)}) {
		b.end(notifyq.StatusSent, "", id)
		b.age(id, time.Duration(40+i)*day, 31*day)
	}
	var batches []int
	for done := (store.Pruned{Read: 10}); done.Read == 10; {
		var err error
		done, err = b.store.ArchiveJobs(t.Context(), b.Pool, done.Last, retention, 10, func(_ pgx.Tx, jobs []store.Archived) error {
			for _, j := range jobs {
				require.True(t, string(j.Payload) == `"`+file+`"`)
			}
			batches = append(batches, len(jobs))
			return nil
		})
		require.NoError(t, err)
	}
	require.Equal(t, []int{2, 1}, batches)
	b.exec(`update @contents set keep_until = null`)
	b.run(accepting())
	require.Equal(t, "contents", b.logs.await(t, "housekeeping.pruned").attrs["table"])
	require.Zero(t, b.count("@contents"))
}

func TestContentBudgetDoesNotDelayLoginCodes(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.scheduleAll([]notifyq.Notification{largeMail("a", 1<<20), largeMail("b", 1<<20), largeMail("c", 1<<20)})
	proceed := make(chan struct{})
	c := newCourier(func(_ context.Context, d notifyq.Delivery) error {
		if d.Priority != notifyq.PriorityHigh {
			<-proceed
		}
		return nil
	})
	cfg := b.config(c)
	cfg.PayloadMemoryBytes = 1 << 20
	b.start(cfg)
	c.next(t)
	for _, code := range []notifyq.Notification{email("code"), largeMail("code-with-logo", 70_000)} {
		code.Priority = notifyq.PriorityHigh
		b.await(b.scheduled(code).ID, notifyq.StatusSent)
	}
	calls := len(c.all())
	close(proceed)
	require.Equal(t, 3, calls, "only one large mail fits")
	b.awaitCount(notifyq.StatusSent, 5)
}

func TestContentLoadThatBlocksAndFailsUsesNoAttempt(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	n := largeMail("a", 70_000)
	n.MaxAttempts = 1
	n.OnAmbiguous = notifyq.AmbiguousPark
	n.Delay = time.Hour
	id, c := b.scheduled(n).ID, accepting()
	b.exec(`insert into @contents (tenant, hash, data) values ('', 'unused', 'x')`)
	cfg := b.config(c)
	cfg.Lease = renewableLease
	b.start(cfg)
	b.logs.await(t, "housekeeping.pruned") // so that only the load waits for the lock
	b.inTx(pgx.ReadCommitted, func(tx pgx.Tx) {
		_, err := tx.Exec(t.Context(), b.sql(`lock table @contents; update @contents set tenant = 'hidden'`))
		require.NoError(t, err)
		b.exec(`update @notification_queue set next_attempt_at = now()`)
		b.awaitLock()
		b.await(b.schedule(), notifyq.StatusSent)
		b.awaitJob(id, func(notifyq.Job) bool {
			return b.count(`@notification_queue where leased_until > locked_at + $1::interval and started_at is null`, cfg.Lease) == 1
		})
	})
	b.logs.awaitJob(t, "job.load_failed", id)
	job := b.await(id, notifyq.StatusPending)
	require.Zero(t, job.AttemptCount)
	require.Contains(t, job.LastError, "content is missing")
	require.Zero(t, b.count("@holds"))
	require.Zero(t, c.times()[id])

	b.exec(`update @contents set tenant = ''; update @notification_queue set next_attempt_at = now()`)
	b.await(id, notifyq.StatusSent)
	require.True(t, bytes.Equal(n.Payload, c.all()[1].Payload))
}

func TestContentJobStaysAtMostOnceAfterACrash(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	n := largeMail("a", 70_000)
	parked(&n)
	id := b.scheduled(n).ID
	b.crash(1)
	b.exec(`update @notification_queue set started_at = now()`)
	b.expireLeases(id)
	b.run(accepting())
	b.await(id, notifyq.StatusDeadLettered)
}

func TestJobOfAnEarlierReleaseIsMarkedLegacy(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.schedule()
	b.exec(`update @notifications set legacy = default`)
	c := accepting()
	b.run(c)
	require.True(t, c.next(t).Legacy)
}

// The limit is 1,500 bytes per recipient, plus an allowance in the short run for the body and the first index pages.
func TestContentOfANewsletterIsStoredOnce(t *testing.T) {
	t.Parallel()
	recipients, allowance := 200, 500_000
	if os.Getenv("NOTIFYQ_TEST_CONTENT") == "full" {
		recipients, allowance = 100_000, 0
	}
	b := newBundle(t)
	const size = `select sum(pg_total_relation_size(oid))::int8 from pg_class where relnamespace = $1::text::regnamespace and relkind = 'r'`
	before := one[int](b, size, b.Schema)
	header := randomBase64(1, 10_000)
	body := randomBase64(2, 90_000)
	var batch []notifyq.Notification
	for i := range recipients {
		name := fmt.Sprint("reader-", i)
		payload := fmt.Sprintf(`{"subject":"News for %s","html":"%s Dear %s, %s /unsubscribe/%s"}`, name, header, name, body, uuid.New())
		if batch = append(batch, mailWith(name, payload)); len(batch) == 200 {
			b.scheduleAll(batch)
			batch = nil
		}
	}
	added := one[int](b, size, b.Schema) - before
	t.Logf("%d recipients added %.1f MB", recipients, float64(added)/1e6)
	require.Less(t, added, 1500*recipients+allowance)
}
