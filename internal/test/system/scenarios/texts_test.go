package scenarios

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/users"
)

// Every notice has a text and a link of its own. These arguments of a notify step choose their form:
//
//	plain   the application renders the payloads, and the mail has the link only in its HTML
//	single  the template does not list .Items, and the push message has the link only in its data
//	card    a plain push message has the link only in a chat's card
//	copy    the mail has a cc address of its own
func textOf(key string) string { return "says:" + key + ":end" }
func linkOf(key string) string { return "https://app.example/notices/" + key + "/" }
func copyOf(key string) string { return key + "@copies.example" }

var noticeContent = regexp.MustCompile(`says:(\w+):end|https://app\.example/notices/(\w+)/`)

// addContent chooses the form of each notice, and gives some users a chat webhook.
func (g *generator) addContent() {
	if g.users == nil {
		return
	}

	g.addChosenDigest()

	withoutTemplates := g.IntN(4) == 0
	forms := []string{"", "", "", "copy", "copy", "single", "single", "plain", "plain card"}
	if withoutTemplates {
		forms = []string{"plain", "plain", "plain", "plain card", "plain copy"}
	}

	var all script
	for _, s := range g.script {
		switch {
		case s.verb == "setup" && withoutTemplates:
			s = newStep("%v no-templates", s)
		case s.verb == "send" && withoutTemplates:
			s.args = filter(s.args, func(arg string) bool { return arg != "template" })
		case s.verb == "notify":
			s = newStep("%v %s", s, g.pick(forms...))
		}

		all = append(all, s)
		if s.verb == "user" && g.IntN(4) == 0 {
			all = append(all, newStep("hook %v", userOf(s)))
		}
	}
	g.script = all
}

// addChosenDigest makes a user choose a digest before the first run, and sends her several notices. Chance alone rarely does that.
func (g *generator) addChosenDigest() {
	name := g.categoryWith(offersDigests).text("category")
	if !offersDigests(settings(g.script).category(name)) {
		return
	}

	u := g.users[g.IntN(len(g.users))]
	steps := script{newStep("hook %v", u), newStep("frequency %v category=%s every=daily", u, name)}
	for i := range 4 {
		options := g.pick("", "", "group="+groups[0], "answers=timeout", "answers=throttled")
		steps = append(steps, newStep("notify key=c%d tenant=%s category=%s users=%s %s", i, u.tenant, name, u.id, options))
	}

	first := slices.IndexFunc(g.script, func(s step) bool { return s.verb == "notify" || s.verb == "send" })
	g.script = slices.Insert(g.script, first, steps...)
}

// plainPayload returns what an application without templates would send. The text comes late, where a summary would cut it.
func plainPayload(s step, channel string) json.RawMessage {
	key := s.text("key")
	m := message{
		Key:     key + " " + strings.Repeat(padding+" ", 300) + textOf(key),
		Answers: s.text("answers"),
	}

	switch {
	case channel == "EMAIL":
		m.Subject = subject
		m.HTML = fmt.Sprintf(`<a href="%s">%s</a>`, linkOf(key), textOf(key))
		if s.has("copy") {
			m.CC = copyOf(key)
		}
	case channel == "PUSH" && s.has("card"):
		m.Card = fmt.Appendf(nil, `{"embeds":[{"url":%q}]}`, linkOf(key))
	default:
		m.Key += " " + linkOf(key)
	}
	return m.encode()
}

// isSentAlone reports whether a request cannot join a digest that its user has chosen.
func (r *request) isSentAlone() bool {
	channel := r.text("channel")
	return channel == "EMAIL" && r.has("copy") || channel == "PUSH" && r.has("plain") && r.has("card")
}

func hookURL(u user) string { return "https://chat.example/hooks/" + u.tenant + "-" + u.id }

// isHook reports whether an address is the name of a webhook. The ledger also takes that name for its person.
func isHook(address string) bool { return strings.HasPrefix(address, "webhook-") }

