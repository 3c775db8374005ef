package users

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/notifyqtest"
)

// A caller is one of two open transactions of the application.
type caller struct {
	*site
	tx   pgx.Tx
	pid  uint32
	side int // 0 or 1
}

func (s *site) caller(side int) *caller {
	s.t.Helper()
	joined := *s
	tx := s.begin()
	joined.Client = s.In(tx)
	joined.all = s.all.In(tx)

	c := &caller{site: &joined, tx: tx, pid: tx.Conn().PgConn().PID(), side: side}
	c.run(`set local deadlock_timeout = '10ms'`)
	return c
}

func (c *caller) run(sql string) {
	c.t.Helper()
	_, err := c.tx.Exec(c.ctx, sql)
	require.NoError(c.t, err)
}

// own returns a name that the other caller does not use.
func (c *caller) own(name string) string { return fmt.Sprint(name, c.side) }

// blocks starts call, and returns once that has either ended or begun to wait for c.
func (c *caller) blocks(call func() error) (result <-chan error, blocked bool) {
	const blocksSQL = `select exists (select from pg_locks where not granted and $1::int = any(pg_blocking_pids(pid)))`
	done := make(chan error, 1)
	go func() { done <- call() }()

	for !blocked {
		select {
		case err := <-done:
			done <- err
			return done, false
		case <-time.After(10 * time.Millisecond):
			require.NoError(c.t, c.db.Pool.QueryRow(c.ctx, blocksSQL, c.pid).Scan(&blocked))
		}
	}
	return done, true
}

// requireNoWait checks that call succeeds while c stays open.
func (c *caller) requireNoWait(what string, call func() error) {
	c.t.Helper()
	result, blocked := c.blocks(call)
	if blocked {
		require.NoError(c.t, c.tx.Rollback(c.ctx))
	}
	require.NoError(c.t, <-result, what)
	require.False(c.t, blocked, "%s had to wait", what)
}

func errorOf[T any](_ T, err error) error { return err }

func frequencyOf(f Frequency) Timing {
	return Timing{Frequencies: []FrequencyChoice{{Category: "news", Channel: email, Frequency: f}}}
}

func (s *site) notifyIn(group, key string, replace bool) error {
	n := headlineFor(key, "ann")
	n.Group = group
	n.Replace = replace
	return errorOf(s.Notify(s.ctx, n))
}

func (s *site) retractForAnn(r Retraction) error {
	return errorOf(s.RetractForUser(s.ctx, "ann", r, byTest))
}

func mailIn(group, key string, replace bool) notifyq.Notification {
	return notifyq.Notification{
		IdempotencyKey: key,
		User:           "ann",
		Channel:        email,
		Recipient:      annsEmail,
		Payload:        json.RawMessage(`{"subject":"s","text":"t"}`),
		Group:          group,
		Replace:        replace,
	}
}

func phone(token string) Device { return Device{Channel: notifyq.ChannelPush, Token: token} }

// A joinedWrite is a write in a caller's transaction. Its name starts with its method.
type joinedWrite struct {
	name string
	call func(c *caller) error
}

func joinedWrites() []joinedWrite {
	return slices.Concat(writesOfUsers(), writesOfTheQueue())
}

