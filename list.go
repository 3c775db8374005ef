package notifyq

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/base/errorkind"
	"github.com/notifyq/notifyq/internal/base/unicode15"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/intake/address"
	tenantpolicy "github.com/notifyq/notifyq/internal/policy/tenant"
	"github.com/notifyq/notifyq/internal/postgres/replica"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// ListParams holds the filters and pagination options for [Client.List]. See [notifyqtype.ListParams].
type ListParams = notifyqtype.ListParams

// Page is one page of jobs, newest first. See [notifyqtype.Page].
type Page = notifyqtype.Page

// List returns one page of jobs, newest first. A job that matches the filters throughout the pagination appears exactly
// once.
//
// In a search, aliases and the two forms of an internationalized domain match only through ClientConfig.RecipientKey. A
// search also finds jobs whose key was computed by another client's function.
func (c *Client) List(ctx context.Context, p ListParams) (Page, error) {
	filter, err := c.listFilter(&p)
	if err != nil {
		return Page{}, err
	}

	before, err := listCursor(&p, filter).Decode(p.Cursor)
	if err != nil {
		return Page{}, err
	}

	var rows store.Page
	var refused error // invalid input, which must not count as a replica failure
	err = c.base().Read(ctx, action.ReadTimeout, func(ctx context.Context, from replica.Server) (complete bool, err error) {
		resolved, err := c.resolveFilter(ctx, from.Pool, &p, filter)
		if errors.Is(err, ErrInvalid) {
			refused = err
			return true, nil
		}
		if err != nil {
			return true, err
		}
		if resolved.ProviderID != "" && c.base().Options.SkipProviderIDs {
			return true, nil
		}

		rows, err = c.base().Store.List(ctx, from.Pool, resolved, before, p.Limit, action.ListScanTime)
		if err != nil {
			return true, err
		}

		rows.More = rows.More && !isUnknownRecipient(p.Search, resolved)
		c.base().Channels.AddWarnings(ctx, c.base().Store, from.Pool, rows.Jobs)
		return true, nil
	})
	if refused != nil {
		return Page{}, refused
	}
	if err != nil {
		return Page{}, action.DatabaseError("list", err)
	}

	page := Page{Jobs: c.visibleJobs(rows.Jobs)}
	if rows.More {
		page.Next = listCursor(&p, filter).Encode(rows.Last)
		page.ScannedTo = store.TimeOf(rows.Last)
	}

	byGroupOrUser := p.Group != "" || p.User != ""
	foundNothing := len(page.Jobs) == 0 && p.Cursor == "" && page.Next == ""
	if byGroupOrUser && foundNothing && core.WarningsOf(ctx) != nil { // a read logs no warning
		c.base().Warn(ctx, "list", c.filterTarget(&p, 0))
	}
	return page, nil
}

// listFilter validates p, fills in its defaults and returns the filters that need no database lookup.
func (c *Client) listFilter(p *ListParams) (store.Filter, error) {
	if c.base().ScopeErr != nil {
		return store.Filter{}, c.base().ScopeErr
	}

	p.Limit = cmp.Or(p.Limit, action.DefaultPageSize)
	if err := action.CheckPageSize(p.Limit); err != nil {
		return store.Filter{}, err
	}

	filter, err := jobFilter(p, c.base().TenantName())
	if err != nil {
		return store.Filter{}, err
	}

	filter.Tenant, err = c.base().TenantFilter(p.Tenant)
	if err != nil {
		return store.Filter{}, err
	}

	if p.Group != "" {
		if err := action.CheckName("Group", p.Group, action.MaxGroupBytes); err != nil {
			return store.Filter{}, err
		}
	}

	needsOneTenant := p.Group != "" || p.User != "" || p.NoTenant
	if needsOneTenant && filter.Tenant == nil {
		filter.Tenant = new("") // the default tenant
	}

	if p.Recipient != "" {
		key := c.base().RecipientKey(p.Channel, p.Recipient)
		filter.RecipientKey = &key // part of the cursor checksum
	}
	return filter, nil
}

