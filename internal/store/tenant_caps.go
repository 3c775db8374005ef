package store

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq/notifyqtype"
)

// Caps limits what a tenant stores. cap_room() counts each resource.
type Caps struct {
	ContentBytes     int64 `json:"contentBytes,omitempty"`
	Policies         int64 `json:"policies,omitempty"`
	PausedGroups     int64 `json:"pausedGroups,omitempty"`
	Redrives         int64 `json:"redrives,omitempty"`
	Suppressions     int64 `json:"suppressions,omitempty"`
	WebhookEndpoints int64 `json:"webhookEndpoints,omitempty"`
	Users            int64 `json:"users,omitempty"`
	InboxItems       int64 `json:"inboxItems,omitempty"`
}

// Cap names a field of Caps, as in JSON.
type Cap string

// The caps.
const (
	CapContentBytes     Cap = "contentBytes"
	CapPolicies         Cap = "policies"
	CapPausedGroups     Cap = "pausedGroups"
	CapRedrives         Cap = "redrives"
	CapSuppressions     Cap = "suppressions"
	CapWebhookEndpoints Cap = "webhookEndpoints"
	CapUsers            Cap = "users"
	CapInboxItems       Cap = "inboxItems"
)

// AllCaps lists the caps in the order of their fields.
func AllCaps() []Cap {
	return []Cap{
		CapContentBytes,
		CapPolicies,
		CapPausedGroups,
		CapRedrives,
		CapSuppressions,
		CapWebhookEndpoints,
		CapUsers,
		CapInboxItems,
	}
}

// Of returns the field of a cap, or nil if the name is unknown.
func (c *Caps) Of(name Cap) *int64 {
	switch name {
	case CapContentBytes:
		return &c.ContentBytes
	case CapPolicies:
		return &c.Policies
	case CapPausedGroups:
		return &c.PausedGroups
	case CapRedrives:
		return &c.Redrives
	case CapSuppressions:
		return &c.Suppressions
	case CapWebhookEndpoints:
		return &c.WebhookEndpoints
	case CapUsers:
		return &c.Users
	case CapInboxItems:
		return &c.InboxItems
	default:
		return nil
	}
}

// CapError means that a write was refused. It changed nothing, unless Refused is set.
type CapError struct {
	Cap     Cap
	Limit   int64 // the cap's value, or 0 if it was not read
	Refused int   // the manual entries of an import that did not fit; its other entries were stored
}

// Name returns a phrase such as "policies cap of 20".
func (e *CapError) Name() string {
	if e.Limit == 0 {
		return string(e.Cap) + " cap"
	}
	return fmt.Sprintf("%s cap of %d", e.Cap, e.Limit)
}

func (e *CapError) Error() string {
	text := "the tenant has reached its " + e.Name()
	if e.Refused > 0 {
		text += fmt.Sprintf(": %d of the manual entries did not fit, and all other entries were stored", e.Refused)
	}
	return text
}

// Is reports whether target is ErrCapReached.
func (e *CapError) Is(target error) bool { return target == notifyqtype.ErrCapReached }

// CapReached returns the error for a cap that has refused a write. It omits the cap's value if it cannot read it.
func (s *Store) CapReached(ctx context.Context, q Querier, name Cap, tenant string) *CapError {
	limits, err := s.LimitsOfTenants(ctx, q, []string{tenant})
	if err != nil {
		return &CapError{Cap: name}
	}

	reached := &CapError{Cap: name}
	if len(limits) > 0 {
		reached.Limit = *limits[0].Of(name)
	}
	return reached
}

var capRoomSQL = register(`select @cap_room($1::text, $2::text)`)

// capRooms locks a cap of those tenants that have it, in name order, and returns the room of each.
func (s *Store) capRooms(ctx context.Context, tx Querier, name Cap, tenants []string) (map[string]int64, error) {
	anyNamed := slices.ContainsFunc(tenants, func(tenant string) bool { return tenant != "" })
	if !anyNamed {
		return nil, nil
	}

	limits, err := s.LimitsOfTenants(ctx, tx, distinct(tenants))
	if err != nil {
		return nil, err
	}

	rooms := map[string]int64{}
	for _, l := range limits {
		if *l.Of(name) == 0 {
			continue
		}

		var room *int64
		if err := tx.QueryRow(ctx, s.sql(capRoomSQL), l.Tenant, string(name)).Scan(&room); err != nil {
			return nil, err
		}

		if room != nil {
			rooms[l.Tenant] = *room
		}
	}

	return rooms, nil
}

const (
	capSavepointSQL        = `savepoint notifyq_cap`
	undoCapSavepointSQL    = `rollback to ` + capSavepointSQL
	releaseCapSavepointSQL = `release ` + capSavepointSQL
)

