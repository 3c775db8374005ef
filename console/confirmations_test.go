package console_test

import (
	"errors"
	"fmt"
	"html"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/console"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/test/level"
)

// openForm is a form as a browser holds it.
type openForm struct {
	b      *browser
	action string
	values url.Values
}

// formWith returns the form of a page that has a button whose label starts with text.
func (b *browser) formWith(page, text string) openForm {
	b.t.Helper()
	attribute := func(tag, name string) string {
		_, value, _ := strings.Cut(tag, " "+name+`="`)
		value, _, _ = strings.Cut(value, `"`)
		return html.UnescapeString(value)
	}

	button := regexp.MustCompile(`<button[^>]*>` + regexp.QuoteMeta(text))
	for _, markup := range regexp.MustCompile(`(?s)<form.*?</form>`).FindAllString(page, -1) {
		if !button.MatchString(markup) {
			continue
		}

		tag, _, _ := strings.Cut(markup, ">")
		f := openForm{b: b, action: strings.TrimLeft(attribute(tag, "action"), "./"), values: url.Values{}}
		for _, input := range regexp.MustCompile(`<(?:input|button name|button class="\w+" name)[^>]*>`).FindAllString(markup, -1) {
			if attribute(input, "type") != "checkbox" || strings.Contains(input, " checked") {
				f.values.Add(attribute(input, "name"), attribute(input, "value"))
			}
		}
		if strings.Contains(markup, `<option value="FAILED" selected>`) {
			f.values.Set("Status", "FAILED")
		} else if strings.Contains(markup, `<select name="Status">`) {
			f.values.Set("Status", "DEAD_LETTERED")
		}
		return f
	}

	require.FailNow(b.t, "no button "+text, page)
	return openForm{}
}

// submit enters name-value pairs, and returns the page that the form leads to.
func (f openForm) submit(pairs ...string) string {
	f.b.t.Helper()
	for i := 0; i < len(pairs); i += 2 {
		f.values.Set(pairs[i], pairs[i+1])
	}
	_, page := f.b.post(f.action, f.values)
	return page
}

// submitAtOnce submits the form several times concurrently, and returns the number of successes.
func (f openForm) submitAtOnce() int {
	pages := make([]string, 4)
	var all sync.WaitGroup
	for i := range pages {
		all.Go(func() { pages[i] = f.submit() })
	}
	all.Wait()
	return strings.Count(strings.Join(pages, ""), successNotice)
}

const successNotice = `class="notice good"`

// deadLetters creates n dead letters in a group, whose keys start with prefix.
func (b *browser) deadLetters(group, prefix string, n int) (ids []uuid.UUID) {
	b.t.Helper()
	for i := range n {
		ids = append(ids, b.schedule(notifyq.Notification{IdempotencyKey: fmt.Sprint(prefix, i), Group: group, MaxAttempts: 1}).ID)
	}
	b.deliver(errors.New("outage"))
	b.requireStatus(notifyq.StatusDeadLettered, ids...)
	return ids
}

func (b *browser) requireStatus(want notifyq.Status, ids ...uuid.UUID) {
	b.t.Helper()
	for _, id := range ids {
		job, err := b.client.Get(b.t.Context(), id)
		require.NoError(b.t, err)
		require.Equal(b.t, want, job.Status)
	}
}

func (b *browser) auditEntries(action string) int {
	b.t.Helper()
	entries, _, err := b.client.AuditLog(b.t.Context(), notifyq.AuditParams{Action: action})
	require.NoError(b.t, err)
	return len(entries)
}

func (b *browser) previewRedrive(pairs ...string) string {
	b.t.Helper()
	_, page := b.post("redrives/new", choice(append([]string{"Status", "DEAD_LETTERED"}, pairs...)...))
	return page
}

func TestRedriveTakesTheCountedJobsAtTheFormsRate(t *testing.T) {
	t.Parallel()
	b := open(t, console.Options{})
	counted := b.deadLetters("", "counted", 2)
	confirmation := b.formWith(b.previewRedrive(), "Redrive 2 jobs")
	later := b.deadLetters("", "later", 1)

	confirmation.values.Set("PerSecond", "500")
	require.Equal(t, 1, confirmation.submitAtOnce())
	started := b.started()
	require.Len(t, started, 1)
	require.InDelta(t, 500, started[0].PerSecond, 0)

	noAddresses := func(*store.Claimed) []string { return nil }
	_, err := core.Of(b.client).Store.StepRedrive(t.Context(), b.db.Pool, started[0].ID, 100, noAddresses)
	require.NoError(t, err)
	b.requireStatus(notifyq.StatusPending, counted...)
	b.requireStatus(notifyq.StatusDeadLettered, later...)

	require.NotContains(t, confirmation.submit(), successNotice)
	require.Len(t, b.started(), 1)
}

