package users_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/notifyqtest"
	"github.com/notifyq/notifyq/templates"
	"github.com/notifyq/notifyq/users"
)

// This file follows "Send a last message before erasing" in docs/guides/personal-data.md.

func finishDeletion(ctx context.Context, app *users.App, id string) (done bool, err error) {
	const name = "account-deleted"

	// A user gets a key once, so only the first call stores the mail.
	result, err := app.Users.Notify(ctx, users.Notice{Key: name, Category: name, To: []string{id}})
	if err != nil {
		return false, err
	}
	if len(result.Jobs) > 0 { // a read replica may not list them yet
		return false, nil
	}

	page, err := app.Queue.List(ctx, notifyq.ListParams{User: id, Category: name})
	if err != nil {
		return false, err
	}
	for _, job := range page.Jobs {
		if job.Status == notifyq.StatusPending || job.Status == notifyq.StatusProcessing {
			return false, nil
		}
	}

	erased, err := app.Users.Erase(ctx, id, notifyq.Operation{Actor: "privacy", Reason: "account deleted"})
	if err != nil {
		return false, err
	}
	return erased.InFlight == 0, nil
}

const (
	leaverID      = "zoe-42"
	leaverAddress = "zoe-mail@example.com"
)

// A deletion is an application with the guide's category, and a user who has a reminder for next month.
type deletion struct {
	*app
	opened *users.App
}

func newDeletion(t *testing.T) deletion {
	t.Helper()
	const mail = `{{define "subject"}}Goodbye, {{.User.Name}}{{end}}{{define "text"}}Your account was deleted{{end}}`
	db := dbtest.New(t)
	set, err := templates.New(templates.Config{FS: fstest.MapFS{
		"account-deleted/email.tmpl": {Data: []byte(mail)},
		"news/email.tmpl":            {Data: []byte(`{{define "subject"}}News{{end}}{{define "text"}}{{.Data.text}}{{end}}`)},
	}})
	require.NoError(t, err)

	provider := new(notifyqtest.Provider)
	setup := newSetup(t, db, func(s *users.Setup, news *users.Declaration) {
		s.Config.Templates = set
		s.Client.ReportEvents = true
		s.Worker.RecordEvents = true
		s.Worker.Providers = providersByChannel{email: {Provider: provider}}
		news.Via = []users.Via{{Channel: email}}
	})
	setup.Categories["account-deleted"] = users.Declaration{
		Via:    []users.Via{{Channel: notifyq.ChannelEmail}},
		Policy: &notifyq.Policy{Essential: true, ExpireAfter: 24 * time.Hour}, // an outage delays the erasure by a day at most
	}

	opened, err := users.Open(t.Context(), db.Pool, setup)
	require.NoError(t, err)
	a := &app{
		Client:   opened.Users,
		t:        t,
		db:       db,
		pool:     db.Pool,
		queue:    opened.Queue,
		provider: provider,
		worker:   opened.WorkerConfig(),
	}

	a.put(users.User{ID: leaverID, Name: "zoe-name", Addresses: map[notifyq.Channel]string{email: leaverAddress}})
	reminder := news("reminder", leaverID)
	reminder.SendAt = time.Now().Add(30 * 24 * time.Hour)
	a.notify(reminder)
	return deletion{app: a, opened: opened}
}

// round calls the guide's function. It keeps no state, so every round is also a restart after a crash.
func (d deletion) round() (done bool) {
	d.t.Helper()
	done, err := finishDeletion(d.t.Context(), d.opened, leaverID)
	require.NoError(d.t, err)
	return done
}

func (d deletion) requireNothingLeft() {
	d.t.Helper()
	d.requireGone(leaverID, leaverAddress, "zoe-")
}

func TestALastMailIsSentAndLeavesNothing(t *testing.T) {
	t.Parallel()
	d := newDeletion(t)
	require.False(t, d.round())
	require.False(t, d.round(), "the mail still waits")
	require.Equal(t, []string{leaverAddress + " Your account was deleted"}, d.run(0))

	require.True(t, d.round())
	d.requireNothingLeft()

	require.True(t, d.round(), "the process crashed before it deleted its row")
	require.Empty(t, d.run(time.Hour))

	var reports []notifyq.Report
	for _, kind := range []notifyq.ReportKind{notifyq.ReportDelivered, notifyq.ReportBounced, notifyq.ReportComplained} {
		reports = append(reports, notifyq.Report{
			Kind:     kind,
			Provider: "test",
			JobID:    d.provider.Deliveries()[0].Key,
			Address:  leaverAddress,
			Detail:   "about " + leaverAddress,
			At:       time.Now(),
		})
	}
	_, err := d.queue.RecordReports(t.Context(), reports)
	require.NoError(t, err)
	d.requireNothingLeft()
}

