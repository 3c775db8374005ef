package scenarios

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/server/categoryjson"
	"github.com/notifyq/notifyq/users"
)

// refusedIf returns nil if err is the refusal that the ledger predicts, or if there is neither.
func refusedIf(predicted bool, refusal, err error) error {
	if !predicted {
		return err
	}
	if err == nil {
		return fmt.Errorf("it was accepted, want %w", refusal)
	}
	return ignore(err, refusal)
}

func (r *runner) usersOf(u user) *users.Client {
	if u.tenant != "" {
		return r.users.ForTenant(u.tenant)
	}
	return r.users
}

func (r *runner) note(ctx context.Context, format string, values ...any) {
	_ = r.set(ctx, newStep(format, values...)) // it never fails
}

// declare declares a category once. Its options apply to its first channel.
func (r *runner) declare(ctx context.Context, s step) error {
	if !s.has("channel") || r.current().category(s.text("category")).exists() {
		return nil
	}
	via := []users.Via{{
		Channel: notifyq.Channel(s.text("channel")), Delay: s.duration("delay"), Digest: s.duration("digest"),
		OptIn: s.has("opt-in"), UnlessRead: s.has("unless-read") && s.has("inbox"),
	}}
	via[0].OfferQuietHours = s.has("timing")
	if offersDigests(s) {
		via[0].OfferDigestAt = fmt.Sprintf("%v %d:00", r.weeklyOn(), digestHour)
	}
	if s.has("fallback") {
		via[0].Fallback, via[0].FallbackAfter = notifyq.Channel(s.text("fallback")), s.duration("after")
	}
	if s.has("also") {
		via = append(via, users.Via{Channel: notifyq.Channel(s.text("also"))})
	}
	if s.has("inbox") {
		via = append(via, users.Via{Channel: users.Inbox})
	}
	if r.suitsFile(s) {
		return cmp.Or(r.declareInFile(ctx, s.text("category"), via), r.set(ctx, s))
	}
	return cmp.Or(r.users.SetCategory(ctx, s.text("category"), users.Category{Via: via}), r.set(ctx, s))
}

// suitsFile selects the first category if its only policy is a plain one, which an entry of a file can repeat.
func (r *runner) suitsFile(s step) bool {
	name := s.text("category")
	policies := filter(r.current().all("policy"), func(p step) bool { return p.text("category") == name })
	isRule := func(arg string) bool { return argName(arg) != "category" && arg != "links" }
	return name == categories[0] && len(policies) == 1 && !slices.ContainsFunc(policies[0].args, isRule)
}

// declareInFile stores a category and its policy as CATEGORIES_FILE does.
func (r *runner) declareInFile(ctx context.Context, name string, via []users.Via) error {
	var encoded []categoryjson.Via
	for _, v := range via {
		encoded = append(encoded, categoryjson.EncodeVia(v))
	}
	list, err := json.Marshal(encoded)
	if err != nil {
		return err
	}

	server := categoryjson.Server{HasUsers: true, HasURL: true}
	for _, channel := range channels {
		server.Channels = append(server.Channels, notifyq.Channel(channel))
	}

	text := fmt.Appendf(nil, `{%q: {"via": %s, "policy": {"timeZone": "UTC", "unsubscribe": %t}}}`, name, list, r.setup.has("links"))
	file, err := categoryjson.Parse("categories.json", text, server)
	if err != nil {
		return err
	}

	r.reach("a file declares a category")
	return file.Store(ctx, r.app)
}

// storedUser gives a user the addresses of the people that the arguments EMAIL and SMS name.
func storedUser(s step) users.User {
	id := s.text("user")
	stored := users.User{ID: id, Locale: localeOf[id], TimeZone: s.text("zone"), Addresses: map[notifyq.Channel]string{}}
	for _, channel := range filter(channels, s.has) {
		stored.Addresses[notifyq.Channel(channel)] = address(s.text(channel), channel)
	}
	return stored
}