func (r *runner) addHook(ctx context.Context, s step) error {
	u := userOf(s)
	unknown := !r.current().knows(u)
	err := r.usersOf(u).AddDevice(ctx, u.id, users.Device{Channel: notifyq.ChannelPush, WebhookURL: hookURL(u)})
	if err != nil || unknown {
		return refusedIf(unknown, notifyq.ErrNotFound, err)
	}

	devices, err := r.usersOf(u).Devices(ctx, u.id)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(devices, func(d users.Device) bool { return d.WebhookURL == hookURL(u) })
	if i < 0 {
		return fmt.Errorf("the webhook of %v is not listed", u)
	}

	r.noteDevice(ctx, u, devices[i].Token)
	return nil
}

// A notice's text and link reach only its own users, their webhooks and its own cc address.
func contentReachesOnlyItsRecipients(l *ledger, fail failFunc) {
	for _, c := range l.calls {
		whole, _ := decode(c.Payload)
		reader := user{c.Tenant, c.User}
		if isHook(c.Recipient) && (whole.Subscription == nil || whole.Subscription.URL != hookURL(reader)) {
			fail("%v does not go to its user's webhook", c)
		}

		for _, found := range noticeContent.FindAllStringSubmatch(string(c.Payload), -1) {
			key := found[1] + found[2]
			if !slices.ContainsFunc(c.job.requests, func(r *request) bool { return r.text("key") == key && userOf(r.step) == reader }) {
				fail("%v shows %s to %v", c, key, reader)
			}
			if whole.CC != "" && whole.CC != copyOf(key) {
				fail("%v shows %s to %s", c, key, whole.CC)
			}
		}
	}
}

// Every call that carries a notice shows its text and link, and has its cc, unless the application has asked for a summary.
// Other invariants require such a call for each notice that counts as sent.
func contentArrivesWhole(l *ledger, fail failFunc) {
	for _, c := range l.calls {
		if !c.job.has("user") || c.job.has("digest") && !c.job.has("chosen") {
			continue
		}

		shown, _ := decode(c.Payload)
		shown.Digest = nil // no reader sees it
		for _, r := range filter(c.job.requests, c.carries) {
			key := r.text("key")
			wanted := []string{textOf(key), linkOf(key)}
			if r.has("copy") && c.Channel == notifyq.ChannelEmail && !l.ccWasErased(r) {
				wanted = append(wanted, copyOf(key))
			}

			for _, want := range wanted {
				if !bytes.Contains(shown.encode(), []byte(want)) {
					fail("%v lacks %s", c, want)
				}
			}
		}
	}
}

// localeOf has the users who do not read English.
var localeOf = map[string]string{"una": "de-CH"}

func plainDigestsAreInTheirUsersLanguage(l *ledger, fail failFunc) {
	for _, c := range l.calls {
		hasTemplate := slices.ContainsFunc(c.job.requests, func(r *request) bool { return !r.has("plain") })
		if !c.job.isDigest() || hasTemplate {
			continue
		}
		if !l.runs[c.start.run].always(func(s settings) bool { return s.knows(c.job.user()) }) { // an erased user has no locale
			continue
		}

		shown, _ := decode(c.Payload)
		isGerman := strings.Contains(shown.Subject, "neue Benachrichtigung")
		hasTitle := isGerman || strings.Contains(shown.Subject, "new notification")
		if hasTitle && isGerman != (localeOf[c.User] != "") {
			fail("%v has the subject %q", c, shown.Subject)
		}
		if isGerman {
			l.reach("a plain digest is translated")
		}
	}
}

// linkParts removes the digests that were split from the ledger. Their parts count as built when they were.
func (l *ledger) linkParts() {
	wasSplit := func(j *job) bool { return j.isDigest() && j.requests == nil && j.Reason == notifyq.ReasonReplaced }
	for _, whole := range filter(l.jobs, wasSplit) {
		for _, j := range l.jobs {
			follows := millisecondOf(j) == millisecondOf(whole)+1 && j.ScheduledAt.Sub(whole.CancelledAt).Abs() < time.Minute
			if j.isDigest() && follows && j.Category == whole.Category {
				j.ScheduledAt = whole.ScheduledAt
				j.isPart = true
			}
		}
	}
	l.jobs = slices.DeleteFunc(l.jobs, wasSplit)
}

func millisecondOf(j *job) int64 { return time.Unix(j.ID.Time().UnixTime()).UnixMilli() }
