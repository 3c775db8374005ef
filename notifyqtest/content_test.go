package notifyqtest_test

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/fstest"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/wire/content"
	"github.com/notifyq/notifyq/message"
	httpprovider "github.com/notifyq/notifyq/providers/http"
	"github.com/notifyq/notifyq/providers/smtp"
	"github.com/notifyq/notifyq/templates"
)

func withPayload(payload string) change {
	return func(n *notifyq.Notification) { n.Payload = []byte(payload) }
}

func TestAnItemIsSentAloneIfItsDigestWouldLoseAPart(t *testing.T) {
	t.Parallel()
	const (
		file = `"attachments":[{"name":"a.pdf","content":"YQ=="}]`
		logo = `"attachments":[{"name":"l.png","cid":"l","content":"YQ=="}]`
	)
	items := []string{
		`{"subject":"a","text":"t"}`,
		`{"subject":"file","text":"t",` + file + `}`,
		`{"subject":"b","text":"t","html":"<img src=cid:l>","bcc":[],` + logo + `}`,
		`{"subject":"page","html":"<p>Hi</p>"}`,
		`{"subject":"copy","text":"t","cc":"bob@example.com"}`,
		`{"subject":"vendor","template":{"id":"welcome"}}`,
	}
	const (
		fileMail   = "file: 1 files, 0 cc"
		copyMail   = "copy: 0 files, 1 cc"
		vendorMail = "vendor: 0 files, 0 cc"
	)
	summarized := []string{"2 new notifications: 0 files, 0 cc", fileMail, "page: 0 files, 0 cc", copyMail, vendorMail}

	set, err := templates.New(templates.Config{FS: fstest.MapFS{"t/sms.tmpl": {Data: []byte("Hi")}}})
	require.NoError(t, err)

	w := newWorld(t)
	for _, c := range []struct {
		name string
		hook func(context.Context, *notifyq.Delivery) error
		want []string
	}{
		{"no hook", nil, summarized},
		{"an unrelated hook", func(context.Context, *notifyq.Delivery) error { return nil }, summarized},
		{"templates", set.Prepare, []string{"4 new notifications: 2 files, 0 cc", copyMail, vendorMail}},
		{"an own summary", func(_ context.Context, d *notifyq.Delivery) error {
			d.Payload = []byte(`{"subject":"own","text":"t"}`)
			return nil
		}, []string{"own: 0 files, 0 cc"}},
	} {
		w.cfg.Prepare = c.hook
		for i, payload := range items {
			w.schedule(fmt.Sprint(c.name, i), hourly, withPayload(payload))
		}

		var got []string
		for _, d := range w.after(time.Hour) {
			mail, err := message.ParseEmail(d.Payload)
			require.NoError(t, err)
			got = append(got, fmt.Sprintf("%s: %d files, %d cc", mail.Subject, len(mail.Attachments), len(mail.Cc)))
			require.Empty(t, w.job(d.Key).Warning, c.name)
		}
		require.ElementsMatch(t, c.want, got, c.name)
	}

	// One payload can serve several channels, and an SMS has no files to lose.
	w.cfg.Prepare = nil
	for i, payload := range items[:2] {
		w.schedule(fmt.Sprint("sms", i), hourly, withPayload(payload), func(n *notifyq.Notification) {
			n.Channel = notifyq.ChannelSMS
			n.Recipient = "+12025550123"
		})
	}
	w.expectDigests(time.Hour, "t t")
}

func TestADigestKeepsTheCopiesThatItsItemsShare(t *testing.T) {
	t.Parallel()
	const (
		archive = `,"bcc":"archive@example.com"`
		listed  = `,"bcc":["Archive <archive@example.com>"]`
		gone    = `,"bcc":"gone@example.com"`
		bob     = `,"cc":"bob@example.com"`
		file    = `,"attachments":[{"name":"a.pdf","content":"YQ=="}]`
	)
	set, err := templates.New(templates.Config{FS: fstest.MapFS{"t/sms.tmpl": {Data: []byte("Hi")}}})
	require.NoError(t, err)

	w := newWorld(t)
	block := notifyq.Suppression{Channel: notifyq.ChannelEmail, Address: "gone@example.com", Reason: notifyq.SuppressionBounce}
	_, err = w.client.Suppressions().Add(t.Context(), block, notifyq.Operation{Actor: "test", Reason: "test"})
	require.NoError(t, err)

	for h, hook := range []func(context.Context, *notifyq.Delivery) error{nil, set.Prepare} {
		w.cfg.Prepare = hook
		for i, c := range []struct{ items, want []string }{
			{[]string{archive, listed, archive}, []string{"3 new notifications: 0 cc, 1 bcc"}},
			{[]string{bob, bob}, []string{"2 new notifications: 1 cc, 0 bcc"}},
			{[]string{archive, archive + bob, archive}, []string{"2 new notifications: 0 cc, 1 bcc", "s: 1 cc, 1 bcc"}},
			{[]string{archive, "", archive, ""}, []string{"2 new notifications: 0 cc, 1 bcc", "2 new notifications: 0 cc, 0 bcc"}},
			{[]string{gone, gone}, []string{"2 new notifications: 0 cc, 0 bcc"}},
			{[]string{gone}, []string{"s: 0 cc, 0 bcc"}},
			{[]string{archive + file, archive + file}, []string{"s: 0 cc, 1 bcc", "s: 0 cc, 1 bcc"}},
		} {
			if hook != nil && strings.Contains(c.items[0], file) { // templates join files
				c.want = []string{"2 new notifications: 0 cc, 1 bcc"}
			}
			for k, members := range c.items {
				w.schedule(fmt.Sprint(h, i, k), hourly, withPayload(`{"subject":"s","text":"t"`+members+`}`))
			}

			var got []string
			for _, d := range w.after(time.Hour) {
				mail, err := message.ParseEmail(d.Payload)
				require.NoError(t, err)
				got = append(got, fmt.Sprintf("%s: %d cc, %d bcc", mail.Subject, len(mail.Cc), len(mail.Bcc)))
				assert.NotContains(t, w.job(d.Key).Warning, "could not be split", c.items)
			}
			assert.ElementsMatch(t, c.want, got, "%v with hook %d", c.items, h)
		}
	}
}