// jobFilter converts the filters other than the tenant and the recipient.
func jobFilter(p *ListParams, clientTenant string) (store.Filter, error) {
	var status *int16
	if p.Status != "" {
		number, ok := store.StatusNumber(p.Status)
		if !ok {
			return store.Filter{}, action.Invalid("Status", "must be PENDING, PROCESSING, SENT, FAILED, DEAD_LETTERED or CANCELLED")
		}
		status = &number
	}

	var channel *string
	if p.Channel != "" {
		if err := action.CheckChannel("Channel", p.Channel); err != nil {
			return store.Filter{}, err
		}
		channel = new(string(p.Channel))
	}

	created, err := parsePeriod("Since", "Until", p.Since, p.Until)
	if err != nil {
		return store.Filter{}, err
	}

	byError, err := errorFilter(p.Error, p.ErrorContains)
	if err != nil {
		return store.Filter{}, err
	}

	err = cmp.Or(
		cleanSearch(p),
		checkDelivery(p),
		checkSource(p, clientTenant),
		action.CheckOptionalUser(p.User),
		action.CheckTime("ScheduledUntil", p.ScheduledUntil),
	)
	if err != nil {
		return store.Filter{}, err
	}

	return store.Filter{
		Status:         status,
		Channel:        channel,
		Created:        created,
		Error:          byError,
		ScheduledUntil: action.UTC(p.ScheduledUntil),
		NoCategory:     p.NoCategory,
		Priority:       int16(p.Priority),
		ProviderID:     p.ProviderID,
		Group:          p.Group,
		User:           p.User,
		Category:       p.Category,
		DeliveryState:  string(p.DeliveryState),
	}, nil
}

func checkSource(p *ListParams, clientTenant string) error {
	switch {
	case p.NoTenant && (p.Tenant != "" || clientTenant != ""):
		return action.Invalid("NoTenant", "must not be combined with a tenant, or used by one")
	case p.NoCategory && p.Category != "":
		return action.Invalid("NoCategory", "must not be combined with a category")
	case p.Priority < 0 || p.Priority > PriorityHigh:
		return action.Invalid("Priority", "must be low (1), normal (2) or high (3)")
	}
	return nil
}

func checkDelivery(p *ListParams) error {
	states := []DeliveryState{DeliveryDelivered, DeliveryBounced, DeliveryComplained, DeliveryDropped}
	if p.DeliveryState != "" && !slices.Contains(states, p.DeliveryState) {
		return action.Invalid("DeliveryState", "must be delivered, bounced, complained or dropped")
	}
	return action.CheckOptionalName("Category", p.Category)
}

func parsePeriod(sinceField, untilField string, since, until time.Time) (store.Period, error) {
	if err := cmp.Or(action.CheckTime(sinceField, since), action.CheckTime(untilField, until)); err != nil {
		return store.Period{}, err
	}
	if !until.IsZero() && !until.After(since) {
		return store.Period{}, action.Invalid(untilField, "must be after the start of the time range")
	}
	return store.Period{Since: action.UTC(since), Until: action.UTC(until)}, nil
}

func errorFilter(similar, contains string) (store.ErrorFilter, error) {
	f := store.ErrorFilter{
		Kind:     errorkind.Of(similar),
		Contains: strings.Join(strings.Fields(contains), " "),
	}

	if similar != "" {
		if err := action.CheckName("Error", f.Kind, errorkind.MaxBytes); err != nil {
			return store.ErrorFilter{}, err
		}
	}
	if contains != "" {
		if err := action.CheckName("ErrorContains", f.Contains, errorkind.MaxBytes); err != nil {
			return store.ErrorFilter{}, err
		}
	}
	return f, nil
}

