package store

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/base/topics"
	"github.com/notifyq/notifyq/notifyqtype"
)

// These repeat the definition of outbox_events_topic. The num_nonnulls condition keeps the planner from outbox_events_pending.
const (
	isOwnEventSQL = `e.channel is not null or (e.tenant is null and e.key = e.id::text and e.topic in ('suppression.changed',
           'preference.changed', 'timing.changed', 'notice.withdrawn', 'contact.changed', 'recipient.erased', 'tenant.purged'))`
	indexedTopicSQL = `(case when ` + isOwnEventSQL + ` then chr(1) || e.topic else e.topic end) collate "C"`
	inTopicIndexSQL = `e.topic is not null and num_nonnulls(e.published_at, e.parked_at) = 0 and isfinite(e.next_attempt_at)`

	ownTopicPrefix = "\x01"
)

// indexedTopic returns the value of indexedTopicSQL.
func indexedTopic(topic topics.Topic) string {
	if topic.Own {
		return ownTopicPrefix + topic.Name
	}
	return topic.Name
}

func topicFromIndex(indexed string) topics.Topic {
	name, own := strings.CutPrefix(indexed, ownTopicPrefix)
	return topics.Topic{Name: name, Own: own}
}

// outcomeTopics has the topic for each status of a job's event.
var outcomeTopics = []topics.Topic{
	StatusSent:         topics.Sent,
	StatusFailed:       topics.Failed,
	StatusDeadLettered: topics.DeadLettered,
}

// OutcomeTopic returns the topic of a job's event, which stores only the job's status.
func OutcomeTopic(status int16) string {
	switch status {
	case StatusSent:
		return notifyqtype.TopicSent
	case StatusFailed:
		return notifyqtype.TopicFailed
	default:
		return notifyqtype.TopicDeadLettered
	}
}

// outcomeStatus returns the status that stands for topic, or 0 if events store the topic itself.
func outcomeStatus(topic topics.Topic) int {
	return max(slices.Index(outcomeTopics, topic), 0)
}

// Source returns the event's topic, as filters see it.
func (e *ClaimedEvent) Source() topics.Topic {
	if e.Status != 0 {
		return outcomeTopics[e.Status]
	}
	return topics.Topic{Name: e.Topic, Own: e.own}
}

// DueTopic is a topic that has due events after a cursor.
type DueTopic struct {
	Topic topics.Topic
	From  Cursor
	Limit int // for ClaimByTopic
}

// TopicPage is one page of the topics that have due events.
type TopicPage struct {
	Due  []DueTopic
	Next string // empty after the last page

	// Now is the database's time before the page was read.
	Now time.Time
}

// topicPageSize bounds a search, because an application may put an ID into its topics.
const topicPageSize = 1000

// A skip scan, which reads the first index entry of each topic.
var dueTopicsSQL = register(`
with recursive found (topic, due_at) as (
    select $1::text collate "C", null::timestamptz
    union all
    select e.topic, e.next_attempt_at
      from found f
     cross join lateral (
         select {topic} as topic, e.next_attempt_at from @outbox_events e
          where {indexed} and {topic} > f.topic
          order by 1, 2 limit 1) e
)
select topic, due_at, due_at <= statement_timestamp() from found where due_at is not null limit $2`,
	"{topic}", indexedTopicSQL, "{indexed}", inTopicIndexSQL)

// Finding the first due outcome of any status takes one pass over the index. The claims then look for each status from there.
var firstDueOutcomeSQL = register(`
select e.next_attempt_at
  from @outbox_events e
 where e.published_at is null and e.parked_at is null and e.status between $1::smallint and $2::smallint
   and e.next_attempt_at > '-infinity' and e.next_attempt_at <= statement_timestamp()
 order by e.next_attempt_at, e.id limit 1`)

// DueTopics returns the page after the given one, with the topics that filter takes. If a job's outcome is due, each page has
// all topics of outcomes, although some may have no event.
func (s *Store) DueTopics(ctx context.Context, pool *pgxpool.Pool, filter topics.Filter, after string) (TopicPage, error) {
	var page TopicPage
	scanned := 0
	scanTopic := func(row pgx.CollectableRow) error {
		var due DueTopic
		var isDue bool
		if err := row.Scan(&page.Next, timeScanner{&due.From.At}, &isDue); err != nil {
			return err
		}

		scanned++
		due.Topic = topicFromIndex(page.Next)
		if isDue && filter.Takes(due.Topic) {
			page.Due = append(page.Due, due)
		}
		return nil
	}

	outcomes := slices.DeleteFunc(topics.Outcomes(), func(t topics.Topic) bool { return !filter.Takes(t) })
	scanOutcome := func(row pgx.CollectableRow) error {
		var from Cursor
		if err := row.Scan(timeScanner{&from.At}); err != nil {
			return err
		}

		for _, topic := range outcomes {
			page.Due = append(page.Due, DueTopic{Topic: topic, From: from})
		}
		return nil
	}

	err := workerRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(statementTimeSQL).QueryRow(func(row pgx.Row) error { return row.Scan(timeScanner{&page.Now}) })
		queueForEachRow(b, s.sql(dueTopicsSQL), []any{after, topicPageSize}, scanTopic)
		if len(outcomes) > 0 {
			statuses := []any{outcomeStatus(outcomes[0]), outcomeStatus(outcomes[len(outcomes)-1])}
			queueForEachRow(b, s.sql(firstDueOutcomeSQL), statuses, scanOutcome)
		}
		s.queueOrderCheck(b)
	})
	if err != nil {
		return TopicPage{}, err
	}

	if scanned < topicPageSize {
		page.Next = ""
	}
	return page, nil
}

