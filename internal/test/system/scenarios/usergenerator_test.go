package scenarios

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Two tenants have the same IDs, and all users draw their addresses from those of the people.
var userIDs = []string{"una", "vic"}

// userSteps return steps that change the user of an earlier notice.
var userSteps = []feature{
	func(g *generator) string { return g.put(g.user()) },
	func(g *generator) string { return g.put(g.user("answers", "sensitive")) },
	func(g *generator) string { return g.put(g.user(g.pick("delay", "digest", "fallback"))) },
	func(g *generator) string {
		return fmt.Sprintf("%s %v to=%s", g.pick("device", "device", "remove-device"), g.user(), g.pick(people...))
	},
	func(g *generator) string {
		return "expire-device tenant=" + g.user().tenant + " to=" + g.pick(people...)
	},
	func(g *generator) string { // the newest of several devices dies
		u, to := g.notifyDevices("")
		return g.pick(fmt.Sprintf("remove-device %v to=%s", u, to), "expire-device tenant="+u.tenant+" to="+to)
	},
	func(g *generator) string { // the others accept the message, or all refuse it
		u, to := g.notifyDevices("answers=" + g.pick("ok", "refused"))
		return fmt.Sprintf("remove-device %v to=%s", u, to)
	},
	func(g *generator) string { return g.prefer(g.notice("delay"), g.pick("", "", "on")) },
	func(g *generator) string {
		n := g.notice()
		block := fmt.Sprintf("suppress tenant=%s to=%s channel=%s reason=", n.text("tenant"), n.text("to"), n.text("channel"))
		block += g.pick("stop", "complaint", "manual", "unsubscribe category="+n.text("category"))
		return block + "\n" + g.pick(g.prefer(n, "on"), g.prefer(n, "on"), g.put(userOf(n)))
	},
	func(g *generator) string { return "unsubscribe key=" + g.pick("", "", g.notice().text("key")) },
	func(g *generator) string { return "replay key=" + g.notice().text("key") },
	func(g *generator) string { return g.markItem(g.notice("inbox", "unless-read")) },
	func(g *generator) string { // two items for one digest
		n := g.notice("unless-read", "digest")
		g.notify(userOf(n), n.text("category"), "")
		g.notify(userOf(n), n.text("category"), "")
		return g.markItem(g.sent[len(g.sent)-1]) + "\n" + g.maybe(g.put(userOf(n)))
	},
	func(g *generator) string { // a new address within a digest's window
		n := g.notice("digest")
		g.notify(userOf(n), n.text("category"), "")
		g.add(g.put(userOf(n)))
		g.notify(userOf(n), n.text("category"), "")
		return ""
	},
	func(g *generator) string {
		n := g.notice("group")
		g.notify(userOf(n), n.text("category"), "group="+cmp.Or(n.text("group"), groups[0])+" replace")
		return g.maybe("replay key=" + g.sent[len(g.sent)-1].text("key"))
	},
	func(g *generator) string {
		key := "key=" + g.notice(g.pick("group", "fallback", "ahead")).text("key")
		return "retract " + key + g.pick("", " whole-group") + "\n" + g.maybe("replay "+key)
	},
	func(g *generator) string { // two items for one digest, which may be built and fail before the retraction
		u, category := g.user(), g.categoryWith(func(c step) bool { return c.has("digest") })
		for range 2 {
			g.notify(u, category.text("category"), "answers=throttled")
		}
		built := fmt.Sprintf("advance by=%v\nrun\n", category.duration("delay")+category.duration("digest")+time.Minute)
		return g.pick("", built, built, built) + "retract key=" + g.sent[len(g.sent)-1].text("key")
	},
	func(g *generator) string {
		n := g.notice("inbox")
		g.notify(userOf(n), n.text("category"), "ahead="+g.pick("10m", "50m"))
		off := fmt.Sprintf("prefer %v category=%s channel=INBOX", userOf(n), n.text("category"))
		return g.pick("", "", off) + "\n" + g.maybe("advance by=20m")
	},
	func(g *generator) string { return g.prefer(g.notice("fallback"), "") },
	func(g *generator) string {
		n := g.notice("delay")
		mute := fmt.Sprintf("mute %v channel=%s", userOf(n), n.text("channel"))
		return mute + "\n" + g.pick("", "", mute+" on", g.prefer(n, "on"))
	},
	func(g *generator) string { // an opt-out, perhaps an erasure and an import, and then a notice and a job by address
		n := g.notice()
		u, at := userOf(n), fmt.Sprintf("to=%s channel=%s", n.text("to"), n.text("channel"))
		g.add(g.pick(g.prefer(n, ""), fmt.Sprintf("mute %v channel=%s", u, n.text("channel"))))
		if erase := g.pick("", fmt.Sprintf("erase-user %v", u), fmt.Sprintf("erase tenant=%s %s", u.tenant, at)); erase != "" {
			g.add(erase)
			u.id = g.pick(userIDs...)
			g.add(fmt.Sprintf("user %v EMAIL=%s SMS=%[2]s zone=UTC", u, n.text("to")))
		}
		g.notify(u, n.text("category"), "")
		g.add(fmt.Sprintf("send key=r%d tenant=%s category=%s %s", len(g.sent)+1, u.tenant, n.text("category"), at))
		g.sent = append(g.sent, g.script[len(g.script)-1])
		return ""
	},
	func(g *generator) string {
		n := g.notice("fallback")
		g.notify(userOf(n), n.text("category"), "")
		without := filter(newStep("%s", g.put(userOf(n))).args, func(arg string) bool { return argName(arg) != n.text("channel") })
		return fmt.Sprintf("%v\nremove-device %v to=%s", step{"user", without}, userOf(n), n.text("to"))
	},
	func(g *generator) string {
		u := g.user()
		erase := fmt.Sprintf("erase-user %v", u)
		return g.pick(erase, erase+"\n"+g.put(u), erase+"\nrun\n"+erase+"\n"+g.put(u)+"\nreplay key="+g.notice().text("key"))
	},
}

