package users

import (
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/notifyqtest"
)

// remind schedules a notice for ann, with a group of the same name.
func (s *site) remind(key string, in time.Duration) Result {
	s.t.Helper()
	n := inGroup(key, key, "ann")
	n.SendAt = time.Now().Add(in)
	return s.send(n)
}

func (s *site) pass(d time.Duration) {
	s.t.Helper()
	require.NoError(s.t, notifyqtest.Advance(s.ctx, s.db.Pool, s.db.Schema, d))
}

func TestAScheduledItemAppearsWhenItIsDue(t *testing.T) {
	t.Parallel()
	s := newSite(t, Via{Channel: Inbox}, Via{Channel: email, Delay: 10 * time.Hour, UnlessRead: true})
	s.remind("second", 3*time.Hour)
	job := s.remind("first", 2*time.Hour).Jobs[0]
	s.pass(time.Hour)
	s.tell("now")
	before := s.page(InboxParams{})
	require.Equal(t, []string{"now"}, titles(before))
	var visible int
	require.NoError(t, s.db.Pool.QueryRow(s.ctx, s.qualify(`select count(content) from @user_notices`)).Scan(&visible))
	require.Equal(t, 1, visible, "a scheduled item waits in another column")

	s.pass(3 * time.Hour)
	require.NoError(t, pgx.BeginTxFunc(s.ctx, s.db.Pool, pgx.TxOptions{AccessMode: pgx.ReadOnly}, func(tx pgx.Tx) error {
		_, err := s.In(tx).Inbox(s.ctx, "ann", InboxParams{})
		return err
	}))
	s.tell("newest")
	changed, err := s.Mark(s.ctx, "ann", Read, Selection{Key: "first"})
	require.NoError(t, err)
	require.Equal(t, 1, changed)
	_, err = s.Mark(s.ctx, "ann", Archived, Selection{UpTo: before.UpTo})
	require.NoError(t, err)
	page := s.page(InboxParams{})
	require.Equal(t, []string{"newest", "second", "first"}, titles(page))
	require.Equal(t, 2, page.Unread)
	require.InDelta(t, time.Hour, page.Items[1].CreatedAt.Sub(page.Items[2].CreatedAt), float64(10*time.Minute))
	require.Len(t, s.work(day), 2)
	require.Equal(t, "read", s.job(job).Reason)
}

func TestTheStreamFollowsScheduledAndRetractedItems(t *testing.T) {
	t.Parallel()
	s := newSite(t, Via{Channel: Inbox})
	require.NoError(t, s.Put(s.ctx, User{ID: "ann", TimeZone: "Pacific/Honolulu"})) // ten hours behind UTC
	n := headlineFor("a", "ann")
	n.SendAt, n.Local = time.Now().UTC(), true
	s.send(n)
	s.pass(9 * time.Hour)
	server := s.serve()
	stream := s.listen(server.Client(), server.URL, s.token("ann"))
	require.Contains(t, stream.line("data: "), `"unread":0`)
	s.pass(2 * time.Hour)
	require.Contains(t, stream.line("data: "), `"unread":1`)
	s.takeBack(Retraction{Key: "a"})
	require.JSONEq(t, `{"unread":0,"unseen":0}`, stream.line("data: "))
}

func TestAScheduledItemCanStillBeStopped(t *testing.T) {
	t.Parallel()
	s := newSite(t, Via{Channel: Inbox})
	s.choose(Inbox, false)
	s.remind("off", time.Hour)
	s.remind("on again", 3*time.Hour)
	s.pass(2 * time.Hour)
	s.choose(Inbox, true)
	s.remind("already due", time.Hour)
	s.pass(2 * time.Hour)
	for _, key := range []string{"cancelled", "cancelled in all", "replaced"} {
		s.remind(key, time.Hour)
	}
	for _, group := range []notifyq.Group{s.queue.Group("already due"), s.queue.Group("cancelled"), s.root.Group("cancelled in all").InAllTenants()} {
		_, err := group.Cancel(s.ctx, byTest)
		require.NoError(t, err)
	}
	moved := inGroup("replaced", "moved", "ann")
	moved.Replace, moved.SendAt = true, time.Now().Add(100*day)
	s.send(moved)

	require.NoError(t, s.root.Limits().Set(s.ctx, "acme", notifyq.TenantLimits{Caps: notifyq.Caps{InboxItems: 3}}, byTest))
	_, err := s.Notify(s.ctx, headlineFor("over the cap", "ann"))
	require.ErrorIs(t, err, notifyq.ErrCapReached)
	s.pass(2 * time.Hour)
	require.Equal(t, []string{"already due", "on again"}, titles(s.page(InboxParams{})))
	s.pass(101 * day)
	_, err = s.pruneNotices(s.ctx)
	require.NoError(t, err)
	require.Equal(t, []string{"moved"}, titles(s.page(InboxParams{})))
}
