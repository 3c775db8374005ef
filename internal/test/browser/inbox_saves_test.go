package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/users"
)

func (p inboxTab) openPreferences() {
	p.t.Helper()
	p.awaitCount(0)
	p.watchRequests()
	p.click(bell)
	p.click(`[name=preferences]`)
	p.await(`!!$('[part=switch]')`, true)
}

// stopTypingClock keeps a slow machine from making a pause in the typing. The page's function pause makes one.
func (p inboxTab) stopTypingClock() {
	p.t.Helper()
	p.run(`const start = setTimeout;
		window.setTimeout = (f, ms, ...rest) => ms === 2000 ? (window.pause = f, -1) : start(f, ms, ...rest)`)
}

// typeTime types into a field such as 10:00 PM, from its hour.
func (p inboxTab) typeTime(name, keys string) {
	p.t.Helper()
	p.run(fmt.Sprintf(`$('[name=%s]').focus()`, name))
	p.press(strings.Split(keys, "")...)
}

func (s *inboxSite) setQuietHours(from, until string) {
	s.t.Helper()
	_, err := s.people.SetTiming(s.t.Context(), "ann", users.Timing{QuietHours: &users.QuietHours{From: from, Until: until}})
	require.NoError(s.t, err)
}

func (s *inboxSite) quietHours() string {
	s.t.Helper()
	timing, err := s.people.Timing(s.t.Context(), "ann")
	require.NoError(s.t, err)
	return timing.QuietHours.From + "-" + timing.QuietHours.Until
}

func TestInboxKeepsATypedTime(t *testing.T) {
	for name, leave := range map[string]func(p inboxTab){
		"reload":   func(p inboxTab) { do(p.t, p.ctx, reload()) },
		"navigate": func(p inboxTab) { do(p.t, p.ctx, chromedp.Navigate("about:blank")) },
		"close":    func(p inboxTab) { p.press(kb.Escape) },
		"remove":   func(p inboxTab) { p.run(`inbox.remove()`) },
	} {
		t.Run(name, func(t *testing.T) {
			tab := openTab(t)
			s, _ := serveTiming(t)
			s.setQuietHours("22:00", "07:00")
			p := visit(t, tab, s.url)
			p.openPreferences()
			p.stopTypingClock()

			p.typeTime("from", "1130")
			p.typeTime("until", "1") // the start of 10:00
			leave(p)
			s.awaitTiming("immediately{23:30 07:00}")
		})
	}
}

func TestInboxWaitsForTheRestOfATime(t *testing.T) {
	tab := openTab(t)
	s, _ := serveTiming(t)
	s.setQuietHours("22:00", "07:00")
	p := visit(t, tab, s.url)
	p.openPreferences()
	p.stopTypingClock()

	p.typeTime("from", "113")
	p.run(`pause()`)
	p.await(`$('small[role=alert]').textContent`, "This time is not saved yet. Finish it, or press Enter.")
	s.tell("ann", "one")
	p.awaitCount(1)
	p.run(`dispatchEvent(new Event('focus'))`) // loads the preferences again
	p.settle()
	require.Equal(t, "22:00-07:00", s.quietHours())

	p.press("5", kb.Enter)
	p.await(`$('[name=from]').value`, "23:35")
	s.awaitTiming("immediately{23:35 07:00}")
	p.typeTime("until", "1"+kb.Enter)
	s.awaitTiming("immediately{23:35 01:00}")
	p.await(`$('small[role=alert]').textContent`, "")

	// Tab passes the minute, AM and the picker's button, and then stays in the panel.
	p.press(kb.Tab, kb.Tab, kb.Tab, kb.Tab)
	p.await(`root.activeElement.name`, "back")
}

// overtakeNextChange delays the next PATCH request, like a proxy that hides a disconnect. finish serves it, and waits
// until that has ended.
func (s *inboxSite) overtakeNextChange() (arrived <-chan struct{}, finish func()) {
	held := make(chan struct{})
	release := make(chan struct{})
	served := make(chan struct{})
	s.before.Store(new(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodPatch {
			return
		}
		s.before.Store(nil)
		defer close(served)

		body, _ := io.ReadAll(r.Body)
		r.Body = io.NopCloser(bytes.NewReader(body))
		close(held)
		select {
		case <-release:
		case <-s.t.Context().Done():
		}
		s.handler.ServeHTTP(httptest.NewRecorder(), r.WithContext(context.WithoutCancel(r.Context())))
	})))
	return held, func() {
		close(release)
		<-served
	}
}

func TestInboxSendsTheLastChoicesBeforeThePageGoes(t *testing.T) {
	tab := openTab(t)
	s, _ := serveTiming(t)
	s.setQuietHours("22:00", "07:00")
	_, err := s.people.SetPreferences(t.Context(), "ann", users.Preference{Category: "activity", Channel: notifyq.ChannelPush})
	require.NoError(t, err)
	p := visit(t, tab, s.url)
	p.openPreferences()
	p.stopTypingClock()

	arrived, finish := s.overtakeNextChange()
	p.click(`[value="activity PUSH"]`)
	<-arrived
	for range 3 {
		p.click(`[value="activity PUSH"]`)
	}
	p.click(`[value="alerts INBOX"]`)
	p.run(`$('select').focus()`)
	p.press(kb.ArrowDown, kb.ArrowDown)
	p.typeTime("from", "1130"+kb.Enter)
	p.typeTime("until", "0900")
	do(t, tab, reload())

	s.await("the last change is stored", func() bool { return !s.enabled("alerts", "INBOX") })
	finish()
	require.False(t, s.enabled("activity", "PUSH"), "the slow opt-in must not reverse the opt-out")
	s.awaitTiming("weekly{23:30 09:00}")
}

