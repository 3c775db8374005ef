package store

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/base/errorkind"
	"github.com/notifyq/notifyq/notifyqtype"
)

// Filter selects jobs. A zero field matches all jobs.
type Filter struct {
	Tenant        *string
	RecipientKey  *string
	RecipientKeys []RecipientKey // takes precedence if not empty
	Addresses     []RecipientKey // adds the jobs to these addresses that have other keys
	Channel       *string
	Status        *int16
	Created       Period
	Error         ErrorFilter
	ProviderID    string
	Group         string // requires Tenant
	User          string // requires Tenant
	Category      string
	NoCategory    bool
	Priority      int16
	DeliveryState string

	// ScheduledUntil is exclusive.
	ScheduledUntil time.Time

	// Found holds jobs of the tenant that a search has already read. If it is not empty, only these jobs and the jobs of
	// RecipientKeys, Addresses and FoundUsers can match.
	Found      []Job
	FoundUsers []UserKey

	byAddress bool // RecipientKey is one of Addresses
	byStatus  bool // scan the index of Status, although the recipient, user or group has one
}

// matches checks all filters except the tenant and recipient.
func (f Filter) matches(job *Job) bool {
	if f.Status != nil && StatusOf(*f.Status) != job.Status {
		return false
	}
	if f.Channel != nil && *f.Channel != string(job.Channel) {
		return false
	}
	if f.NoCategory && job.Category != "" {
		return false
	}
	if !f.ScheduledUntil.IsZero() && !job.ScheduledAt.Before(f.ScheduledUntil) {
		return false
	}
	if f.ProviderID != "" && !slices.Contains(f.providerIDs(), job.ProviderID) {
		return false
	}

	// An error filter matches the warnings of sent jobs only if that status was asked for.
	if f.Error.isSet() && f.Status == nil && job.Status == notifyqtype.StatusSent {
		return false
	}

	return unsetOrEqual(f.Group, job.Group) &&
		unsetOrEqual(f.User, job.User) &&
		unsetOrEqual(f.Category, job.Category) &&
		unsetOrEqual(f.DeliveryState, string(job.DeliveryState)) &&
		unsetOrEqual(notifyqtype.Priority(f.Priority), job.Priority) &&
		f.Created.contains(job.ID) &&
		f.Error.matches(job.failure())
}

func unsetOrEqual[T comparable](filter, value T) bool {
	var unset T
	return filter == unset || filter == value
}

// needsNotificationRow reports whether f has a filter that no index covers and only the table of notifications can check.
func (f Filter) needsNotificationRow() bool {
	return f.Category != "" || f.NoCategory || f.Priority != 0 || f.DeliveryState != "" || !f.ScheduledUntil.IsZero()
}

// providerIDs returns ProviderID with and without angle brackets, because mail logs show message IDs in both ways.
func (f Filter) providerIDs() []string {
	if f.ProviderID == "" {
		return nil
	}
	bare := cmp.Or(strings.Trim(f.ProviderID, "<>"), f.ProviderID)
	return []string{f.ProviderID, bare, "<" + bare + ">"}
}

// splitByIndexRange splits f into filters that each scan one index range.
func (f Filter) splitByIndexRange() []Filter {
	isSearch := len(f.RecipientKeys) > 0 || len(f.Addresses) > 0 || len(f.Found) > 0 || len(f.FoundUsers) > 0

	switch {
	case isSearch:
		return f.searchParts()

	case f.Status == nil && f.ProviderID != "":
		f.Status = new(StatusSent)
		return []Filter{f}

	case f.Status == nil && f.Error.isSet():
		// Skip the sent jobs, which are nearly all of the history.
		var parts []Filter
		for _, status := range []int16{StatusPending, StatusProcessing, StatusFailed, StatusDeadLettered, StatusCancelled} {
			f.Status = &status
			parts = append(parts, f)
		}
		return parts

	default:
		return []Filter{f}
	}
}

