package notifyq

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/manual"
)

var updateManual = flag.Bool("update", false, "regenerate the table in docs/reference/jobs.md")

func TestReferenceListsTransitions(t *testing.T) {
	t.Parallel()
	var table strings.Builder
	table.WriteString("| From | By a worker | By a caller | By a delivery report | By a [replay](../guides/restore.md) |\n")
	table.WriteString("|---|---|---|---|---|\n")
	for _, from := range store.Statuses {
		fmt.Fprintf(&table, "| `%s` |", from)
		for _, transitions := range []map[Status][]Status{automaticTransitions, operatorTransitions, reportTransitions, replayTransitions} {
			var targets []string
			for _, to := range transitions[from] {
				targets = append(targets, " `"+string(to)+"`")
			}
			table.WriteString(strings.Join(targets, ",") + " |")
		}
		table.WriteString("\n")
	}
	manual.Tables{
		Page:    "docs/reference/jobs.md",
		Command: "go test . -run TestReferenceListsTransitions -update",
		Text:    table.String(),
	}.Check(t, *updateManual)
}

func TestOnlyPendingAndProcessingAreNotTerminal(t *testing.T) {
	t.Parallel()
	for _, s := range store.Statuses {
		require.Equal(t, s != StatusPending && s != StatusProcessing, s.Terminal(), s)
		require.Equal(t, len(automaticTransitions[s]) == 0, s.Terminal(), s)
	}
	require.False(t, Status("").Terminal())
	require.False(t, Status("sent").Terminal())
}

// The guards come from the table, so a change to it would also change what the database does.
func TestGuardsOfCancelAndRedrive(t *testing.T) {
	t.Parallel()
	require.Equal(t, []int16{store.StatusPending}, sourcesOf(operatorTransitions, StatusCancelled))
	require.Equal(t, []int16{store.StatusFailed, store.StatusDeadLettered}, sourcesOf(operatorTransitions, StatusPending))
}

func TestStatesAndTheirNumbersMatch(t *testing.T) {
	t.Parallel()
	for i, s := range store.Statuses {
		n, ok := store.StatusNumber(s)
		require.True(t, ok)
		require.EqualValues(t, i, n)
		require.Equal(t, s, store.StatusOf(n))
	}
	require.Empty(t, store.StatusOf(-1))
	require.Empty(t, store.StatusOf(int16(len(store.Statuses))))
	_, ok := store.StatusNumber(Status("BOGUS"))
	require.False(t, ok)
}

// Each operation is applied to a job in each status, while triggers record every status that is written.
func TestTransitionsMatchTheDatabase(t *testing.T) {
	t.Parallel()
	for name, kind := range map[string]struct {
		listed     map[Status][]Status
		operations []jobOperation
	}{
		"initialStatuses":      {map[Status][]Status{"": initialStatuses}, schedulingOperations},
		"automaticTransitions": {automaticTransitions, slices.Concat(recordingOperations, workerOperations)},
		"operatorTransitions":  {operatorTransitions, operatorOperations},
		"reportTransitions":    {reportTransitions, reportOperations},
		"replayTransitions":    {replayTransitions, replayOperations},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := newObservedDB(t)
			seen := map[transition]bool{}
			for _, op := range kind.operations {
				for _, x := range db.observe(op) {
					seen[x] = true
					isNew := x.from == "" && slices.Contains(initialStatuses, x.to) // such as a digest
					if !isNew && !slices.Contains(kind.listed[x.from], x.to) {
						t.Errorf("%s changed %q to %q, which is not listed in statemachine.go", op.name, x.from, x.to)
					}
				}
			}
			for from, targets := range kind.listed {
				for _, to := range targets {
					if !seen[transition{from, to}] {
						t.Errorf("statemachine.go lists %q to %q, but no operation in this test did that", from, to)
					}
				}
			}
		})
	}
}

// transition is an observed change of status. from is empty for a new job.
type transition struct{ from, to Status }

// jobOperation runs a statement or SQL function that writes a status. Its job has the ID as its idempotency key,
// recipient, group and, if it is claimed, claim token.
type jobOperation struct {
	name  string
	given string // optional assignments to the job's queue row
	do    func(ctx context.Context, c *Client, id uuid.UUID) error
}

const (
	leaseExpired    = "leased_until = leased_until - interval '2 hours'"
	cancelRequested = "cancel_reason = 'cancel_requested'"
	lastAttempt     = "max_attempts = 2, reconciliation_granted = true"
)

