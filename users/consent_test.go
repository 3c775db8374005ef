package users_test

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/unsubscribe"
	"github.com/notifyq/notifyq/users"
)

const home = "home@example.com"

func (a *app) listed(f notifyq.SuppressionFilter) (all []notifyq.Suppression) {
	a.t.Helper()
	for cursor := ""; ; {
		page, next, err := a.queue.Suppressions().List(a.t.Context(), f, 2, cursor)
		require.NoError(a.t, err)
		all, cursor = append(all, page...), next
		if next == "" {
			return all
		}
	}
}

func (a *app) mailTo(category, to, payload string) {
	a.t.Helper()
	_, err := a.queue.Schedule(a.t.Context(), notifyq.Notification{
		IdempotencyKey: fmt.Sprint("plain", a.count("notifications")), Channel: email, Recipient: to, Category: category, Payload: []byte(payload),
	})
	require.NoError(a.t, err)
}

// reached sends news to each of the users and to the address itself, which is named "address", and returns who got it.
func (a *app) reached(address string, ids ...string) (all []string) {
	a.t.Helper()
	seen := len(a.provider.Deliveries())
	a.mailTo("news", address, `{"subject":"s","text":"t"}`)
	if len(ids) > 0 {
		a.notify(news(fmt.Sprint("n", a.count("notifications")), ids...))
	}
	a.run(0)
	for _, d := range a.provider.Deliveries()[seen:] {
		all = append(all, d.User)
		if d.User == "" {
			all[len(all)-1] = "address"
		}
	}
	slices.Sort(all)
	return all
}

func (a *app) setChannel(id string, enabled bool, more ...users.Preference) []users.Preference {
	a.t.Helper()
	list, err := a.SetPreferences(a.t.Context(), id, append(more, users.Preference{Category: users.AllCategories, Channel: email, Enabled: enabled})...)
	require.NoError(a.t, err)
	return list
}

func (a *app) eraseUser(id string) {
	a.t.Helper()
	_, err := a.Erase(a.t.Context(), id, op)
	require.NoError(a.t, err)
}

func (a *app) consentEvents() (added, removed int) {
	return a.count("outbox_events where topic = 'suppression.added'"), a.count("outbox_events where topic = 'suppression.removed'")
}

func TestAnOptOutSurvivesItsUser(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	for name, remove := range map[string]func(root, a *app){
		"user": func(_, a *app) { a.eraseUser("ann") },
		"address": func(_, a *app) {
			for _, address := range []string{home, "old@example.com"} {
				_, err := a.queue.Erase(a.t.Context(), notifyq.EraseParams{Recipient: address, Operation: op})
				require.NoError(a.t, err)
			}
		},
		"tenant": func(root, a *app) {
			_, err := root.queue.PurgeTenant(a.t.Context(), "acme", op)
			require.NoError(a.t, err)
			require.ErrorIs(a.t, a.Put(a.t.Context(), person("ann", home)), notifyq.ErrTenantPurging, "although she is unchanged")
			root.finishPurge("acme")
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			root := newApp(t, users.Via{Channel: email})
			a := root.tenant("acme")
			a.put(person("ann", "old@example.com"))
			a.put(person("ann", home))
			// This is all that 0.4.0 stores.
			_, err := a.db.Fixture(t.Context(), fmt.Sprintf(
				`insert into %[1]s.user_preferences select ref, now(), false, tenant, 'news', 'EMAIL' from %[1]s.users`, a.db.Schema))
			require.NoError(t, err)
			remove(root, a)

			entries := a.listed(notifyq.SuppressionFilter{})
			require.Len(t, entries, 2)
			require.Empty(t, entries[0].Address+entries[1].Address)
			again := person("ann2", home)
			again.Preferences = []users.Preference{{Category: "news", Channel: email, Enabled: true}}
			a.put(again, person("ann3", "old@example.com"))
			require.Empty(t, a.reached(home, "ann2", "ann3"))
			list, err := a.Preferences(t.Context(), "ann2")
			require.NoError(t, err)
			require.Equal(t, []users.Preference{{Category: "news", Title: "news", Channel: email}}, list)
			a.prefer("ann2", email, true)
			require.Equal(t, []string{"address", "ann2"}, a.reached(home, "ann2", "ann3"))
		})
	}
}