// searchParts returns one filter for each of FoundUsers, RecipientKeys and Addresses that can match.
func (f Filter) searchParts() []Filter {
	var parts []Filter
	for _, user := range f.FoundUsers {
		if !unsetOrEqual(f.User, user.ID) {
			continue
		}

		part := f
		part.Tenant = &user.Tenant
		part.User = user.ID
		parts = append(parts, part)
	}

	for i, key := range slices.Concat(f.RecipientKeys, f.Addresses) {
		part := f
		part.RecipientKey = &key.Key
		part.byAddress = i >= len(f.RecipientKeys)
		if key.Channel != "" {
			part.Channel = &key.Channel
		}

		if f.Channel == nil || *f.Channel == *part.Channel {
			parts = append(parts, part)
		}
	}

	return parts
}

// failure returns the error or warning that filters match. For failed jobs it agrees with latestFailuresSQL.
func (j *Job) failure() (text, code string) {
	switch {
	case j.Status == notifyqtype.StatusSent:
		return j.Warning, ""
	case j.Status != notifyqtype.StatusCancelled && (j.Reason == "expired" || j.LastError == ""):
		return j.Reason, j.ErrorCode
	}
	return j.LastError, j.ErrorCode
}

// ErrorFilter selects errors by their kind, so it cannot be used to guess the masked parts of a message.
type ErrorFilter struct {
	Kind     string
	Contains string // part of the kind, or the whole error code, in any case
}

func (e ErrorFilter) matches(text, code string) bool {
	if !e.isSet() {
		return true
	}

	kind := errorkind.Of(text)
	if !unsetOrEqual(e.Kind, kind) {
		return false
	}

	inKind := strings.Contains(strings.ToLower(kind), strings.ToLower(e.Contains))
	return inKind || strings.EqualFold(code, e.Contains)
}

func (e ErrorFilter) isSet() bool { return e != ErrorFilter{} }

// likePattern returns an ILIKE pattern for a superset of the matching errors, or "" if there is no filter.
func (e ErrorFilter) likePattern() string {
	if !e.isSet() {
		return ""
	}

	words := strings.FieldsFunc(cmp.Or(e.Kind, e.Contains), func(r rune) bool {
		return r > unicode.MaxASCII || (!unicode.IsLetter(r) && !unicode.IsDigit(r))
	})

	return "%" + strings.Join(words, "%") + "%"
}

// Period is a range of creation times, including Since and excluding Until. A zero time is no bound. IDs start with the
// creation time, so a period needs no index of its own.
type Period struct {
	Since time.Time
	Until time.Time
}

func (p Period) start() uuid.UUID { return FirstIDAt(p.Since) }

func (p Period) end() uuid.UUID {
	if p.Until.IsZero() {
		return uuid.Max
	}
	return FirstIDAt(p.Until)
}

func (p Period) contains(id uuid.UUID) bool {
	return !isOlder(id, p.start()) && isOlder(id, p.end())
}

func isOlder(a, b uuid.UUID) bool { return bytes.Compare(a[:], b[:]) < 0 }

// FirstIDAt returns a lower bound for the IDs created from t on; see insertTemplate.
func FirstIDAt(t time.Time) uuid.UUID {
	us := t.Add(time.Microsecond - 1).UnixMicro() // rounded up
	if us <= 0 {
		return uuid.Nil
	}

	const version7 = 0x7000
	millis := uint64(us / 1000)
	fraction := uint64(us % 1000 * 4096 / 1000) // of a millisecond, in 12 bits

	var id uuid.UUID
	binary.BigEndian.PutUint64(id[:], millis<<16|version7|fraction)
	return id
}

// TimeOf returns the creation time in an ID, to the millisecond.
func TimeOf(id uuid.UUID) time.Time {
	millis := int64(binary.BigEndian.Uint64(id[:]) >> 16)
	return time.UnixMilli(min(millis, farFuture.UnixMilli())).UTC()
}

