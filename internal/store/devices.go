package store

import (
	"context"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/notifyq/notifyq/notifyqtype"
)

// A vendor may say when a token died. This file compares that time with the registrations in package users.

// lateDeathAge is the age from which a new entry may be older than the hour that the sweep in package users looks back.
const lateDeathAge = 30 * time.Minute

var (
	deathColumns = columns[Suppression]{
		{"id", "uuid", perItem(func(e *Suppression) pgtype.UUID { return pgUUID(e.ID) })},
		{"tenant", "text", perItem(func(e *Suppression) pgtype.Text { return pgtype.Text{String: e.Tenant, Valid: !e.AllTenants} })},
		{"channel", "text", perItem(func(e *Suppression) pgtype.Text { return text(e.Channel) })},
		{"address", "text", perItem(func(e *Suppression) pgtype.Text { return text(e.Address) })},
		{"died_at", "timestamptz", perItem(func(e *Suppression) pgtype.Timestamptz { return optionalTime(e.CreatedAt) })},
	}

	revivedDevicesSQL = register(`
select x.id from (select {unnested}) x cross join lateral (select from @user_contacts c where `+deviceOfDeathSQL+` and c.registered_at > x.died_at offset 0) c`,
		deathColumns.placeholders(1)...)

	// A locked device is being registered or removed.
	hideDevicesSQL = register(`
with dead as materialized (
    select x.id, c.ref, c.channel, c.canonical from (select {unnested}) x
     cross join lateral (select c.ref, c.channel, c.canonical from @user_contacts c
                          where `+deviceOfDeathSQL+` and c.registered_at < x.died_at for update skip locked) c
)
update @user_contacts c set suppression_id = d.id, dead_at = statement_timestamp() from dead d
 where c.canonical = any(array[d.canonical]) and c.ref::text = d.ref::text and c.channel || '' = d.channel`,
		deathColumns.placeholders(1)...)
)

// The expressions leave the planner only the index on the address.
const deviceOfDeathSQL = `c.canonical = x.address and c.channel || '' = x.channel and coalesce(c.tenant = x.tenant, true)
       and c.device::int = 1 and c.removed_at is null`

// datedDeaths returns the entries of invalid addresses that are dated before a time.
func datedDeaths(entries []Suppression, before time.Time) []Suppression {
	var deaths []Suppression
	for _, e := range entries {
		if e.Reason == notifyqtype.SuppressionInvalid && !e.CreatedAt.IsZero() && e.CreatedAt.Before(before) {
			deaths = append(deaths, e)
		}
	}
	return deaths
}

// withoutRevivedDevices omits the entries of devices that were registered again after they died.
func (s *Store) withoutRevivedDevices(ctx context.Context, q Querier, entries []Suppression) ([]Suppression, error) {
	if datedDeaths(entries, lastTime) == nil {
		return entries, nil
	}

	secret, err := s.Secret(ctx, q)
	if err != nil {
		return nil, err
	}

	entries = slices.Clone(entries)
	for i := range entries {
		entries[i].setHashAndID(&secret)
	}

	deaths := datedDeaths(entries, lastTime)
	revived, err := collect(ctx, q, s.sql(revivedDevicesSQL), deathColumns.args(deaths), pgx.RowTo[uuid.UUID])
	if err != nil {
		return nil, err
	}

	isRevived := func(e Suppression) bool { return slices.Contains(revived, e.ID) }
	return slices.DeleteFunc(entries, isRevived), nil
}

// hideLongDeadDevices hides the devices of new entries that the sweep in package users would miss.
func (s *Store) hideLongDeadDevices(ctx context.Context, q Querier, added []Suppression) error {
	deaths := datedDeaths(added, time.Now().Add(-lateDeathAge))
	if deaths == nil {
		return nil
	}

	return s.Query(ctx, q, s.sql(hideDevicesSQL), deathColumns.args(deaths), skipRows)
}

// WebhookDevicePrefix starts the name of a user's chat webhook, which is the recipient of its jobs.
const WebhookDevicePrefix = "webhook-"