// addUsers declares the categories and the users, and adds their features to the script's.
func (g *generator) addUsers() {
	g.options = append(g.options, func(*generator) string { return "template" })
	for _, name := range categories {
		order := slices.Clone(channels)
		g.Shuffle(len(order), func(i, j int) { order[i], order[j] = order[j], order[i] })
		order = [][]string{order, channels, {"PUSH", "SMS", "EMAIL"}}[g.IntN(3)]
		g.add("policy category=" + name) // for the links
		fallback := "fallback=" + order[1] + " after=" + g.pick("", "1m", "15m")
		g.add(fmt.Sprintf("category category=%s channel=%s %s delay=%s also=%s %s %s", name, order[0],
			g.pick("", fallback, fallback, fallback, "digest=1m", "digest=15m", "digest=15m"), g.pick("", "3m", "30m"), g.pick("", "", order[2]),
			g.pick("", "inbox", "inbox unless-read", "inbox unless-read"), g.pick("", "", "", "", "", "", "", "opt-in")))
	}
	g.users = []user{{"acme", userIDs[0]}, {"acme", userIDs[1]}, {g.pick("", "bolt"), userIDs[0]}}
	for _, u := range g.users {
		g.add(g.put(u))
		for range g.IntN(4) {
			g.add(fmt.Sprintf("device %v to=%s", u, g.pick(people...)))
		}
	}
}

// addUserRetraction takes a notice back from one of its users in some scripts. That may happen before the notice is sent.
func (g *generator) addUserRetraction() {
	shared := filter(g.script, func(s step) bool { return s.verb == "notify" && strings.Contains(s.text("users"), ",") })
	if len(shared) == 0 || g.IntN(4) == 0 {
		return
	}

	notice := shared[g.IntN(len(shared))]
	key := notice.text("key")
	at := slices.IndexFunc(g.script, func(s step) bool { return s.verb == "notify" && s.text("key") == key })
	retract := newStep("retract key=%s user=%s %s", key, g.pick(userIDs...), g.maybe("whole-group"))

	switch g.IntN(3) {
	case 0:
		g.script = slices.Insert(g.script, at, retract)
	case 1:
		g.script = slices.Insert(g.script, at+1, retract, newStep("replay key=%s", key))
	default:
		g.insertAfter(at, retract)
	}
}

