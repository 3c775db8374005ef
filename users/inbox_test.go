package users

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	_ "github.com/lib/pq"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/level"
)

var inboxOnly = Via{Channel: Inbox}

func (s *site) markUpTo(state State, page InboxPage) int {
	s.t.Helper()
	changed, err := s.Mark(s.ctx, "ann", state, Selection{UpTo: page.UpTo})
	require.NoError(s.t, err)
	return changed
}

func TestAnItemAppearsWhenItsTransactionCommits(t *testing.T) {
	t.Parallel()
	s := newSite(t, inboxOnly)
	kept, dropped := s.begin(), s.begin()
	for key, tx := range map[string]pgx.Tx{"<b>kept</b>": kept, "dropped": dropped} {
		_, err := s.In(tx).Notify(s.ctx, headlineFor(key, "ann"))
		require.NoError(t, err)
		page, err := s.In(tx).Inbox(s.ctx, "ann", InboxParams{})
		require.NoError(t, err)
		require.Equal(t, []string{key}, titles(page))
	}
	require.Empty(t, s.page(InboxParams{}).Items)
	require.NoError(t, errors.Join(kept.Commit(s.ctx), dropped.Rollback(s.ctx)))
	s.choose(Inbox, false)
	s.tell("unwanted")

	items := s.page(InboxParams{}).Items
	require.Len(t, items, 1)
	require.Equal(t, Item{ID: items[0].ID, CreatedAt: items[0].CreatedAt, Category: "news", Key: "<b>kept</b>", Title: "<b>kept</b>", Body: "b", URL: "/u"}, items[0])
	require.NotZero(t, items[0].CreatedAt)
}

func TestInboxAndPreferencesWorkWithEveryDriver(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := newSite(t, inboxOnly, Via{Channel: email})
	s.tell("a", "b")
	s.move("ann", "new@example.com")
	use := func(c *Client) {
		page, err := c.Inbox(s.ctx, "ann", InboxParams{Limit: 1})
		require.NoError(t, err)
		next, err := c.Inbox(s.ctx, "ann", InboxParams{Cursor: page.NextCursor})
		require.NoError(t, err)
		require.Equal(t, []string{"b", "a"}, append(titles(page), titles(next)...))
		changed, err := c.Mark(s.ctx, "ann", Archived, Selection{UpTo: page.UpTo})
		require.NoError(t, err)
		require.Equal(t, 2, changed)
		for _, enabled := range []bool{false, true} {
			s := Preference{Category: "news", Title: "News", Channel: email, Enabled: enabled}
			list, err := c.SetPreferences(t.Context(), "ann", s)
			require.NoError(t, err)
			require.Equal(t, s, list[1])
		}
	}
	s.suppress(notifyq.Suppression{Category: "news", Reason: notifyq.SuppressionUnsubscribe})
	for _, mode := range []pgx.QueryExecMode{pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol} {
		cfg := s.pool.Config()
		cfg.ConnConfig.DefaultQueryExecMode = mode
		pool, err := pgxpool.NewWithConfig(s.ctx, cfg)
		require.NoError(t, err)
		t.Cleanup(pool.Close)
		require.ErrorIs(t, pgx.BeginFunc(s.ctx, pool, func(tx pgx.Tx) error { use(s.In(tx)); return sql.ErrTxDone }), sql.ErrTxDone)
	}
	db, err := sql.Open("postgres", s.db.URL)
	require.NoError(t, err)
	defer db.Close()
	tx, err := db.BeginTx(s.ctx, nil)
	require.NoError(t, err)
	defer tx.Rollback()
	use(s.InSQL(tx))
}

func TestEachStateImpliesTheEarlierOnes(t *testing.T) {
	t.Parallel()
	s := newSite(t, inboxOnly)
	s.tell("new", "seen", "read", "archived", "unread")
	require.Equal(t, 1, s.mark(Read, "read"))
	require.Equal(t, 2, s.mark(Archived, "archived", "unread"))
	require.Equal(t, 1, s.mark(Seen, "seen", "read", "archived"))
	require.Equal(t, 1, s.mark(Unread, "unread", "new", "seen"))
	require.Zero(t, s.mark(Read, "read", "archived"))

	page, archive := s.page(InboxParams{}), s.page(InboxParams{Archived: true})
	states := map[string][3]bool{}
	for _, item := range append(page.Items, archive.Items...) {
		states[item.Title] = [3]bool{item.Seen, item.Read, item.Archived}
	}
	require.Equal(t, map[string][3]bool{"new": {}, "seen": {true}, "read": {true, true}, "archived": {true, true, true}, "unread": {true}}, states)
	require.Equal(t, []string{"unread", "read", "seen", "new"}, titles(page))
	require.Equal(t, []string{"unread", "seen", "new"}, titles(s.page(InboxParams{Unread: true})))
	require.Equal(t, []int{3, 1, 3, 1}, []int{page.Unread, page.Unseen, archive.Unread, archive.Unseen})

	require.Equal(t, 3, s.markUpTo(Archived, s.page(InboxParams{Unread: true})))
	require.Equal(t, []string{"read"}, titles(s.page(InboxParams{})), "the list had no read items")
	require.Equal(t, 1, s.markUpTo(Archived, s.page(InboxParams{})))
}