// Page is one page of jobs, newest first. If More is true, the next page starts at Last.
type Page struct {
	Jobs []Job
	Last uuid.UUID
	More bool
}

// Limits on the index entries scanned per statement when the index does not cover every filter. The limit is high for
// indexes shared between tenants, because an empty page reveals that other tenants have jobs.
const (
	readCap       = 5000
	readCapShared = 20_000
	readCapLookup = 1000 // see needsLookups
	// The rows of one status, tenant or group can each be on a page of their own, which may have to come from disk. A page
	// ends only between statements, so these scans have lower limits.
	readCapScattered       = 500
	readCapScatteredLookup = 200
)

// Scans one index in order, looks up each ID's rows and stops when the page is full. OFFSET 0 forces individual
// lookups; as a join, 5,000 entries took seconds on unanalyzed tables. GREATEST avoids the tenant index,
// which was scanned for each ID. See indexScan for how the index is forced.
//
// If the page is not full, every row includes the last entry scanned, and a placeholder row carries it if nothing
// matched. A second statement could skip unread entries if others had left the index in between.
var listSQL = `
with job as materialized (
    select found.*
      from (select {entry}, {candidate} as candidate from {walk} limit $2) page
     cross join lateral (
         select` + jobColumns + `
           from @notifications n` + joinJobStateSQL + `
          where n.id = page.id
            and ($4::text is null or greatest(n.tenant) = $4)
            and ($5::text is null or greatest({recipient}) = $5)
            and ($6::smallint is null or coalesce(o.status, q.status) = $6) and ($7::text is null or n.channel = $7)
            and ($8::text is null or concat(o.last_error, q.last_error, o.error_code, q.error_code, o.reason, o.warning) collate "C" ilike $8)
            and ($9::text[] is null or o.provider_id = any($9)) and ($10::text is null or greatest(n.group_name) = $10)
            and ($11::text is null or n.category = $11) and ($12::text is null or n.delivery_state = $12)
            and ($13::text is null or greatest(n.user_id) = $13) and ($14::timestamptz is null or n.scheduled_at <= $14)
            and (not $15::boolean or n.category is null) and $16::smallint in (0, n.priority)
         offset 0) found
     where page.candidate
     order by {order}
     limit $3)
select case when (select count(*) from job) < $3 then (select x.id from {walk} offset $2::bigint - 1 limit 1) end, job.*
  from (select) always
  left join job on true
 order by job.id desc`

// indexScan picks the most selective index. exact reports whether it covers the whole filter.
func (f Filter) indexScan() (scan indexScan, exact bool) {
	// The parameters of listSQL.
	const (
		tenant    = "$4"
		recipient = "$5"
		status    = "$6"
		group     = "$10"
		user      = "$13"
	)

	switch {
	case f.byStatus:
		scan, _ = Filter{Tenant: f.Tenant, Status: f.Status}.indexScan()
	case f.byAddress:
		scan = addressScan(f.Tenant, tenant, recipient)
		exact = f.Status == nil && f.Group == "" && f.User == ""
	case f.RecipientKey != nil:
		scan = recipientScan(f.Tenant, tenant, recipient)
		exact = f.Status == nil && f.Group == "" && f.User == ""
	case f.User != "":
		scan = userScan(user, tenant)
		exact = f.Status == nil && f.Group == ""
	case f.Group != "":
		scan = groupScan(group, tenant)
		exact = f.Status == nil
	case f.Status == nil, *f.Status == StatusSent && f.prefersNotifications():
		scan = tenantScan(f.Tenant, tenant)
		exact = f.Status == nil
	case *f.Status == StatusSent:
		scan = indexScan{table: "@notification_outcomes", shared: f.Tenant != nil}
	case *f.Status != StatusPending && *f.Status != StatusProcessing:
		scan = outcomeScan(f.Tenant, tenant, status)
		exact = true
	case hasName(f.Tenant):
		scan = tenantQueueScan(tenant, status)
		exact = true
	case *f.Status == StatusPending:
		scan = indexScan{table: "@notification_queue", shared: f.Tenant != nil}
	default:
		scan = indexScan{
			table:      "@notification_queue",
			predicates: []string{"status = {processing}"},
			shared:     f.Tenant != nil,
		}
		exact = true
	}

	hasUnindexed := f.Channel != nil || f.Error.isSet() || f.ProviderID != "" || f.needsNotificationRow()
	return scan, exact && !scan.shared && !hasUnindexed
}

