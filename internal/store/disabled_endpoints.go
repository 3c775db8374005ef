package store

// A relay that disables a tenant's endpoint tells the application with an event, and the operator through the health report.

import (
	"context"
	"encoding/json"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/base/topics"
	"github.com/notifyq/notifyq/notifyqtype"
)

// Of two relays that report at once, the second waits for this lock, and then finds the endpoint disabled.
var lockEnabledEndpointSQL = register(selectTenantEndpointsSQL + ` where w.id = $1 and w.disabled_at is null for update`)

// ReportTenantEndpoint is ReportEndpoint after UseDeliveries. If the report disables the endpoint, the same transaction writes an
// event to the operator's outbox, unless no relay would publish it. relayed means that the caller's own process would.
func (s *Store) ReportTenantEndpoint(
	ctx context.Context, pool *pgxpool.Pool, report EndpointReport, relayed bool,
) (endpoint Endpoint, found bool, err error) {
	if !report.Gone && report.DisableAfter == 0 {
		return s.ReportEndpoint(ctx, pool, report)
	}

	var after []Endpoint
	err = InTx(ctx, pool, func(tx Querier) error {
		enabled, err := collect(ctx, tx, s.sql(lockEnabledEndpointSQL), []any{report.Name}, scanTenantEndpoint)
		if err != nil {
			return err
		}

		after, err = collect(ctx, tx, s.sql(reportEndpointSQL), report.args(), scanEndpoint)
		if err != nil {
			return err
		}
		if len(enabled) == 0 || len(after) == 0 || after[0].DisabledAt.IsZero() {
			return nil
		}

		return s.announceDisabled(ctx, tx, &enabled[0], after[0], relayed)
	})
	if err != nil {
		return Endpoint{}, false, err
	}
	if len(after) == 0 {
		return Endpoint{}, false, nil
	}

	return after[0], true, nil
}

// disabledEventBody omits the tenant and the reason, which the relay appends. It has no URL, because that can contain a secret.
type disabledEventBody struct {
	EventID      uuid.UUID `json:"eventId"`
	Type         string    `json:"type"`
	EndpointID   string    `json:"endpointId"`
	EndpointName string    `json:"endpointName"`
	Timestamp    string    `json:"timestamp"`
}

func (s *Store) announceDisabled(ctx context.Context, tx Querier, endpoint *TenantEndpoint, state Endpoint, relayed bool) error {
	if !relayed {
		wanted, err := s.outboxPublishes(ctx, tx, topics.EndpointDisabled)
		if err != nil {
			return err
		}
		if !wanted {
			return nil
		}
	}

	event := DetailedEvent{
		EventDetails: EventDetails{Tenant: endpoint.Tenant, Reason: state.Reason},
		ID:           uuid.Must(uuid.NewV7()),
		Topic:        notifyqtype.TopicEndpointDisabled,
		Key:          endpoint.ID,
	}
	event.Body, _ = json.Marshal(disabledEventBody{ // these types always encode
		EventID:      event.ID,
		Type:         event.Topic,
		EndpointID:   endpoint.ID,
		EndpointName: endpoint.Name,
		Timestamp:    eventTimestamp(state.DisabledAt),
	})

	_, err := tx.Exec(ctx, s.sql(publishDetailedSQL), hashedEventArgs([]DetailedEvent{event})...)
	return err
}

var eventsRecordedSQL = register(`select ` + recordsEventsSQL)

// outboxPublishes reports whether a relay of any process can be expected to take topic. An event that none takes would wait
// forever, and Health would report it.
func (s *Store) outboxPublishes(ctx context.Context, q Querier, topic topics.Topic) (bool, error) {
	processes, err := collect(ctx, q, s.sql(recentProcessesSQL), nil, scanRecentProcess)
	if err != nil {
		return false, err
	}

	takesOutcomes := false
	for _, p := range processes {
		for _, setting := range p.Settings {
			if setting.Relay == nil {
				continue
			}

			filter, _ := topics.Parse(setting.Relay.Topics) // a later release's syntax counts as all topics
			if filter.Takes(topic) {
				return true, nil
			}
			takesOutcomes = takesOutcomes || slices.ContainsFunc(topics.Outcomes(), filter.Takes)
		}
	}
	if takesOutcomes {
		return false, nil
	}

	// If workers write events that no running relay takes, the relay for notifyq's events is only down.
	var recorded bool
	err = q.QueryRow(ctx, s.sql(eventsRecordedSQL)).Scan(&recorded)
	return recorded, err
}

// DisabledEndpoints describes the tenants' endpoints that relays have disabled recently, and that are still disabled.
type DisabledEndpoints struct {
	Count  int
	Latest []notifyqtype.WebhookEndpoint // with only Tenant and Name
}

// The condition on the reason is the predicate of tenant_endpoints_given_up.
var disabledEndpointsSQL = register(`
select w.tenant, w.name, count(*) over () from @tenant_endpoints w
 where w.reason <> 'manual' and w.disabled_at > statement_timestamp() - $1::bigint * interval '1 microsecond'
 order by w.disabled_at desc limit $2`)

// DisabledEndpoints counts the endpoints that were disabled within the given time, and names up to limit of them.
func (s *Store) DisabledEndpoints(ctx context.Context, pool *pgxpool.Pool, within time.Duration, limit int) (DisabledEndpoints, error) {
	var disabled DisabledEndpoints
	err := poolRead(ctx, pool, func(b *pgx.Batch) {
		queueForEachRow(b, s.sql(disabledEndpointsSQL), []any{micros(within), limit}, func(row pgx.CollectableRow) error {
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
