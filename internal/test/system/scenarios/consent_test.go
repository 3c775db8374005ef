package scenarios

import (
	"context"
	"slices"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/users"
)

// everyCategory includes the jobs without one.
func everyCategory() []string { return append([]string{""}, categories...) }

// choseOff reports whether a user has turned off a category or its whole channel.
func (s settings) choseOff(u user, name, channel string) bool {
	choice := s.find("prefer %v category=%s channel=%s", u, name, channel)
	return choice.exists() && !choice.has("on") || s.find("muted %v category=%s channel=%s", u, name, channel).exists()
}

func (s settings) mayHaveChosenOff(u user, name, channel string) bool {
	return s.choseOff(u, name, channel) || s.find("kept %v category=%s channel=%s", u, name, channel).exists()
}

func (s settings) remains(tenant, to, channel, name string) bool {
	return s.find("remains tenant=%s to=%s channel=%s category=%s", tenant, to, channel, name).exists()
}

// userOptedOut reports whether the opt-out of a current or erased user certainly applies to the job's address.
func (s settings) userOptedOut(j *job) bool {
	left := s.find("left tenant=%s to=%s channel=%s category=%s", j.Tenant, j.person(), j.channel(), j.Category)
	if j.has("user") {
		return left.exists() && !slices.Contains(strings.Split(left.text("spared"), ","), j.user().id)
	}
	return left.exists() || slices.ContainsFunc(s.holders(j.Tenant, j.channel(), j.person()), func(u user) bool {
		return s.choseOff(u, j.Category, j.channel())
	})
}

// userMayHaveOptedOut is false for a user's job unless there was an erasure, because other users' choices do not concern it.
func (s settings) userMayHaveOptedOut(j *job) bool {
	return s.remains(j.Tenant, j.person(), j.channel(), j.Category) || !j.has("user") && slices.ContainsFunc(s.all("had"), func(had step) bool {
		return had.text("tenant") == j.Tenant && had.text("channel") == j.channel() && had.text("to") == j.person() &&
			s.mayHaveChosenOff(userOf(had), j.Category, j.channel())
	})
}

// leaveOptOuts records what an erasure leaves of the opt-outs at some contacts. They are certain only for the current addresses
// of the users for whom erased is true. The other users who have had such an address are spared.
func (r *runner) leaveOptOuts(ctx context.Context, now settings, contacts []step, erased func(user) bool) {
	for _, had := range contacts {
		u := userOf(had)
		channel := had.text("channel")
		to := had.text("to")
		spared := filter(userIDs, func(id string) bool {
			return !erased(user{u.tenant, id}) && slices.Contains(now.had(user{u.tenant, id}, channel), to)
		})
		for _, name := range filter(everyCategory(), func(name string) bool { return channel != "PUSH" && now.mayHaveChosenOff(u, name, channel) }) {
			r.note(ctx, "remains tenant=%s to=%s channel=%s category=%s", u.tenant, to, channel, name)
			if erased(u) && now.choseOff(u, name, channel) && slices.Contains(now.contacts(u, channel), to) {
				r.note(ctx, "left tenant=%s to=%s channel=%s category=%s spared=%s", u.tenant, to, channel, name, strings.Join(spared, ","))
			}
		}
	}
}

// mayLift records that an opt-in may remove the entries of the user's addresses, which their other users then keep.
func (r *runner) mayLift(ctx context.Context, u user, channel string) {
	had := r.current().had(u, channel)
	r.keepOptOuts(ctx, func(owner user, hadOn, to string) bool {
		return owner.tenant == u.tenant && hadOn == channel && slices.Contains(had, to) && (owner != u || r.current().remainsAny(u.tenant, to, channel))
	})
	r.drop(func(fact step) bool {
		return fact.verb == "left" && fact.text("tenant") == u.tenant && fact.text("channel") == channel && slices.Contains(had, fact.text("to"))
	})
}

func (s settings) remainsAny(tenant, to, channel string) bool {
	return slices.ContainsFunc(everyCategory(), func(name string) bool { return s.remains(tenant, to, channel, name) })
}

// noteCategoryOff records it if a link has turned off the last channel of a category, and thus the category itself. That also
// stops the channels that the category does not have, until the user turns it on again.
func (r *runner) noteCategoryOff(ctx context.Context, u user, name string, before []users.Preference) error {
	isOn := func(p users.Preference) bool { return p.Category == name && p.Enabled }
	after, err := r.usersOf(u).Preferences(ctx, u.id)
	isOff := slices.ContainsFunc(after, func(p users.Preference) bool { return p.Category == name && p.CategoryOff })
	if !isOff || slices.ContainsFunc(after, isOn) {
		return err
	}
	for _, channel := range []string{"EMAIL", "SMS", "PUSH", "INBOX"} {
		if !slices.Contains(channelsOf(r.current().category(name)), channel) {
			r.note(ctx, "kept %v category=%s channel=%s", u, name, channel)
		} else if slices.ContainsFunc(before, isOn) {
			r.note(ctx, "prefer %v category=%s channel=%s", u, name, channel)
		}
	}
	return nil
}

// mute turns a whole channel off, or on again.
func (r *runner) mute(ctx context.Context, s step) error {
	u := userOf(s)
	now := r.current()
	channel := s.text("channel")
	if s.has("on") {
		r.mayLift(ctx, u, channel)
	}
	_, err := r.usersOf(u).SetPreferences(ctx, u.id, users.Preference{Category: users.AllCategories, Channel: notifyq.Channel(channel), Enabled: s.has("on")})
	declared := slices.ContainsFunc(now.all("category"), func(c step) bool { return slices.Contains(channelsOf(c), channel) })
	switch {
	case !now.knows(u), !declared:
		return refusedIf(true, map[bool]error{false: notifyq.ErrNotFound, true: notifyq.ErrInvalid}[now.knows(u)], err)
	case s.has("on"):
		r.drop(func(fact step) bool {
			return fact.verb == "muted" && userOf(fact) == u && fact.text("channel") == channel
		})
	default:
		for _, name := range everyCategory() {
			r.note(ctx, "muted %v category=%s channel=%s", u, name, channel)
		}
		r.reach("a whole channel is turned off")
	}
	return err
}
