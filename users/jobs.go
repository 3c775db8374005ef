package users

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/engine/testmode"
	"github.com/notifyq/notifyq/internal/intake/core"
	"github.com/notifyq/notifyq/internal/store"
)

// This file chooses and stores the jobs of a notice.

// A plannedJob has no payload yet, so that only one batch of payloads is in memory.
type plannedJob struct {
	to      *addressee
	via     *Via
	contact *contact
	window  time.Duration // until the digest that the user has chosen, or zero

	// A job with a fallback is stored first, for contacts[0] and fallbacks[0]. The other devices' jobs then join its set.
	contacts   []*contact
	fallbacks  []*contact
	set        *fallbackSet
	isFallback bool
}

// A fallbackSet has the jobs of a user's devices on a channel, and their fallbacks. The first of each are an ordinary pair.
type fallbackSet struct {
	primaries []string
	fallbacks []string
}

// jobsFor returns the jobs to store first.
func jobsFor(a *addressee, via *Via, contacts, fallbacks []*contact) []plannedJob {
	if len(contacts) > 0 && len(fallbacks) > 0 {
		return []plannedJob{{to: a, via: via, contact: contacts[0], contacts: contacts, fallbacks: fallbacks}}
	}

	var jobs []plannedJob
	for _, to := range slices.Concat(contacts, fallbacks) {
		jobs = append(jobs, plannedJob{to: a, via: via, contact: to})
	}
	return jobs
}

// planJobs returns why via.Channel is skipped, if it is. It notes the same for a fallback that may be needed.
func (f *fanOut) planJobs(a *addressee, via *Via) skip {
	if f.outdated {
		return skipReplaced
	}

	due := cmp.Or(a.sendAt, f.now).Add(via.Delay)

	// One channel's delay or one user's zone must not make the whole notice invalid.
	expiresFirst := !a.expiresAt.IsZero() && !a.expiresAt.After(due.Add(expiryMargin))
	if expiresFirst && (f.n.Local || via.Delay > 0) {
		if a.on(via.Channel) != nil && f.allows(a, via.Channel) {
			f.payloads.warn(via.Channel, "some jobs were not stored, because the notice would have expired before they were due")
		}
		return skipExpired
	}

	// A job that waits is stored even if its channel is off, because the preference at that time decides. An opt-in channel
	// needs consent now, because its default is lost if the category changes.
	decided := (due.Equal(f.now) && via.Digest == 0) || via.OptIn
	if decided && !f.allows(a, via.Channel) {
		return f.whyOff(a, via.Channel)
	}

	contacts := a.on(via.Channel)
	fallbacks := a.on(via.Fallback)
	if via.Fallback != "" {
		switch {
		case len(contacts) > 0:
			a.channels[via.Fallback] = a.lacks(via.Fallback)
		case decided && !f.allows(a, via.Fallback):
			a.channels[via.Fallback] = skipPreference
		default: // the fallback takes the channel's place
			contacts = fallbacks
			fallbacks = nil
			a.channels[via.Fallback] = a.lacks(via.Fallback)
		}
	}

	if len(contacts) == 0 {
		return a.lacks(via.Channel)
	}

	for _, j := range jobsFor(a, via, contacts, fallbacks) {
		j.window = f.chosenWindow(&j, due)
		a.jobs = append(a.jobs, j)

		wait := max(via.Digest, j.window) + via.FallbackAfter
		a.dueAt = latest(a.dueAt, due.Add(wait))
	}

	return a.lacks(via.Channel)
}

// lacks returns why the user has no usable contact on a channel, if they have none.
func (a *addressee) lacks(channel notifyq.Channel) skip {
	switch {
	case a.on(channel) != nil:
		return notSkipped
	case len(covered(channel, a.unserved)) > 0:
		return skipNoContent
	}
	return skipNoContact
}

// expiryMargin covers the time between planning a job and storing it.
const expiryMargin = 10 * time.Second

// on returns the contacts that a category's channel covers, newest first.
func (a *addressee) on(channel notifyq.Channel) []*contact {
	var found []*contact
	for i := range a.contacts {
		if covers(channel, a.contacts[i].channel) {
			found = append(found, &a.contacts[i])
		}
	}
	return found
}

// maxBatchBytes bounds the payloads of one batch. The last job may exceed it.
const maxBatchBytes = 16 << 20

