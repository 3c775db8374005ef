package diagnose

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/notifyq/notifyq/internal/base/warn"
	"github.com/notifyq/notifyq/internal/policy/category"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

const (
	// maxRuleScan is how many policies, and how many tenants' limits, a check reads.
	maxRuleScan = 5000
	// maxUsageScan is how many jobs are searched for a category that nothing declares.
	maxUsageScan = 100_000

	// An item waits for a user's digest only if it expires at least an hour after it.
	minDailyDigestExpiry  = 25 * time.Hour
	minWeeklyDigestExpiry = minDailyDigestExpiry + 6*24*time.Hour
)

// Waits selects the rules that are checked for conflicts with quiet hours and users' digests.
type Waits struct {
	// Tenant is nil for all tenants.
	Tenant *string

	// Categories have changed. If it is nil, a backlog limit has changed instead.
	Categories []string
}

// categoryRules is what is stored about categories.
type categoryRules struct {
	declared []store.UserCategory
	policies []*category.Policy // the defaults come first

	essential map[string]bool // by name in lower case, among all categories
}

// categoryRules reads the given categories, or all if names is nil.
func (r Reader) categoryRules(ctx context.Context, q store.Querier, tenant *string, names []string) (categoryRules, error) {
	declared, rows, err := r.Store.CategoryRules(ctx, q, tenant, maxRuleScan)
	if err != nil {
		return categoryRules{}, err
	}

	rules := categoryRules{essential: map[string]bool{}}
	for _, c := range declared {
		if names == nil || slices.Contains(names, c.Name) {
			rules.declared = append(rules.declared, c)
		}
	}
	for _, row := range rows {
		policy := category.Decode(row)
		if policy.Essential {
			rules.essential[strings.ToLower(row.Category)] = true
		}
		if names == nil || slices.Contains(names, row.Category) {
			rules.policies = append(rules.policies, policy)
		}
	}
	return rules, nil
}

// waitingRules omits the essential categories, because their jobs never wait.
func (r Reader) waitingRules(ctx context.Context, q store.Querier, w Waits) (categoryRules, error) {
	rules, err := r.categoryRules(ctx, q, w.Tenant, w.Categories)
	if err != nil {
		return categoryRules{}, err
	}

	essential := map[string]bool{}
	for _, c := range rules.declared {
		essential[c.Name] = rules.essential[strings.ToLower(c.Name)]
	}

	// A category's own policies replace one in another case. Its default is applied last, so an essential one wins.
	for _, policy := range slices.Backward(rules.policies) {
		essential[policy.Row.Category] = policy.Essential
	}

	rules.declared = slices.DeleteFunc(rules.declared, func(c store.UserCategory) bool { return essential[c.Name] })
	rules.policies = slices.DeleteFunc(rules.policies, func(policy *category.Policy) bool {
		return essential[policy.Row.Category]
	})
	return rules, nil
}

// WaitWarnings describes the expiries that defeat users' digests, and a backlog limit that quiet hours can fill. It reads through
// q, which may be a caller's transaction.
func (r Reader) WaitWarnings(ctx context.Context, q store.Querier, w Waits) ([]string, error) {
	rules, err := r.waitingRules(ctx, q, w)
	if err != nil {
		return nil, err
	}

	var all []string
	if w.Categories != nil {
		all = rules.expiryWarnings(w.Tenant)
	}

	text, err := r.missingReserve(ctx, q, rules, w.Tenant)
	if err != nil {
		return all, err
	}
	if text == "" {
		return all, nil
	}
	return append(all, text+" "+reserveAdvice(ctx)), nil
}

func reserveAdvice(ctx context.Context) string {
	how := warn.Advice(ctx,
		"Set a reserve with notifyq limits set -backlog-reserve (BacklogReserve in Go)",
		"Enter a “Backlog reserve” on the tenant's page")
	return how + ", and give the codes HIGH priority."
}

// expiryWarnings checks a tenant's overrides, or the default policies if tenant is nil.
func (rules categoryRules) expiryWarnings(tenant *string) []string {
	var all []string
	for _, policy := range rules.policies {
		expiry := time.Duration(policy.ExpireAfterSeconds) * time.Second
		selected := policy.Row.Override == (tenant != nil)
		if !selected || expiry == 0 || expiry >= minWeeklyDigestExpiry {
			continue
		}

		offersDigests := slices.ContainsFunc(rules.declared, func(c store.UserCategory) bool {
			return c.Name == policy.Row.Category && c.OffersDigests
		})
		if !offersDigests {
			continue
		}

		defeated := `"weekly"`
		if expiry < minDailyDigestExpiry {
			defeated = `"daily" or "weekly"`
		}
		all = append(all, fmt.Sprintf("The category %q offers digests, but its notices expire after %s. "+
			"Those that cannot wait for the digest are sent normally, even if the user chose %s. "+
			"Raise ExpireAfter to 8 days, or remove OfferDigestAt.", policy.Row.Category, expiry, defeated))
	}

	return all
}

// missingReserve describes one backlog limit that has no reserve and that quiet hours can fill, or returns "".
func (r Reader) missingReserve(ctx context.Context, q store.Querier, rules categoryRules, tenant *string) (string, error) {
	quiet := rules.quietCategories()
	withoutTenant := tenant != nil && *tenant == "" // such jobs have no limits
	if len(quiet) == 0 || withoutTenant {
		return "", nil
	}

	limits, err := r.effectiveLimits(ctx, q, rules, tenant)
	if err != nil {
		return "", err
	}

	overridden := map[store.PolicyKey]bool{}
	for _, policy := range rules.policies {
		overridden[policy.Row.PolicyKey] = true
	}

	for i := range limits {
		l := &limits[i]
		if l.Backlog == 0 || l.BacklogReserve > 0 {
			continue
		}

		for _, c := range slices.Concat(quiet[store.DefaultLimits], quiet[l.Tenant]) {
			// A tenant's override replaces the default policy, including its quiet hours.
			if c.overridable && l.Tenant != store.DefaultLimits && overridden[category.Key(l.Tenant, c.name)] {
				continue
			}
			return reserveText(c.name, l.Tenant), nil
		}
	}
	return "", nil
}

