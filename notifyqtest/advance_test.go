package notifyqtest_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store/schema"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/migrate"
	"github.com/notifyq/notifyq/notifyqtest"
)

func marketing(n *notifyq.Notification) { n.Category = "marketing" }

func (w *world) setPolicy(p notifyq.Policy) {
	require.NoError(w.t, w.client.Policies().Set(w.t.Context(), "marketing", p, notifyq.Operation{}))
}

// quietFor starts quiet hours that end after d.
func (w *world) quietFor(d time.Duration) {
	now, err := notifyqtest.Now(w.t.Context(), w.Pool, w.Schema)
	require.NoError(w.t, err)
	w.setPolicy(notifyq.Policy{TimeZone: "UTC", QuietHours: []notifyq.QuietHours{{From: now.Format("15:04"), Until: now.Add(d).Format("15:04")}}})
}

func smsAfter(d time.Duration) change {
	return func(n *notifyq.Notification) {
		n.Fallback = &notifyq.Fallback{After: d, Channel: notifyq.ChannelSMS, Recipient: "+15555550100", Payload: n.Payload}
	}
}

func TestSystemAdvanceEndsEachKindOfWait(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	for name, waitAnHour := range map[string]func(w *world){
		"due time": func(w *world) {
			w.schedule("a", func(n *notifyq.Notification) { n.SendAt = time.Now().Add(time.Hour) })
		},
		"retry": func(w *world) {
			w.provider.Answer = func(notifyq.Delivery) (notifyq.Receipt, error) {
				return notifyq.Receipt{}, notifyq.RetryAfter(errors.New("later"), time.Hour)
			}
			w.schedule("a")
		},
		"rate limit": func(w *world) {
			w.cfg.RateLimits = []notifyq.RateLimit{{Max: 1, Window: time.Hour}}
			w.schedule("a")
			w.schedule("b")
		},
		"category limit": func(w *world) {
			w.setPolicy(notifyq.Policy{Limits: []notifyq.CategoryLimit{{Max: 1, Window: time.Hour}}})
			w.schedule("a", marketing)
			w.schedule("b", marketing)
		},
		"quiet hours": func(w *world) {
			w.quietFor(time.Hour)
			w.schedule("a", marketing)
		},
		"snooze": func(w *world) {
			w.cfg.Prepare = func(context.Context, *notifyq.Delivery) error { return notifyq.Snooze(time.Now().Add(time.Hour)) }
			w.schedule("a")
		},
		"digest window": func(w *world) { w.schedule("a", hourly) },
		"fallback deadline": func(w *world) {
			w.schedule("a", smsAfter(time.Hour), func(n *notifyq.Notification) { n.Channel = notifyq.ChannelPush })
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			w.advance(5 * time.Hour)
			waitAnHour(w)
			w.after(0)
			w.cfg.Prepare, w.provider.Answer = nil, nil
			require.Empty(t, w.after(55*time.Minute))
			require.Len(t, w.after(6*time.Minute), 1)
		})
	}
}

func TestAdvanceByExactlyOneWindowFreesACategorySlot(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	w := newWorld(t)
	w.setPolicy(notifyq.Policy{Limits: []notifyq.CategoryLimit{{Max: 1, Window: 24 * time.Hour, Drop: true}}})
	w.schedule("a", marketing)
	require.Len(t, w.after(0), 1)
	w.schedule("b", marketing)
	w.exec(`update @category_usage set used_at = now() + interval '800 ms'`) // as if the test ran faster
	require.Len(t, w.after(24*time.Hour), 1)
}

func TestRunDueExpiresJobsAndSendsTheirFallbacks(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	w := newWorld(t)
	id := w.schedule("a", smsAfter(0), func(n *notifyq.Notification) {
		n.Channel = notifyq.ChannelPush
		n.ExpiresAt = time.Now().Add(time.Hour)
		n.Fallback.ExpiresAt = time.Now().Add(3 * time.Hour)
	})
	require.Len(t, w.after(time.Hour), 1)
	require.Equal(t, notifyq.ReasonExpired, w.job(id).Reason)
}

