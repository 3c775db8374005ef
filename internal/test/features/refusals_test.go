package features

import (
	"errors"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/notifyqtype"
)

var errNoMailbox = notifyq.Suppress(errors.New("550 5.1.1 no such user"), notifyq.SuppressionBounce)

// suppressionTypes returns the type of each entry on the list.
func (f *fixture) suppressionTypes() (types []notifyq.SuppressionReason) {
	f.t.Helper()
	entries, _, err := f.client.Suppressions().List(f.t.Context(), notifyq.SuppressionFilter{}, 0, "")
	require.NoError(f.t, err)
	for _, e := range entries {
		types = append(types, e.Reason)
	}
	return types
}

func (f *fixture) redrive(client *notifyq.Client, id uuid.UUID) {
	f.t.Helper()
	_, err := client.Redrive(f.t.Context(), id, byOperator)
	require.NoError(f.t, err)
}

func TestRedriveSendsWhatARefusalHasStopped(t *testing.T) {
	t.Parallel()

	for name, redrive := range map[string]func(f *fixture, refused, stopped uuid.UUID){
		"single": func(f *fixture, refused, stopped uuid.UUID) {
			f.redrive(f.client, stopped)
			require.Empty(f.t, f.suppressionTypes())
			f.redrive(f.client, refused)
		},
		"bulk": func(f *fixture, _, _ uuid.UUID) {
			done, err := f.client.RedriveMany(f.t.Context(), notifyq.RedriveParams{Status: notifyq.StatusFailed})
			require.NoError(f.t, err)
			require.Equal(f.t, 2, done.Retried)
		},
		"background": func(f *fixture, _, _ uuid.UUID) {
			_, err := f.client.StartRedrive(f.t.Context(), notifyq.StartRedriveParams{Status: notifyq.StatusFailed})
			require.NoError(f.t, err)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t)

			repair := f.failFor(ann, errNoMailbox)
			f.startWorker(f.workerConfig())
			refused := f.await(f.schedule(email(ann, "first")), notifyq.StatusFailed)

			stopped := f.awaitEnd(f.schedule(email("ANN@example.com", "second")))
			require.Equal(t, notifyq.StatusFailed, stopped.Status)
			require.Equal(t, notifyq.ReasonSuppressed, stopped.Reason)
			require.Equal(t, "bounce", stopped.ErrorCode)
			require.Equal(t, []string{"first"}, f.texts())
			require.Contains(t, f.awaitCause(stopped.ID, notifyqtype.CauseSuppressed).Command, "redrive")

			repair()
			redrive(f, refused.ID, stopped.ID)
			f.await(refused.ID, notifyq.StatusSent)
			f.await(stopped.ID, notifyq.StatusSent)
			require.Empty(t, f.suppressionTypes())
		})
	}
}

type mayBeOptOut struct{ error }

func (mayBeOptOut) MayBeOptOut() bool { return true }

func TestRedriveKeepsEveryOtherEntry(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	refusals := map[string]error{
		"stop@example.com":     notifyq.Suppress(errors.New("STOP"), notifyq.SuppressionStop),
		"inactive@example.com": notifyq.Suppress(mayBeOptOut{errors.New("inactive")}, notifyq.SuppressionBounce),
		"operator@example.com": errNoMailbox,
		"shared@example.com":   errNoMailbox,
		"reported@example.com": errRefused,
	}
	f.provider.Answer = func(d notifyq.Delivery) (notifyq.Receipt, error) { return notifyq.Receipt{}, refusals[d.Recipient] }
	f.startWorker(f.workerConfig())

	f.await(f.schedule(inTenant("bolt", email("shared@example.com", "another tenant"))), notifyq.StatusFailed)
	var failed []uuid.UUID
	for address := range refusals {
		failed = append(failed, f.await(f.schedule(inTenant("acme", email(address, "refused"))), notifyq.StatusFailed).ID)
	}

	bounce := notifyq.Suppression{Channel: notifyq.ChannelEmail, Reason: notifyq.SuppressionBounce}
	lasting := bounce // it replaces the refusal's entry
	lasting.Tenant = "acme"
	lasting.Address = "operator@example.com"
	f.suppress(lasting)

	shared := bounce
	shared.AllTenants = true
	shared.Address = "shared@example.com"
	f.suppress(shared)

	f.report(notifyq.Report{Kind: notifyq.ReportBounced, Channel: notifyq.ChannelEmail, Address: "reported@example.com"})
	require.Len(t, f.suppressionTypes(), 7)

	for _, id := range failed {
		f.redrive(f.client.ForTenant("acme"), id)
		require.Equal(t, notifyq.ReasonSuppressed, f.await(id, notifyq.StatusCancelled).Reason)
	}
	require.Len(t, f.suppressionTypes(), 6, "only the tenant's own refusal of the shared address is removed")
	require.Len(t, f.texts(), 6)
}

