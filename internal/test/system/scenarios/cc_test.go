package scenarios

import (
	"context"
	"slices"

	"github.com/notifyq/notifyq"
)

// addCCErasures erases the cc address of some notices, at any time after the notice.
func (g *generator) addCCErasures() {
	for _, notice := range filter(g.script, func(s step) bool { return s.verb == "notify" && s.has("copy") }) {
		if g.IntN(2) == 0 {
			continue
		}

		key := notice.text("key")
		at := 1 + slices.IndexFunc(g.script, func(s step) bool { return s.verb == "notify" && s.text("key") == key })
		at = min(at+g.IntN(4), len(g.script))
		for g.script[at-1].verb == "purge" || (at < len(g.script) && g.script[at].has("overtaken")) {
			at--
		}
		g.script = slices.Insert(g.script, at, newStep("erase-cc key=%s", key))
	}
}

// A ccErasure has removed a notice's cc address from the requests that were stored by then.
type ccErasure struct {
	key      string
	requests []*request
	end      moment
}

func (r *runner) eraseCC(ctx context.Context, s step) error {
	key := s.text("key")
	stored := filter(r.requests, func(req *request) bool { return req.text("key") == key })
	if _, err := r.operator.Erase(ctx, notifyq.EraseParams{Recipient: copyOf(key), Operation: op}); err != nil {
		return err
	}

	r.ccErasures = append(r.ccErasures, ccErasure{key: key, requests: stored, end: r.mark()})
	return nil
}

func (l *ledger) ccWasErased(r *request) bool {
	return slices.ContainsFunc(l.ccErasures, func(e ccErasure) bool { return e.key == r.text("key") })
}

// A cc reader never gets the recipient's link, and gets no mail after an erasure.
func ccReadersGetOnlyWhatTheyMay(l *ledger, fail failFunc) {
	for _, c := range l.calls {
		whole, _ := decode(c.Payload)
		if whole.CC == "" {
			continue
		}
		if c.UnsubscribeURL != "" {
			fail("%v gives its link to %s", c, whole.CC)
		}

		for _, e := range l.ccErasures {
			covered := slices.ContainsFunc(e.requests, func(r *request) bool { return slices.Contains(c.job.requests, r) })
			if covered && whole.CC == copyOf(e.key) && e.end.bindsRun(c.start.run) {
				fail("%v goes to %s after the erasure", c, whole.CC)
			}
		}
	}
}