// WithinCap calls write, and undoes it if it has added to what one of the tenants stores and left it above the cap. A replay or
// a change of an existing item therefore always passes. It refuses tenants that are being purged. The transaction
// stays usable after a *CapError or ErrTenantPurging.
func (s *Store) WithinCap(ctx context.Context, tx Querier, name Cap, tenants []string, write func() error) error {
	if err := s.CheckWritable(ctx, tx, tenants...); err != nil {
		return err
	}

	before, err := s.capRooms(ctx, tx, name, tenants)
	if err != nil {
		return err
	}
	if len(before) == 0 {
		return write()
	}

	if _, err := tx.Exec(ctx, capSavepointSQL); err != nil {
		return err
	}
	if err := write(); err != nil {
		return err
	}

	after, err := s.capRooms(ctx, tx, name, slices.Collect(maps.Keys(before)))
	if err != nil {
		return err
	}

	// A tenant may already be above a lowered cap. Refuse the write only if it has used more room.
	var refusal error
	for tenant, room := range after {
		if room < 0 && room < before[tenant] {
			refusal = s.CapReached(ctx, tx, name, tenant)
		}
	}

	if refusal != nil {
		if _, err := tx.Exec(ctx, undoCapSavepointSQL); err != nil {
			return err
		}
	}

	if _, err := tx.Exec(ctx, releaseCapSavepointSQL); err != nil {
		return err
	}
	return refusal
}

// CapRoom locks a tenant's cap, and returns how many more items fit.
func (s *Store) CapRoom(ctx context.Context, tx Querier, name Cap, tenant string) (int, error) {
	rooms, err := s.capRooms(ctx, tx, name, []string{tenant})
	if err != nil {
		return 0, err
	}

	room, capped := rooms[tenant]
	if !capped {
		return math.MaxInt, nil
	}
	return int(max(room, 0)), nil
}

// CheckCap returns a *CapError if a tenant is above a cap. Call it after a write that has added items, and undo that on an error.
func (s *Store) CheckCap(ctx context.Context, tx Querier, name Cap, tenant string) error {
	rooms, err := s.capRooms(ctx, tx, name, []string{tenant})
	if err != nil {
		return err
	}

	if rooms[tenant] < 0 {
		return s.CapReached(ctx, tx, name, tenant)
	}
	return nil
}

var unexpiredSuppressionsSQL = register(`
select s.id from unnest($1::uuid[]) x (id) join @suppressions s on s.id = any(array[x.id])
 where coalesce(s.expires_at, 'infinity') > statement_timestamp()`)

// SuppressionsWithinCap removes the new manual entries that do not fit into a tenant's cap. Earlier entries get the room. Without
// manual entries it takes no lock, so an opt-out never waits for the cap. If exempt is set, it only checks that the
// tenant is writable.
func (s *Store) SuppressionsWithinCap(
	ctx context.Context, tx Querier, tenant string, secret *Secret, entries []Suppression, exempt bool,
) ([]Suppression, error) {
	if !slices.ContainsFunc(entries, func(e Suppression) bool { return e.Reason == notifyqtype.SuppressionManual }) {
		return entries, nil
	}
	if err := s.CheckWritable(ctx, tx, tenant); err != nil {
		return nil, err
	}
	if exempt {
		return entries, nil
	}

	rooms, err := s.capRooms(ctx, tx, CapSuppressions, []string{tenant})
	if err != nil {
		return entries, err
	}

	room, capped := rooms[tenant]
	if !capped || room >= int64(len(entries)) {
		return entries, nil
	}

	ids := make([]uuid.UUID, len(entries))
	for i := range entries {
		entries[i].setHashAndID(secret)
		ids[i] = entries[i].ID
	}

	found, err := collect(ctx, tx, s.sql(unexpiredSuppressionsSQL), []any{uuids(ids)}, pgx.RowTo[[16]byte])
	if err != nil {
		return entries, err
	}

	stored := make(map[uuid.UUID]bool, len(found))
	for _, id := range found {
		stored[id] = true
	}

	// Only new manual entries use room, and duplicates use it once.
	fit := entries[:0]
	for _, e := range entries {
		if e.Reason == notifyqtype.SuppressionManual && !stored[e.ID] {
			if room <= 0 {
				continue
			}
			room--
			stored[e.ID] = true
		}
		fit = append(fit, e)
	}

	return fit, nil
}

// MarkOverCap sets OverCap on the jobs whose new contents do not fit into their tenant's cap. Earlier jobs get the room.
func (s *Store) MarkOverCap(ctx context.Context, tx Querier, jobs []*NewJob) error {
	var tenants, hashes []string
	for _, job := range jobs {
		for hash := range job.ownContents() {
			if job.Tenant != "" {
				tenants = append(tenants, job.Tenant)
				hashes = append(hashes, hash)
			}
		}
	}

	rooms, err := s.capRooms(ctx, tx, CapContentBytes, tenants)
	if err != nil {
		return err
	}
	if len(rooms) == 0 {
		return nil
	}

	stored := map[string]bool{}
	if err := query(ctx, tx, s.sql(shareContentsSQL), []any{distinct(hashes)}, collectByHash(stored)); err != nil {
		return err
	}

	for _, job := range jobs {
		own := job.ownContents()

		// A content uses no room if it is already stored, or if an earlier job of the batch adds it.
		var added int64
		for hash, data := range own {
			if !stored[hash] {
				added += int64(len(data))
			}
		}

		room, capped := rooms[job.Tenant]
		job.OverCap = capped && !job.GroupCancelled && added > max(room, 0)
		if capped && !job.OverCap {
			rooms[job.Tenant] -= added
			for hash := range own {
				stored[hash] = true
			}
		}
	}

	return nil
}

// ownContents returns the contents that a job and its fallback bring with them, by hash.
func (j *NewJob) ownContents() map[string][]byte {
	own := map[string][]byte{}
	for part := range j.WithFallback {
		if part.Packed != nil {
			maps.Copy(own, part.Packed.Own)
		}
	}
	return own
}