func TestRedriveIsCountedAgainAfterItsFilterWasEdited(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{RequireReason: true})
	b.deadLetters("", "k", 2)

	page := b.formWith(b.previewRedrive(), "Redrive 2 jobs").submit("Channel", "", "PerSecond", "7", "reason", "it is back")
	require.Empty(t, b.started())
	require.Contains(t, page, "counted again")

	page = b.formWith(page, "Redrive 2 jobs").submit("PerSecond", "-1")
	require.Empty(t, b.started())
	require.Contains(t, page, "Enter a number")

	page = b.formWith(page, "Preview").submit("PerSecond", "7")
	require.Empty(t, b.started())

	b.formWith(page, "Redrive 2 jobs").submit()
	started := b.started()[0]
	require.Empty(t, started.Channel)
	require.Equal(t, "it is back", started.StartedBy.Reason)
}

func TestRunningRedriveIsNotedInsteadOfASecondOffer(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	b.deadLetters("", "k", 2)
	running, err := b.client.StartRedrive(t.Context(), notifyq.StartRedriveParams{PerSecond: 1})
	require.NoError(t, err)

	for _, page := range []string{b.get("failures"), b.previewRedrive()} {
		require.Contains(t, page, "redrives/"+running.ID.String())
		require.NotRegexp(t, `redrives/new\?like|<button>Redrive`, page)
	}

	// The worker that fails the next job would also advance a running redrive.
	_, err = b.client.PauseRedrive(t.Context(), running.ID, notifyq.Operation{})
	require.NoError(t, err)
	b.deadLetters("", "later", 1)
	_, err = b.client.ResumeRedrive(t.Context(), running.ID, notifyq.Operation{})
	require.NoError(t, err)

	page := b.previewRedrive()
	require.Contains(t, page, "already covers 2 of these jobs")
	b.formWith(page, "Redrive 3 jobs")
	require.NotContains(t, b.previewRedrive("Since", time.Now().UTC().Add(time.Hour).Format("2006-01-02T15:04")), running.ID.String())
}

func TestStaleButtonsKeepARedrivesLaterState(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	ctx := t.Context()
	r, err := b.client.StartRedrive(ctx, notifyq.StartRedriveParams{Operation: notifyq.Operation{Reason: "eve@example.com asked"}})
	require.NoError(t, err)
	at := "redrives/" + r.ID.String()
	require.NotContains(t, b.get(at)+b.get("redrives"), "eve@example.com")

	pause := b.formWith(b.get(at), "Pause")
	require.Equal(t, 1, pause.submitAtOnce())
	resume := b.formWith(b.get(at), "Resume")
	bob := notifyq.Operation{Actor: "bob"}
	requireState := func(want notifyq.RedriveState) {
		r, err := b.client.GetRedrive(ctx, r.ID)
		require.NoError(t, err)
		require.Equal(t, want, r.State)
		require.Equal(t, bob, r.ChangedBy)
	}

	_, err = b.client.ResumeRedrive(ctx, r.ID, bob)
	require.NoError(t, err)
	require.NotContains(t, pause.submit(), successNotice)
	requireState(notifyq.RedriveRunning)

	_, err = b.client.PauseRedrive(ctx, r.ID, bob)
	require.NoError(t, err)
	require.NotContains(t, resume.submit(), successNotice)
	requireState(notifyq.RedrivePaused)

	require.Equal(t, 1, b.formWith(b.get(at), "Cancel redrive").submitAtOnce())
}

func TestRepeatedJobFormsChangeNothing(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	dead := b.deadLetters("", "dead", 1)[0]
	redrive := b.formWith(b.get("jobs/"+dead.String()), "Redrive")
	require.Equal(t, 1, redrive.submitAtOnce())
	b.deliver(errors.New("outage"))
	require.NotContains(t, redrive.submit(), successNotice)
	b.requireStatus(notifyq.StatusDeadLettered, dead)

	at := "jobs/" + b.schedule(notifyq.Notification{IdempotencyKey: "k", Delay: time.Hour}).ID.String()
	require.Equal(t, 1, b.formWith(b.get(at), "Send now").submitAtOnce())
	require.Equal(t, 1, b.auditEntries("send_now"))
	require.Equal(t, 1, b.formWith(b.get(at), "Cancel job").submitAtOnce())
}