// hasTwoIndexes reports whether f has both a status with an index, and a recipient, user or group.
func (f Filter) hasTwoIndexes() bool {
	return f.Status != nil && *f.Status != StatusSent && (f.RecipientKey != nil || f.User != "" || f.Group != "")
}

// prefersNotifications reports whether a list of sent jobs should scan the notifications instead of the outcomes.
func (f Filter) prefersNotifications() bool {
	if hasName(f.Tenant) {
		return true
	}
	if f.ProviderID != "" {
		return false
	}
	return f.Tenant != nil || f.Channel != nil || f.needsNotificationRow()
}

// candidateConditions returns the conditions that the scanned table can check by itself, which saves three lookups for each entry
// that does not match.
func (f Filter) candidateConditions(scan indexScan) string {
	notifications := scan.table == "@notifications"
	queue := scan.table == "@notification_queue"
	outcomes := scan.table == "@notification_outcomes"

	conditions := []string{"true"}
	add := func(applies bool, condition string) {
		if applies {
			conditions = append(conditions, condition)
		}
	}

	add(scan.shared, "x.tenant = $4::text")
	add(f.Channel != nil && !outcomes, "x.channel = $7::text")
	add(f.Category != "" && notifications, "x.category = $11::text")
	add(f.NoCategory && notifications, "x.category is null")
	add(f.Priority != 0 && (queue || notifications), "x.priority = $16::smallint")
	add(f.DeliveryState != "" && notifications, "x.delivery_state = $12::text")
	add(!f.ScheduledUntil.IsZero() && notifications, "x.scheduled_at <= $14::timestamptz")
	add(f.Error.isSet() && queue, `concat(x.last_error, x.error_code) collate "C" ilike $8::text`)
	add(f.Error.isSet() && outcomes, `concat(x.last_error, x.error_code, x.reason, x.warning) collate "C" ilike $8::text`)
	add(f.ProviderID != "" && outcomes, "x.provider_id = any($9::text[])")

	return strings.Join(conditions, " and ")
}

// needsLookups reports whether candidateConditions lacks one of f's conditions, so that every entry may cost three lookups.
func (f Filter) needsLookups(scan indexScan) bool {
	if scan.table == "@notifications" || f.byAddress {
		needsJobState := f.Status != nil || f.Error.isSet() || f.ProviderID != ""
		return needsJobState || (f.byAddress && f.needsNotificationRow())
	}
	return (scan.table == "@notification_outcomes" && f.Channel != nil) || f.needsNotificationRow()
}

// List returns up to limit jobs older than before. Pass uuid.Max for the first page. It stops scanning after about the
// given time, so a page can be short or empty without being the last.
func (s *Store) List(
	ctx context.Context, pool *pgxpool.Pool, filter Filter, before uuid.UUID, limit int, within time.Duration,
) (Page, error) {
	if end := filter.Created.end(); isOlder(end, before) {
		before = end
	}

	found := slices.DeleteFunc(slices.Clone(filter.Found), func(j Job) bool {
		return !isOlder(j.ID, before) || !filter.matches(&j)
	})
	merged := Page{}.merge(Page{Jobs: found}, limit)

	parts := filter.splitByIndexRange()
	deadline := time.Now().Add(within)
	for i, part := range parts {
		// Each part leaves half of the remaining time to those after it.
		budget := time.Until(deadline)
		if i < len(parts)-1 {
			budget /= 2
		}

		page, err := s.listRange(ctx, pool, part, before, limit, budget)
		if err != nil {
			return Page{}, err
		}
		merged = merged.merge(page, limit)
	}
	return merged, nil
}