func TestAnUnsubscribeOfAPastAddressSurvivesItsUser(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	for name, remove := range map[string]func(root, a *app){
		"user": func(_, a *app) { a.eraseUser("ann"); a.eraseUser("bob") },
		"tenant": func(root, a *app) {
			_, err := root.queue.PurgeTenant(a.t.Context(), "acme", op)
			require.NoError(a.t, err)
			root.finishPurge("acme")
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			root := newApp(t, users.Via{Channel: email})
			a := root.tenant("acme")
			a.put(person("ann", "old@example.com"), person("bob", "former@example.com"))
			a.unsubscribe("old@example.com", "News")
			a.unsubscribe("former@example.com", "")
			now := []users.User{person("ann", home), person("bob", "bob@example.com")}
			a.put(now...)
			remove(root, a)
			a.put(now...)
			require.Empty(t, a.reached(home, "ann", "bob"))
		})
	}
}

func TestAnImportedEntryAppliesToTheUsersWhoHaveItsAddress(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	from, to := newApp(t, users.Via{Channel: email}), newApp(t, users.Via{Channel: email})
	from.put(person("ann", home))
	to.put(person("ann", home))
	from.prefer("ann", email, false)
	entry := from.listed(notifyq.SuppressionFilter{})[0]
	_, err := to.queue.Suppressions().Add(t.Context(), entry, op)
	require.NoError(t, err)
	require.Empty(t, to.reached(home, "ann"))
	to.prefer("ann", email, true)
	require.Equal(t, []string{"address", "ann"}, to.reached(home, "ann"))
}

func TestARemovalByTimeKeepsAnErasedUsersOptOut(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	a := newApp(t, users.Via{Channel: email})
	a.put(person("ann", home))
	a.prefer("ann", email, false)
	a.unsubscribe("false@example.com", "news")
	a.eraseUser("ann")
	since := a.listed(notifyq.SuppressionFilter{Address: "false@example.com"})[0].CreatedAt
	n, err := a.queue.Suppressions().Remove(t.Context(), notifyq.SuppressionFilter{Reason: notifyq.SuppressionUnsubscribe, Since: since}, op)
	require.NoError(t, err)
	require.Equal(t, 1, n)
	require.Empty(t, a.reached(home))
}

func TestAnOptOutAtASharedMailboxIsOneUsers(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	root := newApp(t, users.Via{Channel: email})
	a := root.tenant("acme")
	a.put(person("ann", home), person("bob", home))
	a.prefer("ann", email, false)
	entries := a.listed(notifyq.SuppressionFilter{})
	require.Len(t, entries, 1)
	require.Equal(t, notifyq.Suppression{
		ID: entries[0].ID, Tenant: "acme", Channel: email, Address: home, Category: "news", Reason: notifyq.SuppressionUnsubscribe,
		Provider: "preference", CreatedAt: entries[0].CreatedAt,
	}, entries[0])
	stored, err := a.queue.Suppressions().Add(t.Context(), entries[0], op) // an export is imported again
	require.NoError(t, err)
	require.Equal(t, entries[0], stored)
	require.Equal(t, []string{"bob"}, a.reached(home, "ann", "bob"))
	rival := root.tenant("rival")
	rival.seen = a.seen
	require.Equal(t, []string{"address"}, rival.reached(home))
	require.Empty(t, rival.listed(notifyq.SuppressionFilter{}))

	a.mailTo("news", "cat@example.com", `{"subject":"s","text":"t","cc":["`+home+`"],"bcc":"`+home+`"}`)
	a.run(0)
	require.JSONEq(t, `{"subject":"s","text":"t"}`, string(a.provider.Deliveries()[a.seen-1].Payload))

	a.prefer("bob", email, false)
	a.prefer("bob", email, true)
	require.Equal(t, []string{"bob"}, a.reached(home, "ann", "bob"))
	a.prefer("ann", email, true)
	require.Equal(t, []string{"address", "ann", "bob"}, a.reached(home, "ann", "bob"))
	added, removed := a.consentEvents()
	require.Equal(t, [2]int{1, 1}, [2]int{added, removed})

	a.prefer("ann", email, false)
	a.eraseUser("ann")
	a.put(person("ann", home), person("cat", home))
	a.prefer("bob", email, true)
	require.Equal(t, []string{"bob"}, a.reached(home, "ann", "bob", "cat"))
	a.prefer("cat", email, true)
	require.Equal(t, []string{"bob", "cat"}, a.reached(home, "ann", "bob", "cat"))

	require.NoError(t, root.queue.Policies().Set(t.Context(), "news", notifyq.Policy{Essential: true}, op))
	require.Equal(t, []string{"address", "ann"}, a.reached(home, "ann"))
}

