package scenarios

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/users"
)

const (
	digestHour = 13
	chosenKey  = "notifyq:timing"
)

// addTiming lets the categories of some scripts offer timing, and inserts users' choices.
func (g *generator) addTiming() {
	if g.users == nil || g.IntN(2) == 0 {
		return
	}
	first := 0 // the step after the users are stored
	for i, s := range g.script {
		if s.verb == "category" {
			g.script[i] = newStep("%v timing", s)
		} else if s.verb == "user" && userOf(s) == g.users[len(g.users)-1] && first == 0 {
			first = i + 1
		}
	}
	for i := range 20 { // the first 14 precede all notices
		u := g.users[g.IntN(len(g.users))]
		frequency := fmt.Sprintf("frequency %v category=%s every=%s", u, g.pick(categories...), g.pick("daily", "daily", "weekly", "immediately"))
		quiet := fmt.Sprintf("quiet-hours %v hours=%s", u, g.pick("11:30-13:30", "12:10-15:00", "20:30-22:30", "11:30-22:30", "11:30-22:30"))
		choice := g.pick(frequency, frequency, frequency, quiet, quiet, fmt.Sprintf("no-quiet-hours %v", u))
		g.script = slices.Insert(g.script, first+i/14*g.IntN(len(g.script)-first+1), newStep("%s", choice))
	}
}

func offersDigests(category step) bool { return category.has("timing") && !category.has("fallback") }

// weeklyOn is two days after the script's start, so that the drain reaches it.
func (l *ledger) weeklyOn() time.Weekday { return l.history[0].since.at.Add(2 * day).Weekday() }

func (r *runner) setFrequency(ctx context.Context, s step) error {
	u, category := userOf(s), r.current().category(s.text("category"))
	choice := users.FrequencyChoice{Category: s.text("category"), Channel: notifyq.Channel(category.text("channel")), Frequency: users.Frequency(s.text("every"))}
	offered := offersDigests(category) && !r.current().essentialCategory(choice.Category)
	return r.setTiming(ctx, s, u, offered, users.Timing{Frequencies: []users.FrequencyChoice{choice}})
}

func (r *runner) setQuietHours(ctx context.Context, s step) error {
	now := r.current()
	offered := slices.ContainsFunc(now.all("category"), func(c step) bool { return c.has("timing") && !now.essentialCategory(c.text("category")) })
	from, until, _ := strings.Cut(s.text("hours"), "-")
	return r.setTiming(ctx, s, userOf(s), offered, users.Timing{QuietHours: &users.QuietHours{From: from, Until: until}})
}

func (r *runner) setTiming(ctx context.Context, s step, u user, offered bool, change users.Timing) error {
	_, err := r.usersOf(u).SetTiming(ctx, u.id, change)
	switch {
	case !r.current().knows(u):
		return refusedIf(true, notifyq.ErrNotFound, err)
	case !offered:
		return refusedIf(true, notifyq.ErrInvalid, err)
	}
	return cmp.Or(err, r.set(ctx, s))
}

// usersQuietHours returns the period that applies to a job, or "".
func (s settings) usersQuietHours(j *job) string {
	category := s.category(j.Category)
	if !category.has("timing") || j.channel() == category.text("also") || s.essential(j) || j.Sensitive || j.Priority == notifyq.PriorityHigh {
		return ""
	}
	return s.find("quiet-hours %v", j.user()).text("hours")
}

// checkFrequency requires a new job to wait for its user's next digest, unless something forbids that.
func (r *runner) checkFrequency(req *request, j *notifyq.Job) error {
	now, u := r.current(), userOf(req.step)
	category := now.category(j.Category)
	every := now.find("frequency %v category=%s", u, j.Category).text("every")
	wanted := (every == "daily" || every == "weekly") && string(j.Channel) == category.text("channel") &&
		!now.essentialCategory(j.Category) && !j.Sensitive && req.text("priority") != "high" && !req.isSentAlone()
	if !req.has("chosen") {
		limited := r.ever(func(s settings) bool { return s.all("backlog") != nil || s.find("defaults").exists() })
		expires := !j.ExpiresAt.IsZero() || slices.ContainsFunc(now.all("policy"), func(p step) bool {
			return p.text("category") == j.Category && p.has("expire-after")
		})
		if wanted && !expires && !limited {
			return fmt.Errorf("%s does not wait for its %s digest", req.key, every)
		}
		return nil
	}
	end := inZone(j.ScheduledAt.Add(r.advanced+j.Digest.Window), now.find("user %v", u).text("zone")).Round(10 * time.Minute)
	longest := map[string]time.Duration{"daily": day, "weekly": 7 * day}[every] + time.Minute
	expires := !j.ExpiresAt.IsZero() && j.ExpiresAt.Before(j.ScheduledAt.Add(j.Digest.Window))
	if !wanted || expires || end.Format("15:04") != fmt.Sprint(digestHour, ":00") || j.Digest.Window > longest || every == "weekly" && end.Weekday() != r.weeklyOn() {
		return fmt.Errorf("%s waits until %v, although its user has chosen %q", req.key, end, every)
	}
	return nil
}

// A chosen digest is built only when one of its items is due, unless its user or an operator has asked for it sooner.
func chosenDigestsWait(l *ledger, fail failFunc) {
	for _, j := range l.jobs {
		if j.has("user") && len(j.calls) > 0 && slices.ContainsFunc(l.runs[:j.calls[0].start.run], func(r *run) bool {
			hours := r.settings[0].usersQuietHours(j)
			return r.start.at.After(j.ScheduledAt) && within(hours, inZone(r.start.at, r.settings[0].find("user %v", j.user()).text("zone")))
		}) {
			l.reach("a job waits for its user's quiet hours")
		}
		if !j.isDigest() || !j.has("chosen") {
			continue
		}
		first := slices.MinFunc(j.requests, func(a, b *request) int { return a.begin.seq - b.begin.seq })
		hurried := slices.ContainsFunc(l.actions, func(a action) bool {
			return a.begin.seq > first.begin.seq && (a.verb == "frequency" && userOf(a.step) == j.user() || a.verb == "send-now")
		})
		due := slices.ContainsFunc(l.jobs, func(item *job) bool { // another item may have been cancelled after its claim
			return item.has("chosen") && !item.isDigest() && item.user() == j.user() && item.Category == j.Category &&
				!item.endedAt().Before(l.runs[l.runAt(j.ScheduledAt)].start.at) && item.ScheduledAt.Add(item.Digest.Window).Before(j.ScheduledAt.Add(time.Minute))
		})
		if !due && !hurried {
			fail("%v was built before its hour", j)
		}
	}
}