// A split would give the items new delivery keys, so the vendor could not recognize the retry.
func TestADigestThatMayHaveBeenSentIsRetriedWhole(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.cfg.Prepare = func(_ context.Context, d *notifyq.Delivery) error {
		if d.Attempt > 1 { // the next worker retries it
			return notifyq.Snooze(time.Now().Add(time.Minute))
		}
		d.Payload = []byte(`{"subject":"own","text":"t"}`)
		return nil
	}
	w.cfg.Providers[notifyq.ChannelEmail] = notifyq.ProviderConfig{
		Provider: notifyq.ProviderFunc(func(context.Context, notifyq.Delivery) (notifyq.Receipt, error) {
			return notifyq.Receipt{}, notifyq.Ambiguous(context.DeadlineExceeded)
		}),
	}
	w.schedule("a", hourly)
	w.schedule("b", hourly, withPayload(`{"subject":"s","text":"b","cc":"bob@example.com"}`))
	w.after(time.Hour)

	w.cfg.Prepare = nil
	w.cfg.Providers[notifyq.ChannelEmail] = notifyq.ProviderConfig{Provider: &w.provider}
	w.expectDigests(10*time.Minute, "a b")
	require.Contains(t, w.job(w.provider.Deliveries()[0].Key).Warning, "could not be split")
}

func TestAMailProvidersCheckRefusesAPlaceholderThatCanGetNoLink(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	const gateway = "EMAIL.gateway"
	client, err := notifyq.NewClient(w.Pool, dbtest.WithMargins(notifyq.ClientConfig{
		Schema:   w.Schema,
		Payloads: map[notifyq.Channel]func(json.RawMessage) error{notifyq.ChannelEmail: smtp.Check, gateway: httpprovider.Check},
	}))
	require.NoError(t, err)
	schedule := func(key string, changes ...change) error {
		_, err := client.Schedule(t.Context(), note(key, changes...))
		return err
	}

	for _, href := range []string{`{{unsubscribe_url}}`, `{{ unsubscribe_url }}`, `http://%7B%7Bunsubscribe_url%7D%7D/`} {
		mail := withPayload(`{"subject":"s","html":"<a href=\"` + href + `\">Stop</a>"}`)
		err := schedule("refused", mail)
		require.ErrorIs(t, err, notifyq.ErrInvalid, href)
		require.ErrorContains(t, err, "without a category")

		require.NoError(t, schedule("category"+href, mail, func(n *notifyq.Notification) { n.Category = "news" }))
		require.NoError(t, schedule("sensitive"+href, mail, func(n *notifyq.Notification) { n.Sensitive = true }))
		require.NoError(t, schedule("gateway"+href, mail, func(n *notifyq.Notification) { n.Channel = gateway }))

		w.schedule("stored"+href, mail)
		require.NoError(t, schedule("stored"+href, mail), "a repeated request")
	}

	require.NoError(t, schedule("quoted", withPayload(`{"subject":"s","html":"<p>Write {{unsubscribe_url}} in your footer</p>"}`)))
}

func TestASplitRestoresNoErasedCopy(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	erase := sync.OnceValue(func() error {
		_, err := w.client.Erase(t.Context(), notifyq.EraseParams{Recipient: "eve@example.com"})
		return err
	})
	w.cfg.Prepare = func(context.Context, *notifyq.Delivery) error { return erase() } // while the digest is claimed

	w.schedule("a", hourly)
	w.schedule("b", hourly, withPayload(`{"subject":"s","text":"b","cc":"eve@example.com"}`))
	sent := append(w.after(time.Hour), w.after(time.Minute)...)

	require.NotEmpty(t, sent)
	for _, d := range sent {
		assert.NotContains(t, string(d.Payload), "eve@")
	}
}

