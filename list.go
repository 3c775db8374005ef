package notifyq

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/base/errorkind"
	"github.com/notifyq/notifyq/internal/base/unicode15"
	"github.com/notifyq/notifyq/internal/intake/address"
	"github.com/notifyq/notifyq/internal/intake/core"
	tenantpolicy "github.com/notifyq/notifyq/internal/policy/tenant"
	"github.com/notifyq/notifyq/internal/postgres/replica"
	"github.com/notifyq/notifyq/internal/store"
)

// ListParams holds the filters and pagination options for [Client.List]. A job must match all filters. The zero value
// lists all jobs visible to the client.
type ListParams struct {
	Status    Status
	Recipient string // matched by its RecipientKey; Search also matches other spellings
	Channel   Channel
	Tenant    string
	Limit     int    // default 50, 1 to 1,000
	Cursor    string // Page.Next from the previous page; empty for the first page

	// Group selects the jobs of a [Group], and User those of a Notification.User. Both belong to a tenant, so an empty Tenant
	// means the client's tenant or the default tenant.
	Group, User string

	// Category selects the jobs of a category, and DeliveryState those whose reports have led to that state.
	Category      string
	DeliveryState DeliveryState

	// NoTenant and NoCategory select the jobs without one. An empty Tenant or Category matches every job.
	NoTenant, NoCategory bool

	// Priority selects the jobs of one priority, unless it is zero.
	Priority Priority

	// Since (inclusive) and Until (exclusive) filter by the time the job was created.
	Since, Until time.Time

	// ScheduledUntil selects jobs whose ScheduledAt is before this time. Retries and other waits do not change that.
	ScheduledUntil time.Time

	// Error selects unsent jobs with a similar error. Pass a Job.LastError or a FailureKind.Error.
	Error string

	// ErrorContains selects unsent jobs whose error contains this text, or whose ErrorCode equals it, in any case. It
	// searches errors in the form of FailureKind.Error, without addresses and IDs. The maximum length is 300 bytes.
	// With StatusSent, both error filters match Job.Warning instead.
	ErrorContains string

	// ProviderID selects jobs by the provider's message ID. These IDs are not indexed, so finding an old job takes many pages.
	ProviderID string

	// Search selects jobs by ID, idempotency key, user or recipient. A user matches in up to 50 tenants. An email address
	// matches in any case and with any display name, and a phone number matches in national and international format. If
	// nothing matches, Search is tried as a key prefix, for up to 50 jobs, and then as a ProviderID. Text that looks like a
	// recipient is compared only with the provider IDs of recent jobs. Search cannot be combined with Recipient or ProviderID.
	Search string
}

// Page is one page of jobs, newest first.
type Page struct {
	Jobs []Job

	// Next is the cursor for the next page. Each call scans for a limited time, so a page can be short or empty
	// even though more results follow. Continue until Next is empty.
	Next string

	// ScannedTo is the creation time that the scan has reached. Older jobs have not been examined yet. It is zero on the
	// last page.
	ScannedTo time.Time
}

// listScan is how long one page scans when no index covers the filter.
const listScan = 100 * time.Millisecond

// List returns one page of jobs, newest first. A job that matches the filters throughout the pagination appears exactly
// once.
//
// In ListParams.Search, only stored recipients with a plus sign count as phone numbers outside the SMS channel. Aliases and the
// two forms of an internationalized domain match only through ClientConfig.RecipientKey. A search also finds jobs whose key was
// computed by another client's function.
func (c *Client) List(ctx context.Context, p ListParams) (Page, error) {
	filter, err := c.filter(&p)
	if err != nil {
		return Page{}, err
	}

	before, err := p.listCursor(filter).decode(p.Cursor)
	if err != nil {
		return Page{}, err
	}

	var rows store.Page
	var refused error // invalid input, which must not count as a replica failure
	err = c.read(ctx, readLimit, func(ctx context.Context, from replica.Server) (complete bool, err error) {
		resolved, err := c.resolve(ctx, from.Pool, &p, filter)
		if errors.Is(err, ErrInvalid) {
			refused = err
			return true, nil
		}

		if err == nil {
			rows, err = c.store.List(ctx, from.Pool, resolved, before, p.Limit, listScan)
			rows.More = rows.More && !isUnknownRecipient(p.Search, resolved)
			c.channels.AddWarnings(ctx, c.store, from.Pool, rows.Jobs)
		}
		return true, err
	})

	if err = cmp.Or(refused, err); err != nil {
		return Page{}, databaseError("list", err)
	}

	page := Page{Jobs: make([]Job, len(rows.Jobs))}
	for i := range rows.Jobs {
		page.Jobs[i] = c.job(&rows.Jobs[i])
	}

	if rows.More {
		page.Next = p.listCursor(filter).encode(rows.Last)
		page.ScannedTo = store.TimeOf(rows.Last)
	}
	if p.Group+p.User != "" && len(page.Jobs) == 0 && p.Cursor+page.Next == "" && core.WarningsOf(ctx) != nil { // a read logs no warning
		c.warn(ctx, "list", c.filterTarget(&p, 0))
	}
	return page, nil
}

