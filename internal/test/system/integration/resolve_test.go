package integration

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/notifyqtest"
)

const (
	oldAddress      = "u@example.test"
	newAddress      = "new@example.org"
	welcomeTemplate = `{"$notifyqTemplate":{"name":"welcome","data":{}}}`
)

func toUser(user string) func(*notifyq.Notification) {
	return func(n *notifyq.Notification) { n.User = user }
}

func withTemplate(n *notifyq.Notification) { n.Payload = []byte(welcomeTemplate) }

func eachTarget(edit func(*notifyq.Target)) func(context.Context, []*notifyq.Target) error {
	return func(_ context.Context, targets []*notifyq.Target) error {
		for _, t := range targets {
			edit(t)
		}
		return nil
	}
}

// resolving serves EMAIL and SMS. A job's provider ID is the address and the link that its provider got.
func (b *bundle) resolving(edit func(*notifyq.Target)) notifyq.WorkerConfig {
	echo := notifyq.ProviderFunc(func(_ context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
		return notifyq.Receipt{ProviderID: strings.TrimSpace(d.Recipient + " " + d.UnsubscribeURL)}, nil
	})
	cfg := b.fallbackConfig(echo)
	if edit != nil {
		cfg.Resolve = eachTarget(edit)
	}
	return cfg
}

func moveMail(t *notifyq.Target) {
	if t.Channel == notifyq.ChannelEmail {
		t.Recipient = " " + newAddress
	}
}

func (b *bundle) runDue(cfg notifyq.WorkerConfig) {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.t.Context(), patience)
	defer cancel()
	require.NoError(b.t, notifyqtest.RunDue(ctx, b.Pool, dbtest.WithMargins(cfg)))
}

func TestResolveMovesAJobBeforeSuppression(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.addSuppression(notifyq.Suppression{Channel: notifyq.ChannelEmail, Address: oldAddress, Reason: notifyq.SuppressionBounce})
	b.addSuppression(notifyq.Suppression{Channel: notifyq.ChannelEmail, Address: "dead@example.org", Reason: notifyq.SuppressionBounce})
	moved := b.schedule(toUser("ann"))
	blocked := b.schedule(toUser("bob"))
	plain := b.schedule()
	item := b.schedule(toUser("ann"), func(n *notifyq.Notification) { n.Digest = &notifyq.Digest{Window: time.Hour} })
	b.exec(`update @notification_queue set next_attempt_at = now(), subqueue = 'example.test#~u@=gone' where id = $1`, moved)
	b.reachDeadline(item)
	key := b.job(moved).IdempotencyKey
	b.runDue(b.resolving(func(target *notifyq.Target) {
		if target.ID == plain || target.ID == item || (target.ID == moved && target.IdempotencyKey != key) {
			t.Errorf("unexpected target %+v", target)
		}
		moveMail(target)
		if target.User == "bob" {
			target.Recipient = "dead@example.org"
		}
	}))
	job := b.job(moved)
	require.Equal(t, [3]string{newAddress, newAddress, "1"}, [3]string{job.Recipient, job.ProviderID, fmt.Sprint(job.AttemptCount)})
	require.Equal(t, newAddress, b.job(b.job(item).DigestID).ProviderID)
	require.Contains(t, b.idsOf(notifyq.ListParams{Recipient: newAddress}), moved)
	require.Equal(t, notifyq.ReasonSuppressed, b.job(blocked).Reason)
	require.Equal(t, notifyq.ReasonSuppressed, b.job(plain).Reason)
}

func TestEveryWayOfSchedulingMarksThePartition(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	subqueue := func(id uuid.UUID) string {
		return one[string](b, `select subqueue from @notification_queue where id = $1`, id)
	}
	primary, fallback := b.scheduleWithFallback(toUser("ann"), withTemplate)
	require.Equal(t, [2]string{"#~u#~t", "#~u"}, [2]string{subqueue(primary), subqueue(fallback)})
	require.Equal(t, "#~t", subqueue(b.scheduleMany(2, withTemplate)[1]))
	require.Equal(t, "#~u#~t", subqueue(one[uuid.UUID](b, `select id from @schedule_json($1)`,
		`{"idempotencyKey":"sql","channel":"EMAIL","recipient":"a@example.test","user":"ann","payload":`+welcomeTemplate+`}`)))
	redriven := b.schedule(toUser("ann"))
	b.end(notifyq.StatusDeadLettered, notifyq.ReasonExhausted, redriven)
	_, err := b.client.Redrive(t.Context(), redriven, operator)
	require.NoError(t, err)
	require.Equal(t, "#~u", subqueue(redriven))

	tx, err := b.Pool.Begin(t.Context())
	require.NoError(t, err)
	n := b.notification("tx")
	n.User = "ann"
	scheduled, err := b.client.ScheduleTx(t.Context(), tx, n)
	require.NoError(t, errors.Join(err, tx.Commit(t.Context())))
	require.Equal(t, "#~u", subqueue(scheduled.ID))

	b.runDue(b.resolving(nil)) // it has neither hook
	require.Zero(t, b.count(`@notification_outcomes`))
}
