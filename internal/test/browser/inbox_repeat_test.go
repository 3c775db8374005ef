package main

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/users"
)

// fill sends ann n items, which have the titles 1 to n from the top.
func (s *inboxSite) fill(n int) {
	s.t.Helper()
	for i := n; i > 0; i-- {
		s.tell("ann", strconv.Itoa(i))
	}
}

// stored returns the titles of ann's first page in the database.
func (s *inboxSite) stored(params users.InboxParams) string {
	s.t.Helper()
	page, err := s.people.Inbox(s.t.Context(), "ann", params)
	require.NoError(s.t, err)

	var titles []string
	for _, item := range page.Items {
		titles = append(titles, item.Title)
	}
	return strings.Join(titles, ",")
}

func (s *inboxSite) archived() string { return s.stored(users.InboxParams{Archived: true}) }

func (s *inboxSite) enabled(category, channel string) bool {
	s.t.Helper()
	list, err := s.people.Preferences(s.t.Context(), "ann")
	require.NoError(s.t, err)

	for _, pref := range list {
		if pref.Category == category && string(pref.Channel) == channel {
			return pref.Enabled
		}
	}
	require.Fail(s.t, "no such preference", "%s %s", category, channel)
	return false
}

// watchRequests prepares settle. A request waits for the promise window.gate, and window.refuse may return its response.
func (p inboxTab) watchRequests() {
	p.t.Helper()
	// Another test's window would take the focus, which ends a key press or the typing of a number.
	dispatch(p, emulation.SetFocusEmulationEnabled, emulation.SetFocusEmulationEnabledParams{Enabled: true})
	p.run(`const send = fetch; window.running = 0;
		window.fetch = async (url, options) => {
			if (!url.pathname || url.pathname === '/me/stream') return send(url, options);
			running++;
			try {
				if (window.gate) await gate;
				const response = window.refuse?.(options) || await send(url, options), json = await response.clone().json().catch(() => {});
				return Object.assign(response, {json: async () => json});
			} finally {
				setTimeout(() => running--);
			}
		}`)
}

// settle waits until the bell has handled the responses to all its requests.
func (p inboxTab) settle() {
	p.t.Helper()
	p.await(`running`, 0)
}

func TestInboxActsOnceOnADoubleClickOrTap(t *testing.T) {
	for name, hit := range map[string]func(inboxTab, point, time.Time){"mouse": inboxTab.clickAt, "touch": inboxTab.tapAt} {
		t.Run(name, func(t *testing.T) {
			tab := openTab(t)
			s := serveInbox(t)
			s.fill(48)
			if name == "touch" {
				do(t, tab, chromedp.EmulateViewport(360, 700, chromedp.EmulateMobile, chromedp.EmulateTouch))
			}
			p := visit(t, tab, s.url)
			p.watchRequests()
			twice := func(selector string, gap time.Duration, between ...func()) {
				t.Helper()
				where, at := p.centre(selector), afterAPause()
				hit(p, where, at)
				p.settle()
				for _, step := range between {
					step()
				}
				hit(p, point{where.X - 3, where.Y + 3}, at.Add(gap))
				p.settle()
			}
			const quick, usual, slow, deliberate = 60 * time.Millisecond, 250 * time.Millisecond, 480 * time.Millisecond, 600 * time.Millisecond

			twice(bell, usual)
			require.True(t, got(t, tab, chromedp.Evaluate[bool]("{"+inboxScope+`!!$(':popover-open')}`)), "the panel is open")
			p.await(`$$('li').length`, 20)

			for _, gap := range []time.Duration{quick, usual, slow} {
				twice(`[name=archive]`, gap)
			}
			require.Equal(t, "1,2,3", s.archived())
			twice(`[name=archive]`, deliberate)
			require.Equal(t, "1,2,3,4,5", s.archived())

			twice(`[name=read]`, usual)
			require.Equal(t, "7", s.stored(users.InboxParams{Unread: true, Limit: 1}))

			twice(`[part=more]`, usual)
			p.await(`[$$('li').length, location.hash]`, "40,")

			twice(`[name=readAll]`, usual, func() {
				s.tell("ann", "new")
				p.await(`$('a').hash`, "#new")
			})
			require.Equal(t, "new", s.stored(users.InboxParams{Unread: true}))

			// The first click closes the panel, so the second lands on the application.
			p.run(`document.addEventListener('click', event => window.strayed ||= event.target !== inbox)`)
			twice(`a`, usual)
			p.await(`[location.hash, window.strayed]`, "#new,false")

			p.click(bell)
			p.click(`[name=preferences]`)
			twice(`[value="activity EMAIL"]`, slow)
			require.False(t, s.enabled("activity", "EMAIL"))
			twice(`label:has([value="activity PUSH"]) span`, quick)
			require.True(t, s.enabled("activity", "PUSH"))
		})
	}
}