func TestOperatorsFindAndRemoveUsersOptOuts(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	a := newApp(t, users.Via{Channel: email}, users.Via{Channel: sms}, users.Via{Channel: push})
	a.put(person("ann", "old@example.com"))
	a.put(person("ann", home, "+14155550100"))
	require.NoError(t, a.AddDevice(t.Context(), "ann", users.Device{Channel: "PUSH.web", Token: "token"}))
	a.unsubscribe("before@example.com", "news")
	_, err := a.SetPreferences(t.Context(), "ann",
		users.Preference{Category: "news", Channel: email}, users.Preference{Category: "news", Channel: sms}, users.Preference{Category: "news", Channel: push})
	require.NoError(t, err)
	a.unsubscribe("after@example.com", "news")
	addresses := func(f notifyq.SuppressionFilter) (all []string) {
		for _, e := range a.listed(f) {
			all = append(all, e.Address)
		}
		return all
	}
	all := a.listed(notifyq.SuppressionFilter{})
	require.Len(t, all, 6)
	require.Equal(t, []string{"after@example.com"}, addresses(notifyq.SuppressionFilter{Since: all[0].CreatedAt}))
	require.Equal(t, []string{"before@example.com"}, addresses(notifyq.SuppressionFilter{Until: all[1].CreatedAt}))
	require.ElementsMatch(t, []string{"after@example.com", home, "old@example.com", "before@example.com"},
		addresses(notifyq.SuppressionFilter{Channel: email, Category: "NEWS"}))
	require.Empty(t, addresses(notifyq.SuppressionFilter{Reason: notifyq.SuppressionBounce}))
	a.put(person("bob", "old@example.com"))
	require.Empty(t, addresses(notifyq.SuppressionFilter{Address: "old@example.com"}), "it is bob's now")

	remove := func(f notifyq.SuppressionFilter) int {
		n, err := a.queue.Suppressions().Remove(t.Context(), f, op)
		require.NoError(t, err)
		return n
	}
	require.Zero(t, remove(notifyq.SuppressionFilter{Address: "token", Reason: notifyq.SuppressionUnsubscribe}))
	require.Equal(t, 1, remove(notifyq.SuppressionFilter{ID: a.listed(notifyq.SuppressionFilter{Channel: "PUSH.web"})[0].ID}))
	_, untyped := a.queue.Suppressions().Remove(t.Context(), notifyq.SuppressionFilter{Address: home}, op)
	require.ErrorIs(t, untyped, notifyq.ErrInvalid)
	require.ErrorContains(t, untyped, ": unsubscribe")
	require.Equal(t, 1, remove(notifyq.SuppressionFilter{Address: "HOME@example.com", Reason: notifyq.SuppressionUnsubscribe}))
	list, err := a.Preferences(t.Context(), "ann")
	require.NoError(t, err)
	require.Equal(t, []bool{true, false, true}, []bool{list[0].Enabled, list[1].Enabled, list[2].Enabled})
	_, removed := a.consentEvents()
	require.Equal(t, 1, removed)
}

func TestAWholeChannelCanBeTurnedOff(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	a := newApp(t)
	require.NoError(t, a.SetCategory(t.Context(), "ads", users.Category{Via: []users.Via{{Channel: email, OptIn: true}}}))
	a.put(person("ann", home))
	_, err := a.SetPreferences(t.Context(), "ann", users.Preference{Category: users.AllCategories, Channel: "email"})
	requireInvalid(t, "Preferences[0].Channel", err)
	a.setChannel("ann", false, users.Preference{Category: "ads", Channel: email, Enabled: true})
	require.NoError(t, a.SetCategory(t.Context(), "news", users.Category{Via: []users.Via{{Channel: email}}}))
	require.Empty(t, a.reached(home, "ann"))

	list, err := a.Preferences(t.Context(), "ann")
	require.NoError(t, err)
	require.Equal(t, users.Preference{Category: "news", Title: "news", Channel: email, ChannelOff: true}, list[1])
	list = a.setChannel("ann", true, list...)
	require.Equal(t, []bool{false, true}, []bool{list[0].Enabled, list[1].Enabled}, "the defaults are back")

	a.setChannel("ann", false)
	a.prefer("ann", email, true)
	require.Equal(t, []string{"address", "ann"}, a.reached(home, "ann"), "a later opt-in is an exception")

	a.eraseUser("ann")
	a.put(person("ann", home))
	require.Empty(t, a.reached(home, "ann"))
	list, err = a.Preferences(t.Context(), "ann")
	require.NoError(t, err)
	require.Equal(t, users.Preference{Category: "news", Title: "news", Channel: email, ChannelOff: true}, list[1])
	a.prefer("ann", email, true)
	require.Equal(t, []string{"address", "ann"}, a.reached(home, "ann"))
	require.True(t, a.setChannel("ann", false)[0].ChannelOff)
	a.setChannel("ann", true)
	require.Empty(t, a.listed(notifyq.SuppressionFilter{}))
}

