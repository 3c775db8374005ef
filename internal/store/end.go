package store

import (
	"fmt"
	"maps"
	"regexp"
	"strings"
)

// outcomeColumns lists the columns of notification_outcomes. Each has its usual value, as an expression over the queue row
// q. A column without one is NULL unless the ending sets it.
var outcomeColumns = []struct{ name, usual string }{
	{"id", "q.id"},
	{"tenant", "q.tenant"},
	{"status", ""},
	{"finished_at", "statement_timestamp()"},
	{"attempt_count", "q.attempt_count"},
	{"max_attempts", "q.max_attempts"},
	{"reconciliation_granted", "q.reconciliation_granted"},
	{"redrive_count", "q.redrive_count"},
	{"last_redriven_at", "q.last_redriven_at"},
	{"first_attempt_at", "q.first_attempt_at"},
	{"reason", ""},
	{"private_reason", ""},
	{"last_error", "q.last_error"},
	{"error_code", "q.error_code"},
	{"provider", "q.provider"},
	{"provider_id", ""},
	{"warning", ""},
	{"rendering", ""},
}

// ending describes how a statement ends jobs. Every statement that writes an outcome is built from one, except for
// endStatelessSQL and the SQL function cancel_jobs. For example, this cancels a job:
//
//	ending{rows: `where q.id = $1`, set: outcomeValues{"status": `{cancelled}`, "reason": `'erased'`}}
type ending struct {
	// rows holds the USING and WHERE clauses that select the queue rows q.
	rows string

	set outcomeValues

	// returning adds columns to the CTE gone, for the rest of the statement.
	returning string

	// freeSlot, if set, is the condition for deleting the job's rate limit reservation r.
	freeSlot string

	// eventIf, if set, is the condition for writing an outbox event. A cancelled job has none.
	eventIf string

	// skipExistingEvent keeps one job's leftover event from failing a statement that every worker would then repeat.
	skipExistingEvent bool
}

// outcomeValues overrides outcomeColumns, by name. An empty expression leaves the column NULL. Column references must be
// qualified with their table.
type outcomeValues map[string]string

// Values of ending.freeSlot.
const (
	slotIsBooked = `r.booked`
	slotIsUnused = `(r.booked or gone.first_attempt_at is null)`
)

// endTemplate moves jobs from the queue to the outcomes in one statement, so a job is always in exactly one of them.
const (
	endTemplate = `gone as (
    delete from @notification_queue q
     {rows}
    returning {returned}
), outcome as (
    insert into @notification_outcomes ({columns})
    select {values}
      from gone
), finished as (` + noteFinishedSQL + `)`
	// noteFinishedSQL queues the jobs in gone for the events of their requests.
	noteFinishedSQL = `
    insert into @finished_jobs (job_id, finished_at)
    select id, statement_timestamp() from gone where exists (select from @worker_options w where w.name = 'request_events')
    on conflict do nothing
`
	endSlotTemplate = `, slot as (
    delete from @rate_limit_reservations r using gone where r.job_id = any(array[gone.id]) and {free_slot}
)`
	endEventTemplate = `, event as (
    insert into @outbox_events (id, job_id, status, redrive_count, attempt_count, reason)
    select @event_id(id, {status}::smallint, redrive_count), id, {status}, redrive_count, attempt_count, {reason}
      from gone where {event_if} and {status} <> {cancelled}{on_conflict}
)`
)

var columnReference = regexp.MustCompile(`\w\.\w`)

// ctes renders the ending as a list of CTEs. The first, gone, has the outcome's columns that depend on the job.
//
// The insert computes the other columns itself. Returning them would widen every row of gone, and Citus rejects
// statement_timestamp() in RETURNING.
func (e ending) ctes() string {
	var returned, names, values []string
	selected := map[string]string{"reason": "null"}
	unknown := maps.Clone(e.set)
	for _, c := range outcomeColumns {
		delete(unknown, c.name)
		value, overridden := e.set[c.name]
		if !overridden {
			value = c.usual
		}

		if value == "" {
			continue
		}

		if columnReference.MatchString(value) {
			returned = append(returned, value+" as "+c.name)
			value = c.name
		}

		names = append(names, c.name)
		values = append(values, value)
		selected[c.name] = value
	}

	if len(unknown) > 0 {
		panic(fmt.Sprintf("store: outcomeColumns lacks %v", unknown))
	}
	if e.returning != "" {
		returned = append(returned, e.returning)
	}

	template := endTemplate
	if e.freeSlot != "" {
		template += endSlotTemplate
	}
	if e.eventIf != "" {
		template += endEventTemplate
	}

	onConflict := ""
	if e.skipExistingEvent {
		onConflict = " on conflict do nothing"
	}

	return strings.NewReplacer(
		"{rows}", e.rows,
		"{returned}", strings.Join(returned, ", "),
		"{columns}", strings.Join(names, ", "),
		"{values}", strings.Join(values, ", "),
		"{free_slot}", e.freeSlot,
		"{event_if}", e.eventIf,
		"{status}", selected["status"],
		"{reason}", selected["reason"],
		"{on_conflict}", onConflict,
	).Replace(template)
}

// endStatelessSQL has no queue row to end. It causes no request event, because the real outcome is unknown.
//
// A job moves between the two tables in one statement, so no snapshot finds an intact job in neither. A hidden outcome only causes
// a conflict, but a job whose queue row is hidden must not end.
var endStatelessSQL = register(`
with lost as materialized (
    select n.id, n.tenant, n.max_attempts
      from unnest($1::uuid[]) x (id)
      join @notifications n on n.id = any(array[x.id])
     where not exists (select from @notification_outcomes o where o.id = x.id offset 0)
       and not exists (select from @notification_queue q where q.id = x.id offset 0)
       and not (select row_security_active('@notification_queue'))
)
insert into @notification_outcomes (id, tenant, status, finished_at, attempt_count, max_attempts, reason)
select id, tenant, {cancelled}, statement_timestamp(), 0, max_attempts, 'erased' from lost
on conflict do nothing`)
