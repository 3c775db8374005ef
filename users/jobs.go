package users

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq"
)

// This file chooses and stores the jobs of a notice.

// A plannedJob has no payload yet, so that only one batch of payloads is in memory.
type plannedJob struct {
	to                *addressee
	via               *Via
	number            int
	contact, fallback *contact
}

func (f *fanOut) planJobs(a *addressee, via *Via) {
	if f.outdated {
		return
	}
	due := cmp.Or(a.sendAt, f.now).Add(via.Delay)
	// One channel's delay or one user's zone must not make the whole notice invalid.
	if (f.n.Local || via.Delay > 0) && !a.expiresAt.IsZero() && !a.expiresAt.After(due.Add(expiryMargin)) {
		return
	}
	// A job that waits is stored even if its channel is off, because the preference at that time decides. An opt-in channel
	// needs consent now, because its default is lost if the category changes.
	decided := due.Equal(f.now) && via.Digest == 0 || via.OptIn
	if decided && !f.allows(a, via.Channel) {
		return
	}
	contacts, fallbacks := a.on(via.Channel), a.on(via.Fallback)
	if len(contacts) == 0 && (!decided || f.allows(a, via.Fallback)) {
		contacts, fallbacks = fallbacks, nil
	}
	for i, to := range contacts {
		job := plannedJob{to: a, via: via, number: len(a.jobs), contact: to}
		if i == 0 && len(fallbacks) > 0 { // otherwise each device would start a fallback
			job.fallback = fallbacks[0]
		}
		a.jobs = append(a.jobs, job)
	}
	if last := due.Add(via.Digest + via.FallbackAfter); len(contacts) > 0 && last.After(a.dueAt) {
		a.dueAt = last
	}
}

// expiryMargin covers the time between planning a job and storing it.
const expiryMargin = 10 * time.Second

// on returns the contacts that a category's channel covers, newest first.
func (a *addressee) on(channel notifyq.Channel) (found []*contact) {
	for i := range a.contacts {
		if covers(channel, a.contacts[i].channel) {
			found = append(found, &a.contacts[i])
		}
	}
	return found
}

// maxBatchBytes bounds the payloads of one batch, including shared strings. The last job may exceed it.
const maxBatchBytes = 16 << 20

func (f *fanOut) schedule(ctx context.Context) error {
	var waiting []plannedJob
	for _, a := range f.fresh {
		waiting = append(waiting, a.jobs...)
	}
	if len(f.fresh) >= minSharers && !f.n.Sensitive {
		ids := map[string]string{} // each locale and channel has the same texts
		f.payloads.share = func(text string) (_ string, err error) {
			if ids[text] == "" {
				ids[text], err = f.c.core.Store.StoreContent(ctx, f.q, f.c.tenant, text)
			}
			return ids[text], err
		}
	}
	for len(waiting) > 0 {
		batch := make([]notifyq.Notification, 0, min(len(waiting), notifyq.MaxBatch))
		for size := 0; len(batch) < cap(batch) && size < maxBatchBytes; {
			n, expanded, err := f.notification(&waiting[len(batch)])
			if err != nil {
				return err
			}
			batch, size = append(batch, n), size+expanded
		}
		results, err := f.store(ctx, batch)
		if err != nil {
			return err
		}
		for i := range results {
			instead, err := f.accept(waiting[i], &results[i])
			if err != nil {
				return err
			}
			waiting = append(waiting, instead...)
		}
		waiting = waiting[len(batch):]
	}
	return nil
}

// notification returns a job's request, and the size of its payloads with their shared strings.
func (f *fanOut) notification(j *plannedJob) (n notifyq.Notification, size int, err error) {
	a, via := j.to, j.via
	n = notifyq.Notification{
		IdempotencyKey: jobKey(f.n.Key, a.notice, j.number), User: a.ID, Channel: j.contact.channel, Recipient: j.contact.address,
		Category: f.n.Category, Group: f.n.Group, Priority: f.n.Priority, Sensitive: f.n.Sensitive,
		Delay: via.Delay, ExpiresAt: a.expiresAt, // no TimeZone, which would still apply after the user clears theirs
	}
	if !a.sendAt.IsZero() {
		n.SendAt, n.Delay = a.sendAt.Add(via.Delay), 0
	}
	if via.Digest > 0 && !f.n.Sensitive {
		n.Digest = &notifyq.Digest{Key: f.n.DigestKey, Window: via.Digest}
	}
	if n.Payload, size, err = f.payloads.of(&a.User, j.contact, n.Digest); err != nil || j.fallback == nil {
		return n, size, err
	}
	payload, more, err := f.payloads.of(&a.User, j.fallback, nil)
	n.Fallback = &notifyq.Fallback{After: via.FallbackAfter, Channel: j.fallback.channel, Recipient: j.fallback.address, Payload: payload}
	return n, size + more, err
}

func (f *fanOut) store(ctx context.Context, batch []notifyq.Notification) ([]notifyq.Scheduled, error) {
	if tx, ok := f.q.(pgx.Tx); ok {
		return f.c.queue.ScheduleManyTx(ctx, tx, batch)
	}
	return f.c.queue.ScheduleManySQLTx(ctx, f.c.sqlTx, batch)
}

// accept records a job's result. If only a contact was refused, it returns the job to store instead, if any: one user's
// address must not keep a notice from everybody else.
func (f *fanOut) accept(j plannedJob, s *notifyq.Scheduled) (instead []plannedJob, err error) {
	if s.Err == nil {
		j.to.reached, f.jobIDs = true, append(f.jobIDs, s.ID)
		if j.fallback != nil {
			f.fallbackIDs = append(f.fallbackIDs, s.Job.FallbackID)
		}
		return nil, nil
	}
	broken, ok := errors.AsType[*notifyq.InvalidError](s.Err)
	if !ok {
		return nil, s.Err
	}
	field, inFallback := strings.CutPrefix(broken.Field, "Fallback.")
	refused := j.contact
	if inFallback {
		refused = j.fallback
	}
	if field != "Recipient" && (!refused.device || !strings.Contains(field+broken.Rule, "subscription")) {
		return nil, invalid(field, broken.Rule+" (channel "+string(refused.channel)+")")
	}
	if f.rejected++; j.fallback == nil {
		return nil, nil
	}
	if !inFallback {
		j.contact = j.fallback
	}
	j.fallback = nil
	return []plannedJob{j}, nil
}