func TestADigestLosesNoCopyThatAllItsItemsHave(t *testing.T) {
	t.Parallel()
	const source = `{{define "subject"}}All{{end}}{{define "text"}}{{len .Items}}{{end}}{{define "json"}}{"bcc":"archive@example.com"}{{end}}`
	set, err := templates.New(templates.Config{FS: fstest.MapFS{"digest/email.tmpl": {Data: []byte(source)}}})
	require.NoError(t, err)

	w := newWorld(t)
	for h, hook := range []func(context.Context, *notifyq.Delivery) error{nil, set.Prepare} {
		w.cfg.Prepare = hook
		for i, bcc := range []string{`"bob@example.com"`, `{"emails":["bob@example.com"]}`} { // the second is for a gateway
			for k := range 2 {
				w.schedule(fmt.Sprint(h, i, k), hourly, withPayload(`{"subject":"s","text":"t","bcc":`+bcc+`}`))
			}

			sent := w.after(time.Hour)
			require.NotEmpty(t, sent)
			for _, d := range sent {
				var mail struct{ Bcc json.RawMessage }
				require.NoError(t, json.Unmarshal(d.Payload, &mail))
				assert.Equal(t, bcc, string(mail.Bcc), "hook %d", h)
			}
		}
	}
}

func TestAnItemThatLinksToThePlaceholderFailsNoDigest(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.cfg.Providers[notifyq.ChannelEmail] = notifyq.ProviderConfig{
		Provider: notifyq.ProviderFunc(func(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
			if _, err := message.ComposeEmail(d, message.Address{Email: "shop@example.com"}, nil); err != nil {
				return notifyq.Receipt{}, notifyq.Permanent(err)
			}
			return w.provider.Deliver(ctx, d)
		}),
	}

	w.schedule("a", hourly, withPayload(`{"subject":"a","text":"a","leader":{"id":7}}`))
	w.schedule("b", hourly, withPayload(`{"subject":"b","text":"b","html":"<a href='{{unsubscribe_url}}'>x</a>"}`))
	require.Len(t, w.after(time.Hour), 1)
	require.Empty(t, w.after(time.Hour))
}

func TestAMisspelledItemFailsWithoutItsDigest(t *testing.T) {
	t.Parallel()
	const (
		source = `{{define "subject"}}s{{end}}{{define "text"}}{{range .Items}}{{.Data.word}} {{end}}{{end}}`
		typo   = `"attachements":[{"name":"a.pdf","content":"YQ=="}]`
		plain  = `{"subject":"s","text":%q,%s}`
		listed = `{%[2]s,"` + content.TemplateMember + `":{"name":"list","data":{"word":%[1]q}}}`
	)
	set, err := templates.New(templates.Config{FS: fstest.MapFS{"list/email.tmpl": {Data: []byte(source)}}})
	require.NoError(t, err)

	w := newWorld(t)
	w.cfg.Providers[notifyq.ChannelEmail] = notifyq.ProviderConfig{
		Provider: notifyq.ProviderFunc(func(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
			if _, err := message.ComposeEmail(d, message.Address{Email: "shop@example.com"}, nil); err != nil {
				return notifyq.Receipt{}, notifyq.Permanent(err)
			}
			return w.provider.Deliver(ctx, d)
		}),
	}

	words := []string{"first", "last"}
	for _, c := range []struct {
		name, format string
		hook         func(context.Context, *notifyq.Delivery) error
	}{
		{"the default summary", plain, nil},
		{"the built-in digest", plain, set.Prepare},
		{"the items' template", listed, set.Prepare},
	} {
		w.cfg.Prepare = c.hook
		for position := range len(words) + 1 {
			name := fmt.Sprint(c.name, " with a typo at ", position)

			var bad uuid.UUID
			for _, word := range slices.Insert(slices.Clone(words), position, "typo") {
				if word == "typo" {
					bad = w.schedule(name, hourly, withPayload(fmt.Sprintf(c.format, word, typo)))
				} else {
					w.schedule(name+word, hourly, withPayload(fmt.Sprintf(c.format, word, `"form":"contact"`)))
				}
			}

			sent := w.after(time.Hour)
			if !assert.Len(t, sent, 1, name) {
				continue
			}

			mail, err := message.ParseEmail(sent[0].Payload)
			require.NoError(t, err)
			assert.Regexp(t, `(?s)first.*last`, mail.Text, name)
			assert.NotContains(t, mail.Text, "typo", name)

			alone := w.job(w.job(bad).DigestID)
			assert.Equal(t, notifyq.StatusFailed, alone.Status, name)
			assert.Contains(t, alone.LastError, "attachements", name)
		}
	}
}
