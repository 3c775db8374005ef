package main

import (
	"bufio"
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/users"
)

// startTracker builds and starts examples/tracker, and returns its URL.
func startTracker(t *testing.T) string {
	t.Helper()
	program := filepath.Join(t.TempDir(), "tracker")
	built, err := exec.Command("go", "build", "-C", "../../..", "-buildvcs=false", "-ldflags=-w", "-o", program, "./examples/tracker").CombinedOutput()
	require.NoError(t, err, string(built))
	command := exec.Command(program)
	command.Env, command.Stderr = []string{"DATABASE_URL=" + dbtest.New(t).URL}, os.Stderr
	output, err := command.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, command.Start())
	t.Cleanup(func() {
		_ = command.Process.Signal(syscall.SIGINT)
		assert.NoError(t, command.Wait())
	})
	greeting, err := bufio.NewReader(output).ReadString('\n')
	require.NoError(t, err)
	go func() { _, _ = io.Copy(io.Discard, output) }() // or the process blocks
	return regexp.MustCompile(`http://127\.0\.0\.1:\d+`).FindString(greeting)
}

func withScripts(enabled bool) chromedp.Action[chromedp.Void] {
	return chromedp.Func(func(ctx context.Context, target *chromedp.Target) error {
		_, err := cdp.Call(ctx, target, emulation.SetScriptExecutionDisabled, emulation.SetScriptExecutionDisabledParams{Value: !enabled})
		return err
	})
}

func TestTrackerHasALiveBellAndAPreferencePage(t *testing.T) {
	tab := openTab(t, "ERR_INCOMPLETE_CHUNKED_ENCODING") // the tracker stops before the tab closes
	base := startTracker(t)
	openIssue := func(title string) {
		response, err := http.PostForm(base+"/issues", url.Values{"title": {title}})
		require.NoError(t, err)
		_ = response.Body.Close()
		require.Equal(t, http.StatusOK, response.StatusCode)
	}
	p := inboxTab{t: t, ctx: tab}
	const hostile = `<img src=x onerror="document.title='run'"></a><script>document.title='run'</script>`
	do(t, tab, chromedp.Navigate(base))
	p.awaitCount(0)
	got(t, tab, chromedp.Evaluate[bool](`window.neverReloaded = true`))
	openIssue(hostile)
	openIssue(strings.Repeat("W", 200))
	p.awaitCount(2)

	p.click(bell)
	p.await(`$('li:last-child [part=title]').textContent`, "Mentioned in #1: "+hostile)
	p.click(`li:last-child a`)
	p.awaitCount(1)
	require.True(t, got(t, tab, chromedp.Evaluate[bool](`window.neverReloaded && location.hash === '#issue-1'`)))

	do(t, tab, chromedp.SendKeys(`input[name=title]`, "Third"), loads(press(kb.Enter)))
	p.awaitCount(2)
	require.Equal(t, "#1 "+hostile, got(t, tab, chromedp.Text(`#issue-1 h3`)))
	p.click(bell)
	p.await(`[$$('li').length, $$('img').length, $('.content').scrollWidth - $('.content').clientWidth]`, "3,0,0")
	require.True(t, got(t, tab, chromedp.Evaluate[bool](`document.title === 'Tracker' && !document.querySelector('img')`)))
	t.Run("tracker is accessible", func(t *testing.T) { checkAccessible(t, tab) })
	p.click(`[name=readAll]`)
	p.awaitCount(0)

	// The first box is the email of comments. The next is that of mentions, because the invoice's is disabled.
	do(t, tab, withScripts(false), loads(chromedp.Click(`a[href="/preferences"]`)), press(kb.Tab, " ", kb.Tab, " "))
	tabTo(t, tab, "Save preferences")
	do(t, tab, loads(press(kb.Enter)))
	require.Equal(t, "Your preferences are saved", got(t, tab, chromedp.Text(`h1`)))
	require.Equal(t, "Tracker", got(t, tab, chromedp.Text(`.sender`)))
	do(t, tab, withScripts(true), chromedp.Navigate(base+"/preferences"))
	require.Equal(t, []string{"comment EMAIL", "mention EMAIL"},
		got(t, tab, chromedp.Evaluate[[]string](`[...document.querySelectorAll('[type=checkbox]:not(:checked)')].map(box => box.value)`)))
}

const hostileTitle = `<b>Offers</b> & "news" `

// servePreferences returns the page of a user with long titles, a blocked channel, a fallback and an essential category.
func servePreferences(t *testing.T) string {
	t.Helper()
	ctx, db := t.Context(), dbtest.New(t)
	queue, err := notifyq.NewClient(db.Pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: db.Schema}))
	require.NoError(t, err)
	people, err := users.New(db.Pool, queue, users.Config{})
	require.NoError(t, err)
	email, sms := users.Via{Channel: notifyq.ChannelEmail}, users.Via{Channel: notifyq.ChannelSMS}
	for name, category := range map[string]users.Category{
		"billing": {Title: "Invoices and security alerts", Via: []users.Via{email}},
		"mention": {Title: "Mentions in the issues, pull requests and discussions that you watch", Via: []users.Via{{Channel: users.Inbox}, email, sms}},
		"news":    {Title: hostileTitle + strings.Repeat("W", 60), Via: []users.Via{{Channel: notifyq.ChannelEmail, OptIn: true}}},
		"outage":  {Title: "Outages", Via: []users.Via{{Channel: notifyq.ChannelPush, Fallback: notifyq.ChannelEmail}}},
	} {
		require.NoError(t, people.SetCategory(ctx, name, category))
	}
	require.NoError(t, queue.Policies().Set(ctx, "billing", notifyq.Policy{Essential: true}, notifyq.Operation{}))
	require.NoError(t, people.Put(ctx, users.User{ID: "u1", Addresses: map[notifyq.Channel]string{email.Channel: "ann@example.com", sms.Channel: "+15550100"}}))
	_, err = queue.Suppressions().Add(ctx, notifyq.Suppression{Channel: sms.Channel, Address: "+15550100", Reason: notifyq.SuppressionStop}, notifyq.Operation{})
	require.NoError(t, err)
	path, err := people.PreferencesURL(ctx, "u1")
	require.NoError(t, err)
	server := httptest.NewServer(people.Handler())
	t.Cleanup(server.Close)
	return server.URL + path
}

func TestPreferencePageIsAccessible(t *testing.T) {
	tab := openTab(t)
	do(t, tab, chromedp.Navigate(servePreferences(t)))
	for _, text := range []string{hostileTitle, "In the app", "Always on.", "Blocked because you replied STOP"} {
		require.Contains(t, got(t, tab, chromedp.Text(`main`)), text)
	}
	checkAccessible(t, tab)
}
