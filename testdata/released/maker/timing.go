package main

import (
	"encoding/json"
	"fmt"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/users"
)

const chat notifyq.Channel = "CHAT"

// digestAt makes a daily digest due within the fixture's last hour, and a weekly one three days later.
var digestAt = lastWrite.Add(3*day).Weekday().String() + " 12:30"

// hookOf returns a user's chat hook. Only the mock provider gets its URL, as part of a payload.
func hookOf(user string) users.Device {
	return users.Device{Channel: chat, WebhookURL: "https://chat.example.test/hooks/" + user}
}

// choose sets a user's frequency on both channels of the category "activity".
func (f *features) choose(user string, frequency users.Frequency) {
	_, err := f.people.SetTiming(f.ctx, user, users.Timing{Frequencies: []users.FrequencyChoice{
		{Category: "activity", Channel: notifyq.ChannelEmail, Frequency: frequency},
		{Category: "activity", Channel: chat, Frequency: frequency},
	}})
	check(err)
}

// notifyPlain is like notify, but the application has rendered the messages.
func (f *features) notifyPlain(key, category string, to ...string) []string {
	n := users.Notice{Key: key, Category: category, To: to}
	n.Extra = map[notifyq.Channel]json.RawMessage{
		notifyq.ChannelEmail: fmt.Appendf(nil, `{"subject":"%s subject","text":"%[1]s body"}`, key),
	}
	if category == "activity" {
		n.Extra[chat] = fmt.Appendf(nil, `{"text":"%s body"}`, key)
	}
	return f.sendPlain(n)
}

// sendPlain is like send, but uses a client without templates.
func (f *features) sendPlain(n users.Notice) []string {
	people, err := users.New(f.pool, f.client, users.Config{URL: publicURL})
	check(err)
	result, err := people.ForTenant("acme").Notify(f.ctx, n)
	check(err)

	f.kept.PlainNotices = append(f.kept.PlainNotices, n)
	return uuid.UUIDs(result.Jobs).Strings()
}

// builtDigests leaves a digest of each kind whose first attempt has failed.
func (f *features) builtDigests() {
	for _, d := range []struct {
		key, category, user string
		notify              func(key, category string, to ...string) []string
	}{
		{"built-chosen", "activity", "sam", f.notify},
		{"built-chosen-plain", "activity", "tess", f.notifyPlain},
		{"built-summary", "summary", "uma", f.notify},
		{"built-summary-plain", "summary", "vic", f.notifyPlain},
	} {
		addresses := map[notifyq.Channel]string{notifyq.ChannelEmail: "flaky@" + d.user + ".test"}
		check(f.people.Put(f.ctx, users.User{ID: d.user, Addresses: addresses}))
		f.choose(d.user, users.Daily)

		first := d.notify(d.key+"-1", d.category, d.user)[0]
		d.notify(d.key+"-2", d.category, d.user)
		_, err := f.client.SendNow(f.ctx, uuid.MustParse(first), operator)
		check(err)
		f.until(`exists (select from notification_queue q join notifications n on n.digest_id = q.id
			where n.id = $1 and q.status = 0 and q.last_error is not null)`, first)

		f.finish("SENT", "after-"+d.key, request{}) // keeps the circuit closed
	}
}

// sentDigest sends a chosen digest, whose outcome records how it was rendered.
func (f *features) sentDigest() {
	check(f.people.Put(f.ctx, userWithEmail("abe", "abe")))
	f.choose("abe", users.Daily)

	first := f.notify("sent-chosen-1", "activity", "abe")[0]
	f.notify("sent-chosen-2", "activity", "abe")
	_, err := f.client.SendNow(f.ctx, uuid.MustParse(first), operator)
	check(err)
	f.until("exists (select from notification_outcomes o join notifications n on n.digest_id = o.id where n.id = $1)", first)
}

