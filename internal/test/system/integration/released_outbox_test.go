package integration

import (
	"context"
	"slices"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// schema61Rows are the additional cases that a fixture of schema version 61 or later must contain. See also storedKeys.
var schema61Rows = map[string]string{
	"a plain event with headers":   `@outbox_events where headers is not null and order_key is null`,
	"an ordered event, published":  `@outbox_events where order_key is not null and published_at is not null`,
	"an ordered event, being sent": `@outbox_events where order_key is not null and claim_token is not null`,
	"an ordered event, waiting":    `@outbox_events where next_attempt_at = 'infinity'`,
	"a discarded event's signal":   `@outbox_signals join @operations using (event_id) where what = 'discard_event'`,
	"a relay with topics":          `@processes where settings::text like '%shipment.*%'`,
	"a hold on a tenant's account": `@holds where provider = '_tenant'`,
}

// schema61Jobs are the jobs that a fixture of schema version 61 or later has besides schema58Jobs.
var schema61Jobs = map[string]jobStates{
	"account-sent":   {"SENT _tenant", "", ""},
	"account-failed": {"FAILED _tenant", "SENT _tenant", ""},
	"account-pinned": {"PENDING _tenant", "SENT _tenant", ""},
	"account-held":   {"PENDING", "SENT _tenant", ""},

	"sent-chosen-1/abe/EMAIL":        {"CANCELLED digested", "", ""},
	"sent-chosen-2/abe/EMAIL":        {"CANCELLED digested", "", ""},
	"sent-chosen-1/abe/EMAIL digest": {"SENT", "", ""},
}

// A storedKey is a key of ordered events in testdata/released/maker/outbox.go.
type storedKey struct {
	tenant   string
	key      string
	finished int // how many of its events the release published or discarded
}

var (
	keyToRedrive = storedKey{tenant: "acme", key: "to-redrive", finished: 1}
	keyToDiscard = storedKey{key: "to-discard"}
	keyRetrying  = storedKey{tenant: "acme", key: "retrying"}

	storedKeys = []storedKey{
		keyToRedrive,
		keyToDiscard,
		keyRetrying,
		{tenant: "acme", key: "continued", finished: 2},
		{tenant: "acme", key: "in-flight"},
		{tenant: "acme", key: "redriven"},
		{tenant: "acme", key: "discarded", finished: 1},
		{tenant: "globex", key: "to-redrive"},
		{key: "from-sql"},
	}
)

// filter returns the key's events, as they were written.
func (k storedKey) filter(events []notifyq.Event) (found []notifyq.Event) {
	for _, e := range events {
		if e.Tenant == k.tenant && e.Key == k.key {
			found = append(found, asWritten(e))
		}
	}
	return found
}

func (k storedKey) sentTo(publisher *post) []notifyq.Event {
	publisher.mu.Lock()
	defer publisher.mu.Unlock()
	return k.filter(publisher.calls)
}

// asWritten omits the fields that a relay adds.
func asWritten(e notifyq.Event) notifyq.Event {
	return notifyq.Event{ID: e.ID, Topic: e.Topic, Key: e.Key, Tenant: e.Tenant, Body: e.Body, Headers: e.Headers, Ordered: e.Ordered}
}

// unfinished returns the events of a key that the release did not finish, in the order of writing.
func (f *releasedFeatures) unfinished(k storedKey) []notifyq.Event {
	return k.filter(f.kept.OrderedEvents)[k.finished:]
}

// readSchema61 uses what schema version 61 added through the public API, before any worker or relay runs.
func (f *releasedFeatures) readSchema61() {
	f.t.Helper()
	f.appendOrderedEvents()
	f.requireBlocked(map[storedKey]notifyq.ParkedReason{keyToRedrive: "refused", keyToDiscard: "refused", keyRetrying: ""})

	revealed, err := f.app.Queue.Reveal(f.t.Context(), f.id(f.t, "sent-chosen-1/abe/EMAIL digest"), operator)
	require.NoError(f.t, err)
	assert.Equal(f.t, "unchanged", revealed.TemplateState)
	assert.Regexp(f.t, `sent-chosen-1.*sent-chosen-2`, string(revealed.Message))
	assert.Contains(f.t, string(revealed.Message), "Your activity")
}

// appendOrderedEvents adds an event to each stored key. It must wait behind those of the release.
func (f *releasedFeatures) appendOrderedEvents() {
	f.t.Helper()
	var events []notifyq.Event
	for _, k := range storedKeys {
		events = append(events, notifyq.Event{ID: uuid.New(), Topic: "shipment.new", Key: k.key, Tenant: k.tenant, Body: []byte(`{}`), Ordered: true})
	}

	require.NoError(f.t, pgx.BeginFunc(f.t.Context(), f.Pool, func(tx pgx.Tx) error {
		_, err := f.client.PublishManyTx(f.t.Context(), tx, events)
		return err
	}))
	f.kept.OrderedEvents = append(f.kept.OrderedEvents, events...)
}

// requireBlocked checks that exactly these keys are listed, each with its first unfinished event.
func (f *releasedFeatures) requireBlocked(want map[storedKey]notifyq.ParkedReason) {
	f.t.Helper()
	page, err := f.client.ListBlocked(f.t.Context(), notifyq.BlockedParams{})
	require.NoError(f.t, err)
	require.Len(f.t, page.Keys, len(want))

	for k, reason := range want {
		events := f.unfinished(k)
		i := slices.IndexFunc(page.Keys, func(b notifyq.BlockedKey) bool { return b.Tenant == k.tenant && b.Key == k.key })
		require.NotEqual(f.t, -1, i, "%s is not listed", k.key)

		listed := page.Keys[i]
		assert.Equal(f.t, events[0].ID, listed.EventID, k.key)
		assert.Equal(f.t, reason, listed.Reason, k.key)
		assert.Equal(f.t, len(events)-1, listed.Waiting, k.key)
	}
}

// unblockKeys checks that a running relay finishes every key except those with a parked event. It then continues those.
func (f *releasedFeatures) unblockKeys(publisher *post) {
	f.t.Helper()
	toRedrive := f.unfinished(keyToRedrive)
	toDiscard := f.unfinished(keyToDiscard)

	f.awaitOrderedEvents(len(toRedrive) + len(toDiscard))
	f.requireBlocked(map[storedKey]notifyq.ParkedReason{keyToRedrive: "refused", keyToDiscard: "refused"})
	require.Empty(f.t, keyToRedrive.sentTo(publisher))

	require.NoError(f.t, f.client.RedriveEvent(f.t.Context(), toRedrive[0].ID, operator))
	f.awaitOrderedEvents(len(toDiscard))
	require.Empty(f.t, keyToDiscard.sentTo(publisher))

	require.NoError(f.t, f.client.DiscardEvent(f.t.Context(), toDiscard[0].ID, operator))
	f.awaitOrderedEvents(0)
	f.requireBlocked(nil)
}

// awaitOrderedEvents waits until every signal is handled, and at most the given number of ordered events is unpublished.
func (f *releasedFeatures) awaitOrderedEvents(unpublished int) {
	f.t.Helper()
	query := f.sql(`select count(*) <= $1 and not exists (select from @outbox_signals)
		from @outbox_events where order_key is not null and published_at is null`)

	require.Eventually(f.t, func() (done bool) {
		err := f.Pool.QueryRow(context.WithoutCancel(f.t.Context()), query, unpublished).Scan(&done)
		return err == nil && done
	}, patience, poll)
}

// requirePublishedInOrder checks that each key's events were published once, unchanged and in the order of writing.
func (f *releasedFeatures) requirePublishedInOrder(publisher *post) {
	f.t.Helper()
	checked := 0
	for _, k := range storedKeys {
		want := f.unfinished(k)
		checked += k.finished + len(want)
		if k == keyToDiscard {
			want = want[1:]
		}
		assert.Equal(f.t, want, k.sentTo(publisher), "%+v", k)
	}

	require.Len(f.t, f.kept.OrderedEvents, checked, "storedKeys lacks a key")
}