func (f *fanOut) schedule(ctx context.Context) error {
	ctx = core.WithNotice(ctx, f.payloads.renders)
	var waiting []plannedJob
	for _, a := range f.fresh {
		waiting = append(waiting, a.jobs...)
	}

	worthSharing := len(f.fresh) >= minSharers || testmode.Shares(ctx)
	if worthSharing && !f.n.Sensitive && !f.avoids(store.CapContentBytes) {
		f.payloads.share = f.contentSharer(ctx)
	}

	for len(waiting) > 0 {
		batch, err := f.nextBatch(waiting)
		if err != nil {
			return err
		}

		results, err := f.c.queue.ScheduleManyTx(ctx, f.q, batch)
		if err != nil {
			return err
		}

		for i := range results {
			next, err := f.accept(waiting[i], &results[i])
			if err != nil {
				return err
			}
			waiting = append(waiting, next...)
		}

		waiting = waiting[len(batch):]
	}

	return f.linkSets(ctx)
}

// contentSharer returns a function that stores each text once, because each locale and channel has the same texts.
func (f *fanOut) contentSharer(ctx context.Context) func(text string) (string, error) {
	ids := map[string]string{}
	return func(text string) (string, error) {
		if id := ids[text]; id != "" {
			return id, nil
		}

		id, err := f.c.core.Store.StoreContent(ctx, f.q, f.c.tenant, text)
		if err != nil {
			return "", err
		}

		ids[text] = id
		return id, nil
	}
}

// nextBatch returns the requests for as many of the first jobs as fit into one batch.
func (f *fanOut) nextBatch(jobs []plannedJob) ([]notifyq.Notification, error) {
	count := min(len(jobs), notifyq.MaxBatch)
	batch := make([]notifyq.Notification, 0, count)
	size := 0

	for i := range count {
		n, err := f.notification(&jobs[i])
		if err != nil {
			return nil, err
		}
		batch = append(batch, n)

		size += len(n.Payload)
		if n.Fallback != nil {
			size += len(n.Fallback.Payload)
		}
		if size >= maxBatchBytes {
			break
		}
	}

	return batch, nil
}

// notification returns a job's request.
func (f *fanOut) notification(j *plannedJob) (notifyq.Notification, error) {
	a := j.to
	via := j.via
	n := notifyq.Notification{
		IdempotencyKey: jobKey(f.n.Key, a.notice, a.numbered),
		User:           a.ID,
		Channel:        j.contact.channel,
		Recipient:      j.contact.address,
		Category:       f.n.Category,
		Group:          f.n.Group,
		Priority:       f.n.Priority,
		Sensitive:      f.n.Sensitive,
		Delay:          via.Delay,
		ExpiresAt:      a.expiresAt, // no TimeZone, which would still apply after the user clears theirs
	}

	a.numbered++
	if !a.sendAt.IsZero() {
		n.SendAt = a.sendAt.Add(via.Delay)
		n.Delay = 0
	}

	if j.window > 0 { // everybody's digests are due at the same hour, and must not delay other jobs
		n.Digest = chosenDigest(j.window)
		n.Priority = notifyq.PriorityLow
	} else if via.Digest > 0 && !f.n.Sensitive {
		n.Digest = &notifyq.Digest{Key: f.n.DigestKey, Window: via.Digest}
	}

	var err error
	n.Payload, err = f.payloads.of(&a.User, j.contact, n.Digest)
	if err != nil {
		return notifyq.Notification{}, err
	}
	if j.fallbacks == nil {
		return n, nil
	}

	to := j.fallbacks[0]
	payload, err := f.payloads.of(&a.User, to, nil)
	if err != nil {
		return notifyq.Notification{}, err
	}

	n.Fallback = &notifyq.Fallback{
		After:     via.FallbackAfter,
		Channel:   to.channel,
		Recipient: to.address,
		Payload:   payload,
	}

	return n, nil
}