var schedulingOperations = []jobOperation{
	{"Schedule", "", func(ctx context.Context, c *Client, _ uuid.UUID) error {
		n := anyNotification()
		n.Fallback = &Fallback{Channel: ChannelSMS, Recipient: "+15550100", Payload: n.Payload}
		return errorOf(c.Schedule(ctx, n))
	}},
	{"handoff", "", func(ctx context.Context, c *Client, id uuid.UUID) error {
		handoff := store.Handoff{Claimant: store.Claimant{Worker: "w", Token: id, Lease: time.Minute}, Channels: []string{"EMAIL"}}
		return errorOf(c.base().Store.InsertCommitted(ctx, c.base().Pool, []store.NewJob{*anyNewJob()}, []int{0}, handoff, 0))
	}},
	{"schedule()", "", func(ctx context.Context, c *Client, _ uuid.UUID) error {
		return errorOf(c.base().Pool.Exec(ctx, "select "+c.cfg.Schema+".schedule($1, 'ann@example.com', 'EMAIL', '{}')", uuid.NewString()))
	}},
}

var recordingOperations = []jobOperation{
	{"sent", "", recordBatch(func(id uuid.UUID) store.Batch { return store.Batch{Sent: []store.Sent{{ID: id, Token: id}}} })},
	{"failed", "", recordEnd(store.StatusFailed)},
	{"dead-lettered", "", recordEnd(store.StatusDeadLettered)},
	{"stopped by the gate", "", recordEnd(store.StatusCancelled)},
	{"failed after a cancellation", cancelRequested, recordEnd(store.StatusFailed)},
	{"retry", "", recordBatch(func(id uuid.UUID) store.Batch {
		return store.Batch{Retried: []store.Retried{{ID: id, Token: id, Class: "transient"}}}
	})},
	{"release", "", recordBatch(func(id uuid.UUID) store.Batch { return store.Batch{Released: []store.Released{{ID: id, Token: id}}} })},
	{"wait", "", recordBatch(func(id uuid.UUID) store.Batch {
		return store.Batch{Waiting: []store.Waiting{{ID: id, Token: id, For: store.WaitsForGroup}}}
	})},
}

var workerOperations = []jobOperation{
	{"claim", "", func(ctx context.Context, c *Client, id uuid.UUID) error {
		lane := store.Lane{Channel: "EMAIL", Limit: 10, Ranges: []store.Range{{Priority: 2, Limit: 10}}}
		_, _, err := c.base().Store.Claim(ctx, c.base().Pool, store.Claimant{Worker: "w", Token: id, Lease: time.Minute}, lane)
		return err
	}},
	{"rate limit deferral", "", func(ctx context.Context, c *Client, id uuid.UUID) error {
		decide := func(now, _ time.Time, _ []store.Reservation) ([]store.Reservation, []store.Deferral) {
			return nil, []store.Deferral{{ID: id, Token: id, Due: now.Add(time.Hour)}}
		}
		return errorOf(c.base().Store.Admit(ctx, c.base().Pool, nil, nil, []uuid.UUID{id}, &store.UsageCheck{}, decide))
	}},
	{"move", "", func(ctx context.Context, c *Client, id uuid.UUID) error {
		return errorOf(c.base().Store.MoveJobs(ctx, c.base().Pool, []store.Move{{Job: &store.Claimed{ID: id}, Token: id, Recipient: "new", RecipientKey: "new"}}))
	}},
	{"release of orphaned claims", "", func(ctx context.Context, c *Client, id uuid.UUID) error {
		return errorOf(c.base().Store.ReleaseOrphans(ctx, c.base().Pool, []uuid.UUID{id}))
	}},
	{"recovery", leaseExpired, recoverClaims},
	{"recovery of the last attempt", leaseExpired + ", " + lastAttempt, recoverClaims},
	{"recovery after a cancellation", leaseExpired + ", " + lastAttempt + ", " + cancelRequested, recoverClaims},
	{"expiry", "expires_at = now() - interval '1 second'", func(ctx context.Context, c *Client, _ uuid.UUID) error {
		_, _, err := c.base().Store.Expire(ctx, c.base().Pool, 10, false)
		return err
	}},
	{"requested cancellation", cancelRequested, func(ctx context.Context, c *Client, _ uuid.UUID) error {
		return errorOf(c.base().Store.CancelMarked(ctx, c.base().Pool, 10))
	}},
	{"unused fallback", "", func(ctx context.Context, c *Client, id uuid.UUID) error {
		return errorOf(c.base().Store.Withdraw(ctx, c.base().Pool, []uuid.UUID{id}, ReasonFallbackUnused))
	}},
	{"split digest", "", func(ctx context.Context, c *Client, id uuid.UUID) error {
		_, err := c.base().Store.EndSplitDigest(ctx, c.base().Pool, id, id)
		if errors.Is(err, store.ErrDigestEnded) {
			return nil
		}
		return err
	}},
	{"digest", "", func(ctx context.Context, c *Client, id uuid.UUID) error {
		return c.base().Store.InsertDigests(ctx, c.base().Pool, []*store.NewDigest{{Job: *anyNewJob(), Items: []uuid.UUID{id}}})
	}},
}