func writesOfUsers() []joinedWrite {
	return []joinedWrite{
		{"Notify one key", func(c *caller) error { return c.notifyIn("thread", "new", false) }},
		{"Notify own key", func(c *caller) error { return c.notifyIn("thread", c.own("new"), false) }},
		{"Notify replacing", func(c *caller) error { return c.notifyIn("thread", c.own("version"), true) }},
		{"Retract new key", func(c *caller) error { return errorOf(c.Retract(c.ctx, Retraction{Key: "new"})) }},
		{"Retract old key", func(c *caller) error { return errorOf(c.Retract(c.ctx, Retraction{Key: "due"})) }},
		{"Retract group", func(c *caller) error { return errorOf(c.Retract(c.ctx, Retraction{Group: "thread"})) }},
		{"RetractForUser new key", func(c *caller) error { return c.retractForAnn(Retraction{Key: "new"}) }},
		{"RetractForUser old key", func(c *caller) error { return c.retractForAnn(Retraction{Key: "due"}) }},
		{"RetractForUser group", func(c *caller) error { return c.retractForAnn(Retraction{Group: "thread"}) }},
		{"Inbox", func(c *caller) error { return errorOf(c.Inbox(c.ctx, "ann", InboxParams{})) }},
		{"Mark shown item", func(c *caller) error { return errorOf(c.Mark(c.ctx, "ann", Read, Selection{Key: "shown"})) }},
		{"Mark due item", func(c *caller) error { return errorOf(c.Mark(c.ctx, "ann", Read, Selection{Key: "due"})) }},
		{"AddDevice new", func(c *caller) error { return c.AddDevice(c.ctx, "ann", phone(c.own("new"))) }},
		{"AddDevice unchanged", func(c *caller) error { return c.AddDevice(c.ctx, "ann", phone("old")) }},
		{"AddDevice changed", func(c *caller) error { return c.AddDevice(c.ctx, "ann", Device{Channel: "PUSH.ios", Token: "old"}) }},
		{"RemoveDevice", func(c *caller) error { return c.RemoveDevice(c.ctx, "ann", phone("old")) }},
		{"SetCategory", func(c *caller) error {
			return c.all.SetCategory(c.ctx, "added", Category{Via: []Via{{Channel: email}}})
		}},
		{"DeleteCategory", func(c *caller) error { return ignoreNotFound(c.all.DeleteCategory(c.ctx, "other")) }},
		{"SetTiming frequency", func(c *caller) error { return errorOf(c.SetTiming(c.ctx, "ann", frequencyOf(Immediately))) }},
		{"SetTiming own setting", func(c *caller) error {
			changes := []Timing{frequencyOf(Daily), {QuietHours: &QuietHours{From: "22:00", Until: "07:00"}}}
			return errorOf(c.SetTiming(c.ctx, "ann", changes[c.side]))
		}},
		{"SetPreferences one channel", func(c *caller) error {
			return errorOf(c.SetPreferences(c.ctx, "ann", Preference{Category: "news", Channel: email}))
		}},
		{"SetPreferences own channel", func(c *caller) error {
			channels := []notifyq.Channel{email, sms}
			return errorOf(c.SetPreferences(c.ctx, "ann", Preference{Category: "news", Channel: channels[c.side]}))
		}},
		{"SetPreferences category", func(c *caller) error {
			return errorOf(c.SetPreferences(c.ctx, "ann", Preference{Category: "news", Channel: AllChannels}))
		}},
		{"Put", func(c *caller) error {
			return c.Put(c.ctx, User{
				ID:          "ann",
				Addresses:   map[notifyq.Channel]string{email: c.own("ann") + "@example.com", sms: annsPhone},
				Preferences: []Preference{{Category: "news", Channel: email}},
			})
		}},
	}
}

func writesOfTheQueue() []joinedWrite {
	return []joinedWrite{
		{"Client.ScheduleTx", func(c *caller) error {
			return errorOf(c.queue.ScheduleTx(c.ctx, c.tx, mailIn("thread", c.own("mail"), false)))
		}},
		{"Client.ScheduleManyTx replacing", func(c *caller) error {
			return errorOf(c.queue.ScheduleManyTx(c.ctx, c.tx, []notifyq.Notification{mailIn("thread", c.own("edit"), true)}))
		}},
		{"Client.CancelTx", func(c *caller) error {
			job, err := c.queue.GetByKey(c.ctx, "waiting")
			if err != nil {
				return err
			}
			return errorOf(c.queue.CancelTx(c.ctx, c.tx, job.ID, byTest))
		}},
		{"Client.CancelByKeyTx", func(c *caller) error { return errorOf(c.queue.CancelByKeyTx(c.ctx, c.tx, "waiting", byTest)) }},
		{"Group.PauseTx", func(c *caller) error { return c.queue.Group("thread").PauseTx(c.ctx, c.tx, byTest) }},
		{"Group.ResumeTx", func(c *caller) error { return c.queue.Group("paused").ResumeTx(c.ctx, c.tx, byTest) }},
		{"Group.CancelTx", func(c *caller) error { return errorOf(c.queue.Group("thread").CancelTx(c.ctx, c.tx, byTest)) }},
		{"Suppressions.AddTx", func(c *caller) error {
			entry := notifyq.Suppression{Channel: email, Address: annsEmail, Category: "news", Reason: notifyq.SuppressionUnsubscribe}
			return errorOf(c.queue.Suppressions().AddTx(c.ctx, c.tx, entry, byTest))
		}},
		{"Suppressions.RemoveTx", func(c *caller) error {
			return errorOf(c.queue.Suppressions().RemoveTx(c.ctx, c.tx, notifyq.SuppressionFilter{Address: annsPhone, Reason: "unsubscribe"}, byTest))
		}},
	}
}

