package users

import (
	"context"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/intake/core"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/wire/journal"
)

var _ core.Restorer = directory{}

func (c *Client) restoreEvent(k *store.Secret, topic, id, ref string) journal.Event {
	return journal.Event{Type: topic, Tenant: c.tenant, UserHash: k.Pseudonym(store.NameUser, id), ProfileHash: k.Pseudonym(store.NameProfile, ref)}
}

// writePreferenceEvents must precede the change, so that a replay finds a stored choice newer than its own event.
func (c *Client) writePreferenceEvents(ctx context.Context, q store.Querier, id string, ref uuid.UUID, wanted []Preference) error {
	return c.core.Store.WriteRestoreEvents(ctx, q, func(k *store.Secret) (events []journal.Event) {
		for _, p := range wanted {
			e := c.restoreEvent(k, journal.PreferenceChanged, id, ref.String())
			e.Category, e.Channel, e.Enabled = strings.ToLower(p.Category), string(p.Channel), p.Enabled
			events = append(events, e)
		}
		return events
	})
}

const (
	replayChoiceSQL = `
insert into @user_preferences as p (tenant, ref, category, channel, changed_at, enabled, source, source_at)
values ($1, $2::uuid, $3, $4, $5::text::timestamptz, $6, 'import', $5::text::timestamptz)
on conflict (tenant, ref, category, channel) do update
   set enabled = excluded.enabled, changed_at = excluded.changed_at, source = excluded.source, source_at = excluded.source_at
 where p.changed_at < excluded.changed_at
returning true`

	// $6 is true if a whole channel was turned on; see turnChannelOnSQL.
	replayResetSQL = `
delete from @user_preferences p
 where p.tenant = $1 and p.ref = $2::uuid and p.category = $3 and p.changed_at < $5::text::timestamptz
   and (p.channel = $4::text or $6::boolean and starts_with(p.channel, $4::text || '.'))
returning true`
)

// ReplayPreference implements core.Restorer.
func (d directory) ReplayPreference(ctx context.Context, id string, e *journal.Event) (changed bool, err error) {
	c, sql := d.ForTenant(e.Tenant), replayChoiceSQL
	if e.Removed || e.Enabled && e.Category == "" {
		sql = replayResetSQL
	}
	err = c.atomically(ctx, "replay", func(q store.Querier) error {
		ref, err := c.lockUser(ctx, q, id)
		if err != nil {
			return err
		}
		return c.query(ctx, q, sql, []any{c.tenant, ref, e.Category, e.Channel, e.At.Format(time.RFC3339Nano), e.Enabled}, []any{&changed}, nil)
	})
	return changed, err
}

// ReplayErasure implements core.Restorer.
func (d directory) ReplayErasure(ctx context.Context, tenant, id string, by store.By) error {
	_, err := d.ForTenant(tenant).Erase(ctx, id, notifyq.Operation(by))
	return err
}
