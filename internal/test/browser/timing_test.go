package main

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/users"
)

// serveTiming adds categories that offer timing, and returns the link to ann's page.
func serveTiming(t *testing.T) (s *inboxSite, link string) {
	t.Helper()
	s = serveInbox(t)
	inbox, email := users.Via{Channel: users.Inbox}, users.Via{Channel: notifyq.ChannelEmail, OfferDigestAt: "08:00"}
	push := users.Via{Channel: notifyq.ChannelPush, OfferQuietHours: true}
	require.NoError(t, s.people.SetCategory(t.Context(), "activity", users.Category{
		Title: "Comments", Description: "When somebody comments on an issue that you follow.", Via: []users.Via{inbox, email, push},
	}))
	push.Fallback = notifyq.ChannelSMS
	require.NoError(t, s.people.SetCategory(t.Context(), "alerts", users.Category{
		Title: "Failed builds", Description: "When a build of your branch fails.", Via: []users.Via{push, inbox},
	}))
	require.NoError(t, s.people.Put(t.Context(), users.User{ID: "ann", TimeZone: "America/New_York"}))
	queue, err := notifyq.NewClient(s.db.Pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: s.db.Schema}))
	require.NoError(t, err)
	linked, err := users.New(s.db.Pool, queue, users.Config{URL: "http://" + s.address})
	require.NoError(t, err)
	link, err = linked.PreferencesURL(t.Context(), "ann")
	require.NoError(t, err)
	return s, link
}

func (s *inboxSite) awaitTiming(want string) {
	s.t.Helper()
	s.await(want, func() bool {
		timing, err := s.people.Timing(s.t.Context(), "ann")
		return err == nil && fmt.Sprint(timing.Frequencies[0].Frequency, *timing.QuietHours) == want
	})
}

func TestTheBellChangesTiming(t *testing.T) {
	tab := openTab(t)
	s, _ := serveTiming(t)
	p := visit(t, tab, s.url)
	p.openPreferences()
	p.await(`$('select').value`, "immediately")
	p.run(`$('select').focus()`)
	do(t, tab, chromedp.KeyEvent("D"))
	p.click(`[name=quiet]`)
	s.awaitTiming("daily{22:00 07:00}")
	p.await(`$('[name=from]').checkVisibility()`, true)
	p.run(`$('[name=from]').focus()`)
	do(t, tab, chromedp.KeyEvent("1130"))
	s.awaitTiming("daily{23:30 07:00}")
	p.takePictures("timing-end")
	p.run(`$('.content').scrollTop = 0`)
	p.takePictures("timing")
	checkAccessible(t, tab)

	p.run(`$('[name=until]').focus()`)
	do(t, tab, chromedp.KeyEvent("1130P"))
	p.await(`$('small[role=alert]').textContent`, "Quiet hours need a start and a different end.")
	p.click(`[name=quiet]`)
	s.awaitTiming("daily{ }")
	p.click(`[value="activity EMAIL"]`)
	p.await(`$('select').hidden`, true)
}

func TestThePageChangesTiming(t *testing.T) {
	tab := openTab(t)
	s, link := serveTiming(t)
	do(t, tab, chromedp.Navigate(link), chromedp.Focus("select"), chromedp.KeyEvent("M"), chromedp.Click("[name=quiet]"), loads(chromedp.Click("main button")))
	s.awaitTiming("weekly{22:00 07:00}")
	const emailColumn = `new Set([...document.querySelectorAll('[type=checkbox][value$=" EMAIL"]')].map(n => n.getBoundingClientRect().left)).size`
	require.Equal(t, 1, got(t, tab, chromedp.Evaluate[int](emailColumn)))
	checkAccessible(t, tab)
	if *inboxPictures == "" {
		return
	}
	for _, scheme := range []string{"light", "dark"} {
		for name, width := range map[string]int64{"page": 900, "page-phone": 360} {
			do(t, tab, inScheme(scheme), chromedp.EmulateViewport(width, 800))
			require.NoError(t, os.WriteFile(filepath.Join(*inboxPictures, name+"-"+scheme+".png"), got(t, tab, chromedp.FullScreenshot(100)), 0o600))
		}
	}
}