func TestSendNowWorksAfterAWorkersAttemptButOnlyOnce(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	job := b.schedule(notifyq.Notification{IdempotencyKey: "k", Delay: time.Hour})
	retryLater := func() {
		b.exec(`update @notification_queue set next_attempt_at = now() + interval '1 hour', updated_at = now() where id = $1`, job.ID)
	}

	sendNow := b.formWith(b.get("jobs/"+job.ID.String()), "Send now")
	retryLater()
	require.Contains(t, sendNow.submit(), "The job is now due.")

	retryLater()
	require.Contains(t, sendNow.submit(), "Nothing was changed")
	require.Equal(t, 1, b.auditEntries("send_now"))
}

func TestTenantsViewerIsNotRefusedOnFreshPages(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{Viewer: func(*http.Request) (console.Viewer, error) {
		return console.Viewer{Actor: "ann", Tenant: new("acme"), MayOperate: true}, nil
	}})
	dead := b.schedule(notifyq.Notification{IdempotencyKey: "dead", Tenant: "acme", Group: "sale", MaxAttempts: 1})
	for range 2 {
		b.deliver(errors.New("outage"))
		b.formWith(b.get("jobs/"+dead.ID.String()), "Redrive").submit()
		b.requireStatus(notifyq.StatusPending, dead.ID)
	}

	later := b.schedule(notifyq.Notification{IdempotencyKey: "later", Tenant: "acme", Group: "sale", Delay: time.Hour})
	require.Contains(t, b.formWith(b.get("jobs/"+later.ID.String()), "Send now").submit(), successNotice)

	page := b.get("groups?name=sale")
	for _, button := range []string{"Pause group", "Resume group", "Pause group", "Cancel group"} {
		page = b.formWith(page, button).submit()
		require.Contains(t, page, successNotice)
	}
	b.requireStatus(notifyq.StatusCancelled, dead.ID, later.ID)
}

func TestStaleButtonsKeepAGroupsLaterState(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	ctx := t.Context()
	for query, group := range map[string]notifyq.Group{"own": b.client.Group("own"), "all&all=true": b.client.Group("all").InAllTenants()} {
		name, _, _ := strings.Cut(query, "&")
		b.schedule(notifyq.Notification{IdempotencyKey: name, Group: name})
		paused := func() bool {
			progress, err := group.Progress(ctx)
			require.NoError(t, err)
			return !progress.PausedAt.IsZero()
		}

		pause := b.formWith(b.get("groups?name="+query), "Pause group")
		require.Equal(t, 1, pause.submitAtOnce())
		page := b.get("groups?name=" + query)

		require.NoError(t, group.Resume(ctx, notifyq.Operation{}))
		require.NotContains(t, pause.submit(), successNotice)
		require.False(t, paused())

		require.NoError(t, group.Pause(ctx, notifyq.Operation{}))
		require.NotContains(t, b.formWith(page, "Resume group").submit(), successNotice)
		require.True(t, paused())

		require.Contains(t, b.formWith(page, "Cancel group").submit(), "1 pending job")
		require.False(t, paused())
	}
}

func TestGroupCancellationTakesLaterJobsButOnlyOnce(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	for scope, action := range map[string]string{"": "cancel_group", "&all=true": "cancel_group_in_all_tenants"} {
		name := fmt.Sprint("sale", len(scope))
		at := "groups?name=" + name + scope
		shown := b.schedule(notifyq.Notification{IdempotencyKey: name, Group: name, Delay: time.Hour})
		cancel := b.formWith(b.get(at), "Cancel group")
		secondTab := b.formWith(b.get("groups?name="+name), "Cancel group")

		b.deadLetters(name, name+"dead", 1)
		later := b.schedule(notifyq.Notification{IdempotencyKey: name + "later", Group: name})
		require.Contains(t, cancel.submit(), "2 pending jobs, 1 failed or dead-lettered job.")
		b.requireStatus(notifyq.StatusCancelled, shown.ID, later.ID)

		// The name is used again.
		next := b.schedule(notifyq.Notification{IdempotencyKey: name + "next", Group: name})
		require.Contains(t, cancel.submit(), "Nothing was changed")
		require.Contains(t, secondTab.submit(), "Nothing was changed")
		b.requireStatus(notifyq.StatusPending, next.ID)
		require.Equal(t, 1, b.auditEntries(action))

		b.formWith(b.get(at), "Cancel group").submitAtOnce()
		require.Equal(t, 2, b.auditEntries(action))
		b.requireStatus(notifyq.StatusCancelled, next.ID)
	}
}