// listRange is List for one index range. It always runs at least one statement.
//
// A user may have 50,000 jobs while ten are pending in all, or the reverse. Both indexes are in ID order and share the cursor, so
// the statements alternate between them, and the shorter one ends the scan.
func (s *Store) listRange(
	ctx context.Context, pool *pgxpool.Pool, filter Filter, before uuid.UUID, limit int, within time.Duration,
) (Page, error) {
	page := Page{Last: before, More: true}
	began := time.Now()
	for batch := 0; page.More && len(page.Jobs) <= limit; batch++ {
		filter.byStatus = batch%2 == 1 && filter.hasTwoIndexes()
		next, err := s.listBatch(ctx, pool, filter, page.Last, limit)
		if err != nil {
			return Page{}, err
		}

		matching := slices.DeleteFunc(next.Jobs, func(j Job) bool { return !filter.matches(&j) })
		page.Jobs = append(page.Jobs, matching...)
		page.Last = next.Last
		page.More = next.More && !isOlder(next.Last, filter.Created.start())

		foundProviderID := filter.ProviderID != "" && len(page.Jobs) > 0 // provider IDs rarely repeat
		if foundProviderID || time.Since(began) >= within {
			break
		}
	}

	// The scan may have stopped at another tenant's job, whose ID the cursor must not reveal.
	if scan, _ := filter.indexScan(); scan.shared && page.More {
		page.Last = page.coarseCursor(before)
	}

	return page.truncate(limit), nil
}

// merge combines two pages. Jobs older than the end of either are left for the next page.
func (p Page) merge(other Page, limit int) Page {
	merged := Page{
		Jobs: slices.Concat(p.Jobs, other.Jobs),
		Last: p.Last,
		More: p.More || other.More,
	}

	// Continue from the newer of the two cursors, so that neither scan skips a job.
	otherEndsFirst := other.More && (!p.More || isOlder(p.Last, other.Last))
	if otherEndsFirst {
		merged.Last = other.Last
	}

	slices.SortFunc(merged.Jobs, func(a, b Job) int { return bytes.Compare(b.ID[:], a.ID[:]) })
	merged.Jobs = slices.CompactFunc(merged.Jobs, func(a, b Job) bool { return a.ID == b.ID })
	if merged.More {
		merged.Jobs = slices.DeleteFunc(merged.Jobs, func(j Job) bool { return isOlder(j.ID, merged.Last) })
	}

	return merged.truncate(limit)
}

// truncate truncates the page to limit jobs.
func (p Page) truncate(limit int) Page {
	if len(p.Jobs) <= limit {
		return p
	}
	return Page{Jobs: p.Jobs[:limit], Last: p.Jobs[limit-1].ID, More: true}
}

// readCap returns how many entries one statement may scan, unless a page needs more.
func (f Filter) readCap(scan indexScan, exact bool) int {
	// Search and erasure judge a recipient by its first page, so that must not be short.
	scattered := len(scan.columns) > 0 && f.RecipientKey == nil
	switch {
	case f.byStatus:
		return readCapScatteredLookup
	case scan.shared:
		return readCapShared
	case exact:
		return 0
	case scattered && f.needsLookups(scan):
		return readCapScatteredLookup
	case scattered:
		return readCapScattered
	case f.needsLookups(scan):
		return readCapLookup
	}

	return readCap
}

