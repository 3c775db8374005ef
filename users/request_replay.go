package users

// This file stores a notice whose request has waited in a backup, so that nothing is sent twice; see package journal.

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"maps"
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

// A replayedUser says what had become of one user's jobs before a restore.
type replayedUser struct {
	journal.Trace

	// unpausedAt is when the request last sent a job to anybody, which proves that no pause held the notice then. It is zero
	// if no job was sent.
	unpausedAt time.Time
}

func (o *origin) wasRestored() bool { return o.replayedEvents != nil }

// loadReplayed reads the events that a replay has left for the notice, and gives its users' jobs the tails of those events.
func (f *fanOut) loadReplayed(ctx context.Context) error {
	if f.origin.wasRestored() {
		if err := f.addReplayed(f.origin.requestID, f.notice.To, f.origin.replayedEvents); err != nil {
			return err
		}
	}
	if !f.replayed.marked {
		return nil
	}

	// Another request with the key may have reached the remaining users.
	var remaining []string
	for _, user := range f.toNotify {
		if !user.past.Found {
			remaining = append(remaining, user.ID)
		}
	}
	if remaining == nil {
		return nil
	}

	requests, err := f.client.store.ReplayedRequests(ctx, f.unit, f.client.tenant, f.notice.Key, remaining, f.origin.requestID)
	if err != nil {
		return err
	}

	for _, request := range requests {
		same, err := f.hasSameNotice(ctx, request)
		if err != nil {
			return err
		}

		if same {
			err = f.addReplayed(request.ID, request.To, request.ReplayedEvents)
		} else {
			err = f.checkKeyReuse(request)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (f *fanOut) hasSameNotice(ctx context.Context, request *store.NoticeRequest) (bool, error) {
	// The notice may name a channel whose workers have not started yet.
	a := &application{client: f.client.In(f.unit), request: request}
	for _, channel := range slices.AppendSeq(slices.Clone(f.notice.Channels), maps.Keys(f.notice.Extra)) {
		a.channels = append(a.channels, string(channel))
	}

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

// checkKeyReuse stands in for the records that the restore has lost. request has the key and another notice.
func (f *fanOut) checkKeyReuse(request *store.NoticeRequest) error {
	events, err := journal.ParseRequestEvents(request.ReplayedEvents)
	if err != nil {
		return err
	}

	traceOf := events.Traces(request.ID)
	for _, user := range f.toNotify {
		if traceOf(user.ID, journal.RequestTails(request.ID, user.ID, user.contactNames())).Found {
			return notifyq.ErrKeyReused
		}
	}
	return nil
}

func (f *fanOut) addReplayed(request uuid.UUID, ids, texts []string) error {
	events, err := journal.ParseRequestEvents(texts)
	if err != nil {
		return err
	}
	f.replayed.events = append(f.replayed.events, events...)

	var users []*addressee
	var lastSent time.Time

	traceOf := events.Traces(request)
	for _, id := range ids {
		user := f.knownUsers[id]
		if user == nil {
			continue
		}
		users = append(users, user)

		tails := journal.RequestTails(request, id, user.contactNames())
		trace := traceOf(id, tails)
		if user.tails == nil || (trace.Found && !user.past.Found) {
			user.tails = tails
			user.past.Trace = trace
		}
		if !trace.Sent {
			continue
		}

		// A job without a time counts as sent when it was due.
		sendAt, _ := f.notice.timesIn(user.TimeZone)
		sentAt := cmp.Or(trace.SentAt, sendAt, f.now)

		user.past.unpausedAt = latestTime(user.past.unpausedAt, sentAt)
		if trace.Found {
			lastSent = latestTime(lastSent, sentAt)
		}
	}

	// A request is applied for all of its users at once.
	for _, user := range users {
		user.past.unpausedAt = latestTime(user.past.unpausedAt, lastSent)
	}
	return nil
}

// wasShown reports whether a user had the inbox item before a restore.
func (f *fanOut) wasShown(user *addressee) bool {
	sendAt, _ := f.notice.timesIn(user.TimeZone)
	unpausedAt := user.past.unpausedAt
	return !unpausedAt.IsZero() && !sendAt.After(unpausedAt.Add(clockSkew))
}

// mayHaveBeenInTime reports whether a worker could have applied the request before its ExpiresAt, and before a restore.
func (o *origin) mayHaveBeenInTime(expiresAt time.Time) bool {
	return o.wasRestored() && expiresAt.After(o.writtenAt)
}

// endReplayedJobs ends the new jobs that had ended before the restore.
func (f *fanOut) endReplayedJobs(ctx context.Context) error {
	if f.replayed.events == nil || f.jobIDs == nil {
		return nil
	}
	return f.client.core.ReplayRequest(ctx, f.unit, f.replayed.events, slices.Concat(f.jobIDs, f.fallbackIDs))
}
