package console_test

import (
	"errors"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/console"
	"github.com/notifyq/notifyq/internal/test/level"
)

func TestJobPageMasksPersonalData(t *testing.T) {
	t.Parallel()
	b := open(t, console.Options{})
	job := b.scheduleEmail("invoice:ann.lee@example.com", "ann.lee@example.com")
	b.deliver(notifyq.Permanent(errors.New("550 5.1.1 <ann.lee@example.com>: <script>alert('error')</script> unknown")))

	page := b.get("jobs/" + job.ID.String())
	for _, want := range []string{"EMAIL to a•••@e•••.com", "The provider permanently rejected the job", "550 5.1.1", "Attempt 1 was permanently rejected", "invoice:•••"} {
		require.Contains(t, page, want)
	}
	for _, personal := range []string{"ann.lee", "alert('subject')", "<script>alert"} {
		require.NotContains(t, page, personal)
	}
}

func TestRevealRequiresAuditEntry(t *testing.T) {
	t.Parallel()
	b := open(t, console.Options{Viewer: func(*http.Request) (console.Viewer, error) {
		return console.Viewer{Actor: "sue", AllTenants: true}, nil
	}})
	job := b.scheduleEmail("k", "ann.lee@example.com")
	at := "jobs/" + job.ID.String()

	status, page := b.post(at+"/reveal", url.Values{"reason": {"  "}})
	require.Equal(t, http.StatusBadRequest, status)
	require.NotContains(t, page, "ann.lee")
	require.Empty(t, b.auditLog(job.ID))

	status, page = b.post(at+"/reveal", url.Values{"reason": {"she asks <i>why</i>"}})
	require.Equal(t, http.StatusOK, status)
	require.Contains(t, page, "EMAIL to ann.lee@example.com")
	require.Contains(t, page, "&lt;script&gt;alert(&#39;subject&#39;)&lt;/script&gt;")
	require.NotContains(t, page, "<script>alert")
	require.NotContains(t, page, "data-live", "a refresh would mask it again")
	require.Equal(t, []string{"sue: she asks <i>why</i>"}, b.auditLog(job.ID))
	require.Contains(t, b.get(at), "Personal data revealed</strong> by sue: “she asks &lt;i&gt;why&lt;/i&gt;”")

	_, err := b.db.Pool.Exec(t.Context(), "alter table "+b.db.Schema+".operations add constraint full_up check (what <> 'reveal') not valid")
	require.NoError(t, err)
	status, page = b.post(at+"/reveal", url.Values{"reason": {"again"}})
	require.Equal(t, http.StatusInternalServerError, status, "no reveal without an audit entry")
	require.NotContains(t, page, "ann.lee")
}

// auditLog lists the actor and reason of each operation on a job.
func (b *browser) auditLog(id uuid.UUID) (all []string) {
	b.t.Helper()
	done, err := b.client.Operations(b.t.Context(), id)
	require.NoError(b.t, err)
	for _, d := range done {
		all = append(all, d.Actor+": "+d.Reason)
	}
	return all
}

func TestOnlyOperatorsRedriveAndCancel(t *testing.T) {
	t.Parallel()
	b := open(t, console.Options{})
	job := b.scheduleEmail("k", "ann@example.com")
	b.deliver(notifyq.Permanent(errors.New("550 no")))
	at := "jobs/" + job.ID.String()

	_, page := b.post(at+"/redrive", url.Values{"reason": {"the mailbox is back"}})
	require.Contains(t, page, "Job redriven.")
	require.Contains(t, page, "by ann: “the mailbox is back”")
	status, page := b.post(at+"/redrive", nil)
	require.Equal(t, http.StatusOK, status)
	require.Contains(t, page, "Nothing was changed")
	_, page = b.post(at+"/cancel", nil)
	require.Contains(t, page, "Job cancelled.")

	onlooker := open(t, console.Options{Viewer: func(*http.Request) (console.Viewer, error) {
		return console.Viewer{Actor: "sue", AllTenants: true}, nil
	}})
	job = onlooker.scheduleEmail("k", "ann@example.com")
	at = "jobs/" + job.ID.String()
	require.NotContains(t, onlooker.get(at), at+"/cancel")
	status, _ = onlooker.post(at+"/cancel", nil)
	require.Equal(t, http.StatusForbidden, status)
}

