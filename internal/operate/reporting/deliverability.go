package reporting

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/operate/jobs"
	"github.com/notifyq/notifyq/internal/postgres/replica"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// deliverabilityScan is how long one page counts.
const deliverabilityScan = time.Second

// Deliverability implements notifyq.Client.Deliverability.
func Deliverability(
	ctx context.Context, c *action.Client, p notifyqtype.DeliverabilityParams,
) (page notifyqtype.DeliverabilityPage, err error) {
	filter, err := deliveryFilter(c, &p)
	if err != nil {
		return page, err
	}

	before, err := deliveryCursor.Decode(p.Cursor)
	if err != nil {
		return page, err
	}

	var found store.DeliveryPage
	err = c.Read(ctx, action.ReadTimeout, func(ctx context.Context, from replica.Server) (complete bool, err error) {
		found, err = c.Store.CountDeliveries(ctx, from.Pool, filter, before, deliverabilityScan)
		return true, err
	})
	if err != nil {
		return page, action.DatabaseError("deliverability", err)
	}

	for _, s := range slices.SortedFunc(maps.Keys(found.Counts), store.Source.Compare) {
		n := found.Counts[s]
		page.Items = append(page.Items, notifyqtype.DeliverabilityCounts{
			Tenant:      s.Tenant,
			Channel:     notifyqtype.Channel(s.Channel),
			Group:       s.Group,
			Category:    s.Category,
			Sent:        n.Sent,
			Delivered:   n.Delivered,
			Bounced:     n.Bounced,
			Complained:  n.Complained,
			Dropped:     n.Dropped,
			HardBounced: n.HardBounced,
		})
	}

	slices.SortStableFunc(page.Items, func(a, b notifyqtype.DeliverabilityCounts) int {
		return cmp.Or(
			cmp.Compare(b.HardBounced+b.Complained, a.HardBounced+a.Complained),
			cmp.Compare(b.Sent, a.Sent),
		)
	})

	if found.More {
		page.Next = deliveryCursor.Encode(found.Last)
		if filter.Tenant != nil || filter.Group == nil {
			page.ScannedTo = store.TimeOf(found.Last.ID)
		}
	}
	return page, nil
}

func deliveryFilter(c *action.Client, p *notifyqtype.DeliverabilityParams) (store.CountFilter, error) {
	list, err := jobs.ListFilter(c, &notifyqtype.ListParams{
		Tenant:   p.Tenant,
		Group:    p.Group,
		Category: p.Category,
		Channel:  p.Channel,
		Since:    p.Since,
		Until:    p.Until,
	})
	if err != nil {
		return store.CountFilter{}, err
	}

	filter := store.CountFilter{
		Tenant:     c.Tenant,
		Channel:    list.Channel,
		Created:    list.Created,
		ByGroup:    p.ByGroup,
		ByCategory: p.ByCategory,
	}

	if p.Tenant != "" {
		filter.Tenant = &p.Tenant
	}
	if p.Group != "" {
		filter.Group = &p.Group
	}
	if p.Category != "" {
		filter.Category = &p.Category
	}
	return filter, nil
}

var deliveryCursor = action.CursorFormat[store.DeliveryCursor]{
	Marshal: func(m store.DeliveryCursor) []byte { return append(m.ID[:], m.Tenant...) },
	Unmarshal: func(b []byte) (m store.DeliveryCursor, ok bool) {
		if len(b) < len(m.ID) {
			return m, false
		}
		m = store.DeliveryCursor{ID: uuid.UUID(b), Tenant: string(b[len(m.ID):])}
		return m, m.ID != uuid.Nil && action.CheckText("", m.Tenant, notifyqtype.MaxTenantBytes) == nil
	},
}