func TestGroupIsCancelledAfterABulkCancellationOfItsPendingJobs(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	b.deadLetters("sale", "dead", 1)
	b.schedule(notifyq.Notification{IdempotencyKey: "pending", Group: "sale"})
	cancel := b.formWith(b.get("groups?name=sale"), "Cancel group")

	_, err := b.client.ForTenant("").CancelMany(t.Context(), notifyq.CancelParams{Filter: notifyq.ListParams{Group: "sale"}})
	require.NoError(t, err)
	cancel.submit()

	redriven, err := b.client.RedriveMany(t.Context(), notifyq.RedriveParams{})
	require.NoError(t, err)
	require.Zero(t, redriven.Retried)
}

func TestGroupOfDeadLettersIsCancelled(t *testing.T) {
	t.Parallel()
	b := open(t, console.Options{})
	dead := b.deadLetters("sale", "k", 2)

	page := b.formWith(b.get("groups?name=sale"), "Cancel group").submit("reason", "the sale is over")
	require.Contains(t, page, "2 failed or dead-lettered jobs")
	require.NotContains(t, page, "Cancel group")
	redriven, err := b.client.RedriveMany(t.Context(), notifyq.RedriveParams{})
	require.NoError(t, err)
	require.Zero(t, redriven.Retried)

	require.Contains(t, b.get("jobs/"+dead[0].String()), "By ann: “the sale is over”")
}

func TestFailuresOfACancelledGroupAreNotOfferedForARedrive(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	b.deadLetters("sale", "k", 2)
	_, err := b.client.Group("sale").Cancel(t.Context(), notifyq.Operation{})
	require.NoError(t, err)

	require.NotContains(t, b.get("failures"), "redrives/new?like")
	require.Contains(t, b.previewRedrive(), "because its group was cancelled")
}

func TestJobNamesWhoCancelledItsGroup(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	group := b.client.Group("sale")
	cancellations := map[string]notifyq.Group{"bob": group.InTenant("acme"), "eve": group.InAllTenants()}

	jobs := map[string]uuid.UUID{}
	for actor, group := range cancellations {
		jobs[actor] = b.schedule(notifyq.Notification{IdempotencyKey: actor, Tenant: "acme", Group: "sale"}).ID
		_, err := group.Cancel(t.Context(), notifyq.Operation{Actor: actor, Reason: "wrong price"})
		require.NoError(t, err)
	}

	for actor, id := range jobs {
		page := b.get("jobs/" + id.String())
		require.Contains(t, page, "By "+actor+": “wrong price”")
		require.NotContains(t, page, "group_cancelled")

		own, err := b.client.ForTenant("acme").Explain(t.Context(), id)
		require.NoError(t, err)
		require.Empty(t, own.Causes[0].By+own.Causes[0].Reason)

		forPrograms, err := b.client.Explain(t.Context(), id)
		require.NoError(t, err)
		require.Equal(t, notifyq.ReasonGroupCancelled, forPrograms.Causes[0].Reason)
	}
}

func TestGroupHasNoEstimateWhileItsChannelOrTenantIsPaused(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	ctx := t.Context()
	b.schedule(notifyq.Notification{IdempotencyKey: "k", Tenant: "acme", Group: "sale", Delay: time.Hour})
	require.NoError(t, b.client.PauseChannel(ctx, "SMS", notifyq.Operation{}))
	require.Contains(t, b.get("groups?name=sale&tenant=acme"), "Estimated end")

	requireNote := func(note string) {
		for _, scope := range []string{"tenant=acme", "all=true"} {
			page := b.get("groups?name=sale&" + scope)
			require.Contains(t, page, note)
			require.NotRegexp(t, "Estimated end|In progress", page)
		}
	}

	require.NoError(t, b.client.PauseChannel(ctx, "EMAIL", notifyq.Operation{}))
	requireNote("their channel is paused")
	require.NoError(t, b.client.ResumeChannel(ctx, "EMAIL", notifyq.Operation{}))
	require.NoError(t, b.client.Limits().Set(ctx, "acme", notifyq.TenantLimits{Paused: true}, notifyq.Operation{}))
	requireNote("their tenant is paused")
}

