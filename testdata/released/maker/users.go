package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/templates"
	"github.com/notifyq/notifyq/users"
)

const publicURL = "https://notify.example.test"

var templateFiles = map[string]string{
	"mention/email.tmpl":    `{{define "subject"}}{{.Data.author}} mentioned you{{end}}{{define "text"}}{{.Data.comment}}{{end}}`,
	"mention/email.de.tmpl": `{{define "subject"}}{{.Data.author}} hat Sie erwähnt{{end}}{{define "text"}}{{.Data.comment}}{{end}}`,
	"mention/sms.tmpl":      `{{.Data.author}}: {{.Data.comment}}`,
	"mention/chat.tmpl":     `{{define "markup"}}slack{{end}}{{.Data.author}}: {{.Data.comment}}`,
	"mention/push.tmpl":     `{{define "title"}}{{.Data.author}}{{end}}{{define "body"}}{{.Data.comment}}{{end}}`,
	"mention/inbox.tmpl": `{{define "title"}}{{.Data.author}}{{end}}{{define "body"}}{{.Data.comment}}{{end}}` +
		`{{define "url"}}https://tracker.example.test/7{{end}}`,
	"alert/push.tmpl": `{{define "title"}}{{.User.Unread}} unread{{end}}{{define "body"}}{{.Data.comment}}{{end}}`,
	"alert/sms.tmpl":  `{{.Data.comment}}`,
}

var declarations = map[string]users.Declaration{
	"reminder": {
		Via:    []users.Via{{Channel: users.Inbox}, {Channel: notifyq.ChannelEmail}},
		Policy: &notifyq.Policy{ExpireAfter: tenMinutes}, Templates: []string{"mention"},
	},
	"alert": {
		Via:    []users.Via{{Channel: notifyq.ChannelPush, Fallback: notifyq.ChannelSMS, FallbackAfter: day}},
		Policy: &notifyq.Policy{},
	},
	"activity": {
		Title:       "Your activity",
		Description: "Comments on your issues",
		Via: []users.Via{
			{Channel: notifyq.ChannelEmail, OfferDigestAt: digestAt, OfferQuietHours: true},
			{Channel: chat, OfferDigestAt: digestAt},
		},
		Policy:    &notifyq.Policy{Unsubscribe: true},
		Templates: []string{"mention"},
	},
	"offer": {
		Via:       []users.Via{{Channel: users.Inbox, Expire: true}, {Channel: notifyq.ChannelEmail}},
		Policy:    &notifyq.Policy{},
		Templates: []string{"mention"},
	},
}

const subscription = `{"endpoint":"https://push.example.test/dora","keys":{` +
	`"p256dh":"BGsX0fLhLEJH-Lzm5WOkQPJ3A32BLeszoPShOUXYmMKWT-NC4v4af5uO5-tKfA-eFivOM1drMV7Oy7ZAaDe_UfU","auth":"MDEyMzQ1Njc4OWFiY2RlZg"}}`

// writeTemplates writes templateFiles to dir, and creates the client for the users of the tenant acme.
func (f *features) writeTemplates(dir string) {
	for name, text := range templateFiles {
		check(os.MkdirAll(filepath.Join(dir, filepath.Dir(name)), 0o755))
		check(os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644))
	}
	f.kept.Templates = templateFiles
	set, err := templates.New(templates.Config{FS: os.DirFS(dir)})
	check(err)
	people, err := users.New(f.pool, f.client, users.Config{Templates: set, URL: publicURL})
	check(err)
	for name, via := range map[string][]users.Via{
		"mention": {{Channel: users.Inbox}, {Channel: notifyq.ChannelPush}, {Channel: notifyq.ChannelEmail, Delay: tenMinutes, UnlessRead: true}},
		"news":    {{Channel: users.Inbox}},
		"receipt": {{Channel: notifyq.ChannelEmail, Fallback: notifyq.ChannelSMS, FallbackAfter: day}},
		"summary": {{Channel: notifyq.ChannelEmail, Digest: tenMinutes}, {Channel: notifyq.ChannelSMS, OptIn: true}},
	} {
		check(people.SetCategory(f.ctx, name, users.Category{Title: "Your " + name, Via: via}))
	}
	f.people = people.ForTenant("acme")
	f.declare(set)
}

// declare stores the declarations. An operator then changes two of them, which a later start must not undo.
func (f *features) declare(set *templates.Set) {
	app, err := users.Open(f.ctx, f.pool, users.Setup{
		Config: users.Config{Templates: set, URL: publicURL}, Categories: declarations,
		Remote: map[notifyq.Channel]func(json.RawMessage) error{notifyq.ChannelEmail: nil, notifyq.ChannelSMS: nil, notifyq.ChannelPush: nil, chat: nil},
	})
	check(err)
	f.kept.Declarations = declarations
	check(f.client.Policies().Set(f.ctx, "reminder", notifyq.Policy{}, operator))
	check(app.Users.SetCategory(f.ctx, "alert", users.Category{Title: "Your alerts", Via: declarations["alert"].Via}))
}