// listCursor returns the format of a job list's cursors: a version, the last ID read, and a checksum of both and the
// filters. It is not signed, because a forged cursor reveals only jobs that the caller can already list.
func listCursor(p *ListParams, filter store.Filter) action.CursorFormat[uuid.UUID] {
	const (
		version = 1
		idEnd   = 1 + len(uuid.Nil)
	)

	return action.CursorFormat[uuid.UUID]{
		First: uuid.Max,
		Marshal: func(last uuid.UUID) []byte {
			b := append([]byte{version}, last[:]...)
			return append(b, cursorSum(p, filter, b)...)
		},
		Unmarshal: func(b []byte) (uuid.UUID, bool) {
			if len(b) < idEnd {
				return uuid.Nil, false
			}
			return uuid.UUID(b[1:idEnd]), true
		},
	}
}

func cursorSum(p *ListParams, filter store.Filter, b []byte) []byte {
	h := sha256.New()
	h.Write(b)

	for _, part := range []*string{filter.Tenant, filter.RecipientKey, filter.Channel} {
		if part == nil {
			h.Write([]byte{0})
			continue
		}
		h.Write([]byte{1, byte(len(*part) >> 8), byte(len(*part))})
		h.Write([]byte(*part))
	}

	if filter.Status != nil {
		h.Write([]byte{byte(*filter.Status)})
	}

	// Unused filters add nothing, so cursors stay valid across releases.
	hasText := cmp.Or(p.Error, p.ErrorContains, p.ProviderID, p.Search, p.Group) != ""
	if filter.Created != (store.Period{}) || hasText {
		h.Write(unicode15.Appendf(nil, "%d %d %q %q %q %q",
			p.Since.UnixMicro(), p.Until.UnixMicro(), filter.Error, p.ProviderID, p.Search, p.Group))
	}
	if filter.Category != "" || filter.DeliveryState != "" {
		h.Write(unicode15.Appendf(nil, "%q %q", filter.Category, filter.DeliveryState))
	}
	if filter.User != "" {
		h.Write(unicode15.Appendf(nil, "user %q", filter.User))
	}
	if !filter.ScheduledUntil.IsZero() {
		h.Write(fmt.Appendf(nil, "scheduled %d", filter.ScheduledUntil.UnixMicro()))
	}
	if filter.NoCategory || filter.Priority != 0 {
		h.Write(fmt.Appendf(nil, "source %t %d", filter.NoCategory, filter.Priority))
	}

	return h.Sum(nil)[:8]
}

// maxSearchBytes is the length of the longest recipient.
const maxSearchBytes = 2048

// cleanSearch trims and validates the filters that users paste.
func cleanSearch(p *ListParams) error {
	switch {
	case p.Search != "" && (p.Recipient != "" || p.ProviderID != ""):
		return action.Invalid("Search", "must not be combined with a recipient or provider ID")
	case p.Search != "":
		p.Search, _ = address.Clean("", p.Search)
		return action.CheckName("Search", p.Search, maxSearchBytes)
	case p.ProviderID != "":
		p.ProviderID, _ = address.Clean("", p.ProviderID)
		return action.CheckName("ProviderID", p.ProviderID, maxSearchBytes)
	}

	return nil
}

// resolveFilter adds the filters that need database lookups to filter.
func (c *Client) resolveFilter(ctx context.Context, server *pgxpool.Pool, p *ListParams, filter store.Filter) (store.Filter, error) {
	var err error
	switch {
	case p.Recipient != "":
		filter.RecipientKeys, err = c.recipientKeys(ctx, server, filter.Tenant, p.Channel, p.Recipient, maxSearchSteps)
	case p.Search != "":
		err = c.resolveSearch(ctx, server, p.Search, &filter)
	}
	return filter, err
}

// plainRecipient matches text that is far more likely a recipient than a provider's message ID.
var plainRecipient = regexp.MustCompile(`^[+(]|^[^<@]{1,20}@| `)

// isUnknownRecipient reports whether a search found no job for a recipient and fell back to provider IDs. Such a search
// ends after one page, or every misspelled address would scan the whole history.
func isUnknownRecipient(search string, resolved store.Filter) bool {
	return resolved.ProviderID != "" && plainRecipient.MatchString(search)
}

// maxSearchedUsers limits a search for a user ID that many tenants have.
const maxSearchedUsers = 50