func TestBulkCancelSparesJobsThatMatchedOnlyLater(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	failAttempt := func(job notifyq.Job, number int) {
		b.exec(`insert into @notification_attempts (id, redrive_count, number, started_at, ended_at, class, error, worker)
			values ($1, 0, $2, now(), now(), 'transient', 'outage', 'w')`, job.ID, number)
		b.exec(`update @notification_queue set last_error = 'outage', attempt_count = $2, first_attempt_at = now() where id = $1`, job.ID, number)
	}

	dead := b.deadLetters("", "dead", 1)[0]
	counted := b.schedule(notifyq.Notification{IdempotencyKey: "counted"})
	failsLater := b.schedule(notifyq.Notification{IdempotencyKey: "fails later"})
	failAttempt(counted, 1)
	cancel := b.formWith(b.get("activity/cancel?status=PENDING&error=outage"), "Cancel 1 job")

	failAttempt(counted, 2)
	failAttempt(failsLater, 1)
	_, err := b.client.Redrive(t.Context(), dead, notifyq.Operation{})
	require.NoError(t, err)

	page := cancel.submit()
	b.requireStatus(notifyq.StatusPending, dead, failsLater.ID)
	b.requireStatus(notifyq.StatusCancelled, counted.ID)
	require.Contains(t, page, successNotice+` role="status">1 job cancelled.`)
	require.Contains(t, cancel.submit(), "Nothing was cancelled")
}

func TestErasureTakesJobsThatCameAfterItsPreview(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{RequireReason: true})
	counted := b.schedule(notifyq.Notification{IdempotencyKey: "counted"})
	_, page := b.post("erase", url.Values{"Recipient": {counted.Recipient}})

	status, page := b.post("erase", b.formWith(page, "Erase recipient").values)
	require.Equal(t, http.StatusBadRequest, status)
	erase := b.formWith(page, "Erase recipient")
	erase.action = "erase"

	later := b.schedule(notifyq.Notification{IdempotencyKey: "later"})
	page = erase.submit("reason", "she asked")
	b.requireStatus(notifyq.StatusCancelled, counted.ID, later.ID)
	require.Contains(t, page, "Recipient erased from 2 jobs")

	tables, err := b.db.TablesWith(t.Context(), counted.Recipient)
	require.NoError(t, err)
	require.Empty(t, tables)
	require.Contains(t, erase.submit(), "No job was erased")
}

// A period's results count attempts, so they include jobs that were redriven since.
func TestOverviewLinksOnlyFiguresThatMatchTheirLists(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	b.deadLetters("", "k", 3)
	b.worker("mail-1", "0")
	_, err := b.client.RedriveMany(t.Context(), notifyq.RedriveParams{Limit: 2})
	require.NoError(t, err)

	page := b.get("")
	require.Contains(t, page, `data-label="Dead-lettered">`)

	links := regexp.MustCompile(`href="\./(activity\?[^"]*)">(?:<div.*\s*<strong>)?(\d+)<`).FindAllStringSubmatch(page, -1)
	require.NotEmpty(t, links)
	for _, link := range links {
		require.Equal(t, link[2], fmt.Sprint(listed(b.get(html.UnescapeString(link[1])))), link[1])
	}
}

func TestFormFromTheFutureIsRefused(t *testing.T) {
	t.Parallel()
	b := open(t, console.Options{})
	job := b.schedule(notifyq.Notification{Tenant: "acme", IdempotencyKey: "k"})
	b.setLimits(notifyq.TenantLimits{Paused: true})

	const future = "2100-01-01T00:00:00Z"
	for _, action := range []string{"tenants/resume?name=acme", "activity/cancel?tenant=acme"} {
		status, _ := b.post(action, url.Values{"asOf": {future}})
		require.Equal(t, http.StatusBadRequest, status, action)
	}
	status, _ := b.send(http.MethodGet, "activity/cancel?tenant=acme&asOf="+future, nil)
	require.Equal(t, http.StatusBadRequest, status)

	require.True(t, b.limits().Paused)
	b.requireStatus(notifyq.StatusPending, job.ID)
}
