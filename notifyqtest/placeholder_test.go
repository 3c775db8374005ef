package notifyqtest_test

import (
	"context"
	"encoding/json"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/policy/optout"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/message"
	"github.com/notifyq/notifyq/providers/smtp"
)

const (
	linkBase   = "https://shop.example/unsubscribe"
	footerMail = `{"subject":"s","html":"<a href=\"{{unsubscribe_url}}\">Stop</a>"}`
)

// mailer treats a payload as the built-in email providers do, and records the HTML that it sends.
type mailer struct {
	mu    sync.Mutex
	pages []string
}

func (*mailer) CheckPayload(payload json.RawMessage) error { return smtp.Check(payload) }

func (m *mailer) Deliver(_ context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	mail, err := message.ComposeEmail(d, message.Address{Email: "shop@example.com"}, nil)
	if err != nil {
		return notifyq.Receipt{}, notifyq.Permanent(err)
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	m.pages = append(m.pages, mail.HTML)
	return notifyq.Receipt{Warning: mail.Warning}, nil
}

func newMailWorld(t *testing.T) (*world, *mailer) {
	t.Helper()
	w := newWorld(t)
	m := &mailer{}
	w.cfg.Providers[notifyq.ChannelEmail] = notifyq.ProviderConfig{Provider: m}
	return w, m
}

func TestACommentsImageGetsNoUnsubscribeLink(t *testing.T) {
	t.Parallel()
	w, m := newMailWorld(t)
	w.cfg.UnsubscribeURL = linkBase
	w.setPolicy(notifyq.Policy{Unsubscribe: true})

	plain := w.schedule("plain", marketing, withPayload(footerMail))
	w.after(0)
	require.Empty(t, w.job(plain).Warning)

	id := w.schedule("comment", marketing,
		withPayload(`{"subject":"s","html":"<img src='https://other.example/a.png?{{unsubscribe_url}}'><a href='{{unsubscribe_url}}'>"}`))
	w.after(0)
	require.Contains(t, m.pages[1], `a.png?{{unsubscribe_url}}'><a href='`+linkBase)
	require.Equal(t, optout.UnfilledWarning, w.job(id).Warning)
}

func TestACommentsPlaceholderStopsNoMail(t *testing.T) {
	t.Parallel()
	w, _ := newMailWorld(t)
	w.cfg.UnsubscribeURL = linkBase
	const comment = `"subject":"s","text":"Try {{unsubscribe_url}}","html":"<p>Try href='{{unsubscribe_url}}'</p>"`

	unlinked := w.schedule("category without links", marketing, withPayload(`{`+comment+`}`))
	bare := w.schedule("no category", withPayload(`{`+comment+`}`))
	w.after(0)
	require.Equal(t, store.WarningNoLink, w.job(unlinked).Warning)
	require.Equal(t, notifyq.StatusSent, w.job(bare).Status)

	w.setPolicy(notifyq.Policy{Unsubscribe: true})
	copied := w.schedule("cc", marketing, withPayload(`{"cc":"bob@example.com",`+comment+`}`))
	w.after(0)
	require.Equal(t, notifyq.StatusSent, w.job(copied).Status)
}

func TestAMailThatLinksToThePlaceholderWaitsForAPublicURL(t *testing.T) {
	t.Parallel()
	w, m := newMailWorld(t)
	id := w.schedule("a", marketing, withPayload(footerMail))
	w.after(0)
	require.Equal(t, notifyq.StatusPending, w.job(id).Status)
	require.Empty(t, m.pages)

	w.cfg.UnsubscribeURL = linkBase
	w.setPolicy(notifyq.Policy{Unsubscribe: true})
	w.after(2 * time.Minute)
	require.Len(t, m.pages, 1)
	require.Contains(t, m.pages[0], `href="`+linkBase)
}

func TestAnUrgentMailGoesWithoutItsUnsubscribeLink(t *testing.T) {
	t.Parallel()
	w, m := newMailWorld(t)
	id := w.schedule("a", marketing, withPayload(footerMail), func(n *notifyq.Notification) { n.Priority = notifyq.PriorityHigh })
	w.after(0)
	require.Equal(t, []string{`<a href="">Stop</a>`}, m.pages)
	require.Equal(t, optout.RemovedWarning, w.job(id).Warning)
}

func TestAStoredMailThatLinksToThePlaceholderFailsWithoutACategory(t *testing.T) {
	t.Parallel()
	w, m := newMailWorld(t)
	id := w.schedule("a", withPayload(footerMail))
	w.after(0)
	require.Empty(t, m.pages)
	require.Equal(t, notifyq.StatusFailed, w.job(id).Status)
	require.Contains(t, w.job(id).LastError, "without a category")
}

func TestAGatewayGetsThePlaceholderInAnHref(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.schedule("category", marketing, withPayload(footerMail))
	w.schedule("no category", withPayload(footerMail))
	w.schedule("urgent", marketing, withPayload(footerMail), func(n *notifyq.Notification) { n.Priority = notifyq.PriorityHigh })

	sent := w.after(0)
	require.Len(t, sent, 3)
	for _, d := range sent {
		require.JSONEq(t, footerMail, string(d.Payload))
	}
}