// The pre-send checks postpone a fallback if another transaction, such as the expiry, has locked its primary.
func TestRunDueWaitsForAFallbackThatIsCheckedAgain(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	w := newWorld(t)
	w.schedule("a", smsAfter(0), func(n *notifyq.Notification) {
		n.Channel = notifyq.ChannelPush
		n.ExpiresAt = time.Now().Add(time.Hour)
		n.Fallback.ExpiresAt = time.Now().Add(3 * time.Hour)
	})
	w.exec(`update @notification_queue set next_attempt_at = now() + interval '1 hour 1 second' where waits_for = 'fallback'`)
	require.Len(t, w.after(time.Hour), 1)
}

// Advance finds the timestamptz columns of schema.Tables in the catalog. Any other time column needs new code.
func TestAdvanceCoversEveryTimeColumn(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	var missed []string
	require.NoError(t, w.Pool.QueryRow(t.Context(), `
		select array_agg(table_name || '.' || column_name)
		  from information_schema.columns join information_schema.tables using (table_schema, table_name)
		 where table_schema = $1 and table_type = 'BASE TABLE'
		   and (udt_name ~ '^_?(time|date|ts.*range)' or column_name ~ '_(at|until|since)$')
		   and not (udt_name ~ '^_?timestamptz$' and domain_name is null and table_name = any($2::text[]) and table_name <> 'outcome_minutes')`,
		w.Schema, schema.Tables()).Scan(&missed))
	days := []string{"tenant_usage.day", "tenant_usage_log.day", "quota_reservations.day"} // moved by shiftDays
	require.ElementsMatch(t, append(days, "outcome_minutes.minute"), missed)

	w.exec(`alter table @notifications add one timestamptz default '2030-01-02Z', add many timestamptz[] default '{2030-01-02Z,infinity}'`)
	w.schedule("a")
	w.advance(24 * time.Hour)
	var shifted bool
	require.NoError(t, w.Pool.QueryRow(t.Context(),
		`select one = '2030-01-01Z' and many = '{2030-01-01Z,infinity}' from `+w.Schema+`.notifications`).Scan(&shifted))
	require.True(t, shifted)
}

func TestHelpersWorkWithAnotherDateStyle(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	w := newWorld(t)

	cfg := w.Pool.Config()
	cfg.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeSimpleProtocol
	cfg.ConnConfig.RuntimeParams["datestyle"] = "German"
	pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
	require.NoError(t, err)
	t.Cleanup(pool.Close)

	w.schedule("a", func(n *notifyq.Notification) {
		n.Recipient = "ann@example.com"
		n.Delay = 24 * time.Hour
	})
	require.NoError(t, notifyqtest.Advance(t.Context(), pool, w.Schema, 25*time.Hour))

	now, err := notifyqtest.Now(t.Context(), pool, w.Schema)
	require.NoError(t, err)
	require.WithinDuration(t, time.Now().Add(25*time.Hour), now, time.Hour)

	require.NoError(t, notifyqtest.RunDue(t.Context(), pool, w.cfg))

	jobs, err := notifyqtest.Jobs(t.Context(), pool, w.Schema, "ann@example.com")
	require.NoError(t, err)
	require.Len(t, jobs, 1)
	require.Equal(t, notifyq.StatusSent, jobs[0].Status)
}

func TestNewSchemaIsSeparateAndDropped(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	id := w.schedule("a")
	before := w.job(id)
	var name string
	t.Run("use", func(t *testing.T) {
		name = notifyqtest.NewSchema(t, w.Pool)
		require.NoError(t, migrate.Validate(t.Context(), w.Pool, migrate.Options{Schema: name}))
		require.NoError(t, notifyqtest.Advance(t.Context(), w.Pool, name, time.Hour))
		require.ErrorIs(t, notifyqtest.Advance(t.Context(), w.Pool, name, -time.Hour), notifyq.ErrInvalid)
	})
	require.Equal(t, before, w.job(id))
	require.ErrorIs(t, notifyqtest.Advance(t.Context(), w.Pool, name, time.Hour), notifyq.ErrSchema)
}
