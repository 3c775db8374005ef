package main

import (
	"log"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

func TestMain(m *testing.M) { dbtest.Main(m) }

func TestTour(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	var out strings.Builder
	require.NoError(t, play(t.Context(), db.Pool, db.Schema, log.New(&out, "", 0)))
	require.Equal(t, `A class moves from 10:00 to 15:00 and back: one reminder
  EMAIL {"subject":"Bis gleich","html":"<p>Ihr Kurs beginnt um 10:00 Uhr.</p>"}
A booking is cancelled during an attempt: no retry
  EMAIL failed: 503
A newsletter is stopped with one call
  500 of 500 cancelled
An address bounces: the next newsletter skips it
  EMAIL {"subject":"News","text":"Unsubscribe: https://booking.example/unsubscribe/TOKEN"}
  news-14 cancelled: suppressed
A reader unsubscribes with one click
  EMAIL {"subject":"News","text":"Unsubscribe: https://booking.example/unsubscribe/TOKEN"}
  news-16 cancelled: suppressed
At 23:00, two offers wait and a login code does not
  SMS {"text":"Your code is 123456"}
In the morning, the daily limit lets one offer through
  SMS {"text":"Half price on Friday"}
Push, else SMS
  PUSH failed: the app was uninstalled
  SMS {"text":"A place is free in today's class"}
Twenty comments, one mail
  EMAIL {"subject":"New comments: 20","text":"The latest: comment 20"}
The weekly report
  due on Monday at 09:00
  EMAIL {"subject":"Your week","text":"Your report is ready."}
`, regexp.MustCompile(`[\w-]{60,}`).ReplaceAllString(out.String(), "TOKEN"))
}

func TestLoginCodeCanBeRepeatedAndANewsletterCanExceedOneBatch(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	client, err := notifyq.NewClient(db.Pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: db.Schema}))
	require.NoError(t, err)
	s, l := studio{client}, login{id: "1", code: "123456", customer: guest, expiresAt: time.Now().Add(time.Hour)}
	for _, replayed := range []bool{false, true} {
		code, err := s.sendLoginCode(t.Context(), l)
		require.NoError(t, err)
		require.Equal(t, replayed, code.Replayed)
	}
	mails, err := s.sendNewsletter(t.Context(), "news", []byte(`{}`), slices.Repeat([]customer{guest}, notifyq.MaxBatch+1))
	require.NoError(t, err)
	require.NoError(t, mails[notifyq.MaxBatch].Err)
}

func TestReportIsScheduledOnceAWeekAtNineAllYear(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	client, err := notifyq.NewClient(db.Pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: db.Schema}))
	require.NoError(t, err)
	zone, err := time.LoadLocation("America/New_York")
	require.NoError(t, err)
	reports := 0
	for now := time.Date(2025, 1, 1, 0, 0, 0, 0, zone); now.Year() == 2025; now = now.Add(47 * time.Hour) {
		report, err := studio{client}.scheduleReport(t.Context(), guest, now)
		require.NoError(t, err)
		require.Equal(t, "Monday 09:00", report.Job.ScheduledAt.In(zone).Format("Monday 15:04"))
		if !report.Replayed {
			reports++
		}
	}
	require.Equal(t, 53, reports)
}

func TestEachCustomerGetsAReport(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	client, err := notifyq.NewClient(db.Pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: db.Schema}))
	require.NoError(t, err)
	now := time.Now()
	for _, owner := range []customer{guest, {id: "8", email: "other@example.com"}} {
		report, err := studio{client}.scheduleReport(t.Context(), owner, now)
		require.NoError(t, err)
		require.Equal(t, owner.email, report.Job.Recipient)
	}
}