func (r *runner) putUser(ctx context.Context, s step) error {
	u := userOf(s)
	r.keepSharedOptOuts(ctx, s)

	erasing := r.current().find("erasing %v", u).exists()
	if err := r.usersOf(u).Put(ctx, storedUser(s)); err != nil || erasing {
		return refusedIf(erasing, notifyq.ErrInvalid, err)
	}

	r.noteUser(ctx, s)
	return nil
}

// keepSharedOptOuts is keepOptOuts for the addresses that a step user may share.
func (r *runner) keepSharedOptOuts(ctx context.Context, s step) {
	u, now := userOf(s), r.current()
	r.keepOptOuts(ctx, func(owner user, channel, to string) bool {
		return owner.tenant == u.tenant && (now.sharedWith(owner, channel, to) || owner != u && s.text(channel) == to)
	})
}

func (r *runner) noteUser(ctx context.Context, s step) {
	for _, channel := range filter(channels, s.has) {
		r.note(ctx, "had %v channel=%s to=%s", userOf(s), channel, s.text(channel))
	}
	r.note(ctx, "%v", s)
}

// keepOptOuts records that the unsubscribes of some addresses may stay with their owners, even if the entries are removed.
func (r *runner) keepOptOuts(ctx context.Context, matches func(owner user, channel, to string) bool) {
	now := r.current()
	for _, fact := range now.all("had") {
		owner := userOf(fact)
		channel := fact.text("channel")
		to := fact.text("to")
		for _, name := range append([]string{""}, categories...) {
			listed := now.suppressedAt(owner.tenant, to, channel, name, "unsubscribe") || now.remains(owner.tenant, to, channel, name)
			if channel != "PUSH" && listed && matches(owner, channel, to) {
				r.note(ctx, "kept %v category=%s channel=%s", owner, name, channel)
			}
		}
	}
}

func device(s step) users.Device {
	return users.Device{Channel: notifyq.ChannelPush, Token: address(s.text("to"), "PUSH")}
}

func (r *runner) addDevice(ctx context.Context, s step) error {
	u, to := userOf(s), s.text("to")
	unknown := !r.current().knows(u)
	if err := r.usersOf(u).AddDevice(ctx, u.id, device(s)); err != nil || unknown {
		return refusedIf(unknown, notifyq.ErrNotFound, err)
	}
	r.noteDevice(ctx, u, to)
	return nil
}

func (r *runner) noteDevice(ctx context.Context, u user, to string) {
	if owner := r.current().owner(u.tenant, to); owner.id != "" && owner != u {
		r.reach("a device changes its owner")
	}
	var owned bool
	hadOtherOwner := r.hasHeld(func(old settings) bool { // an erased user with the same ID is another one
		owned = owned || old.owner(u.tenant, to) == u
		return old.sharedWith(u, "PUSH", to) || owned && !old.knows(u)
	})
	if hadOtherOwner { // the unsubscribes may be theirs
		for _, name := range append([]string{""}, categories...) {
			r.note(ctx, "unsuppress tenant=%s to=%s channel=PUSH category=%s reason=unsubscribe", u.tenant, to, name)
		}
	}
	r.note(ctx, "had %v channel=PUSH to=%s", u, to)
	r.note(ctx, "unsuppress tenant=%s to=%s channel=PUSH reason=invalid", u.tenant, to)
	r.note(ctx, "token tenant=%s to=%s owner=%s", u.tenant, to, u.id)
}

func (r *runner) removeDevice(ctx context.Context, s step) error {
	u := userOf(s)
	err := r.usersOf(u).RemoveDevice(ctx, u.id, device(s))
	if r.current().owner(u.tenant, s.text("to")) != u {
		return ignore(err, notifyq.ErrNotFound)
	}
	r.note(ctx, "token tenant=%s to=%s", u.tenant, s.text("to"))
	return err
}

