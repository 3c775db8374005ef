package integration

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

const northTopic = "notifyq.forward.north.normal"

func (b *bundle) refuseRequests(ids ...uuid.UUID) {
	b.exec(`update @outbox_events set failure_count = 1, parked_at = now(), parked_reason = 'refused' where id = any($1)`, ids)
}

// delayRequests leaves requests as a full backlog does.
func (b *bundle) delayRequests(ids ...uuid.UUID) {
	b.exec(`update @outbox_events set failure_count = 1, next_attempt_at = now() + interval '1 hour' where id = any($1)`, ids)
}

func TestListsIdentifyForwardedRequests(t *testing.T) {
	t.Parallel()
	b := newBundle(t)

	// Escaping makes each of these bytes six.
	longest := tenantJob(strings.Repeat("<", notifyq.MaxTenantBytes), strings.Repeat("<", notifyq.MaxIdempotencyKeyBytes))
	longest.Channel = "CHAT"
	longest.Recipient = strings.Repeat("&", notifyq.MaxRecipientBytes)
	longest.Payload = json.RawMessage(`{"text":"` + strings.Repeat("x", 60_000) + `"}`)

	events := b.requestsTo("north", longest, email("plain"), tenantJob("acme", "broken"), tenantJob("acme", "invalid"))
	events[1].Key = "own"
	events[2].Body = []byte("\xff\x00{")
	events[3].Body = bytes.Replace(events[3].Body, []byte(`"invalid"`), []byte(`"\u0000"`), 1)
	events = append(events, notifyq.Event{Topic: northTopic, Tenant: "acme", Body: events[1].Body}) // an application's event
	ids := b.publishAll(events)
	b.refuseRequests(ids...)

	type identity struct{ tenant, idempotencyKey, key string }
	want := map[uuid.UUID]identity{
		ids[0]: {tenant: longest.Tenant, idempotencyKey: longest.IdempotencyKey},
		ids[1]: {idempotencyKey: "plain", key: "own"},
		ids[2]: {tenant: "acme"},
		ids[3]: {tenant: "acme"},
		ids[4]: {},
	}
	list := func(c *notifyq.Client, topic string) map[uuid.UUID]identity {
		page, err := c.ListParked(t.Context(), notifyq.ParkedParams{Topic: topic})
		require.NoError(t, err)

		found := map[uuid.UUID]identity{}
		for _, e := range page.Events {
			found[e.ID] = identity{e.Tenant, e.IdempotencyKey, e.Key}
		}
		return found
	}
	require.Equal(t, want, list(b.client, ""))
	require.Equal(t, want, list(b.client, northTopic))

	requests, err := b.store.ForwardedRequests(t.Context(), b.Pool, ids[:1])
	require.NoError(t, err)
	require.Equal(t, longest.Recipient, requests[ids[0]].Recipient, "the console masks it in the key")

	reader := b.newRole(nil)
	b.exec(fmt.Sprintf(`revoke all on @outbox_events from %[1]s;
		grant select (id, job_id, status, topic, key, endpoint, parked_reason, last_error, failure_count, created_at, parked_at, tenant, channel)
		   on @outbox_events to %[1]s`, reader.name))
	restricted := b.newClient(b.poolOf(reader), notifyq.ClientConfig{})
	require.Equal(t, identity{tenant: longest.Tenant}, list(restricted, "")[ids[0]])

	b.exec(`revoke select (tenant) on @outbox_events from ` + reader.name)
	require.Len(t, list(restricted, ""), len(ids))
}

func TestDiscardOfRefusalsKeepsTheRequestsBehindABacklog(t *testing.T) {
	t.Parallel()
	source := newBundle(t)
	north := newBundle(t)
	ctx := t.Context()
	north.limitTenant("full", notifyq.TenantLimits{Backlog: 1})

	for i := range 31 {
		source.publishAll(source.requestsTo("north", tenantJob("full", fmt.Sprint("valid-", i))))
	}
	refused := tenantJob("acme", "refused")
	refused.Channel = "EMIAL"
	source.publishAll(source.requestsTo("north", refused, refused))

	source.relayTo("north", north)
	source.awaitRowCount("@outbox_events where parked_at is not null", 2)
	source.awaitRowCount("@outbox_events", 32)
	source.awaitRowCount("@outbox_events where failure_count > 0", 32)

	confirmed := source.countForDiscard(northTopic, 2)
	result, err := source.client.DiscardEvents(ctx, confirmed)
	require.NoError(t, err)
	require.Equal(t, notifyq.DiscardedEvents{
		Counted:      2,
		Confirmation: confirmed.Confirmation,
		Discarded:    2,
		ParkedOnly:   true,
		Waiting:      30,
	}, result)

	_, err = source.client.DiscardEvents(ctx, confirmed)
	require.ErrorIs(t, err, notifyq.ErrNotDiscardable)

	north.limitTenant("full", notifyq.TenantLimits{})
	north.awaitRowCount("@notifications", 31)
}

func TestRequestThatIsRedrivenAfterTheCountIsKept(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ctx := t.Context()
	ids := b.publishAll(b.requestsTo("north", email("a")))
	b.refuseRequests(ids...)
	confirmed := b.countForDiscard(northTopic, 1)

	require.NoError(t, b.client.RedriveEvent(ctx, ids[0], operator))
	b.delayRequests(ids...)

	result, err := b.client.DiscardEvents(ctx, confirmed)
	require.ErrorIs(t, err, notifyq.ErrNotDiscardable)
	require.Equal(t, 1, result.Waiting)
}

func TestRequestThatIsParkedAfterTheCountNarrowsTheDiscard(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ctx := t.Context()
	ids := b.publishAll(b.requestsTo("north", emails("order", 3)...))
	b.delayRequests(ids...)
	confirmed := b.countForDiscard(northTopic, 3)

	b.refuseRequests(ids[0])
	result, err := b.client.DiscardEvents(ctx, confirmed)
	require.NoError(t, err)
	require.Equal(t, 1, result.Discarded)
	require.Equal(t, 2, result.Waiting)

	_, err = b.client.DiscardEvents(ctx, confirmed)
	require.ErrorIs(t, err, notifyq.ErrNotDiscardable)

	// A new count includes the rest, for a database that is gone.
	result, err = b.client.DiscardEvents(ctx, b.countForDiscard(northTopic, 2))
	require.NoError(t, err)
	require.Equal(t, 2, result.Discarded)
}

func TestOnlyItsOwnParkedRequestsNarrowATopicsDiscard(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.refuseRequests(b.publishAll(b.requestsTo("south", email("refused")))...)
	b.publishAll(b.requestsTo("south", email("untaken")))
	b.relay(acknowledging(), taking("other"))
	b.awaitRegistered(1)
	b.exec(`update @outbox_events set next_attempt_at = now() - interval '1 minute'; update @processes set started_at = now() - interval '1 minute'`)

	count, err := b.client.DiscardEvents(t.Context(), notifyq.DiscardEventsParams{Topic: "notifyq.forward.south.normal", DryRun: true})
	require.NoError(t, err)
	require.Equal(t, 1, count.Counted)
	require.Equal(t, 1, count.Waiting)

	b.delayRequests(b.publishAll(b.requestsTo("north", email("waiting")))...)
	b.refuseRequests(b.publishAll([]notifyq.Event{{Topic: northTopic, Body: []byte("an application's event")}})...)
	b.countForDiscard(northTopic, 2)
}