func TestTenantSeesOnlyItsOwnJobs(t *testing.T) {
	t.Parallel()
	shop := "shop"
	b := open(t, console.Options{Viewer: func(*http.Request) (console.Viewer, error) { return console.Viewer{Actor: "sue", Tenant: &shop}, nil }})
	foreign := b.scheduleEmail("k", "ann@example.com")
	own, err := b.client.ForTenant(shop).Schedule(t.Context(), notifyq.Notification{
		IdempotencyKey: "k", Recipient: "ann@example.com", Channel: notifyq.ChannelEmail, Payload: []byte(`{}`),
	})
	require.NoError(t, err)
	require.NoError(t, b.client.PauseChannel(t.Context(), notifyq.ChannelEmail, notifyq.Operation{Actor: "bob", Reason: "secret plans"}))

	status, _ := b.send(http.MethodGet, "jobs/"+foreign.ID.String(), nil)
	require.Equal(t, http.StatusNotFound, status)
	for _, page := range []string{b.get("jobs/" + own.ID.String()), b.get("")} {
		require.NotContains(t, page, "bob")
		require.NotContains(t, page, "secret plans")
		require.NotContains(t, page, `href="../channels"`)
	}
	for _, path := range []string{"channels"} {
		status, _ := b.send(http.MethodGet, path, nil)
		require.Equal(t, http.StatusForbidden, status, path)
	}
	_, page := b.post("find", url.Values{"q": {"ann@example.com"}})
	require.Contains(t, page, own.ID.String(), "the only one that it may see is shown at once")
	require.NotContains(t, page, foreign.ID.String())
}

func TestSearchByIDKeyOrRecipient(t *testing.T) {
	t.Parallel()
	b := open(t, console.Options{})
	first, second := b.scheduleEmail("order-1", "ann@example.com"), b.scheduleEmail("order-2", "ann@example.com")

	for _, asked := range []string{"order-1", first.ID.String(), strings.ToUpper(first.ID.String()), " order-1 "} {
		_, page := b.post("find", url.Values{"q": {asked}})
		require.Contains(t, page, "<code>"+first.ID.String()+"</code>", asked)
	}
	_, page := b.post("find", url.Values{"q": {" ann@Example.com "}})
	require.Contains(t, page, "jobs/"+first.ID.String())
	require.Contains(t, page, "jobs/"+second.ID.String())
	require.Contains(t, page, "No worker for this channel")
	for _, unknown := range []string{"bob@example.com", uuid.NewString(), strings.Repeat("x", 1000), "a\x00b", hostile} {
		status, page := b.post("find", url.Values{"q": {unknown}})
		require.Equal(t, http.StatusOK, status, unknown)
		require.Contains(t, page, "No jobs found", unknown)
		require.NotContains(t, page, hostile)
	}
	for i := range 30 {
		b.scheduleEmail("many-"+string(rune('a'+i)), "bob@example.com")
	}
	_, page = b.post("find", url.Values{"q": {"bob@example.com"}})
	require.Equal(t, 25, strings.Count(page, `href="./jobs/`))
	_, cursor, _ := strings.Cut(page, `name="cursor" value="`)
	cursor, _, _ = strings.Cut(cursor, `"`)
	_, page = b.post("find", url.Values{"q": {"bob@example.com"}, "cursor": {cursor}})
	require.Equal(t, 5, strings.Count(page, `href="./jobs/`))
}

func TestSearchByKeyPrefix(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	first, second := b.scheduleEmail("order-77-shipped", "ann@example.com"), b.scheduleEmail("order-77-invoice", "bob@example.com")
	b.scheduleEmail("order-78-shipped", "carl@example.com")
	_, page := b.post("find", url.Values{"q": {"order-77"}})
	require.Contains(t, page, "jobs/"+first.ID.String())
	require.Contains(t, page, "jobs/"+second.ID.String())
	require.NotContains(t, page, "order-78")

	invoice := b.scheduleEmail("INV-9-Ann", "ann@example.com")
	_, page = b.post("find", url.Values{"q": {"INV-9"}})
	require.Contains(t, page, "<code>"+invoice.ID.String()+"</code>")
}

