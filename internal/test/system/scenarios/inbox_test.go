package scenarios

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/users"
)

// retract takes back a notice, even one that comes later. With whole-group, it takes back the notices of that notice's group.
// With user, it takes them back from only that user.
func (r *runner) retract(ctx context.Context, s step) error {
	notice, now := r.sends[s.text("key")], r.current()
	if notice.verb != "notify" {
		return nil
	}
	what, keys := users.Retraction{Key: s.text("key")}, []string{s.text("key")}
	named := func(other step) bool { return other.text("key") == s.text("key") }
	if s.has("whole-group") && notice.has("group") {
		what, keys = users.Retraction{Group: notice.text("group")}, nil
		named = func(other step) bool {
			sent := r.sends[other.text("key")]
			return sent.verb == "notify" && sent.text("tenant") == notice.text("tenant") && sent.text("group") == what.Group
		}
	}
	u := user{notice.text("tenant"), s.text("user")}
	selects := func(other step) bool { return named(other) && (u.id == "" || other.text("user") == u.id) }

	call := r.usersOf(u).Retract
	if s.has("bulk") && now.category(notice.text("category")).exists() {
		call = func(ctx context.Context, what users.Retraction) (users.Retracted, error) {
			return r.retractInBulk(ctx, notice, what)
		}
	}
	if u.id != "" {
		call = func(ctx context.Context, what users.Retraction) (users.Retracted, error) {
			return r.usersOf(u).RetractForUser(ctx, u.id, what, op)
		}
	}

	done, err := call(ctx, what)
	if u.id != "" && !now.knows(u) {
		if errors.Is(err, notifyq.ErrNotFound) {
			return nil
		}
		return errors.Join(fmt.Errorf("it returned %+v for an unknown user", done), err)
	}
	if err != nil {
		return err
	}
	var jobs []uuid.UUID
	for _, req := range filter(r.requests, func(req *request) bool { return selects(req.step) }) {
		jobs = append(jobs, req.id, req.fallbackID)
	}
	r.withdraw(jobs)
	notified := filter(now.all("notified"), selects)
	for _, fact := range notified {
		keys = append(keys, fact.text("key"))
	}
	waiting := r.retractWaiting(u, named)
	for _, key := range append(keys, waiting...) {
		r.note(ctx, "retracted %v key=%s", u, key)
	}
	if len(notified) > 0 && len(notified) < len(filter(now.all("notified"), named)) {
		r.reach("a notice is retracted for one of its users")
	}
	isItem := func(fact step) bool { return (fact.verb == "item" || fact.verb == "scheduled") && selects(fact) }
	r.drop(isItem)
	notices := len(notified) + len(waiting)
	if items := len(filter(now, isItem)); done.Notices != notices || done.Items != items || (done.Warning == "") != (done.Notices > 0) {
		return fmt.Errorf("it returned %+v, want %d notices and %d items", done, notices, items)
	}
	return nil
}

// retracted reports whether a notice was taken back from everybody, or from the request's user.
func (s settings) retracted(request step) bool {
	key := request.text("key")
	return s.retractedFor(user{tenant: request.text("tenant")}, key) || s.retractedFor(userOf(request), key)
}

func (s settings) retractedFor(u user, key string) bool {
	return s.find("retracted %v key=%s", u, key).exists()
}

func (l *ledger) everRetracted(r *request) bool {
	return l.ever(func(s settings) bool { return s.retracted(r.step) })
}

func (l *ledger) allRetracted(j *job) bool {
	return l.withdrawn(j) || len(filter(j.requests, l.everRetracted)) == len(j.requests)
}

// A retracted notice is not sent, not even by a digest's retry.
func retractedNoticesAreNotSent(l *ledger, fail failFunc) {
	for _, c := range l.callsToUsers() {
		for _, r := range filter(c.job.requests, l.everRetracted) {
			if !c.carries(r) {
				l.reach("a digest omits a retracted item")
			} else if l.runs[c.start.run].always(func(s settings) bool { return s.retracted(r.step) }) {
				fail("%v carries %s after it was retracted", c, r.key)
			}
		}
	}
}

// untilDue returns how long a scheduled item still waits.
func (r *runner) untilDue(item step) time.Duration {
	return time.UnixMilli(int64(item.number("due"))).Sub(r.mark().at)
}

// pastDueItems extends a step in time, so that no item becomes due while only real time passes.
func (r *runner) pastDueItems(d time.Duration) time.Duration {
	for _, item := range r.current().all("scheduled") {
		if left := r.untilDue(item) - d; left > -5*time.Second && left < 3*time.Minute {
			return r.pastDueItems((d + left + 10*time.Second).Truncate(time.Microsecond))
		}
	}
	return d
}

func (s settings) pausesGroupOf(notice step) bool {
	group := notice.text("group")
	return s.find("pause-group tenant=%s group=%s", notice.text("tenant"), group).exists() || s.find("pause-group-all group=%s", group).exists()
}

// showDueItems checks that the items that have become due appear, unless their users have turned the inbox off.
func (r *runner) showDueItems(ctx context.Context) error {
	now := r.current()
	due := filter(now.all("scheduled"), func(item step) bool { return r.untilDue(item) < 0 && !now.pausesGroupOf(item) })
	r.drop(func(fact step) bool { return fact.verb == "scheduled" && slices.ContainsFunc(due, fact.sameTarget) })
	for _, item := range due {
		if !now.forbidsChannel(userOf(item), item.text("category"), "INBOX") {
			r.note(ctx, "item %v key=%s", userOf(item), item.text("key"))
			r.reach("a scheduled item appears")
		}
	}
	for _, item := range due {
		if _, err := r.checkInbox(ctx, userOf(item)); err != nil {
			return err
		}
	}
	return nil
}

// dropScheduled forgets the items of a group that have not appeared.
func (r *runner) dropScheduled(s step, allTenants bool) {
	inGroup := func(fact step) bool {
		return fact.verb == "scheduled" && fact.text("group") == s.text("group") && (allTenants || fact.text("tenant") == s.text("tenant"))
	}
	if s.verb == "cancel-filter" && slices.ContainsFunc(r.current(), inGroup) {
		r.reach("a filter cancels a scheduled item")
	}
	r.drop(inGroup)
}
