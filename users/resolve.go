package users

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
)

// unknownUser is the ErrorCode of a job whose Notification.User was never stored. Erasure cancels its user's jobs itself.
const unknownUser = "unknown_user"

// Attach makes a worker apply users' current addresses, time zones and preferences, in all tenants. It also applies
// Via.UnlessRead and renders Config.Templates. It sets cfg.Client if that is nil.
//
// Set the application's hooks first. Its Resolve then runs after this package's, and its Prepare runs before rendering.
func (c *Client) Attach(cfg *notifyq.WorkerConfig) {
	worker := *c
	worker.tx, worker.sqlTx, worker.broken = nil, nil, nil
	cfg.Client = cmp.Or(cfg.Client, c.root)
	resolve := cfg.Resolve
	cfg.Resolve = func(ctx context.Context, targets []*notifyq.Target) error {
		if err := worker.resolve(ctx, targets); err != nil || resolve == nil {
			return err
		}
		return resolve(ctx, targets)
	}
	steps := []func(context.Context, *notifyq.Delivery) error{(&unlessRead{c: &worker}).prepare}
	if cfg.Prepare != nil {
		steps = append(steps, cfg.Prepare)
	}
	if c.cfg.Templates != nil {
		steps = append(steps, c.cfg.Templates.Prepare)
	}
	cfg.Prepare = func(ctx context.Context, d *notifyq.Delivery) error {
		for _, step := range steps {
			if err := step(ctx, d); err != nil {
				return err
			}
		}
		keepSubscription(d)
		return nil
	}
}

// keepSubscription gives a digest for a browser the subscription of its items, without which it cannot be sent.
func keepSubscription(d *notifyq.Delivery) {
	if d.User == "" || len(d.Items) == 0 {
		return
	}
	var item, whole struct{ Subscription json.RawMessage }
	if json.Unmarshal(d.Items[len(d.Items)-1].Payload, &item) != nil || item.Subscription == nil {
		return
	}
	for range strictjson.Members(d.Payload) { // only an object has members
		if json.Unmarshal(d.Payload, &whole) == nil && whole.Subscription == nil {
			d.Payload = withMember(d.Payload, "subscription", item.Subscription)
		}
		return
	}
}

// A job moves only to an address, and only from one. If its recipient is no longer on record, any device on the channel
// means that it was a device.
const resolveSQL = `
select t.n, u.ref, u.secret, u.erasing, u.time_zone, coalesce(k.current, false), coalesce(k.address, ''),
       coalesce((select c.definition::text from @user_categories c where c.name = t.category), '{}')
  from unnest($1::text[], $2::text[], $3::text[], $4::text[], $5::text[]) with ordinality t (tenant, id, category, channel, canonical, n)
 cross join lateral (select * from @users u where u.tenant = t.tenant and u.id = t.id offset 0) u
 cross join lateral (
    select bool_or(k.canonical = t.canonical and k.removed_at is null) as current,
           case when not coalesce(bool_or(k.device) filter (where k.canonical = t.canonical), bool_or(k.device))
                then max(k.address) filter (where not k.device and k.removed_at is null) end as address
      from (select * from @user_contacts k where k.tenant = u.tenant and k.ref = u.ref offset 0) k where k.channel = t.channel) k`

// A resolution is what is stored about one target.
type resolution struct {
	ref              uuid.UUID // zero for an unknown user
	secret           []byte
	erasing, current bool   // current: the user still has the job's recipient
	zone, address    string // address is where the job may move
	category         *Category
}

// resolve is the WorkerConfig.Resolve hook.
func (c *Client) resolve(ctx context.Context, targets []*notifyq.Target) error {
	if len(targets) == 0 {
		return nil
	}
	return c.read(ctx, "resolve users", func(q store.Querier) error {
		found, err := c.readResolutions(ctx, q, targets)
		if err != nil {
			return err
		}
		var refs []uuid.UUID
		seen := make(map[uuid.UUID]bool, len(found))
		for i, r := range found {
			if !targets[i].Essential && !seen[r.ref] {
				refs, seen[r.ref] = append(refs, r.ref), true
			}
		}
		var chosen map[uuid.UUID]choices
		if refs != nil {
			if chosen, err = c.loadChoices(ctx, q, refs...); err != nil {
				return err
			}
		}
		for i, t := range targets {
			c.apply(t, &found[i], chosen[found[i].ref])
		}
		return nil
	})
}

func (c *Client) readResolutions(ctx context.Context, q store.Querier, targets []*notifyq.Target) ([]resolution, error) {
	var rows columns
	for _, t := range targets {
		rows.add(t.Tenant, t.User, t.Category, string(t.Channel), c.core.Canonical(string(t.Channel), t.Recipient))
	}
	found, decoded := make([]resolution, len(targets)), map[string]*Category{}
	var n int
	var r resolution
	var definition string
	columns := []any{&n, &r.ref, &r.secret, &r.erasing, &r.zone, &r.current, &r.address, &definition}
	return found, c.query(ctx, q, resolveSQL, rows.args(), columns, func() error {
		if r.category = decoded[definition]; r.category == nil {
			r.category = new(Category)
			if err := json.Unmarshal([]byte(definition), r.category); err != nil {
				return fmt.Errorf("decode category: %w", err)
			}
			decoded[definition] = r.category
		}
		found[n-1] = r
		return nil
	})
}

// apply checks preferences before contacts, so that a user who has opted out gets no fallback either.
func (c *Client) apply(t *notifyq.Target, r *resolution, chosen choices) {
	switch {
	case r.ref == uuid.Nil:
		t.Unreachable = unknownUser
	case r.erasing:
		t.Unreachable = notifyq.UnreachableErased
	case !t.Essential && !chosen.allow(t.Category, r.category.via(t.Channel), t.Channel):
		t.Unreachable = notifyq.UnreachablePreference
	case !r.current && r.address == "":
		t.Unreachable = notifyq.UnreachableNoContact
	default:
		if !r.current {
			t.Recipient = r.address
		}
		if r.zone != "" || noticeOf(t.IdempotencyKey) != uuid.Nil { // the application's own job may have a zone of its own
			t.TimeZone = r.zone
		}
		if t.Category != "" {
			t.UnsubscribeURL = c.unsubscribeURL(r.ref, r.secret, t.Category, t.Channel)
		}
	}
}