func TestInboxReversesItsOwnOptOutBeforeAReload(t *testing.T) {
	tab := openTab(t)
	s := serveInbox(t)
	p := visit(t, tab, s.url)
	p.openPreferences()

	p.run(`window.gate = new Promise(open => window.release = open)`)
	p.click(`[value="activity EMAIL"]`)
	p.click(`[value="activity EMAIL"]`)
	p.run(`release()`)
	p.settle()
	p.await(`[$('[part=error]').hidden, $('[value="activity EMAIL"]').checked]`, "true,true")
	require.True(t, s.enabled("activity", "EMAIL"))
}

func TestInboxRepeatsAChangeThatTheBrowserCancels(t *testing.T) {
	tab := openTab(t)
	s := serveInbox(t)
	p := visit(t, tab, s.url)
	p.openPreferences()
	p.run(`window.refuse = ({method, keepalive}) => { if (method === 'PATCH' && !keepalive) throw new TypeError('cancelled') }`)

	p.click(`[value="activity EMAIL"]`)
	s.await("the opt-out is stored", func() bool { return !s.enabled("activity", "EMAIL") })
	p.settle()
	p.await(`[$('[part=error]').hidden, $('[value="activity EMAIL"]').checked]`, "true,false")
}

func TestInboxChangesQuietHoursWithOnlyDocumentedMembers(t *testing.T) {
	tab := openTab(t)
	s, _ := serveTiming(t)
	p := visit(t, tab, s.url)
	p.openPreferences()
	p.run(`window.refuse = ({body}) => { window.sent ??= body }`)

	// During an upgrade, the request may reach an older server, which refuses unknown members.
	p.click(`[name=quiet]`)
	s.awaitTiming("immediately{22:00 07:00}")
	p.await(`sent`, `{"quietHours":{"from":"22:00","until":"07:00"}}`)
}

func TestAStaleInboxSavesOnlyWhatChanged(t *testing.T) {
	tab := openTab(t, "status of 400", "notifyq-inbox:")
	s, _ := serveTiming(t)
	p := visit(t, tab, s.url)
	p.openPreferences()
	p.stopTypingClock()

	s.setQuietHours("21:00", "06:00")
	p.click(`[name=quiet]`)
	p.settle()
	require.Equal(t, "21:00-06:00", s.quietHours(), "the suggested times are not her choice")
	p.await(`$('[name=from]').value`, "21:00")

	s.setQuietHours("21:00", "08:00")
	p.typeTime("from", "1130"+kb.Enter)
	s.awaitTiming("immediately{23:30 08:00}")
	p.await(`$('[name=until]').value`, "08:00")

	s.setQuietHours("", "")
	p.typeTime("until", "0900"+kb.Enter)
	p.await(`[$('[part=error]').hidden, $('[name=quiet]').checked]`, "false,false")
	require.Equal(t, "-", s.quietHours())

	optOut := func(channel notifyq.Channel) {
		_, err := s.people.SetPreferences(t.Context(), "ann", users.Preference{Category: "activity", Channel: channel})
		require.NoError(t, err)
	}
	optOut(notifyq.ChannelEmail)
	p.click(`[value="alerts INBOX"]`)
	p.settle()
	require.False(t, s.enabled("alerts", "INBOX"))
	require.False(t, s.enabled("activity", "EMAIL"))

	optOut(notifyq.ChannelPush)
	p.run(`dispatchEvent(new Event('focus'))`)
	p.await(`$('[value="activity PUSH"]').checked`, false)
}

func TestInboxNamesATopicThatIsOnWhileItsChannelIsOff(t *testing.T) {
	tab := openTab(t)
	s := serveInbox(t)
	p := visit(t, tab, s.url)
	p.openPreferences()

	p.click(`[value="* EMAIL"]`)
	p.await(`$('[value="activity EMAIL"]').checked`, false)
	p.click(`[value="activity EMAIL"]`)
	p.await(`$('label:has([value="* EMAIL"]) small').textContent`, "Off, except for Mentions and reviews (Email).")
	require.True(t, s.enabled("activity", "EMAIL"))
}

func TestInboxShowsARefusedChangeAndTheStoredState(t *testing.T) {
	tab := openTab(t, "notifyq-inbox:")
	s := serveInbox(t)
	p := visit(t, tab, s.url)
	p.openPreferences()
	const email = `[value="activity EMAIL"]`
	const shown = `[$('[part=error]').checkVisibility(), $('` + email + `').checked]`

	// Two changes of one switch fail, and so does the reload.
	for _, status := range []int{503, 429} {
		p.run(fmt.Sprintf(`window.refuse = () => new Response('', {status: %d}); window.gate = new Promise(open => window.release = open)`, status))
		p.click(email)
		p.click(email)
		p.run(`release()`)
		p.settle()
		p.await(shown, "true,true")
	}

	// The panel is closed when the change fails.
	p.run(`window.gate = new Promise(open => window.release = open)`)
	p.click(email)
	p.press(kb.Escape)
	p.run(`release()`)
	p.await(`[$('[part=badge]').checkVisibility(), $('[part=badge]').textContent]`, "true,!")

	// The token is refused even after its renewal, so the element starts again.
	p.run(`window.refuse = ({method}) => method === 'PATCH' && new Response('', {status: 401})`)
	p.click(bell)
	p.awaitCount(0)
	p.click(`[name=preferences]`)
	p.click(email)
	p.awaitCount("!")
	p.click(bell)
	p.click(`[name=preferences]`)
	p.await(shown, "true,true")
	require.True(t, s.enabled("activity", "EMAIL"))
}
