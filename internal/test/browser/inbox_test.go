package main

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"image"
	"image/draw"
	"image/png"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/debugger"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/page"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/users"
)

const bell = `[part=bell]`

func TestInboxTabsShareOneStreamWithoutWebLocks(t *testing.T) {
	if _, err := exec.LookPath("chromium"); err != nil {
		t.Skip("chromium is not installed")
	}
	t.Parallel()
	ctx, cancel := context.WithTimeout(context.Background(), 6*time.Minute) // reached only by a failing test
	t.Cleanup(cancel)
	s := serveInbox(t)
	ctx, closeBrowser := openBrowser(ctx, chromedp.Flag("no-proxy-server", true), chromedp.Flag("host-resolver-rules", "MAP "+insecureHost+" 127.0.0.1"))
	t.Cleanup(closeBrowser)
	browser := visit(t, ctx, "about:blank")

	var tabs []inboxTab
	for i := range 8 {
		// Windows are slow to open, so these are tabs that all count as visible.
		tabs = append(tabs, browser.another(s.insecureURL(), chromedp.WithNewWindow(false)))
		do(t, tabs[i].ctx, chromedp.Func(func(ctx context.Context, target *chromedp.Target) error {
			_, err := cdp.Call(ctx, target, emulation.SetFocusEmulationEnabled, emulation.SetFocusEmulationEnabledParams{Enabled: true})
			return err
		}))
		tabs[i].awaitCount(0)
	}
	tabs[0].await(`[isSecureContext, 'locks' in navigator]`, "false,false")
	for round := range 2 { // the second is without the first tab, which led
		s.tell("ann", fmt.Sprint(round))
		for _, tab := range tabs[round:] {
			tab.awaitCount(round + 1)
			tab.await(`document.hidden`, false)
		}
		s.awaitStreams(1)
		tabs[0].close()
	}
	tabs[7].click(bell)
	tabs[7].awaitTitles("1,0")
	tabs[7].click(`[name=readAll]`)
	tabs[1].awaitCount(0)
}

func TestInboxOutlivesALeaderThatHangsOrIsFrozen(t *testing.T) {
	tab := openTab(t)
	s := serveInbox(t)
	first := visit(t, tab, s.url)
	first.awaitCount(0)
	second := first.another(s.url)
	second.awaitCount(0)

	// The first tab hangs as the leader, and then as a follower.
	for i, title := range []string{"one", "two"} {
		do(t, tab, chromedp.Func(func(ctx context.Context, target *chromedp.Target) error { // a breakpoint gives no warning
			_, err := cdp.Call(ctx, target, debugger.Enable, debugger.EnableParams{})
			return err
		}))
		first.run(`setTimeout(() => { debugger })`)
		s.await("a second leader", func() bool { return s.opened.Load() > 1 })
		s.tell("ann", title)
		second.awaitCount(i + 1)
		do(t, tab, chromedp.Func(func(ctx context.Context, target *chromedp.Target) error {
			_, err := cdp.Call(ctx, target, debugger.Disable, cdp.Empty{})
			return err
		}))
		first.awaitCount(i + 1)
		s.awaitStreams(1)
	}

	do(t, second.ctx, chromedp.Func(func(ctx context.Context, target *chromedp.Target) error {
		_, err := cdp.Call(ctx, target, page.SetWebLifecycleState, page.SetWebLifecycleStateParams{State: "frozen"})
		return err
	}))
	s.tell("ann", "three")
	first.awaitCount(3)
	s.awaitStreams(1)
}

func TestInboxInAHiddenTabHoldsNoStreamAndCatchesUp(t *testing.T) {
	tab := openTab(t)
	s := serveInbox(t)
	p := visit(t, tab, s.url)
	p.awaitCount(0)
	const hide = `Object.defineProperty(document, 'hidden', {value: %t, configurable: true}); document.dispatchEvent(new Event('visibilitychange'))`
	s.tell("bob", "one")
	for i, user := range []string{"ann", "bob"} {
		p.run(fmt.Sprintf(hide, true))
		s.awaitStreams(0)
		s.signedIn.Store(user)
		s.tell(user, "two")
		p.run(fmt.Sprintf(hide, false))
		p.awaitCount(i + 1)
	}
}

func TestInboxSurvivesTokenExpiryAndARestart(t *testing.T) {
	tab := openTab(t, "status of 401", "net::ERR_", "notifyq-inbox:")
	s := serveInbox(t)
	s.lifetime.Store(int64(2 * time.Second))
	p := visit(t, tab, s.url)
	p.awaitCount(0)
	s.lifetime.Store(0)
	s.await("a new token and stream", func() bool { return s.tokens.Load() > 1 && s.opened.Load() > 1 })
	s.tell("ann", "one")
	p.awaitCount(1)

	require.NoError(t, s.api.Close())
	p.click(bell)
	p.await(`$('[role=alert]').checkVisibility()`, true)
	s.tell("ann", "two")
	s.start()
	p.awaitCount(2)
	p.awaitTitles("two,one")
	p.await(`$('[role=alert]').checkVisibility()`, false)
}