var anyOperator = Operation{Actor: "ann", Reason: "test"}

var operatorOperations = []jobOperation{
	{"Cancel", "", func(ctx context.Context, c *Client, id uuid.UUID) error {
		return errorOf(c.Cancel(ctx, id, anyOperator))
	}},
	{"CancelByKey", "", func(ctx context.Context, c *Client, id uuid.UUID) error {
		return errorOf(c.CancelByKey(ctx, id.String(), anyOperator))
	}},
	{"CancelMany", "", func(ctx context.Context, c *Client, id uuid.UUID) error {
		return errorOf(c.CancelMany(ctx, CancelParams{Filter: ListParams{Recipient: id.String()}, Operation: anyOperator}))
	}},
	{"Group.Cancel", "", func(ctx context.Context, c *Client, id uuid.UUID) error {
		return errorOf(c.Group(id.String()).Cancel(ctx, anyOperator))
	}},
	{"Replace", "", func(ctx context.Context, c *Client, id uuid.UUID) error {
		n := anyNotification()
		n.Group, n.Replace = id.String(), true
		return errorOf(c.Schedule(ctx, n))
	}},
	{"Erase", "", func(ctx context.Context, c *Client, id uuid.UUID) error {
		return errorOf(c.Erase(ctx, EraseParams{Recipient: id.String(), Operation: anyOperator}))
	}},
	{"Redrive", "", func(ctx context.Context, c *Client, id uuid.UUID) error {
		return errorOf(c.Redrive(ctx, id, anyOperator))
	}},
	{"RedriveMany", "", func(ctx context.Context, c *Client, id uuid.UUID) error {
		job, err := c.Get(ctx, id)
		if err == nil {
			_, err = c.RedriveMany(ctx, RedriveParams{Status: job.Status, Recipient: id.String(), Operation: anyOperator})
		}
		if errors.Is(err, ErrInvalid) { // it refuses the status
			return ErrNotRedrivable
		}
		return err
	}},
}

var replayOperations = []jobOperation{
	{"Replay of a send", "", replayOutcome("sent")},
	{"Replay of a cancellation", "", replayOutcome("cancelled")},
	{"Replay of a dead letter", "", replayOutcome(`unknown","reason":"ambiguous`)},
}

func replayOutcome(outcome string) func(context.Context, *Client, uuid.UUID) error {
	return func(ctx context.Context, c *Client, id uuid.UUID) error {
		event := `{"eventId":"ID","type":"request.finished","jobId":"ID","decidedBy":"ID","timestamp":"2026-01-02T03:04:05Z","outcome":"` + outcome + `"}`
		return errorOf(c.Replay(ctx, ReplayParams{Events: strings.NewReader(strings.ReplaceAll(event, "ID", id.String()))}))
	}
}

var reportOperations = []jobOperation{
	{"RecordReports", "", func(ctx context.Context, c *Client, id uuid.UUID) error {
		return errorOf(c.RecordReports(ctx, []Report{{Provider: "p", EventID: id.String(), Kind: ReportDelivered, JobID: id}}))
	}},
	{"report found by the gate", "", func(ctx context.Context, c *Client, id uuid.UUID) error {
		_, _, err := c.base().Store.Settle(ctx, c.base().Pool, []store.Settlement{{ID: id, Token: id}})
		return err
	}},
}

func recordBatch(batch func(id uuid.UUID) store.Batch) func(context.Context, *Client, uuid.UUID) error {
	return func(ctx context.Context, c *Client, id uuid.UUID) error {
		return errorOf(c.base().Store.Record(ctx, c.base().Pool, new(batch(id))))
	}
}

func recordEnd(status int16) func(context.Context, *Client, uuid.UUID) error {
	return recordBatch(func(id uuid.UUID) store.Batch {
		return store.Batch{Ended: []store.Ended{{ID: id, Token: id, Status: status, Reason: "test"}}}
	})
}

func recoverClaims(ctx context.Context, c *Client, _ uuid.UUID) error {
	return errorOf(c.base().Store.Recover(ctx, c.base().Pool, 10, false))
}