func variables(key string) json.RawMessage {
	return fmt.Appendf(nil, `{"author":"Zoë","comment":%q}`, key)
}

func templated(key, locale string) request {
	payload, err := templates.Payload("mention", locale, variables(key))
	check(err)
	return request{Payload: payload}
}

func userWithEmail(id, local string) users.User {
	return users.User{ID: id, Addresses: map[notifyq.Channel]string{notifyq.ChannelEmail: local + "@features.test"}}
}

func notice(key, category string, to ...string) users.Notice {
	n := users.Notice{Key: key, Category: category, To: to, Template: "mention", Data: variables(key)}
	if category == "alert" {
		n.Template = ""
	}
	return n
}

func (f *features) notify(key, category string, to ...string) (ids []string) {
	return f.send(notice(key, category, to...))
}

// send sends a notice, keeps it for the test to repeat, and returns the IDs of its jobs.
func (f *features) send(n users.Notice) (ids []string) {
	result, err := f.people.Notify(f.ctx, n)
	check(err)
	f.kept.Notices = append(f.kept.Notices, n)
	for _, id := range result.Jobs {
		ids = append(ids, id.String())
	}
	return ids
}

// markNewest changes the state of a user's newest inbox item.
func (f *features) markNewest(user string, state users.State) {
	page, err := f.people.Inbox(f.ctx, user, users.InboxParams{Limit: 1})
	check(err)
	_, err = f.people.Mark(f.ctx, user, state, users.Selection{IDs: []uuid.UUID{page.Items[0].ID}})
	check(err)
}

func (f *features) prefer(user, category string, channel notifyq.Channel, enabled bool) {
	_, err := f.people.SetPreferences(f.ctx, user, users.Preference{Category: category, Channel: channel, Enabled: enabled})
	check(err)
}

// users stores users with their devices, preferences and inboxes, and finishes jobs with a user or a template.
func (f *features) users() {
	ann := userWithEmail("ann", "ann")
	ann.Name, ann.Locale, ann.TimeZone, ann.Addresses[notifyq.ChannelSMS] = "Ann O'Neill", "de-CH", "Europe/Zurich", "+15550101"
	check(f.people.Put(f.ctx, ann, users.User{ID: "dora"}))
	for _, id := range []string{"ben", "cleo", "eve", "fred", "stuck"} {
		check(f.people.Put(f.ctx, userWithEmail(id, id)))
	}
	check(f.people.AddDevice(f.ctx, "ann", users.Device{Channel: notifyq.ChannelPush, Token: "anns-phone"}))
	check(f.people.AddDevice(f.ctx, "dora", users.Device{Channel: notifyq.ChannelPush, Token: "doras-phone"}))
	check(f.people.AddDevice(f.ctx, "dora", users.Device{Channel: "PUSH.web", Subscription: []byte(subscription)}))
	f.prefer("ann", "summary", notifyq.ChannelSMS, true)

	for _, state := range []users.State{users.Archived, users.Read, users.Seen} {
		f.notify("news-"+string(state), "news", "ann")
		f.markNewest("ann", state)
	}
	f.ended("SENT", f.notify("receipt-sent", "receipt", "ann")...)
	f.until("not exists (select from notification_queue where waits_for = 'fallback')")
	f.kept.UserLink = f.mocks.link("ann@features.test")

	f.finish("SENT", "template-sent", templated("template-sent", ""))
	f.queue("status = 1", "user-in-flight", request{User: "stuck", Recipient: "stuck"})
	f.finish("SENT", "user-erased", request{User: "fred", Recipient: "fred"})
	_, err := f.people.Erase(f.ctx, "fred", operator)
	check(err)
}

// leaveUsersWaiting sends notices that no worker sees. Most of the users then change something that affects their jobs.
func (f *features) leaveUsersWaiting() {
	f.schedule("template-waiting", templated("template-waiting", "de-CH"))
	f.schedule("user-waiting", request{User: "ann", Recipient: "ann"})
	f.schedule("user-unknown", request{User: "nobody"})
	f.notify("receipt-waiting", "receipt", "ann")
	f.notify("summary-1", "summary", "ann")
	f.notify("summary-2", "summary", "ann")
	f.notify("comment", "mention", "ann", "ben", "cleo", "dora", "eve")

	f.prefer("ben", "mention", notifyq.ChannelEmail, false)
	check(f.people.Put(f.ctx, userWithEmail("cleo", "cleo-new")))
	check(f.people.RemoveDevice(f.ctx, "dora", users.Device{Channel: notifyq.ChannelPush, Token: "doras-phone"}))
	f.markNewest("eve", users.Read)
}