// listBatch runs one statement of listRange. It scans fewer entries if statement_timeout is too short.
func (s *Store) listBatch(ctx context.Context, pool *pgxpool.Pool, filter Filter, before uuid.UUID, limit int) (Page, error) {
	scan, exact := filter.indexScan()
	entries := max(limit+1, filter.readCap(scan, exact))

	for {
		var page Page
		sql, args := s.listQuery(filter, scan, before, entries, limit)
		err := poolRead(ctx, pool, func(b *pgx.Batch) {
			b.Queue(sql, args...).Query(func(rows pgx.Rows) (err error) {
				page, err = collectPage(rows)
				return err
			})
		})
		if mayRetrySmaller(ctx, err, entries) {
			entries = max(1, entries/pageShrinkFactor)
			continue
		}
		if err != nil {
			return Page{}, err
		}

		// The statement returns no cursor with a full page, so continue from its last job.
		if len(page.Jobs) > limit {
			page.Last = page.Jobs[limit].ID
			page.More = true
		}
		return page, nil
	}
}

// coarseCursor returns a cursor to replace Last, which may be the ID of another tenant's job and reveal its creation time.
// The cursor is as coarse as possible without skipping or repeating a job.
func (p Page) coarseCursor(before uuid.UUID) uuid.UUID {
	if len(p.Jobs) > 0 {
		before = p.Jobs[len(p.Jobs)-1].ID
	}

	// Round Last up by keeping only its first bytes. These lengths give a precision of a minute, a quarter second, a
	// millisecond and a batch position. Use the first cursor that still advances the list.
	for _, kept := range []int{4, 5, 6, 10} {
		cursor := p.Last
		for i := kept; i < len(cursor); i++ {
			cursor[i] = 0xff
		}

		if isOlder(cursor, before) {
			return cursor
		}
	}
	return p.Last
}

// listQuery returns the SQL and arguments for a page that scans up to read entries.
func (s *Store) listQuery(filter Filter, scan indexScan, before uuid.UUID, read, limit int) (sql string, args []any) {
	return s.listText(filter, scan), []any{
		pgUUID(before),
		read,
		limit + 1,
		filter.Tenant,
		filter.RecipientKey,
		filter.Status,
		filter.Channel,
		optionalText(filter.Error.likePattern()),
		filter.providerIDs(),
		optionalText(filter.Group),
		optionalText(filter.Category),
		optionalText(filter.DeliveryState),
		optionalText(filter.User),
		optionalTime(filter.ScheduledUntil),
		filter.NoCategory,
		filter.Priority,
	}
}

// collectPage reads the rows of listSQL.
func collectPage(rows pgx.Rows) (Page, error) {
	defer rows.Close()

	var page Page
	var last pgtype.UUID // NULL if there are fewer entries, or if the page is full
	for rows.Next() {
		row := listRow{rows: rows, last: &last}
		var j Job
		if err := j.scan(row); err != nil {
			return Page{}, err
		}
		if !row.isPlaceholder() {
			page.Jobs = append(page.Jobs, j)
		}
	}

	page.Last = last.Bytes
	page.More = last.Valid
	return page, rows.Err()
}

// listRow is a row of listSQL, which has one column before the job's.
type listRow struct {
	rows pgx.Rows
	last *pgtype.UUID
}

// isPlaceholder reports whether the row has no job, so that its ID is NULL.
func (r listRow) isPlaceholder() bool { return r.rows.RawValues()[1] == nil }

// Scan implements pgx.Row for the job's columns.
func (r listRow) Scan(targets ...any) error {
	if r.isPlaceholder() {
		clear(targets) // pgx skips nil destinations
	}
	return r.rows.Scan(append([]any{r.last}, targets...)...)
}

func (s *Store) listText(filter Filter, scan indexScan) string {
	from := scan.table + " x where " + scan.older("x", "$1") + " order by " + scan.newestFirst("x")
	recipient := "n.recipient_key"
	if filter.byAddress {
		recipient = addressSQL
	}

	return s.expand(listSQL,
		"{recipient}", recipient,
		"{walk}", from,
		"{candidate}", filter.candidateConditions(scan),
		"{entry}", strings.Join(scan.entryColumns("x"), ", "),
		"{order}", scan.newestFirst("page"),
	)
}
