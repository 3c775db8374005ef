package features

import (
	"context"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/notifyqtype"
)

func TestWorkersShareABacklogWithoutDuplicates(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	var want []string
	var backlog []notifyq.Notification
	for i := range 40 {
		text := strconv.Itoa(i)
		want = append(want, text)
		backlog = append(backlog, email(text+"@example.com", text))
	}

	// These workers stand for other processes. They rarely poll, so the database has to wake them.
	cfg := f.workerConfig()
	useOwnConnections(&cfg)
	cfg.Client = f.newClient(notifyq.ClientConfig{})
	cfg.PollInterval = time.Hour
	cfg.BatchSize = 10
	first := f.startWorker(cfg)
	second := f.startWorker(cfg)
	f.eventually(func(c *assert.CollectT) { require.True(c, first.Stats().Listening && second.Stats().Listening) })

	_, err := f.client.ScheduleMany(t.Context(), backlog)
	require.NoError(t, err)
	f.eventually(func(c *assert.CollectT) { require.EqualValues(c, len(backlog), first.Stats().Sent+second.Stats().Sent) })

	first.stop()
	second.stop()
	require.ElementsMatch(t, want, f.texts())
}

func TestUrgentJobsOvertakeOlderOnes(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	newsletter := f.schedule(withPriority(notifyq.PriorityLow, email(ann, "newsletter")))
	f.schedule(email(bob, "receipt"))
	f.schedule(withPriority(notifyq.PriorityHigh, email(cleo, "login code")))

	cfg := f.workerConfig()
	cfg.Concurrency = 1
	f.startWorker(cfg)
	f.await(newsletter, notifyq.StatusSent)
	require.Equal(t, []string{"login code", "receipt", "newsletter"}, f.texts())
}

// batchProvider passes each item to its Provider, and counts the batches.
type batchProvider struct {
	notifyq.Provider
	batches atomic.Int32
}

func (*batchProvider) MaxBatch() int { return 10 }

func (*batchProvider) CanBatch(notifyq.Delivery) bool { return true }

func (p *batchProvider) DeliverBatch(ctx context.Context, batch []notifyq.Delivery) []notifyq.DeliveryResult {
	p.batches.Add(1)
	results := make([]notifyq.DeliveryResult, len(batch))
	for i, d := range batch {
		results[i].Receipt, results[i].Err = p.Deliver(ctx, d)
	}
	return results
}

func TestRefusedItemDoesNotFailItsProviderBatch(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	f.failFor(bob, errRefused)
	toAnn := f.schedule(email(ann, "first"))
	toBob := f.schedule(email(bob, "second"))
	toCleo := f.schedule(email(cleo, "third"))

	provider := &batchProvider{Provider: f.provider}
	cfg := f.workerConfig()
	cfg.Providers[notifyq.ChannelEmail] = notifyq.ProviderConfig{Provider: provider}
	f.startWorker(cfg)

	f.await(toAnn, notifyq.StatusSent)
	f.await(toBob, notifyq.StatusFailed)
	f.await(toCleo, notifyq.StatusSent)
	require.EqualValues(t, 1, provider.batches.Load())
	require.ElementsMatch(t, []string{"first", "second", "third"}, f.texts())
}

func TestPrepareHookRewritesSkipsOrSnoozesAJob(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	cfg := f.workerConfig()
	cfg.Prepare = func(_ context.Context, d *notifyq.Delivery) error {
		switch d.Recipient {
		case bob:
			return notifyq.Skip("already paid")
		case cleo:
			return notifyq.Snooze(time.Now().Add(time.Hour))
		default:
			d.Payload = payload("you owe $12")
			return nil
		}
	}

	skipped := f.schedule(email(bob, "draft"))
	snoozed := f.schedule(email(cleo, "draft"))
	f.startWorker(cfg)
	f.send(email(ann, "draft"))

	require.Equal(t, "already paid", f.await(skipped, notifyq.StatusCancelled).Reason)
	f.awaitCause(snoozed, notifyqtype.CauseSnoozed)
	require.Equal(t, []string{"you owe $12"}, f.texts())
}

func TestResolveHookSendsToTheUsersCurrentAddress(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	cfg := f.workerConfig()
	cfg.Resolve = func(_ context.Context, targets []*notifyq.Target) error {
		for _, target := range targets {
			switch target.User {
			case "ann":
				target.Recipient = "ann@new.example"
			case "bob":
				target.Unreachable = notifyq.UnreachablePreference
			}
		}
		return nil
	}

	moved := f.schedule(forUser("ann", email(ann, "for Ann")))
	unwanted := f.schedule(forUser("bob", email(bob, "for Bob")))
	f.startWorker(cfg)

	f.await(moved, notifyq.StatusSent)
	require.Equal(t, notifyq.ReasonUnreachable, f.await(unwanted, notifyq.StatusCancelled).Reason)
	require.Equal(t, []string{"for Ann"}, f.texts())
	require.Len(t, f.provider.To("ann@new.example"), 1)
}

func TestProviderGetsANormalizedRecipientAndTheTraceContext(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	const trace = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"
	f.client = f.newClient(notifyq.ClientConfig{TraceContext: func(context.Context) string { return trace }})
	f.provider.Answer = func(notifyq.Delivery) (notifyq.Receipt, error) { return notifyq.Receipt{ProviderID: "SM123"}, nil }

	f.startWorker(f.workerConfig())
	job := f.send(sms(" +1 (555) 010-0001 ", "hello"))
	require.Equal(t, "SM123", job.ProviderID)

	delivery := f.provider.Deliveries()[0]
	require.Equal(t, annPhone, delivery.Recipient)
	require.Equal(t, trace, delivery.TraceContext)
}
