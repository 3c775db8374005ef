package scenarios

import (
	"slices"

	"github.com/notifyq/notifyq"
)

// addAllowed gives some scripts a list of allowed recipients that omits one person, from the start or after time has passed.
func (g *generator) addAllowed() {
	if g.IntN(4) > 0 {
		return
	}
	places := []int{1}
	for i, s := range g.script {
		if s.verb == "advance" {
			places = append(places, i+1)
		}
	}
	from := g.IntN(len(places)/2 + 1)
	list := newStep("allow except=%s%s", g.pick(people...), g.maybe("channel="+g.pick(channels...)))
	if until := from + 1 + g.IntN(len(places)); until < len(places) {
		g.script = slices.Insert(g.script, places[until], inverse(list), newStep("redrive-all"))
	}
	g.script = slices.Insert(g.script, places[from], list)
}

func setAllowed(cfg *notifyq.WorkerConfig, s settings) {
	cfg.AllowedRecipientsByChannel = map[notifyq.Channel][]string{}
	for _, list := range s.all("allow") {
		var entries []string
		for _, p := range filter(people, func(p string) bool { return p != list.text("except") }) {
			entries = append(entries, address(p, "EMAIL"), address(p, "SMS"), address(p, "PUSH"),
				"https://push.example/"+p+"/laptop", "https://push.example/"+p+"/phone")
		}
		entries = append(entries, "copies.example")
		if list.has("channel") {
			cfg.AllowedRecipientsByChannel[notifyq.Channel(list.text("channel"))] = entries
		} else {
			cfg.AllowedRecipients = entries
		}
	}
}

func (s settings) refuses(person, channel string) bool {
	return slices.ContainsFunc(s.all("allow"), func(list step) bool {
		return (list.text("except") == person || isHook(person)) && list.coversChannel("channel", channel)
	})
}

func (l *ledger) notAllowed(j *job) bool {
	return j.Status == notifyq.StatusFailed && l.runs[l.runAt(j.endedAt())].sometimes(func(s settings) bool { return s.refuses(j.person(), j.channel()) })
}

func onlyAllowedRecipientsAreCalled(l *ledger, fail failFunc) {
	for _, c := range l.calls {
		if l.runs[c.start.run].always(func(s settings) bool { return s.refuses(c.person(), string(c.Channel)) }) {
			fail("%v has a recipient who is not allowed", c)
		}
	}
}