// resolveSearch sets the fields of filter that select the results for text.
func (c *Client) resolveSearch(ctx context.Context, server *pgxpool.Pool, text string, filter *store.Filter) error {
	var err error
	filter.Found, err = c.findByIDOrKey(ctx, server, filter.Tenant, text)
	if err != nil {
		return err
	}

	filter.FoundUsers, err = c.base().Store.FindUsers(ctx, server, filter.Tenant, text, maxSearchedUsers)
	if err != nil {
		return err
	}

	isRecipient, err := c.searchRecipient(ctx, server, text, filter)
	if err != nil {
		return err
	}
	if isRecipient || len(filter.Found) > 0 || len(filter.FoundUsers) > 0 {
		return nil
	}

	// Nothing matches exactly. Try a key prefix, and only then provider IDs, which have no index.
	filter.Found, err = c.findByKeyPrefix(ctx, server, filter.Tenant, text)
	if err != nil {
		return err
	}

	if len(filter.Found) == 0 {
		filter.ProviderID = text
	}
	return nil
}

// searchRecipient reports whether text is the recipient of a job. If so, it makes filter select that recipient's jobs.
func (c *Client) searchRecipient(ctx context.Context, server *pgxpool.Pool, text string, filter *store.Filter) (bool, error) {
	found, err := c.findSpellings(ctx, server, filter.Tenant, text, maxSearchSteps)
	if errors.Is(err, ErrInvalid) {
		return false, nil
	}
	if err != nil {
		return false, err
	}

	job, err := found.latestJob(ctx, found.filter())
	if err != nil {
		return false, err
	}
	if job == nil {
		return false, nil
	}

	filter.RecipientKeys = found.keys
	filter.Addresses = found.addresses
	return true, nil
}

// findByKeyPrefix omits erased jobs that match in the masked part of their key, which could otherwise be guessed letter
// by letter.
func (c *Client) findByKeyPrefix(ctx context.Context, server *pgxpool.Pool, tenant *string, prefix string) ([]store.Job, error) {
	matchesMaskedPart := func(j store.Job) bool { return !strings.HasPrefix(visibleKey(&j), prefix) }

	jobs, err := c.base().Store.JobsByPrefix(ctx, server, prefix, tenant)
	return slices.DeleteFunc(jobs, matchesMaskedPart), err
}

func (c *Client) findByIDOrKey(ctx context.Context, server *pgxpool.Pool, tenant *string, text string) ([]store.Job, error) {
	byKey, err := c.findByKey(ctx, server, tenant, text)
	if err != nil {
		return nil, err
	}

	local, _, _ := strings.Cut(strings.TrimPrefix(text, "<"), "@") // an SMTP Message-ID starts with the job ID
	id, err := uuid.Parse(local)
	if err != nil {
		return byKey, nil // text is not an ID
	}

	byID, err := c.base().Store.Jobs(ctx, server, tenant, id)
	if err != nil {
		return nil, err
	}
	return append(byKey, byID...), nil
}

func (c *Client) findByKey(ctx context.Context, server *pgxpool.Pool, tenant *string, key string) ([]store.Job, error) {
	if tenant != nil { // unaffected by how many other tenants use the key
		return c.base().Store.JobByKey(ctx, server, *tenant, key)
	}
	return c.base().Store.JobsByKey(ctx, server, key)
}

// TenantParams holds the filter and pagination options for [Client.Tenants]. See [notifyqtype.TenantParams].
type TenantParams = notifyqtype.TenantParams

// TenantSummary is the current state of one tenant. See [notifyqtype.TenantSummary].
type TenantSummary = notifyqtype.TenantSummary

// backlogBudget is the number of jobs that the tenants of a page share for counting their backlogs.
const backlogBudget = 1_000_000