// declaredNotices sends a message that prints the number of unread items.
func (f *features) declaredNotices() {
	hana := userWithEmail("hana", "hana")
	hana.Addresses[notifyq.ChannelSMS] = "+15550102"
	check(f.people.Put(f.ctx, hana))
	check(f.people.AddDevice(f.ctx, "hana", users.Device{Channel: notifyq.ChannelPush, Token: "hanas-phone"}))

	grouped := notice("grouped", "reminder", "hana")
	grouped.Group = "order-7"
	grouped.Extra = map[notifyq.Channel]json.RawMessage{users.Inbox: []byte(`{"data":{"order":7}}`)}
	f.ended("SENT", f.send(grouped)...)
	f.ended("SENT", f.notify("alert-sent", "alert", "hana")...)
	f.until("not exists (select from notification_queue where waits_for = 'fallback')")
}

// hangNotice leaves a job in flight for retract. It has its own domain, because the worker restricts a destination whose calls hang.
func (f *features) hangNotice() {
	check(f.people.Put(f.ctx, users.User{ID: "lea", Addresses: map[notifyq.Channel]string{notifyq.ChannelEmail: "stuck@retracted.test"}}))
	job := f.sendRetractable(notice("retracted-in-flight", "reminder", "lea")).Jobs[0]
	f.until("exists (select from notification_queue where id = $1 and status = 1)", job)
}

// leaveDeclaredNotices sends notices that no worker sees: scheduled ones, a sensitive one, and an alert to two devices.
func (f *features) leaveDeclaredNotices() {
	for key, delay := range map[string]time.Duration{"scheduled-soon": 3 * tenMinutes, "scheduled-later": 2 * day} {
		n := notice(key, "reminder", "hana")
		n.SendAt = lastWrite.Add(delay)
		f.send(n)
	}
	secret := notice("secret", "reminder", "hana")
	secret.Sensitive = true
	f.send(secret)

	check(f.people.AddDevice(f.ctx, "hana", users.Device{Channel: "PUSH.ios", Token: "hanas-tablet"}))
	f.notify("alert-waiting", "alert", "hana")
	check(f.people.RemoveDevice(f.ctx, "hana", users.Device{Channel: "PUSH.ios", Token: "hanas-tablet"}))

	_, err := f.people.Notify(f.ctx, notice("unreached", "alert", "ben")) // he has no device
	check(err)
	check(f.people.Export(f.ctx, "hana", io.Discard, operator))
}

// sendRetractable sends a notice that retract takes back.
func (f *features) sendRetractable(n users.Notice) users.Result {
	result, err := f.people.Notify(f.ctx, n)
	check(err)
	f.kept.Retracted = append(f.kept.Retracted, n)
	return result
}

// retract takes notices back by key and by group, and one before it arrives.
func (f *features) retract() {
	f.sendRetractable(notice("retracted-key", "reminder", "hana"))
	scheduled := notice("retracted-group", "reminder", "hana")
	scheduled.Group, scheduled.SendAt = "order-8", lastWrite.Add(tenMinutes)
	f.sendRetractable(scheduled)
	for _, r := range []users.Retraction{{Key: "retracted-key"}, {Group: "order-8"}, {Key: "retracted-in-flight"}, {Key: "retracted-early"}} {
		_, err := f.people.Retract(f.ctx, r)
		check(err)
	}
	f.sendRetractable(notice("retracted-early", "reminder", "hana"))
}

// optOut leaves jobs that name only the address of a user who has opted out. One of those users is erased.
func (f *features) optOut() {
	ivo := userWithEmail("ivo", "ivo")
	ivo.Preferences = []users.Preference{{Category: "reminder", Channel: notifyq.ChannelEmail}}
	check(f.people.Put(f.ctx, ivo, userWithEmail("jon", "jon"), userWithEmail("kim", "kim")))
	f.prefer("jon", users.AllCategories, notifyq.ChannelEmail, false)
	f.prefer("kim", "reminder", notifyq.ChannelEmail, false)
	_, err := f.people.Erase(f.ctx, "kim", operator)
	check(err)
	for key, address := range map[string]string{"opt-out-imported": "ivo", "opt-out-channel": "jon", "opt-out-erased": "kim"} {
		f.schedule(key, request{Category: "reminder", Recipient: address})
	}
}

// killDevice leaves a device that is hidden because its token is invalid.
func (f *features) killDevice() {
	check(f.people.AddDevice(f.ctx, "ivo", users.Device{Channel: notifyq.ChannelPush, Token: "ivos-phone"}))
	entry := notifyq.Suppression{Tenant: "acme", Channel: notifyq.ChannelPush, Address: "ivos-phone", Reason: notifyq.SuppressionInvalid}
	_, err := f.client.Suppressions().Add(f.ctx, entry, operator)
	check(err)
	people, err := users.New(f.pool, f.client, users.Config{})
	check(err)
	ctx, stop := context.WithCancel(f.ctx)
	ended := make(chan error)
	go func() { ended <- people.Run(ctx) }()
	f.until("exists (select from user_contacts where dead_at is not null)")
	stop()
	check(<-ended)
}