// accept records a job's result, and returns the jobs to store next. If only a contact was refused, the others take its place:
// one user's address must not keep a notice from everybody else.
func (f *fanOut) accept(j plannedJob, s *notifyq.Scheduled) (next []plannedJob, err error) {
	if s.Err == nil {
		return f.stored(j, s), nil
	}

	broken, ok := errors.AsType[*notifyq.InvalidError](s.Err)
	if !ok {
		return nil, s.Err
	}
	if j.window > 0 { // the user's choice must not refuse the notice
		j.window = 0
		return []plannedJob{j}, nil
	}

	field, inFallback := strings.CutPrefix(broken.Field, "Fallback.")
	refused := j.contact
	if inFallback {
		refused = j.fallbacks[0]
	}

	// The built-in validator names the subscription in the field. An application's validator may only mention it in its text.
	badSubscription := refused.device && strings.Contains(field+broken.Rule, "subscription")
	if field != "Recipient" && !badSubscription {
		return nil, invalid(field, broken.Rule+" (channel "+string(refused.channel)+")")
	}

	f.rejected++
	j.to.refused = append(j.to.refused, refused.channel)

	// The warning omits the validator's rule, which may quote the contact.
	f.payloads.warn(refused.channel, "some contacts were skipped, because the channel's validator refused them")

	switch {
	case j.fallbacks == nil:
		return nil, nil
	case inFallback:
		return jobsFor(j.to, j.via, j.contacts, j.fallbacks[1:]), nil
	}

	return jobsFor(j.to, j.via, j.contacts[1:], j.fallbacks), nil
}

// stored records a new job. If that has a fallback, it returns the jobs for the other devices on both channels.
func (f *fanOut) stored(j plannedJob, s *notifyq.Scheduled) (others []plannedJob) {
	if s.Job.Warning != "" {
		f.payloads.warn(j.contact.channel, s.Job.Warning)
	}

	if j.isFallback {
		f.fallbackIDs = append(f.fallbackIDs, s.ID)
		j.set.fallbacks = append(j.set.fallbacks, s.ID.String())
		return nil
	}

	j.to.reached = true
	f.jobIDs = append(f.jobIDs, s.ID)

	if j.set != nil {
		j.set.primaries = append(j.set.primaries, s.ID.String())
	}

	if j.fallbacks == nil {
		return nil
	}

	f.fallbackIDs = append(f.fallbackIDs, s.Job.FallbackID)
	if len(j.contacts) == 1 && len(j.fallbacks) == 1 {
		return nil
	}

	set := &fallbackSet{
		primaries: []string{s.ID.String()},
		fallbacks: []string{s.Job.FallbackID.String()},
	}
	f.sets = append(f.sets, set)

	for _, to := range j.contacts[1:] {
		others = append(others, plannedJob{to: j.to, via: j.via, contact: to, set: set})
	}
	for _, to := range j.fallbacks[1:] {
		others = append(others, plannedJob{to: j.to, via: j.via, contact: to, set: set, isFallback: true})
	}
	return others
}

// The further fallbacks were stored as ordinary jobs. They get the primary and the deadline of the first.
const linkSetsSQL = `
with sets as materialized (
    select x.primaries::uuid[], x.fallbacks::uuid[], f.fallback_after_us, q.deadline_at
      from unnest($1::text[], $2::text[]) x (primaries, fallbacks)
     cross join lateral (select f.fallback_after_us from @notifications f where f.id = (x.fallbacks::uuid[])[1] offset 0) f
     cross join lateral (select q.deadline_at from @notification_queue q where q.id = (x.fallbacks::uuid[])[1] offset 0) q
), primaries as (
    update @notifications n set shared_fallbacks = s.fallbacks from sets s where n.id = any(s.primaries)
), fallbacks as (
    update @notifications n set shared_primaries = s.primaries, fallback_for = s.primaries[1], fallback_after_us = s.fallback_after_us
      from sets s where n.id = any(s.fallbacks)
)
update @notification_queue q set next_attempt_at = s.deadline_at, deadline_at = s.deadline_at, waits_for = 'fallback'
  from sets s where q.id = any(s.fallbacks[2:])`

// linkSets tells the SQL function decide_fallbacks which jobs belong together.
func (f *fanOut) linkSets(ctx context.Context) error {
	if f.sets == nil {
		return nil
	}

	var rows columns
	for _, s := range f.sets {
		rows.add("{"+strings.Join(s.primaries, ",")+"}", "{"+strings.Join(s.fallbacks, ",")+"}")
	}

	return f.c.exec(ctx, f.q, linkSetsSQL, rows.args()...)
}