func TestInboxNeverMixesUsers(t *testing.T) {
	tab := openTab(t, "status of 401")
	s := serveInbox(t)
	s.tell("ann", "a1")
	s.tell("bob", "b1", "b2", "b3")
	p := visit(t, tab, s.url)
	other := p.another(s.url)
	other.run(`inbox.getToken = async () => (await fetch('/token?user=bob')).text()`)
	other.awaitCount(3)
	s.tell("ann", "a2")
	p.awaitCount(2)
	s.awaitStreams(2)
	other.awaitCount(3)

	refuseNextChange := func() {
		var once sync.Once
		s.before.Store(new(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodPatch {
				once.Do(func() { r.Header.Del("Authorization") })
			}
		})))
	}
	wants := func(user string, i int) bool {
		list, err := s.people.Preferences(t.Context(), user)
		return err == nil && list[i].Enabled
	}
	p.click(bell)
	p.awaitTitles("a2,a1")
	p.click(`[name=preferences]`)
	refuseNextChange()
	p.click(`[value="activity PUSH"]`)
	s.await("the change is repeated with a new token", func() bool { return wants("ann", 2) })

	refuseNextChange()
	s.signedIn.Store("bob")
	p.click(`[value="activity EMAIL"]`)
	p.awaitCount(3)
	p.click(bell)
	p.awaitTitles("b3,b2,b1")
	s.awaitStreams(1)
	require.True(t, wants("bob", 1), "Ann's change was repeated with Bob's token")

	// A slow token source must not undo a later sign-out.
	other.run(`const token = await (await fetch('/token')).text(), turn = () => new Promise(done => setTimeout(done));
		const answer = await new Promise(asked => inbox.getToken = () => new Promise(asked));
		inbox.getToken = () => null; await turn();
		window.requests = 0; window.fetch = () => requests++; answer(token); await turn()`)
	other.await(`[root.childElementCount, requests]`, "0,0")
	s.signedIn.Store("nobody")
	p.run(`inbox.refresh()`)
	p.await(`root.childElementCount`, 0)
	s.awaitStreams(0)
}

func TestInboxShowsMarkupAsTextAndLetsARouterHandleClicks(t *testing.T) {
	tab := openTab(t)
	s := serveInbox(t)
	const markup = `"></a><img src=x onerror="document.title='run'"><script>document.title='run'</script>`
	s.send("ann", inboxItem{"title": markup, "body": markup, "url": "#" + markup, "data": inboxItem{"avatar": "javascript:1"}})
	s.tell("ann", "script", "plain")
	s.update("script", `content = content || '{"url": " Java\tScript:document.title=1"}'`) // Notify would refuse it
	p := visit(t, tab, s.url)
	p.click(bell)
	p.awaitTitles("plain,script," + markup)
	p.await(`$('[part=body]').textContent`, markup)
	p.await(`$$('[part=link], img, script').map(n => n.localName)`, "a,button,a")
	p.click(`button[part=link]`)
	p.awaitCount(2)

	p.run(`addEventListener('notifyq-click', e => { e.preventDefault(); window.routed = e.detail.item.url }, {once: true})`)
	p.click(`li:last-child a`)
	p.awaitCount(1)
	p.await(`[routed, location.hash, document.title]`, "#"+markup+",,Tracker")
	p.click(bell)
	p.click(`a`)
	p.awaitCount(0)
	p.await(`location.hash`, "#plain")
	p.run(`inbox.remove()`)
	s.awaitStreams(0)
}

func TestOnlyListedOriginsMayAddHeaders(t *testing.T) {
	tab := openTab(t, "CORS policy", "net::ERR_FAILED")
	s := serveInbox(t)
	token, err := s.people.Token(t.Context(), "ann", 0)
	require.NoError(t, err)
	unlisted := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "other") }))
	t.Cleanup(unlisted.Close)
	for url, want := range map[string]int{s.url: http.StatusOK, unlisted.URL: -1} {
		visit(t, tab, url)
		require.Equal(t, want, got(t, tab, chromedp.Evaluate[int](fmt.Sprintf(`fetch('http://%s/me/inbox', {headers: {Authorization: 'Bearer %s',
			'Cache-Control': 'no-cache', traceparent: '00', 'X-Own': '1'}}).then(r => r.status, () => -1)`, s.address, token), chromedp.EvalAwaitPromise)))
	}
}