func TestPagesListEachItemOnceAndCountsStopAt100(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := newSite(t, inboxOnly)
	s.fill(250, time.Now().Add(-time.Hour))
	first := s.page(InboxParams{})
	require.Equal(t, []int{20, 100, 100}, []int{len(first.Items), first.Unread, first.Unseen})
	_, err := s.Mark(s.ctx, "ann", Seen, Selection{IDs: []uuid.UUID{first.Items[3].ID}})
	require.NoError(t, err)
	s.tell("later")

	all := first.Items
	for page := first; page.NextCursor != ""; all = append(all, page.Items...) {
		page = s.page(InboxParams{Limit: 46, Cursor: page.NextCursor})
		require.Len(t, page.Items, 46, "the last page is full, and has no cursor")
	}
	require.Len(t, all, 250)
	for i := range all[1:] {
		require.Negative(t, newestFirst(all[i].ID, all[i+1].ID))
	}
	require.Equal(t, 249, s.markUpTo(Seen, first))
	require.Equal(t, 250, s.markUpTo(Read, first))
	require.Equal(t, []string{"later"}, titles(s.page(InboxParams{Unread: true})))
}

func TestMarkingAllSparesAnOlderItemThatCommitsLate(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := newSite(t, inboxOnly)
	s.tell("first")
	tx := s.begin()
	_, err := s.In(tx).Notify(s.ctx, headlineFor("late", "ann"))
	require.NoError(t, err)
	s.tell("last")
	shown := s.page(InboxParams{Limit: 1})
	require.NoError(t, tx.Commit(s.ctx))

	for _, state := range []State{Seen, Read, Archived} {
		require.Equal(t, 2, s.markUpTo(state, shown), state)
	}
	page := s.page(InboxParams{})
	require.Equal(t, []string{"late"}, titles(page))
	require.Equal(t, 1, page.Unseen)
}

func TestOthersCannotMarkAnItem(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := newSite(t, inboxOnly)
	s.fill(101, time.Now())
	s.move("bob", "bob@example.com")
	require.NoError(t, s.all.Put(s.ctx, User{ID: "ann"}))
	page := s.page(InboxParams{})
	for id, c := range map[string]*Client{"bob": s.Client, "ann": s.all} {
		changed, err := c.Mark(s.ctx, id, Archived, Selection{UpTo: page.UpTo})
		require.NoError(t, err)
		require.Zero(t, changed)
		own, err := c.Inbox(s.ctx, id, InboxParams{Cursor: page.NextCursor})
		require.NoError(t, err)
		require.Equal(t, InboxPage{Items: []Item{}}, own)
	}
	_, err := s.Mark(s.ctx, "nobody", Read, Selection{UpTo: page.UpTo})
	require.ErrorIs(t, err, notifyq.ErrNotFound)
	require.Equal(t, page, s.page(InboxParams{}))
}

func TestReadingAnItemStopsItsEmailAndFallback(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := newSite(t, inboxOnly, Via{Channel: email, Fallback: sms, Delay: time.Minute, UnlessRead: true})
	jobs := s.tell("read", "archived", "unread again", "seen")
	s.mark(Read, "read", "unread again")
	s.mark(Archived, "archived")
	s.mark(Unread, "unread again")
	s.mark(Seen, "seen")
	sent := s.work(time.Minute)
	require.Len(t, sent, 1)
	require.Equal(t, jobs[3], sent[0].Key)
	for _, id := range jobs[:3] {
		job := s.job(id)
		require.Equal(t, "read", job.Reason)
		why, err := s.queue.Explain(s.ctx, id)
		require.NoError(t, err)
		require.Contains(t, why.Causes[0].Text, "the user had already read the notice")
		require.Equal(t, []notifyq.Status{notifyq.StatusCancelled, notifyq.StatusCancelled}, []notifyq.Status{job.Status, s.job(job.FallbackID).Status})
	}
}

