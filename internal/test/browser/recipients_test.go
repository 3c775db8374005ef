package main

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/notifyqtest"
	"github.com/notifyq/notifyq/unsubscribe"
	"github.com/notifyq/notifyq/users"
)

// recipientPages serves both kinds of link below a prefix.
type recipientPages struct {
	t           *testing.T
	queue       *notifyq.Client
	people      *users.Client
	userLink    string
	addressLink string
	serving     sync.RWMutex // each request holds it for reading
}

func serveRecipientPages(t *testing.T) *recipientPages {
	t.Helper()
	ctx := t.Context()
	db := dbtest.New(t)
	p := &recipientPages{t: t}

	mux := http.NewServeMux()
	server := httptest.NewServer(http.StripPrefix("/app", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		p.serving.RLock()
		defer p.serving.RUnlock()
		mux.ServeHTTP(w, r)
	})))
	t.Cleanup(server.Close)

	var err error
	p.queue, err = notifyq.NewClient(db.Pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: db.Schema}))
	require.NoError(t, err)
	p.people, err = users.New(db.Pool, p.queue, users.Config{URL: server.URL + "/app"})
	require.NoError(t, err)
	mux.Handle("/me/", p.people.Handler())
	mux.Handle("/unsubscribe/", unsubscribe.Handler(p.queue, unsubscribe.Options{}))

	const email = notifyq.ChannelEmail
	via := []users.Via{{Channel: email, OfferQuietHours: true}}
	require.NoError(t, p.people.SetCategory(ctx, "news", users.Category{Title: "News", Via: via}))
	require.NoError(t, p.people.SetCategory(ctx, "tips", users.Category{Title: "Tips", Via: via}))
	require.NoError(t, p.queue.Policies().Set(ctx, "news", notifyq.Policy{Unsubscribe: true}, notifyq.Operation{}))
	require.NoError(t, p.people.Put(ctx, users.User{ID: "ann", Addresses: map[notifyq.Channel]string{email: "ann@example.com"}}))

	for _, n := range []notifyq.Notification{{User: "ann", Recipient: "ann@example.com"}, {Recipient: "bob@example.com"}} {
		n.IdempotencyKey = n.Recipient
		n.Channel = email
		n.Category = "news"
		n.Payload = []byte(`{}`)
		_, err = p.queue.Schedule(ctx, n)
		require.NoError(t, err)
	}

	var mailbox notifyqtest.Provider
	worker := notifyq.WorkerConfig{
		Schema:         db.Schema,
		UnsubscribeURL: server.URL + "/app/unsubscribe",
		Providers:      map[notifyq.Channel]notifyq.ProviderConfig{email: {Provider: &mailbox}},
	}
	p.people.Attach(&worker)
	require.NoError(t, notifyqtest.RunDue(ctx, db.Pool, dbtest.WithMargins(worker)))

	p.userLink = mailbox.To("ann@example.com")[0].UnsubscribeURL
	p.addressLink = mailbox.To("bob@example.com")[0].UnsubscribeURL
	return p
}

// isSubscribed waits for the requests in progress, and returns the stored state of a link.
func (p *recipientPages) isSubscribed(link string) bool {
	p.serving.Lock()
	defer p.serving.Unlock()

	if link == p.userLink {
		return p.preferences()[0].Enabled
	}

	s, err := p.queue.Suppressions().Subscription(p.t.Context(), path.Base(link))
	require.NoError(p.t, err)
	return !s.Unsubscribed
}

func (p *recipientPages) preferences() []users.Preference {
	list, err := p.people.Preferences(p.t.Context(), "ann")
	require.NoError(p.t, err)
	return list
}

const (
	unsubscribeButton = "main button[value=unsubscribe]"
	undoButton        = "main button[value=undo]"
)

// requireInOwnHalf checks that only Undo is in the second half of the page, whatever the width and the label.
func requireInOwnHalf(t *testing.T, tab context.Context) { //nolint:revive // t comes first in test helpers
	t.Helper()
	const misplaced = `[...document.querySelectorAll('button')].filter(button => {
		const label = button.textContent
		button.textContent = 'Désabonnement'.repeat(9)
		const box = button.getBoundingClientRect(), middle = document.documentElement.clientWidth / 2
		button.textContent = label
		return button.value == 'undo' ? box.left < middle + 7 : box.right > middle - 7
	}).length`

	for _, width := range []int64{320, 1280} {
		do(t, tab, chromedp.EmulateViewport(width, 800))
		require.Zero(t, got(t, tab, chromedp.Evaluate[int](misplaced)), width)

		if *inboxPictures != "" {
			title := strings.Join(strings.Fields(got(t, tab, chromedp.Text("h1"))), "-")
			name := fmt.Sprintf("link-%s-%d.png", title, width)
			require.NoError(t, os.WriteFile(filepath.Join(*inboxPictures, name), got(t, tab, chromedp.FullScreenshot(100)), 0o600))
		}
	}
}

func TestNoSecondClickReversesAnOptOut(t *testing.T) {
	tab := openTab(t, "status of 409")
	p := serveRecipientPages(t)

	for _, link := range []string{p.addressLink, p.userLink} {
		do(t, tab, chromedp.Navigate(link))
		requireInOwnHalf(t, tab)

		for _, gap := range []time.Duration{0, 60 * time.Millisecond, 200 * time.Millisecond, 500 * time.Millisecond} {
			do(t, tab, doubleClick(unsubscribeButton, gap), chromedp.WaitVisible(undoButton))
			require.False(t, p.isSubscribed(link), gap)

			do(t, tab, chromedp.Navigate(link), loads(chromedp.Click(undoButton)))
			require.True(t, p.isSubscribed(link), gap)
		}

		second := secondTab(t, tab, link)
		do(t, second, loads(chromedp.Click(unsubscribeButton)))
		requireInOwnHalf(t, second)

		do(t, tab, reload())
		require.False(t, p.isSubscribed(link), "a reload after Undo")
	}
}

func TestEnterSavesAndAnIncompleteTimeHoldsNothingBack(t *testing.T) {
	tab := openTab(t, "status of 400")
	p := serveRecipientPages(t)

	do(t, tab, chromedp.Navigate(p.userLink), chromedp.Click(`[name=on][value="tips EMAIL"]`), loads(chromedp.KeyEvent("\r")))
	require.True(t, p.preferences()[0].Enabled)
	require.False(t, p.preferences()[1].Enabled)

	showsTimes := chromedp.Evaluate[bool](`document.querySelector('[name=from]').checkVisibility()`)
	require.False(t, got(t, tab, showsTimes), "times would not be saved without their box")

	do(t, tab, chromedp.Navigate(p.userLink), chromedp.Click("[name=quiet]"), chromedp.Focus("[name=from]"), chromedp.KeyEvent("\b"))
	do(t, tab, loads(chromedp.Click(unsubscribeButton)))
	require.False(t, p.isSubscribed(p.userLink))
	requireInOwnHalf(t, tab)
	checkAccessible(t, tab)
}
