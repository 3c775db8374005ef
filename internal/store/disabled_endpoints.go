package store

// The application learns from an event that a relay has disabled a tenant's endpoint. The operator learns it from the health report.
//
// An event that no relay takes would wait forever, and Health would report it. So the endpoint's row remembers that its event is
// missing, until a relay for it runs.

import (
	"context"
	"encoding/json"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/base/topics"
	"github.com/notifyq/notifyq/notifyqtype"
)

// DisabledNotice is how long the event and the reminder about a disabled endpoint are of use.
const DisabledNotice = 7 * 24 * time.Hour

// The condition on the reason is the predicate of tenant_endpoints_given_up. $1 is DisabledNotice.
const recentlyDisabledSQL = `w.reason <> 'manual' and w.disabled_at > statement_timestamp() - $1::bigint * interval '1 microsecond'`

const announceBatch = 1000

var unannouncedSQL = register(`
select w.id from @tenant_endpoints w
 where ` + recentlyDisabledSQL + ` and w.disabled_at > w.announced_until
 order by w.disabled_at limit $2`)

// Of two relays, the second waits for the lock, and then finds nothing to do. The order is that of a relay's other locks.
var markAnnouncedSQL = register(`
with mine as materialized (
    select w.id from @tenant_endpoints w
     where w.id = any($1::text[]) and w.reason || '' <> 'manual' and w.disabled_at > w.announced_until
     order by w.id for update
)
update @tenant_endpoints w set announced_until = w.disabled_at
  from mine where w.id = any(array[mine.id])
returning w.id, w.tenant, w.name, w.reason, w.disabled_at`)

// AnnounceDisabled writes up to 1,000 missing events about disabled endpoints to the operator's outbox, if a relay takes them. It
// returns their number. relayed means that the caller's own process has such a relay.
func (s *Store) AnnounceDisabled(ctx context.Context, pool *pgxpool.Pool, relayed bool) (int, error) {
	var ids []string
	err := workerRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(unannouncedSQL), micros(DisabledNotice), announceBatch).Query(collectInto(&ids, pgx.RowTo[string]))
	})
	if err != nil {
		return 0, err
	}
	if len(ids) == 0 {
		return 0, nil
	}

	if !relayed {
		processes, err := s.RecentProcesses(ctx, pool)
		if err != nil {
			return 0, err
		}
		if !anyRelayTakes(processes, topics.EndpointDisabled) {
			return 0, nil
		}
	}

	var events []DetailedEvent
	err = InTx(ctx, pool, func(tx Querier) (err error) {
		events, err = collect(ctx, tx, s.sql(markAnnouncedSQL), []any{ids}, scanDisabledEvent)
		if err != nil {
			return err
		}

		_, err = tx.Exec(ctx, s.sql(publishDetailedSQL), hashedEventArgs(events)...)
		return err
	})
	if err != nil {
		return 0, err
	}
	return len(events), nil
}

func anyRelayTakes(processes []RecentProcess, topic topics.Topic) bool {
	for _, p := range processes {
		for _, setting := range p.Settings {
			if setting.Relay == nil {
				continue
			}

			filter, _ := topics.Parse(setting.Relay.Topics) // a later release's syntax counts as all topics
			if filter.Takes(topic) {
				return true
			}
		}
	}
	return false
}

// disabledEventBody omits the tenant and the reason, which the relay appends. It has no URL, because that can contain a secret.
type disabledEventBody struct {
	EventID      uuid.UUID `json:"eventId"`
	Type         string    `json:"type"`
	EndpointID   string    `json:"endpointId"`
	EndpointName string    `json:"endpointName"`
	Timestamp    string    `json:"timestamp"`
}

func scanDisabledEvent(row pgx.CollectableRow) (DetailedEvent, error) {
	event := DetailedEvent{ID: uuid.Must(uuid.NewV7()), Topic: notifyqtype.TopicEndpointDisabled}
	var name string
	var disabledAt time.Time
	if err := row.Scan(&event.Key, &event.Tenant, &name, &event.Reason, timeScanner{&disabledAt}); err != nil {
		return DetailedEvent{}, err
	}

	event.Body, _ = json.Marshal(disabledEventBody{ // these types always encode
		EventID:      event.ID,
		Type:         event.Topic,
		EndpointID:   event.Key,
		EndpointName: name,
		Timestamp:    eventTimestamp(disabledAt),
	})
	return event, nil
}

// DisabledEndpoints describes the tenants' endpoints that relays have disabled recently, and that are still disabled.
type DisabledEndpoints struct {
	Count  int
	Latest []notifyqtype.WebhookEndpoint // with only Tenant and Name
}

var disabledEndpointsSQL = register(`
select w.tenant, w.name, count(*) over () from @tenant_endpoints w
 where ` + recentlyDisabledSQL + `
 order by w.disabled_at desc limit $2`)

// DisabledEndpoints counts the endpoints that were disabled within DisabledNotice, and names up to limit of them.
func (s *Store) DisabledEndpoints(ctx context.Context, pool *pgxpool.Pool, limit int) (DisabledEndpoints, error) {
	var disabled DisabledEndpoints
	err := poolRead(ctx, pool, func(b *pgx.Batch) {
		queueForEachRow(b, s.sql(disabledEndpointsSQL), []any{micros(DisabledNotice), limit}, func(row pgx.CollectableRow) error {
			var endpoint notifyqtype.WebhookEndpoint
			if err := row.Scan(&endpoint.Tenant, &endpoint.Name, &disabled.Count); err != nil {
				return err
			}

			disabled.Latest = append(disabled.Latest, endpoint)
			return nil
		})
	})
	return disabled, err
}
