package main

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/formtest"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/message"
	"github.com/notifyq/notifyq/notifyqtest"
	"github.com/notifyq/notifyq/users"
)

type fixture struct {
	*tracker
	t *testing.T
}

// start returns a tracker with the first n sample accounts, which have no devices.
func start(t *testing.T, n int) fixture {
	t.Helper()
	t.Parallel()
	db := dbtest.New(t)
	pool, err := connect(t.Context(), db.URL, db.Schema)
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	tr, err := newTracker(t.Context(), pool, db.Schema, "https://tracker.example", new(notifyqtest.Provider))
	require.NoError(t, err)
	for i := range n {
		require.NoError(t, tr.saveAccount(t.Context(), sample(i+1)))
	}
	return fixture{tr, t}
}

func (f fixture) request(method, target, body string) *httptest.ResponseRecorder {
	r, w := httptest.NewRequest(method, target, strings.NewReader(body)), httptest.NewRecorder()
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	f.routes().ServeHTTP(w, r)
	return w
}

func (f fixture) submit(target, body string) {
	f.t.Helper()
	w := f.request(http.MethodPost, target, body)
	require.Equal(f.t, http.StatusSeeOther, w.Code, w.Body.String())
}

// after moves time forward and returns what is then delivered.
func (f fixture) after(d time.Duration) *notifyqtest.Provider {
	f.t.Helper()
	var provider notifyqtest.Provider
	require.NoError(f.t, notifyqtest.Advance(f.t.Context(), f.pool, f.schema, d))
	cfg := f.app.WorkerConfig()
	for channel := range cfg.Providers {
		cfg.Providers[channel] = notifyq.ProviderConfig{Provider: &provider}
	}
	require.NoError(f.t, notifyqtest.RunDue(f.t.Context(), f.pool, cfg))
	return &provider
}

func (f fixture) onlyEmail(sent *notifyqtest.Provider, to string) message.Email {
	f.t.Helper()
	require.Len(f.t, sent.To(to), 1)
	mail, err := message.ParseEmail(sent.To(to)[0].Payload)
	require.NoError(f.t, err)
	return mail
}

func (f fixture) jobs(p notifyq.ListParams) []notifyq.Job {
	f.t.Helper()
	found, err := f.app.Queue.List(f.t.Context(), p)
	require.NoError(f.t, err)
	return found.Jobs
}

func TestSystemFormsRefuseBadInput(t *testing.T) {
	level.Slow(t)
	f := start(t, 1)
	for _, c := range []struct {
		target, body string
		status       int
	}{
		{"/issues", "title=", http.StatusBadRequest},
		{"/issues", "title=a%00", http.StatusBadRequest},
		{"/issues", "title=" + strings.Repeat("a", 201), http.StatusBadRequest},
		{"/issues/99999999999/comments", "text=a", http.StatusNotFound},
		{"/account", "email=new@example.com&zone=Mars", http.StatusBadRequest},
	} {
		require.Equal(t, c.status, f.request(http.MethodPost, c.target, c.body).Code, c.body)
	}
	require.Contains(t, f.request(http.MethodGet, "/", "").Body.String(), `value="ann@example.com"`)
	require.Empty(t, f.jobs(notifyq.ListParams{}))
}

func TestSystemMentionReachesFiftyWatchersOnEveryChannel(t *testing.T) {
	level.Slow(t)
	f := start(t, 0)
	require.NoError(t, f.seed(t.Context()))
	f.submit("/issues", "title="+url.QueryEscape("<!channel> & <b>"))
	sent, reached := f.after(wait), map[notifyq.Channel]map[string]int{email: {}, slack: {}, push: {}}
	for _, d := range sent.Deliveries() {
		if d.Category == "mention" {
			reached[d.Channel][d.Recipient]++
			require.Equal(t, 1, reached[d.Channel][d.Recipient])
		}
	}
	require.Equal(t, []int{50, 50, 100}, []int{len(reached[email]), len(reached[slack]), len(reached[push])})
	require.Contains(t, f.onlyEmail(sent, "ann@example.com").HTML, "&lt;!channel&gt; &amp; &lt;b&gt;")
	var chat struct{ Text string }
	require.NoError(t, json.Unmarshal(sent.To(sample(1).Slack)[0].Payload, &chat))
	require.Equal(t, "You were mentioned in <https://tracker.example/#issue-1|&lt;!channel&gt; &amp; &lt;b&gt;>", chat.Text)
}

func TestSystemWaitingJobsAndOldLinksFollowANewAddress(t *testing.T) {
	level.Slow(t)
	f := start(t, 1)
	f.submit("/issues", "title=First")
	oldLink := f.after(wait).To("ann@example.com")[0].UnsubscribeURL

	f.submit("/issues", "title=Second")
	f.submit("/issues/2/comments", "text=One")
	f.submit("/account", "email=new@example.com&zone=Asia/Tokyo")
	sent := f.after(wait)
	require.Empty(t, sent.To("ann@example.com"))
	require.Len(t, sent.To("new@example.com"), 2, "the mention and the digest")

	require.Equal(t, http.StatusOK, f.request(http.MethodPost, oldLink, "List-Unsubscribe=One-Click").Code)
	f.submit("/issues", "title=Third")
	require.Empty(t, f.after(wait).To("new@example.com"))
}