// Arrivals has the topics of the events that fell due after a cursor.
type Arrivals struct {
	Due  []DueTopic
	Next Cursor
	More bool
}

const arrivalsPageSize = 1000

var arrivalsSQL = register(`
select e.next_attempt_at, e.id, coalesce(e.status, 0), coalesce({topic}, '')
  from @outbox_events e
 where {pending} and (e.next_attempt_at, e.id) > ($1, $2) and e.next_attempt_at <= statement_timestamp()
 order by e.next_attempt_at, e.id limit $3`,
	"{topic}", indexedTopicSQL, "{pending}", isPendingEventSQL)

// Arrivals finds the topics that filter takes among the events that fell due after from. Unlike DueTopics, it is not slowed by
// other topics or by an old snapshot, but it misses events that committed behind the cursor.
func (s *Store) Arrivals(ctx context.Context, pool *pgxpool.Pool, filter topics.Filter, from Cursor) (Arrivals, error) {
	arrivals := Arrivals{Next: from}
	seen := make(map[topics.Topic]bool)
	scanned := 0
	scanArrival := func(row pgx.CollectableRow) error {
		var status int
		var indexed string
		if err := row.Scan(timeScanner{&arrivals.Next.At}, &arrivals.Next.ID, &status, &indexed); err != nil {
			return err
		}

		scanned++
		topic := topicFromIndex(indexed)
		if status != 0 {
			topic = outcomeTopics[status]
		}

		if !seen[topic] && filter.Takes(topic) {
			seen[topic] = true
			arrivals.Due = append(arrivals.Due, DueTopic{Topic: topic, From: arrivals.Next.Before()})
		}
		return nil
	}

	err := workerRead(ctx, pool, func(b *pgx.Batch) {
		queueForEachRow(b, s.sql(arrivalsSQL), []any{cursorTime(from), pgUUID(from.ID), arrivalsPageSize}, scanArrival)
	})
	if err != nil {
		return Arrivals{}, err
	}

	arrivals.More = scanned == arrivalsPageSize
	return arrivals, nil
}

// dueByTopicTemplate applies dueEventsTemplate to each topic, with its own cursor and limit.
const dueByTopicTemplate = `
    select d.*
      from unnest($1::timestamptz[], $2::uuid[], $3::bigint[], $9::text[], $10::bigint[]) as t(due_at, id, most, topic, status)
     cross join lateral (` + dueEventsTemplate + `) d`

const (
	hasTopicSQL  = inTopicIndexSQL + ` and ` + indexedTopicSQL + ` = t.topic`
	hasStatusSQL = isPendingEventSQL + ` and e.status = t.status`
)

var (
	claimByTopicSQL        = registerTopicClaim(hasTopicSQL, "asc")
	claimByStatusSQL       = registerTopicClaim(hasStatusSQL, "asc")
	claimNewestByTopicSQL  = registerTopicClaim(hasTopicSQL, "desc")
	claimNewestByStatusSQL = registerTopicClaim(hasStatusSQL, "desc")
)

func registerTopicClaim(which, direction string) statement {
	return register(claimEventsTemplate,
		"{due}", dueByTopicTemplate,
		"{which}", which,
		"{cursor}", "t.due_at, t.id",
		"{limit}", "t.most",
		"{direction}", direction,
	)
}

// ClaimByTopic is ClaimEvents with a cursor and a limit for each topic. newest takes the events that fell due last.
func (s *Store) ClaimByTopic(
	ctx context.Context, pool *pgxpool.Pool, claimant Claimant, due []DueTopic, maxBytes int, newest bool,
) ([]ClaimedEvent, error) {
	byTopic := claimByTopicSQL
	byStatus := claimByStatusSQL
	if newest {
		byTopic = claimNewestByTopicSQL
		byStatus = claimNewestByStatusSQL
	}

	var stored, outcomes []DueTopic
	for _, d := range due {
		if outcomeStatus(d.Topic) == 0 {
			stored = append(stored, d)
		} else {
			outcomes = append(outcomes, d)
		}
	}

	var storedEvents, outcomeEvents []ClaimedEvent
	err := poolWrite(ctx, pool, func(b *pgx.Batch) {
		if len(stored) > 0 {
			b.Queue(s.sql(byTopic), s.topicClaimArgs(claimant, stored, maxBytes)...).Query(collectInto(&storedEvents, scanEvent))
		}
		if len(outcomes) > 0 {
			b.Queue(s.sql(byStatus), s.topicClaimArgs(claimant, outcomes, maxBytes)...).Query(collectInto(&outcomeEvents, scanEvent))
		}
	})
	if err != nil {
		return nil, err
	}

	return append(storedEvents, outcomeEvents...), nil
}

func (s *Store) topicClaimArgs(claimant Claimant, due []DueTopic, maxBytes int) []any {
	return []any{
		column(due, func(d *DueTopic) pgtype.Timestamptz { return cursorTime(d.From) }),
		column(due, func(d *DueTopic) pgtype.UUID { return pgUUID(d.From.ID) }),
		column(due, func(d *DueTopic) pgtype.Int8 { return pgInt8(int64(d.Limit)) }),
		maxBytes,
		pgUUID(claimant.Token),
		claimant.Worker,
		micros(claimant.Lease),
		s.DetailedEvents,
		column(due, func(d *DueTopic) pgtype.Text { return text(indexedTopic(d.Topic)) }),
		column(due, func(d *DueTopic) pgtype.Int8 { return pgInt8(int64(outcomeStatus(d.Topic))) }),
	}
}
