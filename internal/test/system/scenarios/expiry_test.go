package scenarios

import (
	"cmp"
	"slices"
	"time"
)

var expiries = []string{"4m", "45m", "5h"}

// addExpiries gives some of a script's policies an expiry.
func (g *generator) addExpiries() {
	for i, s := range g.script {
		if s.verb == "policy" && g.IntN(4) == 0 {
			g.script[i] = newStep("%v expire-after=%s", s, g.pick(expiries...))
		}
	}
}

// hasOwnExpiry reports whether the job had an expiry when it was created. One that a later policy gave a digest counts from the
// digest's own time, and not from an item's.
func (j *job) hasOwnExpiry() bool {
	if j.DigestSize == 0 {
		return j.has("expires")
	}
	return !j.ExpiresAt.IsZero() && !slices.ContainsFunc(expiries, func(text string) bool {
		after, _ := time.ParseDuration(text)
		return j.ExpiresAt.Equal(j.ScheduledAt.Add(after)) || j.ExpiresAt.Equal(j.CreatedAt.Add(after))
	})
}

// stale reports whether a job without an expiry of its own is past that of its policy at t.
func (s settings) stale(j *job, t time.Time) bool {
	after := cmp.Or(s.policy(j).duration("expire-after"), s.find("policy category=%s", j.Category).duration("expire-after"))
	return after > 0 && !j.hasOwnExpiry() && t.Sub(j.ScheduledAt) > after
}

// explainsExpiry reports whether the request or a policy asked for the job's expiry. A digest needs that for all its items.
func (l *ledger) explainsExpiry(j *job) bool {
	return !slices.ContainsFunc(j.requests, func(r *request) bool {
		source := j
		if j.DigestSize > 0 {
			source = r.jobs[0]
		}
		return !r.has("expires") && !l.ever(func(s settings) bool { return s.stale(source, j.ExpiresAt.Add(time.Second)) })
	})
}