// Tenants returns one page of active tenants, in name order. A tenant is active if it has a stored job, its own limits
// or usage this month. Jobs without a tenant are not included.
//
// A backlog of up to 10,000 jobs is always exact. The larger backlogs of a page share a count of 1,000,000 jobs.
func (c *Client) Tenants(ctx context.Context, p TenantParams) (page []TenantSummary, next string, err error) {
	if c.base().ScopeErr != nil {
		return nil, "", c.base().ScopeErr
	}

	limit := cmp.Or(p.Limit, limitsPage)
	if limit < 1 || limit > limitsPage {
		return nil, "", action.Invalid("Limit", "must be between 1 and 100")
	}

	onlyTenant, err := c.base().TenantFilter(p.Tenant)
	if err != nil {
		return nil, "", err
	}

	after, err := limitsCursor.Decode(p.Cursor)
	if err != nil {
		return nil, "", err
	}

	today := store.DayOf(time.Now())
	names, err := c.activeTenants(ctx, onlyTenant, after, limit+1, today)
	if err != nil {
		return nil, "", action.DatabaseError("list tenants", err)
	}
	if len(names) == 0 {
		return nil, "", nil
	}

	names, next = action.CutPage(names, limit, limitsCursor, func(name *string) string { return *name })
	page, err = c.summarizeTenants(ctx, names, today)
	if err != nil {
		return nil, "", action.DatabaseError("list tenants", err)
	}
	return page, next, nil
}

// activeTenants returns tenants in order. The first limit of them have no gaps.
func (c *Client) activeTenants(ctx context.Context, onlyTenant *string, after string, limit int, today store.Day) ([]string, error) {
	from := after + "\x01" // the first possible name after it
	if onlyTenant != nil {
		from = max(from, *onlyTenant)
		limit = 1
	}

	names, err := c.base().Store.ActiveTenants(ctx, c.base().Pool, from, limit, today)
	if err != nil {
		return nil, err
	}

	limited, err := c.base().Store.ListTenantLimits(ctx, c.base().Pool, onlyTenant, after, limit)
	if err != nil {
		return nil, err
	}
	for i := range limited {
		names = append(names, limited[i].Tenant)
	}

	if onlyTenant != nil {
		names = slices.DeleteFunc(names, func(name string) bool { return name != *onlyTenant })
	}

	slices.Sort(names)
	return slices.Compact(names), nil
}

func (c *Client) summarizeTenants(ctx context.Context, names []string, today store.Day) ([]TenantSummary, error) {
	backlogs, err := c.base().Store.TenantBacklogs(ctx, c.base().Pool, names, backlogBudget)
	if err != nil {
		return nil, err
	}

	usage, err := c.base().Store.MonthUsage(ctx, c.base().Pool, names, today)
	if err != nil {
		return nil, err
	}

	limits, err := c.base().Store.OwnLimits(ctx, c.base().Pool, names...)
	if err != nil {
		return nil, err
	}

	page := make([]TenantSummary, len(names))
	byName := make(map[string]*TenantSummary, len(names))
	effective := make([]store.TenantLimits, len(names))
	for i, name := range names {
		own := cmp.Or(limits[name], &store.TenantLimits{Tenant: name})
		defaults := limits[store.DefaultLimits]
		effective[i] = own.Inherit(defaults)

		page[i] = TenantSummary{
			Tenant:             name,
			Backlog:            backlogs[name].Jobs,
			BacklogCapped:      backlogs[name].Capped,
			Limits:             storedLimits(*own, defaults),
			SentToday:          map[Channel]int64{},
			SentThisMonth:      map[Channel]int64{},
			QuotaUsedToday:     map[Channel]int64{},
			QuotaUsedThisMonth: map[Channel]int64{},
		}

		byName[name] = &page[i]
	}

	for _, u := range usage {
		t := byName[u.Tenant]
		t.SentThisMonth[Channel(u.Channel)] = u.ThisMonth
		if u.Today > 0 {
			t.SentToday[Channel(u.Channel)] = u.Today
		}
	}

	quotas, err := tenantpolicy.QuotasUsed(ctx, c.base().Store, c.base().Pool, effective)
	if err != nil {
		return nil, err
	}

	for key, used := range quotas {
		t := byName[key.Tenant]
		t.QuotaUsedToday[Channel(key.Channel)] = used.Today
		t.QuotaUsedThisMonth[Channel(key.Channel)] = used.ThisMonth
	}
	return page, nil
}