func (c *Client) filter(p *ListParams) (f store.Filter, err error) {
	if c.broken != nil {
		return f, c.broken
	}

	p.Limit = cmp.Or(p.Limit, 50)
	if p.Limit < 1 || p.Limit > 1000 {
		return f, invalid("Limit", "must be between 1 and 1,000")
	}

	if p.Status != "" {
		number, ok := p.Status.number()
		if !ok {
			return f, invalid("Status", "must be PENDING, PROCESSING, SENT, FAILED, DEAD_LETTERED or CANCELLED")
		}
		f.Status = &number
	}

	if p.Channel != "" {
		if err := checkChannel("Channel", p.Channel); err != nil {
			return f, err
		}
		channel := string(p.Channel)
		f.Channel = &channel
	}

	f.Created, err = period("Since", "Until", p.Since, p.Until)
	if err != nil {
		return f, err
	}

	f.Error, err = errorFilter(p.Error, p.ErrorContains)
	if err != nil {
		return f, err
	}

	if err := cmp.Or(p.cleanSearch(), p.checkDelivery(), p.checkSource(c.tenantName()), checkOptionalUser(p.User), checkTime("ScheduledUntil", p.ScheduledUntil)); err != nil {
		return f, err
	}

	f.ScheduledUntil = utc(p.ScheduledUntil)
	f.NoCategory = p.NoCategory
	f.Priority = int16(p.Priority)
	f.ProviderID = p.ProviderID
	f.Group = p.Group
	f.Category = p.Category
	f.DeliveryState = string(p.DeliveryState)

	f.Tenant, err = c.narrow(p.Tenant)
	if err == nil && p.Group != "" {
		f.Tenant = cmp.Or(f.Tenant, new(""))
		err = checkName("Group", p.Group, maxGroupBytes)
	}

	f.User = p.User
	if f.User != "" || p.NoTenant {
		f.Tenant = cmp.Or(f.Tenant, new(""))
	}
	if err != nil {
		return f, err
	}
	if p.Recipient == "" {
		return f, nil
	}

	key := c.recipientKey(p.Channel, p.Recipient)
	f.RecipientKey = &key // part of the cursor checksum
	return f, nil
}

func (p *ListParams) checkSource(clientTenant string) error {
	switch {
	case p.NoTenant && p.Tenant+clientTenant != "":
		return invalid("NoTenant", "must not be combined with a tenant, or used by one")
	case p.NoCategory && p.Category != "":
		return invalid("NoCategory", "must not be combined with a category")
	case p.Priority < 0 || p.Priority > PriorityHigh:
		return invalid("Priority", "must be low (1), normal (2) or high (3)")
	}
	return nil
}

func (p *ListParams) checkDelivery() error {
	if !slices.Contains([]DeliveryState{"", DeliveryDelivered, DeliveryBounced, DeliveryComplained, DeliveryDropped}, p.DeliveryState) {
		return invalid("DeliveryState", "must be delivered, bounced, complained or dropped")
	}
	if p.Category == "" {
		return nil
	}
	return checkCategory("Category", p.Category)
}

func period(sinceField, untilField string, since, until time.Time) (store.Period, error) {
	err := cmp.Or(checkTime(sinceField, since), checkTime(untilField, until))
	if err == nil && !until.IsZero() && !until.After(since) {
		err = invalid(untilField, "must be after the start of the time range")
	}
	return store.Period{Since: utc(since), Until: utc(until)}, err
}