func TestRefusalFailsADigestInsteadOfItsItems(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	repair := f.failFor(ann, errNoMailbox)
	f.startWorker(f.workerConfig())
	f.await(f.schedule(email(ann, "refused")), notifyq.StatusFailed)

	n := email(ann, "item")
	n.Digest = &notifyq.Digest{Key: "comments", Window: time.Hour}
	id := f.schedule(n)
	_, err := f.client.SendNow(t.Context(), id, byOperator)
	require.NoError(t, err)

	item := f.awaitEnd(id)
	require.Equal(t, notifyq.ReasonDigested, item.Reason)
	require.Equal(t, notifyq.ReasonSuppressed, f.await(item.DigestID, notifyq.StatusFailed).Reason)

	repair()
	f.redrive(f.client, item.DigestID)
	f.await(item.DigestID, notifyq.StatusSent)
}

func TestRedriveKeepsARefusalThatWasConfirmedOnTheSameDay(t *testing.T) {
	t.Parallel()

	for name, confirm := range map[string]func(f *fixture){
		"report": func(f *fixture) {
			f.report(notifyq.Report{Kind: notifyq.ReportBounced, Channel: notifyq.ChannelEmail, Address: ann, JobID: f.send(loginCode(email(ann, "sent"))).ID})
		},
		"operator": func(f *fixture) {
			f.suppress(notifyq.Suppression{
				Channel:   notifyq.ChannelEmail,
				Address:   ann,
				Reason:    notifyq.SuppressionBounce,
				ExpiresAt: time.Now().Add(24 * time.Hour),
			})
		},
		"possible complaint": func(f *fixture) { f.await(f.schedule(loginCode(email(ann, "inactive"))), notifyq.StatusFailed) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t)

			answers := map[string]error{
				string(payload("refused")):  errNoMailbox,
				string(payload("inactive")): notifyq.Suppress(mayBeOptOut{errors.New("inactive")}, notifyq.SuppressionBounce),
			}
			f.provider.Answer = func(d notifyq.Delivery) (notifyq.Receipt, error) {
				return notifyq.Receipt{}, answers[string(d.Payload)]
			}
			f.startWorker(f.workerConfig())
			refused := f.await(f.schedule(email(ann, "refused")), notifyq.StatusFailed)

			confirm(f)
			f.redrive(f.client, refused.ID)
			require.Equal(t, notifyq.StatusCancelled, f.awaitEnd(refused.ID).Status)
		})
	}
}

func TestEventOfAPossibleComplaintIsNoRefusalForAReplay(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	f.failFor(ann, notifyq.Suppress(mayBeOptOut{errors.New("inactive")}, notifyq.SuppressionBounce))
	cfg := f.workerConfig()
	cfg.Publisher = f.publisher
	cfg.Relay.Topics = "*"
	f.startWorker(cfg)
	f.schedule(email(ann, "inactive"))

	require.NotContains(t, string(f.awaitEvents(notifyq.TopicSuppressionAdded, 1)[0].Body), `"refused"`)
}

func TestRedriveRemovesTheRefusalOfAnotherSpelling(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	const quoted = `"first..last"@example.jp`
	f.failFor(quoted, errNoMailbox)
	f.startWorker(f.workerConfig())
	f.await(f.schedule(email(quoted, "refused")), notifyq.StatusFailed)
	stopped := f.await(f.schedule(email("first..last@example.jp", "stopped")), notifyq.StatusFailed)

	f.redrive(f.client, stopped.ID)
	require.Empty(t, f.suppressionTypes())
}

// A redrive cannot send a sensitive job, so nothing else removes its address's suppression.
func TestAdviceForARefusedPasswordResetWorks(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	reset := func(text string) uuid.UUID {
		n := email(ann, text)
		n.Sensitive = true
		return f.schedule(n)
	}

	repair := f.failFor(ann, errNoMailbox)
	f.startWorker(f.workerConfig())
	require.Contains(t, f.awaitCause(reset("refused"), notifyqtype.CauseFailed).Do, "remove the suppression")

	repair()
	stopped := f.awaitCause(reset("stopped"), notifyqtype.CauseSuppressed)
	require.Contains(t, stopped.Do, "remove the suppression")
	require.Empty(t, stopped.Command)

	_, err := f.client.Suppressions().Remove(t.Context(), notifyq.SuppressionFilter{Address: ann}, byOperator)
	require.NoError(t, err)
	f.await(reset("sent"), notifyq.StatusSent)
}
