package users

// This file stores a notice whose request has waited in a backup, so that nothing is sent twice; see package journal.

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/wire/journal"
)

// A replayedNotice says what had become of a notice before a restore.
type replayedNotice struct {
	marked bool // see store.ReplayedKeyMark
	events journal.RequestEvents
}

// loadReplayed reads the events that a replay has left for the notice, and gives its users' jobs the tails of those events.
func (f *fanOut) loadReplayed(ctx context.Context) error {
	// A replay gives each request all events about its users.
	if f.origin.wasRestored() {
		return f.addReplayed(f.origin.requestID, f.notice.To, f.origin.replayedEvents)
	}
	if !f.replayed.marked {
		return nil
	}

	requests, err := f.client.store.ReplayedRequests(ctx, f.unit, f.client.tenant, f.notice.Key, f.notice.To)
	if err != nil {
		return err
	}

	var others []*store.NoticeRequest
	for _, request := range requests {
		same, err := f.hasSameNotice(ctx, request)
		if err != nil {
			return err
		}
		if !same {
			others = append(others, request)
			continue
		}

		if err := f.addReplayed(request.ID, request.To, request.ReplayedEvents); err != nil {
			return err
		}
	}
	return f.refuseReusedKey(others)
}

func (f *fanOut) hasSameNotice(ctx context.Context, request *store.NoticeRequest) (bool, error) {
	a := &application{client: f.client.In(f.unit), request: request}
	notice, err := a.decodeNotice(ctx)
	if err == nil {
		err = a.client.checkNotice(notice)
	}
	if errors.Is(err, notifyq.ErrInvalid) {
		return false, nil
	}
	if err != nil {
		return false, err
	}

	return bytes.Equal(notice.fingerprint(), f.fingerprint), nil
}

// refuseReusedKey stands in for the records that the restore has lost. requests have the key and another notice.
func (f *fanOut) refuseReusedKey(requests []*store.NoticeRequest) error {
	for _, request := range requests {
		events, err := journal.ParseRequestEvents(request.ReplayedEvents)
		if err != nil {
			return err
		}

		traceOf := events.Traces(request.ID)
		for _, user := range f.usersWithoutTails(request.To) {
			if !user.replayed && traceOf(user.ID, journal.RequestTails(request.ID, user.ID, user.contactNames())).Found {
				return notifyq.ErrKeyReused
			}
		}
	}
	return nil
}

func (f *fanOut) usersWithoutTails(ids []string) []*addressee {
	var found []*addressee
	for _, id := range ids {
		if user := f.knownUsers[id]; user != nil && user.tails == nil {
			found = append(found, user)
		}
	}
	return found
}

func (f *fanOut) addReplayed(request uuid.UUID, ids, texts []string) error {
	events, err := journal.ParseRequestEvents(texts)
	if err != nil {
		return err
	}
	f.replayed.events = append(f.replayed.events, events...)

	users := f.usersWithoutTails(ids)
	traceOf := events.Traces(request)

	var shared journal.Trace
	for _, user := range users {
		user.tails = journal.RequestTails(request, user.ID, user.contactNames())
		user.trace = traceOf(user.ID, user.tails)

		if user.trace.Found && user.trace.Sent {
			shared.Sent = true
			shared.SentAt = latestTime(shared.SentAt, user.trace.SentAt)
		}
	}

	// A request is applied for all of its users at once.
	if shared.Sent {
		for _, user := range users {
			user.trace = shared
		}
	}
	return nil
}

func (o *origin) wasRestored() bool { return o.replayedEvents != nil }

// mayHaveBeenInTime reports whether a worker could have applied the request before an expiry, and before a restore. An inbox item
// outlasts its notice's expiry, so it is then stored nevertheless.
func (o *origin) mayHaveBeenInTime(expiry time.Time) bool {
	return o.wasRestored() && (expiry.IsZero() || expiry.After(o.writtenAt))
}

// wasShown reports whether a user had the inbox item before a restore. A sent job proves that no pause held the notice then.
// A job without a time counts as sent when it was due.
func (f *fanOut) wasShown(user *addressee) bool {
	sendAt, _ := f.notice.timesIn(user.TimeZone)
	sentAt := user.trace.SentAt
	return user.trace.Sent && (sentAt.IsZero() || !sendAt.After(sentAt.Add(clockSkew)))
}

// endReplayedJobs ends the new jobs that had ended before the restore.
func (f *fanOut) endReplayedJobs(ctx context.Context) error {
	if f.replayed.events == nil || f.jobIDs == nil {
		return nil
	}
	return f.client.core.ReplayRequest(ctx, f.unit, f.replayed.events, slices.Concat(f.jobIDs, f.fallbackIDs))
}