func TestInboxWorksByKeyboard(t *testing.T) {
	tab := openTab(t)
	s := serveInbox(t)
	s.tell("ann", "one", "two")
	p := visit(t, tab, s.url)
	reach := func(name string, keys ...string) {
		t.Helper()
		p.press(keys...)
		p.await(`(n => n.ariaLabel || n.value || n.textContent)(root.activeElement.querySelector(':scope > [part=title]') ?? root.activeElement)`, name)
	}
	p.awaitCount(2)
	reach("Notifications, 2 unread", kb.Tab)
	reach("Notifications", kb.Enter)
	p.awaitTitles("two,one")
	reach("two", kb.Tab, kb.Tab, kb.Tab, kb.Tab, kb.Tab, kb.Tab)
	s.tell("ann", "three")
	p.awaitTitles("three,two,one")
	p.await(`$('[role=status]').textContent`, "Notifications, 3 unread")
	reach("two")
	reach("Mark as unread", kb.ArrowRight, kb.Enter)
	p.press(kb.ArrowRight, kb.Enter)
	p.awaitTitles("three,one")
	reach("one", kb.ArrowLeft, kb.ArrowLeft)
	reach("Notifications, 2 unread", kb.Escape)

	reach("Archived", kb.Enter, kb.Tab, kb.Tab, kb.Tab, kb.Tab, kb.Tab, kb.Enter)
	p.awaitTitles("two")
	reach("Notifications", kb.Tab, kb.ArrowRight, kb.Enter) // restores it
	p.await(`$('[part=empty]').checkVisibility()`, true)
	p.awaitCount(3)

	reach("Back", kb.Tab, kb.Enter)
	p.await(`$$('input').length`, 7)
	reach("* EMAIL", kb.Tab, kb.Tab, kb.Tab, kb.Tab, kb.Tab, " ")
	p.await(`$$('input:not(:checked)').map(n => n.value)`, "activity EMAIL,activity PUSH,* EMAIL")
	reach("* EMAIL")
}

func TestInboxKeepsItsPagesWhenAnItemArrives(t *testing.T) {
	tab := openTab(t)
	s := serveInbox(t)
	for i := range 105 {
		s.tell("ann", fmt.Sprint(i))
	}
	p := visit(t, tab, s.url)
	p.awaitCount("99+")
	p.click(bell)
	for shown := 20; shown <= 100; shown += 20 {
		p.await(`$$('li').length`, shown)
		p.click(`[part=more]`)
	}
	p.await(`[$$('li').length, $('[part=more]').hidden, root.activeElement.hash]`, "105,true,#4")
	s.tell("ann", "new")
	p.await(`[$$('li').length, $('a').hash, root.activeElement.hash]`, "106,#new,#4")
	s.await("all items are seen", func() bool {
		inbox, err := s.people.Inbox(t.Context(), "ann", users.InboxParams{})
		return err == nil && inbox.Unseen == 0
	})
	p.click(`[name=readAll]`)
	p.awaitCount(0)
	p.click(`[name=tab-unread]`)
	p.awaitTitles("")
}

func TestInboxIsAccessibleInEveryLook(t *testing.T) {
	tab := openTab(t)
	s := serveInbox(t)
	for i, item := range [][4]string{
		{"DK", "Dana Kim closed #198", "Export times out for large projects", "3 days"},
		{"T", "Your invoice is ready", "50 seats on the Team plan, €400.00", "26 hours"},
		{"LM", "Luis Mora assigned you #214", "Search ignores archived projects", "3 hours"},
		{"CO", "Chloe Okafor requested your review", "Retry uploads after a lost connection", "25 minutes"},
		{"BW", "Ben Weber mentioned you in #231", "Login fails in Safari since this morning's release. Ann, can you take a look?", "2 minutes"},
	} {
		s.send("ann", inboxItem{"title": item[1], "body": item[2], "url": "#", "data": inboxItem{"avatar": fmt.Sprintf("/avatar?text=%s&hue=%d", item[0], i*75)}})
		s.update(item[1], fmt.Sprintf(`created_at = now() - interval '%s', state = %d`, item[3], max(2-i/2, 1)))
	}
	p := visit(t, tab, s.url)
	const inside = `(r => r.left >= 0 && r.right <= innerWidth && r.top > 40 && r.bottom <= innerHeight)($('[part=panel]').getBoundingClientRect())`
	check := func(name string) {
		p.await(`$('ul').ariaBusy`, false)
		p.takePictures(name)
		do(t, tab, chromedp.EmulateViewport(320, 480))
		p.await(inside, true)
		p.await(smallTargets(`$$('a, button, label, select')`), "")
		t.Run(name, func(t *testing.T) { checkAccessible(t, tab) })
	}
	p.click(bell)
	check("inbox")
	p.click(`[name=preferences]`)
	check("preferences")

	p.run(`document.dir = 'rtl'; inbox.lang = 'ar'`)
	p.click(bell)
	p.await(`[$('h2').textContent, $('[part=panel]').dir, $('[part=dot]').offsetLeft < $('img').offsetLeft]`, "الإشعارات,rtl,true")
	check("rtl")
	p.click(`[name=preferences]`)
	p.await(`$('h3').textContent`, "<b>النشاط</b>")
	p.run(`inbox.className = 'themed'`)
	p.await(`[$('[part=panel]').offsetWidth, getComputedStyle($('[part=badge]')).color]`, "300,rgb(1, 2, 3)")

	p.click(`[name=back]`)
	p.await(`$('[part=title]').offsetHeight > 0`, true)
	p.run(`document.dir = 'ltr';
		$('[part=title]').textContent = 'A long title. '.repeat(50);
		$('[part=badge]').textContent = '99+';
		window.fits = [$('[part=title]').offsetHeight < 70, $('[part=badge]').offsetLeft > $('[part=bell]').offsetWidth / 2]`)
	p.await(`fits`, "true,true")
}

