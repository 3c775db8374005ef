//go:build linux

package main

import (
	"context"
	"errors"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq"
)

// entry is a job as stored in the database.
type entry struct {
	ID               uuid.UUID
	Key              string
	Tenant           string
	DeliveryState    string
	Status           int16 // as in the tables
	Attempts         int16
	Max              int16
	Asked            int16 // the requested attempt limit
	Redrives         int32
	Park             bool
	Expires          bool
	Reason           string
	Scheduled        time.Time
	Next             *time.Time
	Finished         *time.Time
	Events, Unlike   int64     // all events, and duplicates within one redrive generation
	Fallback, Digest uuid.UUID // of a primary and of an item
	Derived          bool      // a fallback, a digest or a notice's job, which has no request of its own
}

// Status codes, as stored in the tables.
const (
	statusPending    = 0
	statusProcessing = 1
	statusSent       = 2
	statusFailed     = 3
	statusDead       = 4
	statusCancelled  = 5
)

const entriesSQL = `
	select n.id, n.idempotency_key, coalesce(o.status, q.status), coalesce(o.attempt_count, q.attempt_count),
	       coalesce(o.max_attempts, q.max_attempts), n.max_attempts, coalesce(o.redrive_count, q.redrive_count),
	       n.on_ambiguous & 1 = 1, n.expires_at is not null, coalesce(o.reason, ''), n.scheduled_at,
	       nullif(q.next_attempt_at, 'infinity'), o.finished_at,
	       coalesce(e.events, 0), coalesce(e.events - e.generations, 0),
	       coalesce(n.fallback_id, $1), coalesce(n.digest_id, $1), num_nonnulls(n.fallback_for, n.digest_size, n.user_id) > 0,
	       n.tenant, coalesce(n.delivery_state, '')
	  from notifyq.notifications n
	  left join notifyq.notification_queue q on q.id = n.id
	  left join notifyq.notification_outcomes o on o.id = n.id
	  left join (select job_id, count(*) as events, count(distinct redrive_count) as generations
	               from notifyq.outbox_events group by job_id) e on e.job_id = n.id`

// account cross-checks the database against all components' records and reports any discrepancies.
func (s *system) account(ctx context.Context, r *report) error {
	for _, texts := range [][]string{s.problems, s.callers.problems, s.gateway.problems, s.receiver.problems, s.rogue.problems} {
		for _, text := range texts {
			r.violate("said", "%s", text)
		}
	}

	for _, p := range s.processes() {
		for _, text := range p.problems {
			r.violate("ended", "%s", text)
		}
	}

	s.accountForFaults(r)
	jobs, err := s.accountForJobs(ctx, r)
	if err != nil {
		return err
	}

	attempts, err := s.failedAttempts(ctx)
	if err != nil {
		return err
	}

	s.accountForCalls(r, jobs, attempts)
	s.accountForLimits(r, jobs)
	s.accountForRecoveries(r, jobs, attempts)

	switch {
	case s.cfg.Day == failingOver:
		s.accountForDay(r, jobs)
		r.Diary.Waits = s.accountForRoute(r, jobs, attempts)
	case s.callers.scenarios > 0:
		if err := (bookingLedger{s, r, jobs, attempts}).check(ctx); err != nil {
			return err
		}
	case s.cfg.Day != "":
		s.accountForDay(r, jobs)
	case s.cfg.Calm:
		s.accountForPoison(r, jobs)
	}

	if s.cfg.Features {
		if err := errors.Join(tenantLedger{s, r, jobs, attempts}.check(ctx), userLedger{s, r, jobs, attempts}.check(ctx)); err != nil {
			return err
		}
	}

	if err := s.accountForEvents(ctx, r); err != nil {
		return err
	}

	return s.accountForInvariants(ctx, r)
}

// accountForFaults reports the injected faults and their effects.
func (s *system) accountForFaults(r *report) {
	for what, n := range s.inflicted {
		r.count("faults", string(what), n)
	}

	for _, l := range s.links {
		r.count("commits", "with a dropped response", l.Stats().DroppedCommits)
		for state, n := range l.Stats().Errors {
			r.count("database errors", state, n)
		}
	}

	if busy := s.history.during(s.callers.began, time.Now(), machine); len(busy) > 0 {
		r.count("machine", "scheduling stalls", len(busy))
	}

	r.count("requests", "with a dropped response", int(s.callers.lost.Load()))
	r.count("jobs", "redriven", int(s.callers.redriven.Load()))
}

