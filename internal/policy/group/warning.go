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

// The advice that follows a list of other tenants.
const (
	SelectTenants          = "Select a tenant or all tenants (Go: InTenant or InAllTenants; HTTP: tenant or allTenants=true; CLI: -tenant or -all-tenants)."
	SelectTenantsInConsole = "Enter a tenant on the Groups page, or tick “All tenants” there."
)

// Target is the group that a caller addressed.
type Target struct {
	store.GroupKey

	// SeesAll means that the caller has access to all tenants. Other callers learn nothing about other tenants.
	SeesAll bool

	// Defaulted means that such a caller chose no tenant, and so got the default tenant.
	Defaulted bool

	// Advice tells the caller how to select tenants.
	Advice string
}

// Match describes what a target selects.
type Match struct {
	store.GroupState

	// Tenants is the number of tenants with jobs, if the target is all tenants.
	Tenants int

	target       Target
	found        bool     // it has jobs, or inbox items that wait
	otherTenants []string // some other tenants that have jobs in the group
	ownPauses    []string // if the target is all tenants, those that are also paused alone
	allTenants   []string // if the target is all tenants, those that have jobs
	spellings    []string // names that differ only in case
}

// Find looks up a target. If it has no jobs, Find also looks for what the caller may have meant.
func Find(ctx context.Context, s *store.Store, q store.Querier, target Target) (Match, error) {
	state, err := s.GroupState(ctx, q, target.GroupKey)
	if err != nil {
		return Match{}, err
	}

	m := Match{GroupState: state, target: target}
	switch {
	case target.Tenant == store.AllTenants:
		err = m.findAllTenants(ctx, s, q)
	case target.SeesAll && (target.Defaulted || !m.HasJobs):
		err = m.findOtherTenants(ctx, s, q)
	}
	if err != nil {
		return Match{}, err
	}
	if m.HasJobs {
		m.found = true
		return m, nil
	}

	items, err := s.CountWaitingItems(ctx, q, store.ItemFilter{GroupKey: target.GroupKey}, 1)
	if err != nil {
		return Match{}, err
	}
	if items > 0 {
		m.found = true
		return m, nil
	}

	scope := target.GroupKey
	if target.SeesAll {
		scope.Tenant = store.AllTenants
	}

	spellings, err := s.GroupSpellings(ctx, q, scope)
	if err != nil {
		return Match{}, err
	}
	m.spellings = slices.DeleteFunc(spellings, func(name string) bool { return name == target.Name })
	return m, nil
}

// FindRequests makes the requests of notify_json count as a match, because a cancellation covers them.
func (m *Match) FindRequests(ctx context.Context, s *store.Store, q store.Querier) (err error) {
	if m.found {
		return nil
	}

	m.found, err = s.GroupHasRequests(ctx, q, m.target.GroupKey)
	if m.found {
		m.spellings = nil
	}
	return err
}

// findAllTenants notes every tenant that has jobs in the group.
func (m *Match) findAllTenants(ctx context.Context, s *store.Store, q store.Querier) error {
	tenants, err := s.GroupTenants(ctx, q, m.target.Name, math.MaxInt32)
	if err != nil {
		return err
	}

	m.Tenants = len(tenants)
	m.HasJobs = len(tenants) > 0
	for _, tenant := range tenants {
		m.allTenants = append(m.allTenants, tenant.Name)
		if tenant.Paused {
			m.ownPauses = append(m.ownPauses, tenant.Name)
		}
	}
	return nil
}

// findOtherTenants notes a few tenants besides the target that have jobs in the group.
func (m *Match) findOtherTenants(ctx context.Context, s *store.Store, q store.Querier) error {
	// One of them may be the target, and another shows that there are more.
	tenants, err := s.GroupTenants(ctx, q, m.target.Name, namesShown+2)
	if err != nil {
		return err
	}

	for _, tenant := range tenants {
		if tenant.Name != m.target.Tenant {
			m.otherTenants = append(m.otherTenants, tenant.Name)
		}
	}
	return nil
}

// StaysPaused reports whether a pause in all tenants outlasts the resumption in one tenant. A tenant without jobs must not
// learn of the group.
func (m *Match) StaysPaused() bool {
	return (m.found || m.target.SeesAll) && m.target.Tenant != store.AllTenants && !m.PausedInAllTenantsAt.IsZero()
}

// A group is still being scheduled if it got a job within recentJobWindow. Only maxSearched tenants are searched for one.
const (
	recentJobWindow = 10 * time.Second
	maxSearched     = 100
)

// CancelWarning warns if a cancellation ended a pause while jobs were still being added. It is empty after an error.
func (m *Match) CancelWarning(ctx context.Context, s *store.Store, pool *pgxpool.Pool) string {
	if m.PausedAt.IsZero() || m.StaysPaused() {
		return ""
	}

	filter := store.Filter{Group: m.target.Name}
	filter.Created.Since = time.Now().Add(-recentJobWindow)
	if m.PausedAt.After(filter.Created.Since) {
		filter.Created.Since = m.PausedAt
	}

	tenants := []string{m.target.Tenant}
	if m.target.Tenant == store.AllTenants {
		tenants = m.allTenants[:min(len(m.allTenants), maxSearched)]
	}

	for _, tenant := range tenants {
		filter.Tenant = &tenant
		if page, _ := s.List(ctx, pool, filter, uuid.Max, 1, time.Second); len(page.Jobs) > 0 {
			return "The group got jobs in the last seconds. Cancelling ended its pause, so further jobs are sent. If it is still being scheduled, pause it again."
		}
	}
	return ""
}

// Suspect reports whether the caller probably meant other jobs. Otherwise, a group without jobs may just be finished and deleted.
func (m *Match) Suspect() bool { return m.otherTenants != nil || len(m.spellings) > 0 }

// Warning says why an action does less than the caller may expect, or is empty. The action is empty for a read.
func (m *Match) Warning(action store.GroupAction) string {
	var sentences []string
	add := func(sentence string) { sentences = append(sentences, sentence) }

	if !m.found {
		add("Nothing matched: the group has no jobs" + m.place() + ".")
		if action == store.PauseGroup {
			add("The pause applies to jobs that are scheduled there later.")
		}
	}

	if action == store.ResumeGroup {
		if m.StaysPaused() {
			add("The group stays paused, because an operator paused it in all tenants. It must be resumed in all tenants.")
		} else if m.found && m.PausedAt.IsZero() {
			add("Nothing was resumed: the group was not paused" + m.placeOfPause() + ".")
		}
	}

	if m.otherTenants != nil {
		if m.found {
			add("This covers only the default tenant's jobs.")
		}
		add("Other tenants have this group: " + formatNames(m.otherTenants) + ".")
		add(m.target.Advice)
	}

	if len(m.spellings) > 0 {
		add("Group names are case-sensitive. Did you mean " + formatNames(m.spellings) + "?")
	}
	if m.ownPauses != nil && (action == store.ResumeGroup || action == "") {
		add("These tenants have their own pause, which must be resumed in each tenant: " + formatNames(m.ownPauses) + ".")
	}

	return strings.Join(sentences, " ")
}

func (m *Match) place() string {
	switch target := m.target; {
	case !target.SeesAll:
		return ""
	case target.Tenant == store.AllTenants:
		return " in any tenant"
	case target.Tenant == "":
		return " in the default tenant"
	default:
		return fmt.Sprintf(" in tenant %q", target.Tenant)
	}
}

func (m *Match) placeOfPause() string {
	if m.target.Tenant == store.AllTenants {
		return " in all tenants"
	}
	return m.place()
}

func formatNames(names []string) string {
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