func TestPhoneNumberIsFoundInAnyFormat(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	made, err := b.client.Schedule(t.Context(), notifyq.Notification{
		IdempotencyKey: "k", Recipient: "+4915112345678", Channel: notifyq.ChannelSMS, Payload: []byte(`{}`),
	})
	require.NoError(t, err)
	for _, written := range []string{"+49 151 1234-5678", "004915112345678", "49 151 12345678", "0151 12345678"} {
		_, page := b.post("find", url.Values{"q": {written}})
		require.Contains(t, page, made.Job.ID.String(), written)
	}
}

func TestInvalidReasonStaysInForm(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	at := "jobs/" + b.scheduleEmail("k", "ann@example.com").ID.String()
	long := strings.Repeat("長", 200) // within the field's length, but too many bytes
	status, page := b.post(at+"/cancel", url.Values{"reason": {long}})
	require.Equal(t, http.StatusBadRequest, status)
	require.Equal(t, long, b.formWith(page, "Cancel job").values.Get("reason"))
}

func TestActionURLRedirectsToItsPage(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	at := "jobs/" + b.scheduleEmail("k", "ann@example.com").ID.String()
	require.Contains(t, b.get(at+"/reveal"), "EMAIL to a•••@e•••.com")
	require.Contains(t, b.get("channels/EMAIL/pause"), "Channels and workers")
	require.Contains(t, b.get("receivers/events/"+uuid.NewString()+"/resend?of=x"), "Parked events")
	status, _ := b.send(http.MethodGet, "jobs/none/reveal", nil)
	require.Equal(t, http.StatusNotFound, status)
}

func TestErasedNotificationIsNotSentAgain(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	at := "jobs/" + b.scheduleEmail("k", "ann@example.com").ID.String()
	b.deliver(notifyq.Permanent(errors.New("550 no")))
	require.Contains(t, b.get(at), "/redrive")
	_, err := b.client.EraseRecipient(t.Context(), "ann@example.com")
	require.NoError(t, err)
	require.NotContains(t, b.get(at), "/redrive")
	_, page := b.post(at+"/reveal", url.Values{"reason": {"she asks"}})
	require.Contains(t, page, "The payload was erased")
}

func TestRevealedMailIsRenderedInASandbox(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	job := b.schedule(notifyq.Notification{IdempotencyKey: "k", Payload: []byte(`{"subject":"Receipt","html":"<h1>Thanks</h1>` + hostile + `"}`)})
	require.NotContains(t, b.get("jobs/"+job.ID.String()), "Thanks")
	_, page := b.post("jobs/"+job.ID.String()+"/reveal", url.Values{"reason": {"ticket 7"}})
	require.Regexp(t, `<iframe [^>]*sandbox [^>]*Thanks`, page)
	require.Contains(t, page, "<strong>Receipt</strong>")
	require.NotContains(t, page, hostile)
}

func TestJobPageShowsErrorCodeProviderAndWarning(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	at := "jobs/" + b.scheduleEmail("k", "ann@example.com").ID.String()
	b.deliver(notifyq.WithCode(notifyq.Permanent(errors.New("unsubscribed")), "21610"))
	b.exec(`update @notification_attempts set provider = 'backup'`)
	b.exec(`update @notification_outcomes set provider = 'backup'`)
	page := b.get(at)
	for _, want := range []string{"<code>21610</code>", "Error code: 21610", "<dd>backup</dd>", "Provider: backup"} {
		require.Contains(t, page, want)
	}
	b.post(at+"/redrive", nil)
	b.deliver(nil)
	_, byProviderID := b.post("find", url.Values{"q": {"msg-1"}})
	for _, page := range []string{byProviderID, b.get("activity")} {
		require.Contains(t, page, "cc ••• was refused")
	}
}