func errorFilter(similar, contains string) (f store.ErrorFilter, err error) {
	f = store.ErrorFilter{Kind: errorkind.Of(similar), Contains: strings.Join(strings.Fields(contains), " ")}
	if similar != "" {
		err = checkName("Error", f.Kind, errorkind.MaxBytes)
	}
	if err == nil && contains != "" {
		err = checkName("ErrorContains", f.Contains, errorkind.MaxBytes)
	}
	return f, err
}

// listCursor returns the format of a job list's cursors: a version, the last ID read, and a checksum of both and the
// filters. It is not signed, because a forged cursor reveals only jobs that the caller can already list.
func (p *ListParams) listCursor(f store.Filter) cursorFormat[uuid.UUID] {
	const version, idEnd = 1, 1 + len(uuid.Nil)
	return cursorFormat[uuid.UUID]{
		first: uuid.Max,
		marshal: func(last uuid.UUID) []byte {
			b := append([]byte{version}, last[:]...)
			return append(b, p.cursorSum(f, b)...)
		},
		unmarshal: func(b []byte) (uuid.UUID, bool) {
			if len(b) < idEnd {
				return uuid.Nil, false
			}
			return uuid.UUID(b[1:idEnd]), true
		},
	}
}

func (p *ListParams) cursorSum(f store.Filter, b []byte) []byte {
	h := sha256.New()
	h.Write(b)

	for _, part := range []*string{f.Tenant, f.RecipientKey, f.Channel} {
		if part == nil {
			h.Write([]byte{0})
			continue
		}
		h.Write([]byte{1, byte(len(*part) >> 8), byte(len(*part))})
		h.Write([]byte(*part))
	}

	if f.Status != nil {
		h.Write([]byte{byte(*f.Status)})
	}

	// Unused filters add nothing, so cursors stay valid across releases.
	if f.Created != (store.Period{}) || p.Error+p.ErrorContains+p.ProviderID+p.Search+p.Group != "" {
		h.Write(unicode15.Appendf(nil, "%d %d %q %q %q %q", p.Since.UnixMicro(), p.Until.UnixMicro(), f.Error, p.ProviderID, p.Search, p.Group))
	}
	if f.Category+f.DeliveryState != "" {
		h.Write(unicode15.Appendf(nil, "%q %q", f.Category, f.DeliveryState))
	}
	if f.User != "" {
		h.Write(unicode15.Appendf(nil, "user %q", f.User))
	}
	if !f.ScheduledUntil.IsZero() {
		h.Write(fmt.Appendf(nil, "scheduled %d", f.ScheduledUntil.UnixMicro()))
	}
	if f.NoCategory || f.Priority != 0 {
		h.Write(fmt.Appendf(nil, "source %t %d", f.NoCategory, f.Priority))
	}

	return h.Sum(nil)[:8]
}

// maxSearchBytes is the length of the longest recipient.
const maxSearchBytes = 2048

// cleanSearch trims and validates the filters that users paste.
func (p *ListParams) cleanSearch() error {
	switch {
	case p.Search != "" && p.Recipient+p.ProviderID != "":
		return invalid("Search", "must not be combined with a recipient or provider ID")
	case p.Search != "":
		p.Search, _ = address.Clean("", p.Search)
		return checkName("Search", p.Search, maxSearchBytes)
	case p.ProviderID != "":
		p.ProviderID, _ = address.Clean("", p.ProviderID)
		return checkName("ProviderID", p.ProviderID, maxSearchBytes)
	}

	return nil
}

