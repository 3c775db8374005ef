package store

import (
	"encoding/json"
	"slices"
)

// EventDetails holds the attributes by which an event can be routed.
type EventDetails struct {
	Tenant         string `json:"tenant,omitempty"`
	Channel        string `json:"channel,omitempty"`
	IdempotencyKey string `json:"idempotencyKey,omitempty"`
	Group          string `json:"group,omitempty"`
	Category       string `json:"category,omitempty"`
	Reason         string `json:"reason,omitempty"`
}

// appendTo returns body, a JSON object with at least one member, with the non-empty details added.
func (d EventDetails) appendTo(body []byte) []byte {
	if d == (EventDetails{}) || len(body) == 0 {
		return body
	}
	members, _ := json.Marshal(d) // strings always encode
	members[0] = ','
	return slices.Concat(body[:len(body)-1], members)
}

// deleteNotificationsSQL deletes the notifications in "mine" and copies their details to their unpublished events, whose
// bodies must not change. A job's event IDs differ only in status and redrive count, so they can be enumerated.
const deleteNotificationsSQL = `asked as (
    delete from @notifications n using mine where n.id = any(array[mine.id])
    returning n.id, n.tenant, n.channel, coalesce(n.masked_key, n.idempotency_key) as idempotency_key, n.group_name, n.category,
              n.recipient_key, mine.status, mine.redrive_count,
              mine.reason = 'reported' as reported
), detached as (
    update @outbox_events e
       set tenant = n.tenant, channel = n.channel, idempotency_key = n.idempotency_key, group_name = n.group_name,
           category = n.category, recipient_key = nullif(n.recipient_key, '')
      from (select n.*, @event_id(n.id, s.status::smallint, r.number) as event
              from asked n, generate_series(0, n.redrive_count) r(number), generate_series({sent}, {dead_lettered}) s(status)
             where s.status = n.status or n.redrive_count > 0 or n.reported
            offset 0) n
     where e.id = any(array[n.event]) and coalesce(e.published_at, 'infinity') = 'infinity'
)`

var eraseEventKeysSQL = register(`
update @outbox_events e set idempotency_key = null, recipient_key = null
 where e.recipient_key = $1 and ($2::text is null or e.tenant = $2) and ($3::text is null or e.channel = $3)`)
