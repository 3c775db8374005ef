package integration

import (
	"context"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// The batch size adapts to the role's statement_timeout.
func TestSystemRedriveFitsIntoAShortStatementTimeout(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := b.dead("slow", 100, nil)
	b.exec(`create function @slow() returns trigger language plpgsql as $$begin perform pg_sleep(0.005); return new; end$$`)
	b.exec(`create trigger slow before insert on @notification_queue for each row execute function @slow()`)
	short := b.through(b.newPool(with("statement_timeout", "300ms")))
	short.redriver()
	r := b.startRedrive(notifyq.StartRedriveParams{})
	require.Equal(t, len(ids), b.awaitRedrive(r.ID, isDone).Done)
}

func TestSystemJobThatFailsAgainIsNotRedrivenTwice(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := b.scheduleAll(emails("k", 1100))
	b.end(notifyq.StatusFailed, notifyq.ReasonRefused, ids...)
	held, err := b.Pool.Begin(t.Context()) // makes it restart from the beginning
	require.NoError(t, err)
	defer func() { _ = held.Rollback(context.WithoutCancel(t.Context())) }()
	_, err = held.Exec(t.Context(), b.sql(`select from @notification_outcomes where id = $1 for update`), ids[700])
	require.NoError(t, err)
	b.run(failing(notifyq.Permanent(errNo)))
	r := b.startRedrive(notifyq.StartRedriveParams{Status: notifyq.StatusFailed})
	require.Equal(t, 1099, b.awaitRedrive(r.ID, func(r notifyq.Redrive) bool { return r.Done >= 1099 }).Done)
	b.awaitCount(notifyq.StatusFailed, 1100)
	require.NoError(t, held.Rollback(t.Context()))
	require.Equal(t, 1100, b.awaitRedrive(r.ID, isDone).Done, "locked jobs are not missed")
	b.awaitCount(notifyq.StatusFailed, 1100)
	require.Equal(t, 1100, b.count("@notification_outcomes where redrive_count = 1"))
}

func TestSystemRedriveStopsAtAJobThatCannotBeRequeued(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := b.dead("k", 9, nil)
	b.sabotage("notification_queue", "insert", fmt.Sprintf("new.id = '%s'", ids[4]), "23514")
	b.redriver()
	r := b.startRedrive(notifyq.StartRedriveParams{})
	r = b.awaitRedrive(r.ID, func(r notifyq.Redrive) bool { return r.State == notifyq.RedriveFailed })
	require.Equal(t, 4, r.Done)
	require.Contains(t, r.Failure, ids[4].String())
	require.NotContains(t, r.Failure, "canary")
	_, err := b.client.ResumeRedrive(t.Context(), r.ID, operator)
	require.NoError(t, err)
	require.Equal(t, 8, b.awaitRedrive(r.ID, isDone).Done)
}