// resolve adds the filters that need database lookups to f.
func (c *Client) resolve(ctx context.Context, server *pgxpool.Pool, p *ListParams, f store.Filter) (_ store.Filter, err error) {
	switch {
	case p.Recipient != "":
		f.RecipientKeys, err = c.recipientKeys(ctx, server, f.Tenant, p.Channel, p.Recipient, formsListed)
	case p.Search != "":
		err = c.search(ctx, server, p.Search, &f)
	}
	return f, err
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

// search sets the fields of f that select the results for text.
func (c *Client) search(ctx context.Context, server *pgxpool.Pool, text string, f *store.Filter) (err error) {
	f.Found, err = c.findByIDOrKey(ctx, server, f.Tenant, text)
	if err != nil {
		return err
	}

	f.FoundUsers, err = c.store.FindUsers(ctx, server, f.Tenant, text, maxSearchedUsers)
	if err != nil {
		return err
	}

	switch found, err := c.findSpellings(ctx, server, f.Tenant, text, formsListed); {
	case errors.Is(err, ErrInvalid): // text is not a recipient
	case err != nil:
		return err
	default:
		if job, err := found.latest(ctx, found.filter()); job != nil || err != nil {
			f.RecipientKeys = found.keys
			f.Addresses = found.addresses
			return err
		}
	}

	if len(f.Found)+len(f.FoundUsers) > 0 {
		return nil
	}

	f.Found, err = c.findByKeyPrefix(ctx, server, f.Tenant, text)
	if len(f.Found) == 0 {
		f.ProviderID = text
	}
	return err
}

// findByKeyPrefix omits erased jobs that match in the masked part of their key, which could otherwise be guessed letter
// by letter.
func (c *Client) findByKeyPrefix(ctx context.Context, server *pgxpool.Pool, tenant *string, prefix string) ([]store.Job, error) {
	jobs, err := c.store.JobsByPrefix(ctx, server, prefix, tenant)
	return slices.DeleteFunc(jobs, func(j store.Job) bool { return !strings.HasPrefix(visibleKey(&j), prefix) }), err
}

func (c *Client) findByIDOrKey(ctx context.Context, server *pgxpool.Pool, tenant *string, text string) (jobs []store.Job, err error) {
	if tenant != nil {
		jobs, err = c.store.JobByKey(ctx, server, *tenant, text)
	} else {
		jobs, err = c.store.JobsByKey(ctx, server, text)
	}

	local, _, _ := strings.Cut(strings.TrimPrefix(text, "<"), "@") // an SMTP Message-ID starts with the job ID
	id, notID := uuid.Parse(local)
	if err != nil {
		return jobs, err
	}
	if notID != nil {
		return jobs, nil
	}

	byID, err := c.store.Jobs(ctx, server, tenant, id)
	return append(jobs, byID...), err
}

// TenantParams holds the filter and pagination options for [Client.Tenants].
type TenantParams struct {
	Tenant string // empty means all tenants that the client can see
	Limit  int    // default and maximum 100
	Cursor string // next from the previous page; empty for the first page
}

// TenantSummary is the current state of one tenant.
type TenantSummary struct {
	Tenant string

	// Backlog is the number of pending and processing jobs. If BacklogCapped is set, the tenant has more than that.
	Backlog       int
	BacklogCapped bool

	// SentToday and SentThisMonth count jobs like [Client.Usage], in UTC. They omit the channels that sent nothing.
	SentToday, SentThisMonth map[Channel]int64

	// QuotaUsedToday and QuotaUsedThisMonth are what counts against each channel's quota. They add the jobs in flight, the jobs
	// with unknown outcomes and, with [TenantLimits.CountCopies], the cc and bcc addresses. They omit the channels without a quota.
	QuotaUsedToday, QuotaUsedThisMonth map[Channel]int64

	// Limits are the limits in effect.
	Limits StoredLimits
}

// backlogBudget is the number of jobs that the tenants of a page share for counting their backlogs.
const backlogBudget = 1_000_000

// Tenants returns one page of active tenants, in name order. next is empty on the last page. A tenant is active if it has
// a stored job, its own limits or usage this month. Jobs without a tenant are not included.
//
// A backlog of up to 10,000 jobs is always exact. The larger backlogs of a page share a count of 1,000,000 jobs. Tenants
// reads from the primary.
func (c *Client) Tenants(ctx context.Context, p TenantParams) (page []TenantSummary, next string, err error) {
	if c.broken != nil {
		return nil, "", c.broken
	}

	only, badTenant := c.narrow(p.Tenant)
	after, badCursor := limitsCursor.decode(p.Cursor)

	limit := cmp.Or(p.Limit, limitsPage)
	if limit < 1 || limit > limitsPage {
		return nil, "", invalid("Limit", "must be between 1 and 100")
	}

	if err := cmp.Or(badTenant, badCursor); err != nil {
		return nil, "", err
	}

	today := store.DayOf(time.Now())
	names, err := c.activeTenants(ctx, only, after, limit+1, today)
	if err != nil || len(names) == 0 {
		return nil, "", databaseError("list tenants", err)
	}

	names, next = cutPage(names, limit, limitsCursor, func(name *string) string { return *name })
	page, err = c.summarizeTenants(ctx, names, today)
	if err != nil {
		return nil, "", databaseError("list tenants", err)
	}
	return page, next, nil
}

// activeTenants returns tenants in order. The first limit of them have no gaps.
func (c *Client) activeTenants(ctx context.Context, only *string, after string, limit int, today store.Day) ([]string, error) {
	from := after + "\x01" // the first possible name after it
	if only != nil {
		from = max(from, *only)
		limit = 1
	}

	names, err := c.store.ActiveTenants(ctx, c.pool, from, limit, today)
	if err != nil {
		return nil, err
	}

	limited, err := c.store.ListTenantLimits(ctx, c.pool, only, after, limit)
	for i := range limited {
		names = append(names, limited[i].Tenant)
	}

	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool { return only != nil && name != *only }), err
}