// quietHours leaves jobs that the worker has deferred for their users' quiet hours.
func (f *features) quietHours() {
	for _, id := range []string{"quin", "rex"} {
		user := userWithEmail(id, id)
		user.TimeZone = "Asia/Tokyo"
		check(f.people.Put(f.ctx, user))
		_, err := f.people.SetTiming(f.ctx, id, users.Timing{QuietHours: &users.QuietHours{From: "20:00", Until: "08:00"}})
		check(err)
	}

	for _, job := range f.notify("asleep-deferred", "activity", "quin", "rex") {
		f.until("exists (select from notification_queue where id = $1 and "+deferred+")", job)
	}
}

// chatHooks connects two users' chats, and posts to one of them.
func (f *features) chatHooks() {
	for _, id := range []string{"wes", "xia"} {
		check(f.people.Put(f.ctx, users.User{ID: id}))
		check(f.people.AddDevice(f.ctx, id, hookOf(id)))
	}
	f.ended("SENT", f.notify("hook-sent", "activity", "wes")...)
}

// leaveTimedNotices sends notices that no worker sees. They wait for digests and quiet hours, or go to chat hooks.
func (f *features) leaveTimedNotices() {
	for id, frequency := range map[string]users.Frequency{
		"mia": users.Daily,
		"ned": users.Daily,
		"noa": users.Daily,
		"ola": users.Weekly,
		"pia": users.Weekly,
	} {
		check(f.people.Put(f.ctx, userWithEmail(id, id)))
		f.choose(id, frequency)
	}
	check(f.people.AddDevice(f.ctx, "mia", hookOf("mia")))
	check(f.people.AddDevice(f.ctx, "ned", hookOf("ned")))

	for _, number := range []string{"-1", "-2"} {
		f.notify("daily"+number, "activity", "mia")
		f.notify("weekly"+number, "activity", "ola", "pia")
		f.notifyPlain("daily-plain"+number, "activity", "ned")
		f.notifyPlain("summary-plain"+number, "summary", "ned")

		key := "daily-html" + number
		html := fmt.Appendf(nil, `{"subject":"%s subject","html":"<a href=\"https://tracker.example.test/%[1]s\">%[1]s body</a>"}`, key)
		f.sendPlain(users.Notice{
			Key:      key,
			Category: "activity",
			To:       []string{"noa"},
			Channels: []notifyq.Channel{notifyq.ChannelEmail},
			Extra:    map[notifyq.Channel]json.RawMessage{notifyq.ChannelEmail: html},
		})
	}

	f.notify("asleep-waiting", "activity", "quin")
	f.notify("hook-waiting", "activity", "wes", "xia")
	check(f.people.RemoveDevice(f.ctx, "xia", hookOf("xia")))
}

// leaveOffers leaves inbox items that expire or wait for a paused group, and a user who has turned the whole category off.
func (f *features) leaveOffers() {
	check(f.people.Put(f.ctx, users.User{ID: "yan"}, userWithEmail("zed", "zed")))

	expiring := notice("offer-expiring", "offer", "yan")
	expiring.ExpiresAt = lastWrite.Add(day)
	f.send(expiring)

	paused := notice("offer-paused", "offer", "yan")
	paused.Group = "paused"
	f.send(paused)

	f.notify("offer-declined", "offer", "zed")
	f.prefer("zed", "offer", users.AllChannels, false)
}

// leaveEvents writes application events that no relay sees.
func (f *features) leaveEvents() {
	for _, e := range []notifyq.Event{
		{Topic: "invoice.created", Key: "invoice-7", Tenant: "acme", Body: []byte(`{"total": "12.50 €"}`)},
		{Topic: "invoice.paid", Key: "invoice-7", Tenant: "hooked", Body: []byte(`{}`), ID: uuid.New()},
		{Topic: "invoice.scanned", Body: []byte{0, 0xff, '\n'}},
		{Topic: "invoice.sent", Body: []byte(`<sent/>`), Headers: map[string]string{
			"Content-Type": `application/xml; charset="utf-8"`,
			"traceparent":  "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
		}},
	} {
		check(pgx.BeginFunc(f.ctx, f.pool, func(tx pgx.Tx) (err error) {
			e.ID, err = f.client.PublishTx(f.ctx, tx, e)
			return err
		}))
		f.kept.Events = append(f.kept.Events, e)
	}
}