// categoryWith returns a declared category, preferably one that passes test.
func (g *generator) categoryWith(test func(step) bool) step {
	all := settings(g.script).all("category")
	if found := filter(all, test); len(found) > 0 {
		all = found
	}
	return all[g.IntN(len(all))]
}

// notifyDevices gives a user several devices and a notice, preferably with a fallback. It returns the newest device's token.
func (g *generator) notifyDevices(args string) (u user, newest string) {
	u, newest = g.user(), g.pick(people...)
	for _, owner := range append(slices.Clone(people[:2]), newest) {
		g.add(fmt.Sprintf("device %v to=%s", u, owner))
	}
	g.notify(u, g.categoryWith(func(c step) bool { return c.text("channel") == "PUSH" && c.has("fallback") }).text("category"), args)
	return u, newest
}

// changeUsers draws up to n of the userSteps.
func (g *generator) changeUsers(n int) {
	if g.users != nil && len(g.sentWith("user")) > 0 {
		g.draw(userSteps, g.IntN(n+1))
	}
}

func (g *generator) put(u user) string {
	to := func() string { return g.pick(g.pick(people...), g.pick(people...), g.pick(people...), "") }
	return fmt.Sprintf("user %v EMAIL=%s SMS=%s zone=%s", u, to(), to(), g.pick("UTC", "UTC", "Asia/Tokyo"))
}

// notify draws a notice. Later steps see it as a request to its first user.
func (g *generator) notify(u user, name, args string) {
	g.current = fmt.Sprintf("notify key=r%d tenant=%s category=%s users=%s", len(g.sent)+1, u.tenant, name, g.pick(u.id, strings.Join(userIDs, ",")))
	g.current += " " + args
	g.addOptions()
	s := newStep("%s %s", g.current, g.onlyIf("sensitive", false, g.pick("", "", "", "", "", "sensitive")))
	s.args = filter(s.args, func(arg string) bool {
		return !slices.Contains([]string{"delay", "attempts", "zone", "park", "prepare", "template"}, argName(arg))
	})
	var to string
	category := settings(g.script).category(name)
	for _, earlier := range filter(g.script, func(st step) bool { return userOf(st) == u }) {
		if earlier.verb == "user" || earlier.verb == "device" && category.text("channel") == "PUSH" {
			to = cmp.Or(earlier.text(category.text("channel")), earlier.text("to"), to)
		}
	}
	g.script = append(g.script, s)
	g.sent = append(g.sent, newStep("%v user=%s to=%s %s", s, u.id, cmp.Or(to, people[0]), strings.Join(category.args, " ")))
}

// notice picks an earlier notice, preferably a recent one that has the named arguments.
func (g *generator) notice(preferred ...string) step {
	among := g.sentWith("user")
	for _, name := range preferred {
		if found := filter(among, func(s step) bool { return s.has(name) }); len(found) > 0 {
			among = found
		}
	}
	return among[max(g.IntN(len(among)), g.IntN(len(among)))]
}

func (g *generator) user(preferred ...string) user { return userOf(g.notice(preferred...)) }

func (g *generator) prefer(n step, on string) string {
	channel := g.pick(n.text("channel"), n.text("channel"), g.pick(channelsOf(n)...))
	return fmt.Sprintf("prefer %v category=%s channel=%s %s", userOf(n), n.text("category"), channel, on)
}

func (g *generator) markItem(n step) string {
	mark := fmt.Sprintf("mark %v key=%s state=", userOf(n), n.text("key"))
	return mark + g.pick("read", "read", "read", "archived", "seen", "read\n"+mark+"unread")
}
