package features

import (
	"errors"
	"path"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/notifyqtype"
)

func (f *fixture) report(r notifyq.Report) notifyq.RecordedReports {
	f.t.Helper()
	r.Provider = "vendor"
	recorded, err := f.client.RecordReports(f.t.Context(), []notifyq.Report{r})
	require.NoError(f.t, err)
	return recorded
}

func (f *fixture) requireSuppressed(n notifyq.Notification, reason notifyq.SuppressionReason) {
	f.t.Helper()
	job := f.await(f.schedule(n), notifyq.StatusCancelled)
	require.Equal(f.t, string(reason), job.ErrorCode)
	f.awaitCause(job.ID, notifyqtype.CauseSuppressed)
}

func TestDeliveryReportPreventsADuplicate(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	f.failFor(ann, notifyq.Ambiguous(errors.New("no response")))
	id := f.schedule(email(ann, "receipt"))

	cfg := f.workerConfig()
	cfg.ReportWait = time.Hour
	f.startWorker(cfg)
	f.awaitCause(id, notifyqtype.CauseAwaitingReport)

	f.report(notifyq.Report{Kind: notifyq.ReportDelivered, JobID: id})
	job := f.await(id, notifyq.StatusSent)
	require.Equal(t, notifyq.ReasonReported, job.Reason)
	require.Equal(t, notifyq.DeliveryDelivered, job.DeliveryState)
	require.Equal(t, []string{"receipt"}, f.texts())
}

func TestBounceIsPublishedAndBlocksItsAddressUntilRemoved(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	f.client = f.newClient(notifyq.ClientConfig{ReportEvents: true})
	cfg := f.workerConfig()
	cfg.Publisher = f.publisher
	cfg.Relay.Topics = "*"
	f.startWorker(cfg)
	job := f.send(email(ann, "bounces"))

	bounce := notifyq.Report{Kind: notifyq.ReportBounced, JobID: job.ID, Code: "5.1.1"}
	require.Equal(t, 1, f.report(bounce).Stored)
	require.Equal(t, 1, f.report(bounce).Duplicates)
	require.Contains(t, string(f.awaitEvents(notifyq.TopicBounced, 1)[0].Body), job.ID.String())
	f.requireSuppressed(email("Ann <ANN@example.com>", "blocked"), notifyq.SuppressionBounce)

	counts, err := f.client.Deliverability(t.Context(), notifyq.DeliverabilityParams{})
	require.NoError(t, err)
	require.Len(t, counts.Items, 1)
	require.Equal(t, 1, counts.Items[0].HardBounced)

	_, err = f.client.Suppressions().Remove(t.Context(), notifyq.SuppressionFilter{Address: ann}, byOperator)
	require.NoError(t, err)
	f.send(email(ann, "unblocked"))
	require.Equal(t, []string{"bounces", "unblocked"}, f.texts())
}

func TestNothingIsSentBetweenStopAndStart(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	reply := notifyq.Report{
		Kind:    notifyq.ReportStopped,
		Channel: notifyq.ChannelSMS,
		Address: annPhone,
		At:      time.Now().Add(-time.Hour),
	}
	f.report(reply)
	f.startWorker(f.workerConfig())
	f.requireSuppressed(sms(annPhone, "after STOP"), notifyq.SuppressionStop)

	reply.Kind = notifyq.ReportRestarted
	reply.At = time.Now()
	f.report(reply)
	f.send(sms(annPhone, "after START"))
	require.Equal(t, []string{"after START"}, f.texts())
}

func TestUnsubscribeLinkStopsOffersButNotReceipts(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	require.NoError(t, f.client.Policies().Set(t.Context(), "offers", notifyq.Policy{Unsubscribe: true}, byOperator))
	cfg := f.workerConfig()
	cfg.UnsubscribeURL = "https://shop.example/unsubscribe"
	f.startWorker(cfg)

	f.send(inCategory("offers", email(ann, "{{unsubscribe_url}}")))
	link := f.texts()[0]
	_, err := f.client.Suppressions().Unsubscribe(t.Context(), path.Base(link))
	require.NoError(t, err)

	f.requireSuppressed(inCategory("offers", email(ann, "another offer")), notifyq.SuppressionUnsubscribe)
	f.send(email(ann, "receipt"))
	require.Equal(t, []string{link, "receipt"}, f.texts())
}