// expireDevice marks a token as invalid, and runs the users' maintenance until it has removed the device.
func (r *runner) expireDevice(ctx context.Context, s step) error {
	u := r.current().owner(s.text("tenant"), s.text("to"))
	if u.id == "" {
		return nil
	}
	if err := r.suppress(ctx, newStep("suppress tenant=%s to=%s channel=PUSH reason=invalid", u.tenant, s.text("to"))); err != nil {
		return err
	}
	running, stop := context.WithCancel(ctx)
	stopped := make(chan error, 1)
	go func() { stopped <- r.users.Run(running) }()
	for ; ; time.Sleep(5 * time.Millisecond) {
		devices, err := r.usersOf(u).Devices(ctx, u.id)
		if err != nil || !slices.ContainsFunc(devices, func(d users.Device) bool { return d.Token == device(s).Token }) {
			stop()
			r.note(ctx, "token tenant=%s to=%s", u.tenant, s.text("to"))
			r.reach("a dead device is removed")
			return cmp.Or(err, <-stopped)
		}
	}
}

// prefer sets a preference through the API.
func (r *runner) prefer(ctx context.Context, s step) error {
	const blocks = `@suppressions where reason in ('stop', 'complaint', 'manual')`
	u := userOf(s)
	now := r.current()
	name := s.text("category")
	channel := s.text("channel")
	before, err := r.count(ctx, blocks)
	if err != nil {
		return err
	}
	if s.has("on") {
		r.mayLift(ctx, u, channel)
	}
	_, err = r.usersOf(u).SetPreferences(ctx, u.id, users.Preference{Category: name, Channel: notifyq.Channel(channel), Enabled: s.has("on")})
	switch {
	case !now.knows(u):
		return refusedIf(true, notifyq.ErrNotFound, err)
	case !slices.Contains(channelsOf(now.category(name)), channel), !s.has("on") && now.essentialCategory(name):
		return refusedIf(true, notifyq.ErrInvalid, err)
	case err != nil || !s.has("on"):
		return cmp.Or(err, r.set(ctx, s))
	}
	if !now.essentialCategory(name) {
		r.drop(func(fact step) bool { return fact.verb == "muted" && fact.sameTarget(s) })
	}
	for _, to := range now.had(u, channel) {
		if holders := now.holders(u.tenant, channel, to); slices.Contains(holders, u) || holders == nil && channel != "PUSH" {
			r.note(ctx, "unsuppress tenant=%s to=%s channel=%s category=%s reason=unsubscribe", u.tenant, to, channel, name)
		}
		if now.suppressedAt(u.tenant, to, channel, name, "stop", refusedStop, "complaint", "manual") {
			r.reach("an opt-in meets a block")
		}
	}
	if after, err := r.count(ctx, blocks); err != nil || after < before {
		return cmp.Or(err, errors.New("it removed a STOP, a complaint or an operator's block"))
	}
	if now.essentialCategory(name) { // it is always on, so that is no choice
		return nil
	}
	return r.set(ctx, s)
}

// unsubscribe uses the link in the latest call of a notice, or of any notice.
func (r *runner) unsubscribe(ctx context.Context, s step) error {
	r.mu.Lock()
	calls := filter(r.calls, func(c *call) bool {
		named := !s.has("key") || strings.HasPrefix(c.messages[0].Key, s.text("key")+".")
		return c.User != "" && c.UnsubscribeURL != "" && named
	})
	r.mu.Unlock()
	if len(calls) == 0 {
		return nil
	}
	c := calls[len(calls)-1]
	u, want := user{c.Tenant, c.User}, []int{http.StatusOK}
	if r.current().essentialCategory(c.Category) {
		want[0] = http.StatusConflict
	}
	erased := filter(r.withdrawals, func(w *withdrawal) bool {
		return w.verb == "erase-user" && userOf(w.step) == u && !w.end.bindsRun(c.start.run)
	})
	switch {
	case !r.current().knows(u), len(erased) > 0 && erased[len(erased)-1].begin.seq > c.start.seq:
		want[0] = http.StatusNotFound
	case len(erased) > 0: // the call may have been for the user who has the ID now
		want = append(want, http.StatusNotFound)
	}
	before, _ := r.usersOf(u).Preferences(ctx, u.id) // the user may be unknown
	response, form := httptest.NewRecorder(), strings.NewReader("List-Unsubscribe=One-Click")
	r.users.Handler().ServeHTTP(response, httptest.NewRequestWithContext(ctx, http.MethodPost, c.UnsubscribeURL, form))
	if !slices.Contains(want, response.Code) {
		return fmt.Errorf("the status is %d, want %v", response.Code, want)
	}
	if response.Code == http.StatusOK {
		r.note(ctx, "prefer %v category=%s channel=%s", u, c.Category, c.Channel)
		r.reach("a link unsubscribes")
		return r.noteCategoryOff(ctx, u, c.Category, before)
	}
	return nil
}