func ignoreNotFound(err error) error {
	if errors.Is(err, notifyq.ErrNotFound) {
		return nil
	}
	return err
}

func TestThePairsCoverEveryWrite(t *testing.T) {
	t.Parallel()
	const (
		reads      = "Categories Devices Explain Get List Preferences PreferencesURL Timing Token "
		cannotJoin = "Attach Erase Export ForTenant Handler In InSQL PruneNotices RemoveDeadDevices Run "
		ofNoUser   = "Client.PublishManyTx Client.PublishTx Client.WakeTx"
	)
	known := strings.Fields(reads + cannotJoin + ofNoUser)
	for _, w := range joinedWrites() {
		known = append(known, strings.Fields(w.name)[0])
	}

	for method := range reflect.TypeFor[*Client]().Methods() {
		assert.Contains(t, known, method.Name)
	}
	for _, owner := range []reflect.Type{reflect.TypeFor[notifyq.Client](), reflect.TypeFor[notifyq.Group](), reflect.TypeFor[notifyq.Suppressions]()} {
		for method := range reflect.PointerTo(owner).Methods() {
			if strings.HasSuffix(method.Name, "Tx") && !strings.HasSuffix(method.Name, "SQLTx") {
				assert.Contains(t, known, owner.Name()+"."+method.Name)
			}
		}
	}
}

// newBusySite gives each write some rows of ann to lock.
func newBusySite(t *testing.T) *site {
	t.Helper()
	if dbtest.OnCitus(t) {
		t.Skip("the coordinator's pg_locks omits the waits on nodes")
	}

	s := newSite(t, Via{Channel: Inbox}, Via{Channel: email, OfferDigestAt: "08:00"}, Via{Channel: sms, OfferQuietHours: true})
	for _, name := range []string{"login", "other"} {
		require.NoError(t, s.all.SetCategory(s.ctx, name, Category{Via: []Via{{Channel: email}, {Channel: sms}}}))
	}
	require.NoError(t, s.root.Policies().Set(s.ctx, "login", notifyq.Policy{Essential: true}, byTest))
	require.NoError(t, s.AddDevice(s.ctx, "ann", phone("old")))
	require.NoError(t, errorOf(s.SetTiming(s.ctx, "ann", frequencyOf(Weekly))))
	s.choose(sms, false)

	require.NoError(t, s.notifyIn("thread", "shown", false))
	require.NoError(t, errorOf(s.queue.Schedule(s.ctx, mailIn("thread", "waiting", false))))
	require.NoError(t, s.queue.Group("paused").Pause(s.ctx, byTest))

	due := headlineFor("due", "ann")
	due.Group = "thread"
	due.SendAt = time.Now().Add(time.Hour)
	require.NoError(t, errorOf(s.Notify(s.ctx, due)))
	require.NoError(t, notifyqtest.Advance(s.ctx, s.db.Pool, s.db.Schema, 2*time.Hour))
	return s
}

// An interleaving is two transactions that have made the same first call.
type interleaving struct {
	callers [2]*caller
	waiting <-chan error // the result of the second transaction's call, if that still waits
	ended   bool
}

func (s *site) interleave(first joinedWrite) *interleaving {
	a, b := s.caller(0), s.caller(1)
	in := &interleaving{callers: [2]*caller{a, b}}
	require.NoError(s.t, first.call(a), first.name)
	a.run(`savepoint pair`)

	// A deadlock must end the call that causes it, and not this one, whose result is read later.
	b.run(`set local deadlock_timeout = '1h'`)
	result, blocked := a.blocks(func() error { return first.call(b) })
	if blocked {
		in.waiting = result
		return in
	}

	require.NoError(s.t, <-result, first.name)
	b.run(`set local deadlock_timeout = '10ms'; savepoint pair`)
	return in
}

// try lets one side make the second call first. If that does not wait, it could commit and so cannot deadlock. The call is then
// undone, which saves repeating the first calls. Otherwise, both transactions run to their ends.
func (in *interleaving) try(side int, second joinedWrite) error {
	leader, follower := in.callers[side], in.callers[1-side]
	result, blocked := follower.blocks(func() error { return second.call(leader) })
	if !blocked {
		leader.run(`rollback to pair`)
		return <-result
	}

	in.ended = true
	ended := make(chan error)
	go func() { ended <- leader.endAfter(<-result) }()
	if in.waiting != nil {
		return errors.Join(follower.endAfter(<-in.waiting), <-ended)
	}
	return errors.Join(follower.endAfter(second.call(follower)), <-ended)
}