func TestAnImportNeverLiftsAnOptOut(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	a := newApp(t, users.Via{Channel: email, OptIn: true})
	ids := []string{"ann", "bob", "cat", "dan"}
	load := func(enabled bool) {
		var all []users.User
		for _, id := range ids {
			u := person(id, id+"@example.com")
			u.Preferences = []users.Preference{{Category: "NEWS", Channel: email, Enabled: enabled}}
			all = append(all, u)
		}
		a.put(all...)
	}
	a.put(person("ann", "ann@example.com"))
	a.setChannel("ann", false)
	a.unsubscribe("bob@example.com", "news")
	load(true)
	a.prefer("cat", email, false)
	load(true)
	require.Equal(t, []string{"dan"}, a.reached("cat@example.com", ids...))
	load(false)
	load(true)
	require.Empty(t, a.reached("dan@example.com", ids...))
}

func TestAnUnchangedPutLocksNothing(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	a := newApp(t, users.Via{Channel: email})
	ann, bob := person("ann", "Ann <ann@example.com>"), person("bob", "bob@example.com", "+1 415 555 0100")
	ann.Preferences = []users.Preference{{Category: "news", Channel: email, Enabled: true}}
	a.put(ann, bob, person("own0"), person("own1"))
	a.addDevice("bob", "token")
	for i, level := range []pgx.TxIsoLevel{pgx.ReadCommitted, pgx.RepeatableRead, pgx.Serializable} {
		var txs [2]pgx.Tx
		for j := range txs {
			txs[j] = a.begin()
			_, err := txs[j].Exec(t.Context(), "set transaction isolation level "+string(level)+"; set local lock_timeout = '5s'")
			require.NoError(t, err)
		}
		for j, u := range []users.User{ann, bob, bob, ann} {
			require.NoError(t, a.In(txs[j%2]).Put(t.Context(), u), level)
		}
		for j, tx := range txs {
			var wrote bool
			require.NoError(t, tx.QueryRow(t.Context(), "select pg_current_xact_id_if_assigned() is not null").Scan(&wrote))
			require.False(t, wrote, level)
			require.NoError(t, a.In(tx).Put(t.Context(), ann, bob, users.User{ID: fmt.Sprint("own", j), Name: string(level)}), level)
		}
		for j, tx := range txs {
			_, err := a.In(tx).Notify(t.Context(), news(fmt.Sprint(i, j), "ann", "bob"))
			require.NoError(t, err, level)
		}
		require.NoError(t, errors.Join(txs[0].Commit(t.Context()), txs[1].Commit(t.Context())), level)
	}
}

func TestABatchNamesEveryBadUser(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	a := newApp(t, users.Via{Channel: email})
	all := []users.User{person("good")}
	for _, id := range names("u", 100) {
		all = append(all, users.User{ID: id, TimeZone: "Mars"})
	}
	all[1] = users.User{ID: "first", Preferences: []users.Preference{{Category: "other", Channel: email}}}
	err := a.Put(t.Context(), all...)
	require.ErrorIs(t, err, notifyq.ErrInvalid)
	requireInvalid(t, "Users[1].Preferences[0].Category", err)
	for i := 2; i <= 100; i++ {
		require.ErrorContains(t, err, fmt.Sprintf("Users[%d].TimeZone", i))
	}
	require.Zero(t, a.count("users"))
}

func (a *app) finishPurge(tenant string) {
	a.t.Helper()
	a.run(time.Minute)
	for advanced := true; advanced; {
		var err error
		advanced, err = core.Of(a.queue).Store.ContinuePurge(a.t.Context(), a.pool, tenant)
		require.NoError(a.t, err)
	}
}

func TestUndoOnAnAddressLinkSaysThatAUsersOptOutRemains(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	a := newApp(t, users.Via{Channel: email})
	a.worker.UnsubscribeURL = "https://example.com/unsubscribe"
	require.NoError(t, a.queue.Policies().Set(t.Context(), "news", notifyq.Policy{Unsubscribe: true}, op))
	a.put(person("ann", home))
	require.Equal(t, []string{"address"}, a.reached(home))
	post := func(form string) string {
		w := httptest.NewRecorder()
		r := httptest.NewRequest(http.MethodPost, a.provider.Deliveries()[0].UnsubscribeURL, strings.NewReader(form))
		unsubscribe.Handler(a.queue, unsubscribe.Options{}).ServeHTTP(w, r)
		return w.Body.String()
	}
	a.prefer("ann", email, false)
	post("")
	require.Contains(t, post("action=undo"), "An account with this address has turned off news emails.")
	require.Empty(t, a.reached(home))
	_, removed := a.consentEvents()
	require.Zero(t, removed)

	a.prefer("ann", email, true)
	post("")
	require.Contains(t, post("action=undo"), "We cancelled your request")
	require.Equal(t, []string{"address"}, a.reached(home))
}