func TestOnlyAChannelWithUnlessReadIsStopped(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := newSite(t, inboxOnly, Via{Channel: email, UnlessRead: true}, Via{Channel: sms})
	s.tell("read")
	s.mark(Read, "read")
	sent := s.work(0)
	require.Len(t, sent, 1)
	require.Equal(t, sms, sent[0].Channel)
}

// failOnce makes the provider's next call mark items as read, and return err.
func (s *site) failOnce(err error, read ...string) {
	var ids []uuid.UUID
	for _, item := range s.page(InboxParams{}).Items {
		if strings.Contains(strings.Join(read, "\n"), item.Title) {
			ids = append(ids, item.ID)
		}
	}
	failed := false
	s.provider.Answer = func(notifyq.Delivery) (notifyq.Receipt, error) {
		if failed {
			return notifyq.Receipt{}, nil
		}
		failed = true
		if _, err := s.Mark(s.ctx, "ann", Read, Selection{IDs: ids}); err != nil {
			s.t.Error(err)
		}
		return notifyq.Receipt{}, err
	}
}

func TestReadingAnItemStopsARetryOrAStartedFallback(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := newSite(t, inboxOnly, Via{Channel: email, Fallback: sms, UnlessRead: true})
	retried := s.tell("retried")[0]
	s.failOnce(errors.New("busy"), "retried")
	require.Len(t, s.work(0), 1)
	require.Equal(t, "read", s.job(retried).Reason)

	failed := s.tell("failed")[0]
	s.failOnce(notifyq.Permanent(errors.New("refused")), "failed")
	require.Len(t, s.work(0), 1)
	require.Equal(t, "read", s.job(s.job(failed).FallbackID).Reason)
}

func TestADigestOmitsReadItemsAndItsRetryIsTheSame(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	for name, early := range map[string]bool{"after an early read": true, "without one": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSite(t, inboxOnly, Via{Channel: email, Digest: time.Hour, UnlessRead: true})
			s.policy(notifyq.Policy{Unsubscribe: true})
			s.tell("early", "meanwhile", "never")
			if early {
				s.mark(Read, "early")
			}
			s.failOnce(errors.New("busy"), "meanwhile")
			sent := s.work(2 * time.Hour)
			require.Len(t, sent, 2)
			require.Equal(t, string(sent[0].Payload), string(sent[1].Payload))
			require.Equal(t, !early, strings.Contains(string(sent[0].Payload), "early"))
			require.Regexp(t, "meanwhile.*never", string(sent[0].Payload))
		})
	}
}

func TestADigestOfReadItemsIsCancelled(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := newSite(t, inboxOnly, Via{Channel: email, Digest: time.Hour, UnlessRead: true})
	jobs := s.tell("a", "b")
	s.mark(Read, "a", "b")
	require.Empty(t, s.work(2*time.Hour))
	require.Equal(t, "read", s.job(s.job(jobs[0]).DigestID).Reason)
}

func TestRunDeletesItemsAfterTheirLastJobsRetention(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := newSite(t, inboxOnly, Via{Channel: email, Delay: 10 * day})
	s.tell("delayed")
	s.work(95 * day)
	s.fill(pruneBatch+1, time.Now().Add(-91*day))
	requireRefused(t, "Client", s.Run(s.ctx))

	ctx, stop := context.WithCancel(s.ctx)
	done := make(chan error, 1)
	go func() { done <- s.all.Run(ctx) }()
	require.Eventually(t, func() bool {
		page, err := s.Inbox(ctx, "ann", InboxParams{})
		return err == nil && page.Unread <= 1
	}, 50*time.Second, 10*time.Millisecond)
	stop()
	require.NoError(t, <-done)
	require.Equal(t, []string{"delayed"}, titles(s.page(InboxParams{})))
	require.NotContains(t, s.logs.String(), "users.task_failed")

	s.work(6 * day)
	deleted, err := s.all.pruneNotices(s.ctx)
	require.NoError(t, err)
	require.Equal(t, 1, deleted)
}

func FuzzInboxCursor(f *testing.F) {
	for _, seed := range []string{"", "A", encodeIDs(uuid.Max), encodeIDs(uuid.Nil, uuid.Max) + "\n", encodeIDs(make([]uuid.UUID, maxCount+2)...)} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if _, before, err := (&InboxParams{Cursor: text}).check(); err != nil {
			requireRefused(t, "Cursor", err)
		} else {
			require.Equal(t, []uuid.UUID{before}, decodeIDs(encodeIDs(before), 1, 1))
		}
		m, err := newMarking(Archived, Selection{UpTo: text})
		if err != nil {
			require.ErrorIs(t, err, notifyq.ErrInvalid)
		} else {
			require.LessOrEqual(t, len(m.ids), maxCount)
		}
	})
}