func (c *caller) endAfter(err error) error {
	return errors.Join(err, c.tx.Rollback(context.WithoutCancel(c.ctx)))
}

func (in *interleaving) end() error {
	err := in.callers[0].endAfter(nil)
	if in.waiting != nil {
		err = errors.Join(err, <-in.waiting)
	}
	return in.callers[1].endAfter(err)
}

func TestSystemTheSameTwoCallsNeverDeadlock(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := newBusySite(t)
	retractsWhatBothNotified := []string{
		"Notify one key, then Retract new key",
		"Notify one key, then Retract group",
		"Notify own key, then Retract group",
		"Notify replacing, then Retract group",
		"Notify one key, then RetractForUser new key",
		"Notify one key, then RetractForUser group",
		"Notify own key, then RetractForUser group",
		"Notify replacing, then RetractForUser group",
	}
	// Their first calls differ, and must not wait for each other; see TestDifferentChoicesAndItemsOfAUserDoNotWait.
	overwritesTheOthersChoice := []string{
		"SetPreferences own channel, then SetPreferences category",
		"SetPreferences own channel, then Put",
	}

	for _, first := range joinedWrites() {
		in := s.interleave(first)
		for _, second := range joinedWrites() {
			pair := first.name + ", then " + second.name
			for side := range 2 {
				if side == 1 && in.waiting != nil {
					continue
				}

				err := in.try(side, second)
				if slices.Contains(retractsWhatBothNotified, pair) || err != nil && slices.Contains(overwritesTheOthersChoice, pair) {
					assert.True(t, store.MayRepeat(err), "%s: %v", pair, err)
				} else if err != nil {
					t.Errorf("%s: %v", pair, err)
				}
				if in.ended {
					in = s.interleave(first)
				}
			}
		}
		require.NoError(t, in.end(), first.name)
	}
}

// A wait would be a deadlock for transactions that change several users in opposite orders.
func TestDifferentChoicesAndItemsOfAUserDoNotWait(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := newBusySite(t)
	open, other := s.caller(0), s.caller(1)

	require.NoError(t, errorOf(open.Mark(s.ctx, "ann", Read, Selection{Key: "due"})))
	open.requireNoWait("another item", func() error { return errorOf(other.Mark(s.ctx, "ann", Read, Selection{Key: "shown"})) })

	open.choose(email, false)
	for _, p := range []Preference{{Category: "other", Channel: email}, {Category: "news", Channel: sms}} {
		open.requireNoWait("another choice", func() error { return errorOf(other.SetPreferences(s.ctx, "ann", p)) })
	}
}

func TestBothReadTheInboxAndThenRetractAGroupOfSeveralUsers(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := newBusySite(t)
	require.NoError(t, s.Put(s.ctx, User{ID: "ben"}))

	n := headlineFor("meeting", "ann")
	n.To = []string{"ann", "ben"}
	n.Group = "meetings"
	n.SendAt = time.Now().Add(time.Hour)
	require.NoError(t, errorOf(s.Notify(s.ctx, n)))
	require.NoError(t, notifyqtest.Advance(s.ctx, s.db.Pool, s.db.Schema, 2*time.Hour))

	retract := joinedWrite{"Retract", func(c *caller) error { return errorOf(c.Retract(c.ctx, Retraction{Group: n.Group})) }}
	for _, id := range n.To {
		in := s.interleave(joinedWrite{"Inbox", func(c *caller) error { return errorOf(c.Inbox(c.ctx, id, InboxParams{})) }})
		require.NoError(t, in.try(1, retract), id)
	}
}

func TestAFailedCheckForWarningsLeavesTheTransactionUsable(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := newSite(t, Via{Channel: email})
	s.caller(0).run(s.qualify(`lock table @tenant_limits`))

	c := s.caller(1)
	c.run(`set local lock_timeout = '10ms'`)
	require.NoError(t, c.all.SetCategory(s.ctx, "quiet", Category{Via: []Via{{Channel: sms, OfferQuietHours: true}}}))
	require.NoError(t, c.tx.Commit(s.ctx))
}

