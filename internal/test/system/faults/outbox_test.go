//go:build linux

package main

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// A relay, the broker and the database are killed once each.
func TestSystemOutboxSurvivesKills(t *testing.T) {
	t.Parallel()
	r, err := runOutbox(t.Context(), config{Seed: seedOf(t), Faults: 3, For: 4 * time.Second, Settle: patience, Out: lines{t}})
	require.NoError(t, err)
	t.Logf("\n%s", r)
	require.Empty(t, r.Violations)
}

func TestOutboxLedgerFindsViolations(t *testing.T) {
	t.Parallel()
	messages := map[string]arrival{"stranger": {id: uuid.NewString()}}
	events := func(names ...string) (all []notifyq.Event) {
		for _, name := range names {
			e := notifyq.Event{ID: uuid.New(), Topic: orderTopic, Key: "k", Body: []byte(name), Ordered: name != "plain"}
			messages[name] = arrival{id: e.ID.String(), topic: e.Topic, key: e.Key, body: name}
			all = append(all, e)
		}
		return all
	}
	ledger := []*transaction{
		{events: events("a", "b", "plain"), beganAt: 1, committedAt: 3, committed: true},
		{events: events("concurrent"), beganAt: 2, committedAt: 6, committed: true},
		{events: events("c"), beganAt: 4, committedAt: 5, committed: true},
		{events: events("undone"), beganAt: 7},
	}

	for stream, want := range map[string][]string{
		"a b plain concurrent c":          nil,
		"concurrent a b c a plain":        nil,
		"a b c concurrent plain":          nil,
		"b a b plain concurrent c":        {"order"},
		"a c concurrent b plain":          {"order"},
		"a b concurrent c":                {"lost"},
		"a b plain concurrent c undone":   {"rolled back"},
		"a b plain concurrent c stranger": {"changed"},
	} {
		var arrivals []arrival
		for name := range strings.FieldsSeq(stream) {
			arrivals = append(arrivals, messages[name])
		}

		r := &report{}
		checkArrivals(ledger, arrivals, r)
		require.Equal(t, want, slices.Sorted(maps.Keys(r.Violations)), stream)
	}
}