func (c *Client) summarizeTenants(ctx context.Context, names []string, today store.Day) ([]TenantSummary, error) {
	backlogs, backlogErr := c.store.TenantBacklogs(ctx, c.pool, names, backlogBudget)
	usage, usageErr := c.store.MonthUsage(ctx, c.pool, names, today)
	limits, limitsErr := c.store.OwnLimits(ctx, c.pool, names...)
	if err := cmp.Or(backlogErr, usageErr, limitsErr); err != nil {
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

	quotas, err := tenantpolicy.QuotasUsed(ctx, c.store, c.pool, effective)
	for key, used := range quotas {
		t, channel := byName[key.Tenant], Channel(key.Channel)
		t.QuotaUsedToday[channel] = used.Today
		t.QuotaUsedThisMonth[channel] = used.ThisMonth
	}
	return page, err
}

// A cursorFormat converts between the key of a page's last row and the cursor of the next page. Callers keep cursors
// across upgrades, so a released format must not change.
type cursorFormat[K any] struct {
	first     K // the key for an empty cursor
	marshal   func(last K) []byte
	unmarshal func(b []byte) (last K, ok bool) // must reject keys that the database cannot represent
}

func (f cursorFormat[K]) encode(last K) string {
	return base64.RawURLEncoding.EncodeToString(f.marshal(last))
}

// decode accepts only text that encode returns, which also verifies a version or checksum that marshal adds.
func (f cursorFormat[K]) decode(cursor string) (K, error) {
	if cursor == "" {
		return f.first, nil
	}

	b, err := base64.RawURLEncoding.DecodeString(cursor)
	if last, ok := f.unmarshal(b); err == nil && ok && f.encode(last) == cursor {
		return last, nil
	}

	return f.first, errBadCursor()
}

func errBadCursor() error {
	return invalid("Cursor", "must be a cursor returned by a previous page with the same filters")
}

// cutPage takes the rows of a query for limit+1 rows, and returns the page and the next cursor.
func cutPage[R, K any](rows []R, limit int, f cursorFormat[K], key func(*R) K) (page []R, next string) {
	if len(rows) <= limit {
		return rows, ""
	}
	return rows[:limit], f.encode(key(&rows[limit-1]))
}

// timeAndIDCursor is the format for lists that are ordered by time and ID.
var timeAndIDCursor = cursorFormat[store.Cursor]{
	marshal: func(m store.Cursor) []byte { return binary.BigEndian.AppendUint64(m.ID[:], uint64(m.At.UnixMicro())) },
	unmarshal: func(b []byte) (m store.Cursor, ok bool) {
		if len(b) != len(m.ID)+8 {
			return m, false
		}
		m = store.Cursor{ID: uuid.UUID(b), At: time.UnixMicro(int64(binary.BigEndian.Uint64(b[len(m.ID):]))).UTC()}
		return m, !m.At.IsZero() && checkTime("", m.At) == nil
	},
}