func TestSystemPreferencePageAndUnsubscribeChangeOneRecord(t *testing.T) {
	level.Slow(t)
	f := start(t, 1)
	const checked = `value="mention EMAIL" checked`
	link := f.request(http.MethodGet, "/preferences", "").Header().Get("Location")
	require.Contains(t, f.request(http.MethodGet, link, "").Body.String(), checked)
	f.submit("/issues", "title=First")
	f.request(http.MethodPost, f.after(wait).To("ann@example.com")[0].UnsubscribeURL, "List-Unsubscribe=One-Click")
	require.NotContains(t, f.request(http.MethodGet, link, "").Body.String(), checked)

	page := formtest.Open(t, f.routes(), link).Tick("mention EMAIL", true).Tick("mention SLACK", false)
	require.Equal(t, http.StatusOK, page.Press("Save preferences").Status)
	require.Equal(t, http.StatusConflict, f.request(http.MethodPost, link, "was=shown&was.on=invoice+EMAIL").Code)
	f.submit("/issues", "title=Second")
	sent := f.after(wait).Deliveries()
	require.Len(t, sent, 1)
	require.Equal(t, email, sent[0].Channel)
}

func TestSystemOnlyAnUnreadMentionIsEmailed(t *testing.T) {
	level.Slow(t)
	f := start(t, 2)
	f.submit("/issues", "title=First")
	r, w := httptest.NewRequest(http.MethodGet, "/me/inbox", nil), httptest.NewRecorder()
	r.Header.Set("Authorization", "Bearer "+f.request(http.MethodPost, "/token", "").Body.String())
	f.routes().ServeHTTP(w, r)
	var inbox users.InboxPage
	require.NoError(t, json.Unmarshal(w.Body.Bytes(), &inbox))
	require.Equal(t, 1, inbox.Unread)
	require.Equal(t, "Mentioned in #1: First", inbox.Items[0].Title)

	_, err := f.people.Mark(t.Context(), signedIn, users.Read, users.Selection{UpTo: inbox.UpTo})
	require.NoError(t, err)
	sent := f.after(wait)
	require.Empty(t, sent.To("ann@example.com"))
	require.Len(t, sent.To(sample(2).Email), 1)
}

func TestSystemDeletingAUserCoversPastAddresses(t *testing.T) {
	level.Slow(t)
	f := start(t, 2)
	require.NoError(t, f.addDevice(t.Context(), signedIn, "phone"))
	f.submit("/issues", "title=First")
	link := f.after(wait).To("ann@example.com")[0].UnsubscribeURL
	f.submit("/account", "email=new@example.com&zone=UTC")
	f.submit("/issues", "title=Second")
	contacts := []string{"ann@example.com", "new@example.com", "phone", sample(1).Slack}
	for _, contact := range contacts {
		require.NotEmpty(t, f.jobs(notifyq.ListParams{Recipient: contact}), contact)
	}

	f.submit("/account/delete", "")
	for _, contact := range contacts {
		require.Empty(t, f.jobs(notifyq.ListParams{Recipient: contact}), contact)
	}
	sent := f.after(wait).Deliveries()
	require.Len(t, sent, 2)
	require.Equal(t, []string{"u2", "u2"}, []string{sent[0].User, sent[1].User})
	require.Equal(t, http.StatusNotFound, f.request(http.MethodGet, link, "").Code)
	require.Contains(t, f.request(http.MethodGet, "/", "").Body.String(), "Sign up again")
}

func TestSystemSummaryIsDueAtEightInEachZoneAndCanBeRepeated(t *testing.T) {
	level.Slow(t)
	f := start(t, 3)
	day, everyone := time.Now().UTC().AddDate(0, 0, 2), []string{"u1", "u2", "u3"}
	require.NoError(t, f.scheduleSummary(t.Context(), day, everyone))
	for i, id := range everyone {
		zone, err := time.LoadLocation(sample(i + 1).Zone)
		require.NoError(t, err)
		due := f.jobs(notifyq.ListParams{User: id})[0].ScheduledAt
		require.Equal(t, day.Format(time.DateOnly)+" 08:00:00", due.In(zone).Format(time.DateTime))
	}
	f.submit("/account", "email=new@example.com&zone=Asia/Tokyo")
	require.NoError(t, f.scheduleSummary(t.Context(), day, everyone))
	sent := f.after(72 * time.Hour)
	require.Len(t, sent.Deliveries(), 3)
	require.Contains(t, f.onlyEmail(sent, "new@example.com").Subject, "Your summary for ")
}

func TestSystemCommentsAreOneDigestAndAnInvoiceKeepsItsHTML(t *testing.T) {
	level.Slow(t)
	f := start(t, 1)
	f.submit("/issues", "title=First")
	f.after(wait)
	for _, text := range []string{"One", "<b>Two", "Three"} {
		f.submit("/issues/1/comments", "text="+url.QueryEscape(text))
	}
	digest := f.onlyEmail(f.after(wait), "ann@example.com")
	require.Equal(t, "3 new comments on #1", digest.Subject)
	require.Contains(t, digest.HTML, "<li>One</li><li>&lt;b&gt;Two</li><li>Three</li>")
	require.Contains(t, digest.Text, "Unsubscribe: https://tracker.example/me/page/")

	f.submit("/account/invoice", "")
	bill := f.onlyEmail(f.after(wait), "ann@example.com")
	require.Regexp(t, `^Invoice \d`, bill.Subject)
	require.Contains(t, bill.HTML, "<td>50</td><td>$400.00</td>")
	require.NotContains(t, bill.HTML, "Unsubscribe", "an essential category cannot be turned off")
}
