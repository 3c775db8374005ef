package group

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/store"
)

// namesShown is the number of tenants or groups that a warning names.
const namesShown = 3

// selectTenants is the advice that follows a list of other tenants.
const selectTenants = "Select a tenant or all tenants (Go: InTenant or InAllTenants; HTTP: tenant or allTenants=true; CLI: -tenant or -all-tenants)."

type withoutAdviceKey struct{}

// WithoutAdvice returns a context in which a warning does not say how to select tenants. The console has links instead.
func WithoutAdvice(ctx context.Context) context.Context {
	return context.WithValue(ctx, withoutAdviceKey{}, true)
}

// Target is the group that a caller addressed.
type Target struct {
	store.GroupKey

	// SeesAll means that the caller has access to all tenants. Other callers learn nothing about other tenants.
	SeesAll bool

	// Defaulted means that such a caller chose no tenant, and so got the default tenant.
	Defaulted bool
}

// Match describes what a target selects.
type Match struct {
	store.GroupState

	// Tenants is the number of tenants with jobs, if the target is all tenants.
	Tenants int

	target    Target
	advises   bool     // see WithoutAdvice
	found     bool     // it has jobs, or inbox items that wait
	others    []string // some other tenants that have jobs in the group
	ownPauses []string // if the target is all tenants, those that are also paused alone
	all       []string // if the target is all tenants, those that have jobs
	spellings []string // names that differ only in case
}

// Find looks up a target. If it has no jobs, Find also looks for what the caller may have meant.
func Find(ctx context.Context, s *store.Store, q store.Querier, t Target) (m Match, err error) {
	m.target = t
	m.advises = ctx.Value(withoutAdviceKey{}) == nil
	m.GroupState, err = s.GroupState(ctx, q, t.GroupKey)
	if err != nil {
		return m, err
	}

	var tenants []store.GroupTenant
	switch {
	case t.Tenant == store.AllTenants:
		tenants, err = s.GroupTenants(ctx, q, t.Name, math.MaxInt32)
		m.Tenants = len(tenants)
		m.HasJobs = len(tenants) > 0
	case t.SeesAll && (t.Defaulted || !m.HasJobs):
		tenants, err = s.GroupTenants(ctx, q, t.Name, namesShown+2)
	}

	for _, tenant := range tenants {
		if t.Tenant == store.AllTenants {
			m.all = append(m.all, tenant.Name)
		}

		switch {
		case t.Tenant != store.AllTenants && tenant.Name != t.Tenant:
			m.others = append(m.others, tenant.Name)
		case t.Tenant == store.AllTenants && tenant.Paused:
			m.ownPauses = append(m.ownPauses, tenant.Name)
		}
	}

	m.found = m.HasJobs
	if err != nil {
		return m, err
	}
	if m.found {
		return m, nil
	}

	items, err := s.CountWaitingItems(ctx, q, store.ItemFilter{GroupKey: t.GroupKey}, 1)
	m.found = items > 0
	if err != nil {
		return m, err
	}
	if m.found {
		return m, nil
	}

	scope := t.GroupKey
	if t.SeesAll {
		scope.Tenant = store.AllTenants
	}

	m.spellings, err = s.GroupSpellings(ctx, q, scope)
	m.spellings = slices.DeleteFunc(m.spellings, func(name string) bool { return name == t.Name })
	return m, err
}

// StaysPaused reports whether a pause in all tenants outlasts the resumption in one tenant. A tenant without jobs must not learn of the group.
func (m *Match) StaysPaused() bool {
	return (m.found || m.target.SeesAll) && m.target.Tenant != store.AllTenants && !m.PausedInAllTenantsAt.IsZero()
}

// A group is still being scheduled if it got a job within recently. Only maxSearched tenants are searched for one.
const (
	recently    = 10 * time.Second
	maxSearched = 100
)

// CancelWarning warns if a cancellation ended a pause while jobs were still being added. It is empty after an error.
func (m *Match) CancelWarning(ctx context.Context, s *store.Store, pool *pgxpool.Pool) string {
	if m.PausedAt.IsZero() || m.StaysPaused() {
		return ""
	}

	f := store.Filter{Group: m.target.Name}
	tenants := []string{m.target.Tenant}

	f.Created.Since = time.Now().Add(-recently)
	if m.PausedAt.After(f.Created.Since) {
		f.Created.Since = m.PausedAt
	}
	if m.target.Tenant == store.AllTenants {
		tenants = m.all[:min(len(m.all), maxSearched)]
	}

	for _, tenant := range tenants {
		f.Tenant = &tenant
		if page, _ := s.List(ctx, pool, f, uuid.Max, 1, time.Second); len(page.Jobs) > 0 {
			return "The group got jobs in the last seconds. Cancelling ended its pause, so further jobs are sent. If it is still being scheduled, pause it again."
		}
	}
	return ""
}

// Suspect reports whether the caller probably meant other jobs. Otherwise, a group without jobs may just be finished and deleted.
func (m *Match) Suspect() bool { return m.others != nil || len(m.spellings) > 0 }

// Warning says why an action does less than the caller may expect, or is empty. The action is empty for a read.
func (m *Match) Warning(action store.GroupAction) string {
	var sentences []string
	say := func(when bool, sentence string) {
		if when {
			sentences = append(sentences, sentence)
		}
	}

	resumes := action == store.ResumeGroup
	say(!m.found, "Nothing matched: the group has no jobs"+m.place()+".")
	say(!m.found && action == store.PauseGroup, "The pause applies to jobs that are scheduled there later.")
	say(resumes && m.StaysPaused(), "The group stays paused, because an operator paused it in all tenants. It must be resumed in all tenants.")
	say(resumes && m.found && m.PausedAt.IsZero() && !m.StaysPaused(), "Nothing was resumed: the group was not paused"+m.placeOfPause()+".")
	say(m.found && m.others != nil, "This covers only the default tenant's jobs.")
	say(m.others != nil, "Other tenants have this group: "+list(m.others)+".")
	say(m.others != nil && m.advises, selectTenants)
	say(len(m.spellings) > 0, "Group names are case-sensitive. Did you mean "+list(m.spellings)+"?")
	say(m.ownPauses != nil && (resumes || action == ""),
		"These tenants have their own pause, which must be resumed in each tenant: "+list(m.ownPauses)+".")

	return strings.Join(sentences, " ")
}

func (m *Match) place() string {
	switch t := m.target; {
	case !t.SeesAll:
		return ""
	case t.Tenant == store.AllTenants:
		return " in any tenant"
	case t.Tenant == "":
		return " in the default tenant"
	default:
		return fmt.Sprintf(" in tenant %q", t.Tenant)
	}
}

func (m *Match) placeOfPause() string {
	if m.target.Tenant == store.AllTenants {
		return " in all tenants"
	}
	return m.place()
}

func list(names []string) string {
	shown := make([]string, min(len(names), namesShown))
	for i := range shown {
		shown[i] = strconv.Quote(names[i])
		if names[i] == "" {
			shown[i] = "the default tenant"
		}
	}

	if len(names) > namesShown {
		return strings.Join(shown, ", ") + " and more"
	}

	return strings.Join(shown, ", ")
}