func TestInboxIgnoresAClickThatWasAimedAtAnotherRow(t *testing.T) {
	tab := openTab(t)
	s := serveInbox(t)
	s.fill(2)
	p := visit(t, tab, s.url)
	p.watchRequests()
	p.click(bell)
	where, aimed := p.centre(`[name=archive]`), time.Now()

	s.tell("ann", "new")
	p.awaitTitles("new,1,2")
	p.clickAt(where, aimed)
	p.settle()
	require.Empty(t, s.archived())

	p.clickAt(where, afterAPause())
	p.settle()
	require.Equal(t, "new", s.archived())
}

func TestInboxArchivesRowsInQuickSuccession(t *testing.T) {
	tab := openTab(t)
	s := serveInbox(t)
	s.fill(8)
	p := visit(t, tab, s.url)
	p.watchRequests()
	p.click(bell)
	p.awaitTitles("1,2,3,4,5,6,7,8")
	enter := func(at time.Time) {
		p.keyDown(kb.Enter, at, false)
		p.keyUp(kb.Enter, at)
		p.settle()
	}

	// No press is later than the response to the one before it.
	p.run(`$('[name=archive]').focus(); performance.now = () => 1e12`)
	at := afterAPause()
	for i := range time.Duration(3) {
		enter(at.Add(i * 300 * time.Millisecond))
	}
	require.Equal(t, "1,2,3", s.archived())

	// Another tab archives the focused item, so a press at that moment was meant for it.
	page, err := s.people.Inbox(t.Context(), "ann", users.InboxParams{Limit: 1})
	require.NoError(t, err)
	_, err = s.people.Mark(t.Context(), "ann", users.Archived, users.Selection{IDs: []uuid.UUID{page.Items[0].ID}})
	require.NoError(t, err)
	p.awaitTitles("5,6,7,8")
	enter(afterAPause())
	require.Equal(t, "1,2,3,4", s.archived())

	// A script's clicks are never ignored.
	p.run(`for (const button of $$('[name=archive]').slice(0, 2)) button.click()`)
	p.settle()
	require.Equal(t, "1,2,3,4,5,6", s.archived())

	p.press(kb.Escape)
	p.await(`[!!$(':popover-open'), root.activeElement.part.value]`, "false,bell")
}

func TestInboxKeyboardWith120Items(t *testing.T) {
	tab := openTab(t)
	s := serveInbox(t)
	s.fill(120)
	p := visit(t, tab, s.url)
	p.watchRequests()
	reach := func(want string, keys ...string) {
		t.Helper()
		p.press(keys...)
		p.settle()
		p.await(`(n => [n.closest('li')?.querySelector('[part=title]').textContent, n.name || n.part.value].join(' ').trim())(root.activeElement)`, want)
	}
	p.awaitCount("99+")
	reach("panel", kb.Tab, kb.Enter)
	p.await(`$$('li').length`, 20)
	reach("1 link", kb.Tab, kb.Tab, kb.Tab, kb.Tab, kb.Tab, kb.Tab)
	reach("more", kb.Tab)

	// A second press, while the page is still loading, asks for the same page.
	p.run(`window.gate = new Promise(open => window.release = open)`)
	p.press(kb.Enter, kb.Enter)
	p.run(`release()`)
	reach("21 link")
	reach("40 link", kb.End)

	s.tell("ann", "new")
	p.await(`$('a').hash`, "#new")
	reach("40 link")
	for range 3 {
		p.press(kb.Tab, kb.Enter)
		p.settle()
	}
	reach("120 link", kb.Tab, kb.Enter, kb.ArrowLeft)
	reach("120 link", kb.End, kb.ArrowDown)

	reach("readAll", kb.Tab)
	p.shiftTab()
	reach("120 link")
	reach("new link", kb.Home, kb.ArrowUp)
	reach("1 archive", kb.ArrowDown, kb.ArrowRight, kb.ArrowRight, kb.ArrowRight)

	for _, key := range []string{kb.Enter, " "} { // held
		p.keyDown(key, afterAPause(), false)
		for range 2 {
			p.settle()
			p.keyDown(key, afterAPause(), true)
		}
		p.keyUp(key, afterAPause())
		p.settle()
	}
	require.Equal(t, "1,2", s.archived())

	at := afterAPause()
	for _, after := range []time.Duration{0, 200, 700} { // the second press is a repeat
		p.keyDown(kb.Enter, at.Add(after*time.Millisecond), false)
		p.keyUp(kb.Enter, at.Add(after*time.Millisecond))
		p.settle()
	}
	require.Equal(t, "1,2,3,4", s.archived())
	reach("5 archive")

	reach("6 unread", kb.ArrowDown, kb.ArrowLeft, kb.Enter)
	require.Equal(t, "new,5,7", s.stored(users.InboxParams{Unread: true, Limit: 3}))
	p.await(`$$('li :is(a, button)').filter(n => n.tabIndex === 0).length`, 1)

	p.run(`document.dir = 'rtl'; $('[part=panel]').focus()`)
	p.shiftTab()
	reach("6 unread")
	reach("6 link", kb.ArrowRight)
}