func anyNotification() Notification {
	return Notification{IdempotencyKey: uuid.NewString(), Recipient: "ann@example.com", Channel: ChannelEmail, Payload: []byte(`{}`)}
}

func anyNewJob() *store.NewJob {
	return &store.NewJob{
		Key: uuid.NewString(), Recipient: "r", RecipientKey: "r", Channel: "EMAIL", Fingerprint: []byte{0}, Payload: []byte(`{}`),
		Priority: 2, MaxAttempts: 4,
	}
}

func errorOf[T any](_ T, err error) error { return err }

// observedDB is a schema whose triggers append each written status to the table history.
type observedDB struct {
	*dbtest.DB
	t      *testing.T
	client *Client
}

func newObservedDB(t *testing.T) observedDB {
	db := observedDB{DB: dbtest.New(t), t: t}
	var err error
	db.client, err = NewClient(db.Pool, dbtest.WithMargins(ClientConfig{Schema: db.Schema, Logger: slog.New(slog.DiscardHandler)}))
	require.NoError(t, err)
	db.exec(`
		create table @history (n serial, id uuid, status smallint);
		create function @observe() returns trigger language plpgsql as $$
		begin
			insert into @history (id, status) values (new.id, new.status);
			return null;
		end $$;
		create trigger observe after insert or update on @notification_queue for each row execute function @observe();
		create trigger observe after insert or update on @notification_outcomes for each row execute function @observe()`)
	return db
}

func (db observedDB) sql(text string) string { return strings.ReplaceAll(text, "@", db.Schema+".") }

func (db observedDB) exec(text string) {
	db.t.Helper()
	_, err := db.Pool.Exec(db.t.Context(), db.sql(text))
	require.NoError(db.t, err)
}

// insertJobSQL stores the job %[1]s in status %[2]d, after one attempt with an unknown outcome.
const insertJobSQL = `
	insert into @notifications (id, idempotency_key, request_fingerprint, recipient, recipient_key, group_name, channel, payload,
	                            priority, scheduled_at, max_attempts)
	values ('%[1]s', '%[1]s', '', '%[1]s', '%[1]s', '%[1]s', 'EMAIL', '{}', 2, now(), 4);
	insert into @notification_attempts (id, redrive_count, number, started_at, ended_at, class, worker)
	values ('%[1]s', 0, 1, now(), now(), 'timeout', 'w');
	insert into @notification_queue (id, tenant, channel, priority, next_attempt_at, updated_at, first_attempt_at, max_attempts,
	                                 status, attempt_count, claim_token, locked_by, locked_at, leased_until)
	select '%[1]s', '', 'EMAIL', 2, now(), now(), now(), 4, %[2]d, 1 + %[2]d, claim.*
	  from (select) job left join (select '%[1]s'::uuid, 'w', now(), now() + interval '1 hour') claim on %[2]d = 1
	 where %[2]d <= 1;
	insert into @notification_outcomes (id, tenant, status, finished_at, first_attempt_at, attempt_count, max_attempts, reason)
	select '%[1]s', '', %[2]d, now(), now(), 1, 4, 'test' where %[2]d > 1`

// observe applies op to a job in each status, and returns the transitions that it made.
func (db observedDB) observe(op jobOperation) []transition {
	var ids []uuid.UUID
	for status := range store.Statuses {
		ids = append(ids, uuid.Must(uuid.NewV7()))
		db.exec(fmt.Sprintf(insertJobSQL, ids[status], status))
	}
	if op.given != "" {
		db.exec("update @notification_queue set " + op.given)
	}
	for _, id := range ids {
		if err := op.do(db.t.Context(), db.client, id); !errors.Is(err, ErrNotCancellable) && !errors.Is(err, ErrNotRedrivable) {
			require.NoError(db.t, err, op.name)
		}
	}
	rows, err := db.Pool.Query(db.t.Context(), db.sql(`
		select distinct before, status
		  from (select id, status, coalesce(lag(status) over (partition by id order by n), -1) as before from @history) h
		 where before <> status and (before >= 0 or id <> all($1))`), ids)
	require.NoError(db.t, err)
	observed, err := pgx.CollectRows(rows, func(row pgx.CollectableRow) (transition, error) {
		var from, to int16
		err := row.Scan(&from, &to)
		return transition{store.StatusOf(from), store.StatusOf(to)}, err
	})
	require.NoError(db.t, err)
	require.NotEmpty(db.t, observed, "%s changed no status", op.name)
	db.exec(`delete from @history; delete from @notifications; delete from @notification_queue; delete from @notification_outcomes;
		delete from @notification_attempts; delete from @claim_marks`)
	return observed
}