func reserveText(name, tenant string) string {
	limit := "the default backlog limit"
	if tenant != store.DefaultLimits {
		limit = fmt.Sprintf("the backlog limit of the tenant %q", tenant)
	}
	return fmt.Sprintf("Jobs of the category %q that wait for quiet hours can fill %s. Login codes would then be refused.", name, limit)
}

// quietCategory is a category whose jobs can wait for quiet hours.
type quietCategory struct {
	name        string
	overridable bool // the quiet hours come from its default policy
}

// quietCategories returns the categories with quiet hours, by tenant. The entry of store.DefaultLimits applies to all tenants.
func (rules categoryRules) quietCategories() map[string][]quietCategory {
	all := map[string][]quietCategory{}
	for _, c := range rules.declared {
		if c.OffersQuietHours {
			all[store.DefaultLimits] = append(all[store.DefaultLimits], quietCategory{name: c.Name})
		}
	}

	for _, policy := range rules.policies {
		withoutTenant := policy.Row.Override && policy.Row.Tenant == ""
		if len(policy.QuietHours) > 0 && !withoutTenant {
			row := &policy.Row
			all[row.Tenant] = append(all[row.Tenant], quietCategory{name: row.Category, overridable: !row.Override})
		}
	}
	return all
}

// effectiveLimits returns the limits of one tenant, or else the defaults and those of the tenants that have limits or overrides.
func (r Reader) effectiveLimits(ctx context.Context, q store.Querier, rules categoryRules, tenant *string) ([]store.TenantLimits, error) {
	if tenant != nil {
		return r.Store.LimitsOfTenants(ctx, q, []string{*tenant})
	}

	var overriding []string
	for _, policy := range rules.policies {
		overriding = append(overriding, policy.Row.Tenant)
	}
	own, err := r.Store.OwnLimits(ctx, q, overriding...)
	if err != nil {
		return nil, err
	}

	rows, err := r.Store.ListTenantLimits(ctx, q, nil, "", maxRuleScan)
	if err != nil {
		return nil, err
	}

	// A tenant with a policy override is checked even if it has no limits of its own, because it inherits the defaults.
	all := append([]store.TenantLimits{{Tenant: store.DefaultLimits}}, rows...)
	for _, name := range slices.Compact(overriding) {
		all = append(all, *cmp.Or(own[name], &store.TenantLimits{Tenant: name}))
	}
	for i := range all {
		all[i] = all[i].Inherit(own[store.DefaultLimits])
	}
	return all, nil
}

// reserveReminders also finds the rules that were stored without a warning, such as in a caller's transaction.
func (r Reader) reserveReminders(ctx context.Context) []notifyqtype.Reminder {
	rules, err := r.waitingRules(ctx, r.Pool, Waits{})
	if err != nil {
		return nil
	}

	text, err := r.missingReserve(ctx, r.Pool, rules, nil)
	if err != nil {
		return nil
	}
	if text == "" {
		return nil
	}
	return []notifyqtype.Reminder{{Code: "no_reserve", Text: text, Do: reserveAdvice(ctx)}}
}

// suppressedCategoryWarning names the categories of new suppressions that nothing uses. Suppressions ignore the case.
func (r Reader) suppressedCategoryWarning(ctx context.Context, target *Target) (string, error) {
	if len(target.Suppressed) == 0 {
		return "", nil
	}

	rules, err := r.categoryRules(ctx, r.Pool, r.Tenant, nil)
	if err != nil {
		return "", err
	}

	known := rules.names()
	unknown := withoutNames(target.Suppressed, known)

	scopes := []*string{r.Tenant}
	if r.Tenant == nil && len(target.Tenants) == 1 && target.Tenants[0] != "" {
		// A small tenant's jobs may be older than everybody's newest.
		scopes = []*string{&target.Tenants[0], nil}
	}

	// Try the cheap scan first. The long one runs only if some categories are still unknown.
	for _, limit := range []int{maxCategoryScan, maxUsageScan} {
		for _, tenant := range scopes {
			if len(unknown) == 0 {
				return "", nil
			}

			used, err := r.Store.RecentCategories(ctx, r.Pool, tenant, limit)
			if err != nil { // a slow search must not hide the mistake
				return unknownCategoryText(unknown, known), err
			}
			known = append(known, used...)
			unknown = withoutNames(unknown, used)
		}
	}
	return unknownCategoryText(unknown, known), nil
}

func (rules categoryRules) names() []string {
	var all []string
	for _, c := range rules.declared {
		all = append(all, c.Name)
	}

	for _, policy := range rules.policies {
		all = append(all, policy.Row.Category)
	}
	return all
}

func withoutNames(names, known []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		return slices.ContainsFunc(known, func(other string) bool { return strings.EqualFold(name, other) })
	})
}

func unknownCategoryText(unknown, known []string) string {
	if len(unknown) == 0 {
		return ""
	}

	var text strings.Builder
	for _, name := range unknown[:min(len(unknown), maxWarnings)] {
		fmt.Fprintf(&text, "No policy or recent job has the category %q.%s ", name, didYouMean(name, known))
	}
	if len(unknown) > maxWarnings {
		text.WriteString("More categories are unknown. ")
	}
	return text.String() + "A suppression of an unknown category blocks nothing. To block all categories, add it without one."
}