// eraseContacts records that an erased address is gone from the users who have or had it.
func (r *runner) eraseContacts(ctx context.Context, s step) {
	channel, to := s.text("channel"), s.text("to")
	inTenant := func(fact step) bool { return !s.has("tenant") || fact.text("tenant") == s.text("tenant") }
	r.keepOptOuts(ctx, func(_ user, hadOn, had string) bool { return hadOn == channel && had == to })
	contacts := filter(r.current().all("had"), func(had step) bool { return inTenant(had) && had.text("channel") == channel && had.text("to") == to })
	r.leaveOptOuts(ctx, r.current(), contacts, func(user) bool { return true })
	for _, u := range filter(r.current().all("user"), inTenant) {
		r.note(ctx, "%v", step{u.verb, filter(u.args, func(arg string) bool { return arg != channel+"="+to })})
	}
	r.drop(func(fact step) bool {
		return inTenant(fact) && fact.text("to") == to && (fact.verb == "had" && fact.text("channel") == channel || fact.verb == "token" && channel == "PUSH")
	})
}

// eraseUser must withdraw the user's jobs, and the jobs without a user to the addresses that no other user has had. It must
// leave other users' jobs alone.
func (r *runner) eraseUser(ctx context.Context, s step) error {
	u, now := userOf(s), r.current()
	r.keepOptOuts(ctx, func(owner user, channel, to string) bool {
		return slices.Contains(now.had(u, channel), to)
	})
	now = r.current()
	contacts := filter(now.all("had"), func(had step) bool {
		return had.text("tenant") == u.tenant && slices.Contains(now.had(u, had.text("channel")), had.text("to"))
	})
	erased, err := r.usersOf(u).Erase(ctx, u.id, op)
	r.leaveOptOuts(ctx, now, contacts, func(owner user) bool { return owner == u })
	var jobs, perhaps []uuid.UUID
	for _, req := range filter(r.requests, func(req *request) bool { return req.text("tenant") == u.tenant }) {
		if userOf(req.step) == u {
			jobs = append(jobs, req.id, req.fallbackID)
		}
		for _, channel := range filter(channels, func(string) bool { return !req.has("user") }) {
			for _, to := range now.had(u, channel) {
				found, _ := r.atAddress(req, channel, to)
				if now.knows(u) && !r.hasHeld(func(s settings) bool { return s.sharedWith(u, channel, to) }) {
					jobs = append(jobs, found...)
				} else if !slices.ContainsFunc(now.holders(u.tenant, channel, to), func(other user) bool { return other != u }) {
					perhaps = append(perhaps, found...)
				}
			}
		}
	}
	r.withdraw(jobs, append(perhaps, r.jobsToSignUpAddress(u)...)...)
	for _, fact := range now.all("had") {
		if fact.text("tenant") == u.tenant && slices.Contains(now.had(u, fact.text("channel")), fact.text("to")) {
			r.note(ctx, "%v perhaps", fact) // another user's past address may have been erased too
		}
	}
	unfinished := erased.InFlight > 0 && (now.knows(u) || now.find("erasing %v", u).exists())
	r.drop(func(fact step) bool {
		return fact.text("tenant") == u.tenant && cmp.Or(fact.text("user"), fact.text("owner")) == u.id && (fact.verb != "had" || !unfinished)
	})
	if unfinished {
		r.note(ctx, "erasing %v", u)
	}
	return err
}