func TestSystemANoticeWaitsOnlyForItsKeyOrGroup(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := newBusySite(t)
	code := headlineFor("code", "ann")
	code.Category = "login"
	code.Sensitive = true
	code.Group = "codes"
	code.Replace = true

	for _, w := range joinedWrites() {
		open, other := s.caller(0), s.caller(1)
		require.NoError(t, w.call(open), w.name)

		open.requireNoWait("a login code after "+w.name, func() error { return errorOf(other.Notify(s.ctx, code)) })
		if w.name != "Retract group" && w.name != "RetractForUser group" {
			open.requireNoWait("a notice after "+w.name, func() error { return other.notifyIn("thread", "another", false) })
		}
		require.NoError(t, other.endAfter(open.endAfter(nil)))
	}
}

func (s *site) submit(request, body string, header ...string) error {
	if response := s.do(request, body, header...); response.Code >= http.StatusBadRequest {
		return fmt.Errorf("status %d", response.Code)
	}
	return nil
}

const optOutForm = "was=shown&was.on=news+EMAIL&was.frequency=news+EMAIL+weekly"

func TestAnOptOutWaitsForNeitherTimingNorNotices(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := newBusySite(t)
	page := "POST " + s.link()
	bearer := "Bearer " + s.token("ann")
	optOuts := map[string]func() error{
		"one click":             func() error { return s.submit(page, "List-Unsubscribe=One-Click") },
		"page":                  func() error { return s.submit(page, optOutForm+"&frequency=news+EMAIL+weekly") },
		"page with quiet hours": func() error { return s.submit(page, optOutForm+"&quiet=on&from=22:00&until=07:00") },
		"API": func() error {
			return errorOf(s.SetPreferences(s.ctx, "ann", Preference{Category: "news", Channel: email}))
		},
		"bell": func() error {
			const body = `{"preferences":[{"category":"news","channel":"EMAIL","enabled":false}]}`
			return s.submit("PATCH /me/preferences", body, "Authorization", bearer, "Content-Type", "application/json")
		},
	}

	open := s.caller(0)
	notice := headlineFor("unrelated", "ann")
	notice.Category = "other"
	require.NoError(t, errorOf(open.Notify(s.ctx, notice)))
	require.NoError(t, errorOf(open.SetTiming(s.ctx, "ann", frequencyOf(Daily))))

	for name, optOut := range optOuts {
		open.requireNoWait(name, optOut)
		require.False(t, s.preference(email).Enabled, name)
		s.choose(email, true)
	}
}

func TestThePageStoresAnOptOutWhileItsTimingWaits(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := newBusySite(t)
	page := "POST " + s.link()
	require.Error(t, s.submit(page, optOutForm+"&frequency=news+EMAIL+hourly"))
	require.False(t, s.preference(email).Enabled, "an invalid frequency loses no opt-out")
	s.choose(email, true)

	open := s.caller(0)
	require.NoError(t, errorOf(open.SetTiming(s.ctx, "ann", frequencyOf(Daily))))
	saved, _ := open.blocks(func() error { return s.submit(page, optOutForm+"&frequency=news+EMAIL+immediately") })
	assert.False(t, s.preference(email).Enabled)

	require.NoError(t, errorOf(open.SetPreferences(s.ctx, "ann", Preference{Category: "news", Channel: email})))
	require.NoError(t, open.tx.Commit(s.ctx))
	require.NoError(t, <-saved)

	timing, err := s.Timing(s.ctx, "ann")
	require.NoError(t, err)
	require.Equal(t, Immediately, timing.Frequencies[0].Frequency)
}

func TestErasureWaitsForAnOpenChangeOfTiming(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := newBusySite(t)
	open := s.caller(0)
	require.NoError(t, errorOf(open.SetTiming(s.ctx, "ann", Timing{QuietHours: &QuietHours{From: "22:00", Until: "07:00"}})))

	erased, _ := open.blocks(func() error { return errorOf(s.Erase(s.ctx, "ann", byTest)) })
	open.choose(email, false)
	require.NoError(t, open.tx.Commit(s.ctx))
	require.NoError(t, <-erased)

	var left int
	const leftSQL = `select (select count(*) from @user_timings) + (select count(*) from @user_preferences)`
	require.NoError(t, s.db.Pool.QueryRow(s.ctx, s.qualify(leftSQL)).Scan(&left))
	require.Zero(t, left)
}