func TestALastMailThatIsNeverSentLeavesNothing(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	refusal := errors.New(leaverAddress + " was refused")
	for name, prevent := range map[string]func(d deletion){
		"it fails for good": func(d deletion) {
			d.provider.Answer = func(notifyq.Delivery) (notifyq.Receipt, error) { return notifyq.Receipt{}, notifyq.Permanent(refusal) }
			require.False(d.t, d.round())
			require.Len(d.t, d.run(0), 1)
		},
		"the provider stays down": func(d deletion) {
			d.provider.Answer = func(notifyq.Delivery) (notifyq.Receipt, error) {
				return notifyq.Receipt{}, notifyq.RetryAfter(refusal, time.Hour)
			}
			require.False(d.t, d.round())
			require.NotEmpty(d.t, d.run(0))
			require.False(d.t, d.round(), "it will be retried")
			d.run(25 * time.Hour)
		},
		"she has no address": func(d deletion) { d.put(person(leaverID)) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newDeletion(t)
			prevent(d)
			require.True(t, d.round())
			d.requireNothingLeft()
		})
	}
}

func TestAnInterruptedDeletionIsFinishedWithoutASecondMail(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	d := newDeletion(t)
	require.False(t, d.round())
	require.Len(t, d.run(0), 1)

	// The lock stops the erasure after it has erased her jobs.
	tx := d.begin()
	_, err := tx.Exec(t.Context(), "select from "+d.db.Schema+".user_notices for update")
	require.NoError(t, err)

	ctx, crash := context.WithCancel(t.Context())
	defer crash()
	failed := make(chan error, 1)
	go func() {
		_, err := finishDeletion(ctx, d.opened, leaverID)
		failed <- err
	}()
	d.awaitLocks(1)
	crash()
	require.Error(t, <-failed)
	require.NoError(t, tx.Rollback(t.Context()))
	require.Equal(t, 1, d.count("users where erasing"))

	require.True(t, d.round())
	require.Empty(t, d.run(0))
	d.requireNothingLeft()
}

func TestALastMailToABareAddressLeavesNothing(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	const address = "yan-mail@example.com"
	d := newDeletion(t)
	schedule := func() notifyq.Status {
		scheduled, err := d.queue.Schedule(t.Context(), notifyq.Notification{
			IdempotencyKey: "5f1c0e",
			Category:       "account-deleted",
			Channel:        email,
			Recipient:      address,
			Payload:        []byte(`{"subject":"Goodbye","text":"Your account was deleted"}`),
		})
		require.NoError(t, err)
		return scheduled.Job.Status
	}

	require.Equal(t, notifyq.StatusPending, schedule())
	require.Len(t, d.run(0), 1)
	for range 2 { // the second round follows a crash
		require.Equal(t, notifyq.StatusSent, schedule())
		erased, err := d.queue.Erase(t.Context(), notifyq.EraseParams{Recipient: address})
		require.NoError(t, err)
		require.Empty(t, erased.Warning)
		d.requireGone(address)
	}
}

func TestAnErasureWarnsIfItCancelsAnEssentialJob(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	const warning = `The erasure cancelled an essential job in "account-deleted".`
	toUser := func(d deletion) { require.False(d.t, d.round()) }
	toAddress := func(d deletion) {
		_, err := d.queue.Schedule(d.t.Context(), notifyq.Notification{
			IdempotencyKey: "k",
			Category:       "account-deleted",
			Channel:        email,
			Recipient:      leaverAddress,
			Payload:        []byte(`{"subject":"s","text":"t"}`),
		})
		require.NoError(d.t, err)
	}

	for name, c := range map[string]struct {
		schedule []func(deletion)
		params   notifyq.EraseParams // zero for the Erase of package users
		warns    bool
	}{
		"a stored user":        {schedule: []func(deletion){toUser}, warns: true},
		"her bare address":     {schedule: []func(deletion){toAddress}, warns: true},
		"both, once":           {schedule: []func(deletion){toUser, toAddress}, warns: true},
		"a recipient":          {schedule: []func(deletion){toAddress}, params: notifyq.EraseParams{Recipient: leaverAddress}, warns: true},
		"a user's jobs":        {schedule: []func(deletion){toUser}, params: notifyq.EraseParams{User: leaverID}, warns: true},
		"only an optional job": {},
		"a job that was sent":  {schedule: []func(deletion){toUser, func(d deletion) { d.run(0) }}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newDeletion(t)
			for _, schedule := range c.schedule {
				schedule(d)
			}

			ctx, collected := d.queue.WithWarnings(t.Context())
			erase := func() (notifyq.Erased, error) { return d.Erase(ctx, leaverID, op) }
			if c.params != (notifyq.EraseParams{}) {
				erase = func() (notifyq.Erased, error) { return d.queue.Erase(ctx, c.params) }

				dryRun := c.params
				dryRun.DryRun = true
				preview, err := d.queue.Erase(t.Context(), dryRun)
				require.NoError(t, err)
				require.Contains(t, preview.Warning, `would cancel an essential job in "account-deleted"`)
			}

			erased, err := erase()
			require.NoError(t, err)
			if !c.warns {
				require.Empty(t, erased.Warning+collected())
				return
			}

			require.Equal(t, 1, strings.Count(erased.Warning, warning), erased.Warning)
			require.Equal(t, 1, strings.Count(collected(), warning), collected())
			require.NotContains(t, erased.Warning, "zoe")

			erased, err = erase()
			require.NoError(t, err)
			require.Empty(t, erased.Warning, "the repeat cancelled nothing")
		})
	}
}
