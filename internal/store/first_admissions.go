package store

import (
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
)

// FirstAdmission asks for the one job of a recipient that needs no rule, because nothing is in the recipient's windows.
type FirstAdmission struct {
	JobID, Key uuid.UUID
	Lock       int64 // of the recipient
	Channel    string
}

// Where there is neither an admission nor a booking in the longest window, nor one to come, a job may start, whatever the rules
// are. Jobs that have a reservation of their own, however old, are left out: a plain insert costs a third less than one that minds conflicts.
// The locks are taken by the statement before, so the snapshot of this one shows what was written under them. OFFSET 0 keeps
// the questions one for each recipient: as a join they read the whole index once where the planner thought that it was small.
var admitFirstSQL = register(`
with free as materialized (
select c.job_id, c.limit_key, c.channel
  from (select unnest($1::uuid[]) as job_id, unnest($2::uuid[]) as limit_key, unnest($3::text[]) as channel) c
 where not exists (
     select from @rate_limit_reservations o
      where o.limit_key = c.limit_key and o.reserved_at > statement_timestamp() - $4::bigint * interval '1 microsecond'
     offset 0)
   and not exists (select from @rate_limit_reservations o where o.job_id = c.job_id offset 0)
)
insert into @rate_limit_reservations as r (job_id, limit_key, channel, reserved_at, booked)
select job_id, limit_key, channel, statement_timestamp() + $5::bigint * interval '1 microsecond', false from free
returning r.job_id`)

// AdmitFirst admits those jobs whose recipients have nothing within window, and returns them. The slot of each is lead after waited,
// which is how long the locks took. No two may have one key. It is an Admit of one round trip for what is usual where most
// recipients get little.
func (s *Store) AdmitFirst(
	ctx context.Context, pool *pgxpool.Pool, jobs []FirstAdmission, window, lead time.Duration,
) (admitted []uuid.UUID, waited time.Duration, err error) {
	locks := make([]int64, len(jobs))
	for i := range jobs {
		locks[i] = jobs[i].Lock
	}
	admitted = make([]uuid.UUID, 0, len(jobs))
	var waitedMicros int64
	err = pinned(ctx, pool, func(b *pgx.Batch) {
		b.Queue(stripePatienceSQL)
		s.queueStripes(b, lockStripesSQL, locks)
		b.Queue(waitedSQL).QueryRow(func(row pgx.Row) error { return row.Scan(&waitedMicros, nil) })
		b.Queue(s.sql(admitFirstSQL), firstAdmissionArgs(jobs, window, lead)...).Query(collectIDs(&admitted))
	})
	return admitted, time.Duration(waitedMicros) * time.Microsecond, err
}

func firstAdmissionArgs(all []FirstAdmission, window, lead time.Duration) []any {
	return []any{
		column(all, func(j *FirstAdmission) pgtype.UUID { return pgUUID(j.JobID) }),
		column(all, func(j *FirstAdmission) pgtype.UUID { return pgUUID(j.Key) }),
		column(all, func(j *FirstAdmission) pgtype.Text { return text(j.Channel) }),
		micros(window), micros(lead),
	}
}
