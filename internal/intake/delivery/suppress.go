package delivery

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/notifyq/notifyq/internal/intake/address"
	"github.com/notifyq/notifyq/internal/store"
)

// suppress changes the suppression list as the reports require.
func (b *batch) suppress(ctx context.Context) error {
	reports, err := b.withoutOutdatedKeywords(ctx)
	if err != nil {
		return err
	}
	var entries []store.Suppression
	var narrowed []int
	for _, r := range reports {
		switch {
		case r.Address == "" || r.Channel == "", (r.job == nil || r.copy) && !r.hasValidAddress():
		case r.Kind == restarted:
			stops := store.SuppressionFilter{
				Tenant: r.Tenant, Channel: r.Channel, Addresses: []string{r.Address}, Reason: store.SuppressStop,
				Until: r.At.Add(time.Second), // vendors truncate times to seconds
			}
			if _, err := b.store.RemoveSuppressions(ctx, b.tx, stops); err != nil {
				return err
			}
		case r.reason() != "":
			if r.rematch && r.job != nil && r.Tenant == nil {
				narrowed = append(narrowed, len(entries))
			}
			entries = append(entries, r.suppression())
		}
	}
	if _, err := b.store.AddSuppressions(ctx, b.tx, entries); err != nil {
		return err
	}
	// While these reports had no job, they suppressed their address for all tenants.
	var wide []store.Suppression
	for _, i := range narrowed {
		entries[i].Tenant, entries[i].AllTenants = "", true
		wide = append(wide, entries[i])
	}
	return b.store.WithdrawSuppressions(ctx, b.tx, wide)
}

// hasValidAddress keeps malformed addresses off the list, where one would make an export impossible to import.
func (r *Report) hasValidAddress() bool {
	_, rule := address.Clean(r.Channel, r.Address)
	return rule == "" && len(r.Address) <= address.MaxBytes(r.Channel, r.Address) && (r.Channel != "EMAIL" || strings.Count(r.Address, "@") <= 1)
}

// reason returns why the report suppresses its address, or "".
func (r *Report) reason() string {
	if r.Kind == dropped && r.SuppressFor > 0 {
		return store.SuppressInvalid
	}
	return effects[r.Kind].suppresses
}

func (r *Report) suppression() store.Suppression {
	e := store.Suppression{
		Channel: r.Channel, Address: r.Address, Reason: r.reason(), Provider: r.Provider, Code: r.Code,
		JobID: r.JobID, CreatedAt: r.At, Automatic: true, Event: r.Events,
	}
	if e.Undeliverable() && r.SuppressFor > 0 {
		e.ExpiresAt = r.ReceivedAt.Add(r.SuppressFor)
	}
	switch {
	case r.job != nil:
		e.Tenant, e.JobCategory, e.Erased = r.job.Tenant, r.job.Category, r.job.Erased
	case r.Tenant != nil:
		e.Tenant = *r.Tenant
	default:
		e.AllTenants = true
	}
	return e
}

// withoutOutdatedKeywords returns the reports, except each STOP or START that a later reply has reversed.
func (b *batch) withoutOutdatedKeywords(ctx context.Context) ([]*Report, error) {
	var addresses []string
	replies := make(map[string][]store.Report)
	for _, r := range b.reports {
		if r.isKeyword() {
			addresses, replies[r.Address] = append(addresses, r.Address), append(replies[r.Address], r.Report)
		}
	}
	if len(addresses) == 0 {
		return b.reports, nil
	}
	stored, err := b.store.ReportsAbout(ctx, b.tx, addresses, []string{stopped, restarted})
	for _, r := range stored {
		replies[r.Address] = append(replies[r.Address], r)
	}
	return slices.DeleteFunc(slices.Clone(b.reports), func(r *Report) bool {
		return r.isKeyword() && slices.ContainsFunc(replies[r.Address], r.reversedBy)
	}), err
}

func (r *Report) reversedBy(other store.Report) bool {
	covers := other.Tenant == nil || r.Tenant != nil && *r.Tenant == *other.Tenant
	return covers && other.Kind != r.Kind && other.Channel == r.Channel &&
		cmp.Or(other.At.Compare(r.At), other.ReceivedAt.Compare(r.ReceivedAt)) > 0
}
