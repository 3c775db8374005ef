package store

import (
	"fmt"
	"strings"

	"github.com/google/uuid"
)

// listPlans cover every filter. The cursor must be part of the index condition.
func (p *planTables) listPlans() map[string]planned {
	all := map[string]planned{}
	for _, f := range allFilters() {
		all[filterName(f)] = p.listPlan(f, p.jobs[planBatch/2].ID)
	}
	return all
}

// allFilters are the combinations of filters; a tenant's name may be empty.
func allFilters() (filters []Filter) {
	rare, none, recipient, channel := "rare", "", "hot", "SMS"
	for _, tenant := range []*string{nil, &none, &rare} {
		for _, r := range []*string{nil, &recipient} {
			for _, c := range []*string{nil, &channel} {
				for status := int16(-1); status <= 5; status++ {
					f := Filter{Tenant: tenant, RecipientKey: r, Channel: c}
					if status >= 0 {
						f.Status = &status
					}
					filters = append(filters, f)
				}
			}
		}
	}
	for _, tenant := range planTenants() {
		filters = append(filters, Filter{Tenant: tenant, Error: ErrorFilter{Contains: "full"}}.parts()...)
		filters = append(filters, Filter{Tenant: tenant, ProviderID: "rare"}.parts()...)
	}
	for _, tenant := range []*string{&none, &rare} {
		filters = append(filters, Filter{Tenant: tenant, Group: "k5"}, Filter{Tenant: tenant, Group: "k5", Status: new(StatusFailed)})
	}
	return filters
}

func filterName(f Filter) string {
	var parts []string
	for name, value := range map[string]*string{"tenant": f.Tenant, "recipient": f.RecipientKey, "channel": f.Channel} {
		if value != nil {
			parts = append(parts, fmt.Sprintf("%s %q", name, *value))
		}
	}
	if f.Status != nil {
		parts = append(parts, fmt.Sprint("status ", *f.Status))
	}
	return strings.Join(append(parts, f.Error.Contains, f.ProviderID, f.Group), ", ")
}

func (p *planTables) listPlan(f Filter, before uuid.UUID) planned {
	w, _ := f.walk()
	most := readCap
	if w.shared {
		most = readCapShared
	}
	sql, args := p.store.list(f, w, before, most, planBatch)
	return planned{sql: sql, args: args, most: most, walks: true, walk: filterIndex(f)}
}

// filterIndex returns the index that a filter must scan.
func filterIndex(f Filter) string {
	named := hasName(f.Tenant)
	switch {
	case f.RecipientKey != nil && named:
		return "notifications_tenant_recipient"
	case f.RecipientKey != nil:
		return "notifications_recipient_key"
	case f.Group != "":
		return "notifications_group"
	case (f.Status == nil || *f.Status == 2) && named:
		return "notifications_tenant"
	case f.Status == nil || *f.Status == 2 && f.ProviderID == "" && (f.Tenant != nil || f.Channel != nil):
		return "notifications_pkey"
	case *f.Status < 2 && named:
		return "notification_queue_tenant"
	case *f.Status == 0:
		return "notification_queue_pkey"
	case *f.Status == 1:
		return "notification_queue_processing"
	case *f.Status == 2:
		return "notification_outcomes_pkey"
	case f.Tenant != nil:
		return "notification_outcomes_tenant_status"
	default:
		return "notification_outcomes_status"
	}
}