var inboxPictures = flag.String("inbox.pictures", "", "directory for screenshots of the inbox")

// takePictures writes the light and dark looks side by side, as NAME.png and NAME-phone.png.
func (p inboxTab) takePictures(name string) {
	if *inboxPictures == "" {
		return
	}
	const scale, height = 2, 650
	for suffix, width := range map[string]int{".png": 480, "-phone.png": 360} {
		both := image.NewRGBA(image.Rect(0, 0, 2*width*scale, height*scale))
		for i, scheme := range []string{"light", "dark"} {
			options := []chromedp.EmulateViewportOption{chromedp.EmulateScale(scale)}
			if suffix != ".png" {
				options = append(options, chromedp.EmulateMobile, chromedp.EmulateTouch)
			}
			do(p.t, p.ctx, inScheme(scheme), chromedp.EmulateViewport(int64(width), height, options...))
			p.run(`await Promise.all([new Promise(requestAnimationFrame), ...$$('img').map(n => n.decode())])`)
			picture, err := png.Decode(bytes.NewReader(got(p.t, p.ctx, chromedp.CaptureScreenshot())))
			require.NoError(p.t, err)
			draw.Draw(both, picture.Bounds().Add(image.Pt(i*width*scale, 0)), picture, image.Point{}, draw.Src)
		}
		var file bytes.Buffer
		require.NoError(p.t, png.Encode(&file, both))
		require.NoError(p.t, os.WriteFile(filepath.Join(*inboxPictures, name+suffix), file.Bytes(), 0o600))
	}
}

func TestTheBellAndThePageTurnOffACategoryWithItsLastChannel(t *testing.T) {
	tab, s := openTab(t), serveInbox(t)
	via := []users.Via{{Channel: users.Inbox}, {Channel: notifyq.ChannelEmail}}
	addChannel := func(channel notifyq.Channel) {
		via = append(via, users.Via{Channel: channel})
		require.NoError(t, s.people.SetCategory(t.Context(), "activity", users.Category{Via: via}))
	}
	const switchedOn = `$('ul').ariaBusy === 'false' && $$('[value^=activity]').map(n => n.checked)`
	p := visit(t, tab, s.url)
	p.click(bell)
	p.click(`[name=preferences]`)
	p.click(`[value="activity INBOX"]`)
	p.click(`[value="activity EMAIL"]`)
	s.await("both changes are stored", func() bool {
		list, err := s.people.Preferences(t.Context(), "ann")
		return err == nil && !list[0].Enabled && !list[1].Enabled
	})
	addChannel(notifyq.ChannelSMS)
	p.click(`[value="activity EMAIL"]`)
	p.await(switchedOn, "false,true,false")

	queue, err := notifyq.NewClient(s.db.Pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: s.db.Schema}))
	require.NoError(t, err)
	linked, err := users.New(s.db.Pool, queue, users.Config{URL: "http://" + s.address})
	require.NoError(t, err)
	link, err := linked.PreferencesURL(t.Context(), "bob")
	require.NoError(t, err)
	do(t, tab, chromedp.Navigate(link))
	for _, v := range via {
		do(t, tab, chromedp.Click(chromedp.CSS(`[name=on][value="activity `+v.Channel+`"]`)))
	}
	do(t, tab, loads(chromedp.Click("main button")))
	addChannel("CHAT")
	do(t, tab, chromedp.Navigate(link))
	const checked = `String([...document.querySelectorAll('[name=on][value^=activity]')].map(n => n.checked))`
	require.Equal(t, "false,false,false,false", got(t, tab, chromedp.Evaluate[string](checked)))
}
