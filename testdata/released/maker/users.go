package main

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"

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
	"mention/push.tmpl":     `{{define "title"}}{{.Data.author}}{{end}}{{define "body"}}{{.Data.comment}}{{end}}`,
	"mention/inbox.tmpl": `{{define "title"}}{{.Data.author}}{{end}}{{define "body"}}{{.Data.comment}}{{end}}` +
		`{{define "url"}}https://tracker.example.test/7{{end}}`,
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

// notify sends a notice, keeps it for the test to repeat, and returns the IDs of its jobs.
func (f *features) notify(key, category string, to ...string) (ids []string) {
	n := users.Notice{Key: key, Category: category, To: to, Template: "mention", Data: variables(key)}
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