// accountForJobs checks that every accepted request is stored exactly once, in one state, with the right events.
func (s *system) accountForJobs(ctx context.Context, r *report) (map[uuid.UUID]entry, error) {
	rows, err := s.server.admin.Query(ctx, entriesSQL, uuid.Nil)
	if err != nil {
		return nil, err
	}

	jobs := make(map[uuid.UUID]entry, len(s.callers.wishes))
	made := make([]uuid.UUID, len(s.callers.wishes)) // by request index
	var e entry
	_, err = pgx.ForEachRow(rows, []any{
		&e.ID, &e.Key, &e.Status, &e.Attempts, &e.Max, &e.Asked, &e.Redrives, &e.Park, &e.Expires, &e.Reason, &e.Scheduled,
		&e.Next, &e.Finished, &e.Events, &e.Unlike, &e.Fallback, &e.Digest, &e.Derived, &e.Tenant, &e.DeliveryState,
	}, func() error {
		jobs[e.ID] = e
		if e.Derived {
			s.checkJob(r, e)
			return nil
		}

		i, ok := wishOf(e.Key)
		if !ok || i >= len(made) || !s.callers.wishes[i].sent {
			r.violate("jobs", "job %s was never requested: its key is %q", e.ID, e.Key)
			return nil
		}

		made[i] = e.ID
		s.checkJob(r, e)
		return nil
	})
	if err != nil {
		return nil, err
	}

	for i := range s.callers.wishes {
		w := &s.callers.wishes[i]
		switch {
		case w.id != uuid.Nil && made[i] == uuid.Nil:
			r.violate("lost", "%s was accepted as %s but is missing", key(i), w.id)
		case w.id != uuid.Nil && made[i] != w.id:
			r.violate("duplicated", "%s was accepted as %s but stored as %s", key(i), w.id, made[i])
		case w.refused && made[i] != uuid.Nil:
			r.violate("duplicated", "%s was rejected but stored as %s", key(i), made[i])
		case w.id != uuid.Nil:
			r.count("jobs", "accepted", 1)
		case made[i] != uuid.Nil:
			r.count("jobs", "stored without a response", 1)
		case w.sent:
			r.count("requests", "unsuccessful", 1)
		}

		if !w.cancelled.IsZero() {
			s.checkCancel(r, i, w, jobs[w.id])
		}
	}

	return jobs, nil
}

func (s *system) checkJob(r *report, e entry) {
	switch e.Status {
	case statusPending:
		if e.Next == nil || time.Until(*e.Next) < time.Hour {
			r.violate("rest", "job %s is due but still pending", e.ID)
		}
		if e.Attempts > 0 {
			r.violate("rest", "job %s is still retrying after %d attempts", e.ID, e.Attempts)
		}
		r.count("jobs", "still due", 1)
	case statusProcessing:
		r.violate("rest", "job %s is still processing after all workers stopped", e.ID)
	case statusSent:
		r.count("jobs", "sent", 1)
	case statusFailed:
		r.count("jobs", e.Reason, 1)
	case statusDead:
		r.count("jobs", "dead-lettered as "+e.Reason, 1)
	case statusCancelled:
		r.count("jobs", "cancelled", 1)
	}

	if e.Attempts > e.Max || e.Max > e.Asked+1 {
		r.violate("attempts", "job %s used %d of %d attempts, but the request allowed %d", e.ID, e.Attempts, e.Max, e.Asked)
	}

	// Each generation before a redrive ended with an event. The last one has an event if it finished and was not canceled.
	events := int64(e.Redrives)
	if e.Status >= statusSent && e.Status <= statusDead {
		events++
	}
	if e.Reason == notifyq.ReasonReported && e.Unlike == 1 { // it had already failed when the report came
		e.Events = e.Events - 1
		e.Unlike = 0
	}
	if e.Events != events || e.Unlike != 0 {
		r.violate("events", "job %s (status %d, %d redrives) has %d events, including %d duplicates",
			e.ID, e.Status, e.Redrives, e.Events, e.Unlike)
	}
}

func (s *system) checkCancel(r *report, i int, w *wish, e entry) {
	if e.Status != statusCancelled {
		r.violate("cancel", "%s was cancelled and has status %d", key(i), e.Status)
	}

	for _, c := range s.gateway.calls[w.id] {
		if c.time().After(w.cancelled) && !s.wasHeldUp(c) {
			r.violate("cancel", "%s was cancelled at %v but sent to the provider at %v", key(i), w.cancelled, c.time())
		}
	}
}

// accountForEvents checks that every event was published and received, and that no unknown event was received.
func (s *system) accountForEvents(ctx context.Context, r *report) error {
	rows, err := s.server.admin.Query(ctx, `
		select id, published_at is not null, parked_at is not null, substr(sha256(coalesce(body, convert_to(
		       format('{"eventId":"%s","jobId":"%s","status":"%s","attemptCount":%s,"timestamp":"%s"}', id, job_id,
		              (array['SENT', 'FAILED', 'DEAD_LETTERED'])[status - 1], attempt_count,
		              to_char(created_at at time zone 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.MS"Z"')), 'UTF8'))), 1, 8) from notifyq.outbox_events`)
	if err != nil {
		return err
	}

	var id uuid.UUID
	var published, parked bool
	var body []byte
	events := 0

	_, err = pgx.ForEachRow(rows, []any{&id, &published, &parked, &body}, func() error {
		events++
		got := s.receiver.events[id]
		switch {
		case parked:
			r.violate("events", "event %s was parked", id)
		case !published:
			r.violate("events", "event %s was not published", id)
		case got == nil || !got.taken:
			r.violate("lost", "event %s is marked published but was never received", id)
		case [8]byte(body) != got.body:
			r.violate("content", "event %s was received with a different body", id)
		}

		return nil
	})
	if err != nil {
		return err
	}

	if extra := len(s.receiver.events) - events; extra > 0 {
		r.violate("events", "%d unknown events were received", extra)
	}

	r.count("events", "published", events)
	r.count("events", "received again", s.receiver.repeats)
	return nil
}

func (s *system) accountForInvariants(ctx context.Context, r *report) error {
	rows, err := s.server.admin.Query(ctx, `select invariant, job_id::text, detail from notifyq.check_invariants()`)
	if err != nil {
		return err
	}

	var invariant, job, detail string
	_, err = pgx.ForEachRow(rows, []any{&invariant, &job, &detail}, func() error {
		r.violate("invariants", "%s: job %s: %s", invariant, job, detail)
		return nil
	})
	return err
}
