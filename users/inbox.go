package users

import (
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/notifyq/notifyq/internal/store"
)

// Values of user_notices.state. Each implies the ones before it.
const (
	stateUnseen int16 = iota
	stateSeen
	stateRead
	stateArchived
)

const (
	// maxCount caps the counts, so that their cost does not grow with the inbox.
	maxCount    = 100
	maxCountSQL = "100"

	defaultPageItems = 20
	maxPageItems     = 100
	maxMarkedIDs     = 1000
)

// Item is an entry of a user's inbox. Its texts are plain text, and must be escaped for display.
type Item struct {
	ID        uuid.UUID `json:"id"`
	Category  string    `json:"category"`
	Title     string    `json:"title"`
	Body      string    `json:"body"`
	URL       string    `json:"url"`
	CreatedAt time.Time `json:"createdAt"`

	// An archived item is also read, and a read item is also seen.
	Seen     bool `json:"seen"`
	Read     bool `json:"read"`
	Archived bool `json:"archived"`

	// Key and Group are those of the notice. Browsers see them only with Config.ShowKeys.
	Key   string `json:"key,omitempty"`
	Group string `json:"group,omitempty"`

	// Data is the member "data" of Notice.Extra[Inbox], or of the template's part "json". It is never Notice.Data.
	Data ItemData `json:"data,omitempty"`
}

// ItemData is the text of a JSON value, or empty. It is like [json.RawMessage], but comparable.
type ItemData string

// MarshalJSON returns d, or null if d is empty.
func (d ItemData) MarshalJSON() ([]byte, error) { return []byte(cmp.Or(d, "null")), nil }

// UnmarshalJSON sets d to a value other than null.
func (d *ItemData) UnmarshalJSON(value []byte) error {
	if string(value) != "null" {
		*d = ItemData(value)
	}
	return nil
}

// InboxParams selects a page of [Client.Inbox]. The zero value selects the 20 newest items that are not archived.
type InboxParams struct {
	// Unread selects only unread items.
	Unread bool

	// Archived selects only archived items. It cannot be combined with Unread.
	Archived bool

	// Limit is at most 100.
	Limit int

	// Cursor is the NextCursor of the previous page.
	Cursor string

	// Key, Group or Category selects only the items that have it. At most one may be set.
	Key      string
	Group    string
	Category string
}

// InboxPage is a page of items, newest first.
type InboxPage struct {
	Items []Item `json:"items"`

	// NextCursor is empty on the last page.
	NextCursor string `json:"nextCursor,omitempty"`

	// Unread and Unseen count the whole inbox, but stop at 100.
	Unread int `json:"unread"`
	Unseen int `json:"unseen"`

	// UpTo stands for the inbox as it was when the page was read; see [Selection]. It is set only on the first page, and not
	// for archived items or with a key, group or category.
	UpTo string `json:"upTo,omitempty"`
}

// State is what [Client.Mark] sets.
type State string

// States of an item.
const (
	Seen     State = "seen"     // it was displayed in a list
	Read     State = "read"     // it was opened
	Archived State = "archived" // it is hidden, and counts as read
	Unread   State = "unread"   // reverses Read and Archived, but the item stays seen
)

// Selection selects the items to mark. Exactly one field must be set.
type Selection struct {
	// IDs has at most 1,000 entries.
	IDs []uuid.UUID

	// UpTo is the InboxPage.UpTo of the page that the user saw. It selects the items on all pages of that list, except those
	// that have arrived since. An item whose transaction commits after the page was read counts as arriving later, unless it is
	// older than 100 unread ones.
	UpTo string

	// Key, Group or Category selects all items that have it.
	Key      string
	Group    string
	Category string
}

// Each of these selects up to $4 items of the user $1, before the ID $3, in each of the states $2. Each state is a range of an
// index, which the order determines. $5 is the tenant, and $6 is the filter's value.
const (
	eachStateSQL = ` from unnest($2::smallint[]) s (state)`
	inStateSQL   = `n.ref = $1::uuid and n.state = s.state and n.id < $3::uuid and n.content is not null and ` + unexpiredSQL
	keyedItemSQL = `select * from @user_notices n where n.tenant = $5 and n.ref = $1::uuid and n.key = $6 offset 0`

	allItemsSQL = eachStateSQL +
		` cross join lateral (select n.* from @user_notices n where ` + inStateSQL + ` order by n.id desc limit $4) n`

	keyItemsSQL = eachStateSQL +
		` cross join lateral (select n.* from (` + keyedItemSQL + `) n where ` + inStateSQL + ` limit $4) n`

	groupItemsSQL = eachStateSQL +
		` cross join lateral (select n.* from @user_notices n where ` + inStateSQL + `
   and n.tenant = $5 and n.group_name = any(array[$6::text]) and n.group_name <> '' order by n.group_name desc, n.id desc limit $4) n`

	categoryItemsSQL = eachStateSQL +
		` cross join lateral (select n.* from @user_notices n where ` + inStateSQL + `
   and n.tenant = $5 and n.category = any(array[$6::text]) and n.category <> '' order by n.category desc, n.id desc limit $4) n`
)

// One snapshot supplies the page and the newest items of each unread state. Expired items remain if showDue could not write.
// The counts exclude them by ID, so that they need only an index.
const (
	pageColumnsSQL = `
select true, p.id, p.state, p.category, p.created_at, coalesce(p.content ->> 'title', ''), coalesce(p.content ->> 'body', ''),
       coalesce(p.content ->> 'url', ''), p.key, coalesce(p.group_name, ''), coalesce(p.content ->> 'data', '')`

	countsSQL = `
select false, n.id, n.state, '', null, '', '', '', '', '', ''
  from unnest('{0,1}'::smallint[]) s (state)
 cross join lateral (select n.id, n.state from @user_notices n
                      where n.ref = $1::uuid and n.state = s.state and n.content is not null
                        and n.id <> all(array(select n.id from @user_notices n where n.ref = $1::uuid and ` + isExpiredSQL + ` order by n.expires_at))
                      order by n.id desc limit ` + maxCountSQL + `) n`

	inboxSQL = pageColumnsSQL + `
  from (select n.*` + allItemsSQL + ` order by n.id desc limit $4) p
union all` + countsSQL

	listKeySQL = pageColumnsSQL + `
  from (select n.*` + keyItemsSQL + ` order by n.id desc limit $4) p
union all` + countsSQL

	listGroupSQL = pageColumnsSQL + `
  from (select n.*` + groupItemsSQL + ` order by n.id desc limit $4) p
union all` + countsSQL

	listCategorySQL = pageColumnsSQL + `
  from (select n.*` + categoryItemsSQL + ` order by n.id desc limit $4) p
union all` + countsSQL

	findKeySQL      = `select n.id` + keyItemsSQL
	findGroupSQL    = `select n.id` + groupItemsSQL
	findCategorySQL = `select n.id` + categoryItemsSQL
)

// An itemFilter selects items by key, group or category. If args is nil, it selects all.
type itemFilter struct {
	listSQL string
	findSQL string
	args    []any
}

func (c *Client) newFilter(key, group, category string) (itemFilter, error) {
	const rule = "must not be combined with another of key, group and category"
	if key != "" && (group != "" || category != "") {
		return itemFilter{}, invalid("Key", rule)
	}
	if group != "" && category != "" {
		return itemFilter{}, invalid("Group", rule)
	}

	switch {
	case key != "":
		if err := checkName("Key", key, maxKeyBytes); err != nil {
			return itemFilter{}, err
		}
		return itemFilter{listSQL: listKeySQL, findSQL: findKeySQL, args: []any{c.tenant, key}}, nil

	case group != "":
		if err := checkName("Group", group, maxGroupBytes); err != nil {
			return itemFilter{}, err
		}
		return itemFilter{listSQL: listGroupSQL, findSQL: findGroupSQL, args: []any{c.tenant, group}}, nil

	case category != "":
		if err := checkCategoryName("Category", category); err != nil {
			return itemFilter{}, err
		}
		return itemFilter{listSQL: listCategorySQL, findSQL: findCategorySQL, args: []any{c.tenant, category}}, nil
	}

	return itemFilter{listSQL: inboxSQL}, nil
}

// check returns the states that p selects, and the ID before which its page starts.
func (p *InboxParams) check() (states []int16, before uuid.UUID, err error) {
	states = []int16{stateUnseen, stateSeen, stateRead}
	before = uuid.Max
	if p.Cursor != "" {
		ids := decodeIDs(p.Cursor, 1, 1)
		if ids == nil {
			return nil, before, invalid("Cursor", "must come from a previous page")
		}
		before = ids[0]
	}

	p.Limit = cmp.Or(p.Limit, defaultPageItems)
	switch {
	case p.Limit < 1 || p.Limit > maxPageItems:
		return nil, before, invalid("Limit", "must be between 1 and 100")
	case p.Unread && p.Archived:
		return nil, before, invalid("Archived", "must not be combined with unread, because archived items are read")
	case p.Unread:
		states = []int16{stateUnseen, stateSeen}
	case p.Archived:
		states = []int16{stateArchived}
	}

	return states, before, nil
}

// Inbox returns a page of a user's inbox and its counts, or [notifyq.ErrNotFound].
//
// It makes scheduled items appear if they are due, except in a read-only transaction. They appear at the top. A scheduled item
// counts against the tenant's cap until it expires, and never appears if it expires first.
func (c *Client) Inbox(ctx context.Context, id string, p InboxParams) (InboxPage, error) {
	query, err := c.newInboxQuery(p)
	if err != nil {
		return InboxPage{}, err
	}

	var page InboxPage
	err = c.readUser(ctx, "list inbox", id, func(q store.Querier, user signer) (err error) {
		page, err = c.readInbox(ctx, q, user.ref, &query)
		return err
	})
	if err != nil {
		return InboxPage{}, err
	}
	return page, nil
}

// inbox is Inbox for a user whom the session has already found.
func (s session) inbox(ctx context.Context, p InboxParams) (page InboxPage, err error) {
	query, err := s.client.newInboxQuery(p)
	if err != nil {
		return InboxPage{}, err
	}

	err = s.client.read(ctx, "list inbox", func(q store.Querier) (err error) {
		page, err = s.client.readInbox(ctx, q, s.ref, &query)
		return err
	})
	return page, err
}

// An inboxQuery is the valid parameters of a page.
type inboxQuery struct {
	InboxParams
	filter itemFilter
	states []int16
	before uuid.UUID
}

func (c *Client) newInboxQuery(p InboxParams) (inboxQuery, error) {
	states, before, err := p.check()
	if err != nil {
		return inboxQuery{}, err
	}

	filter, err := c.newFilter(p.Key, p.Group, p.Category)
	if err != nil {
		return inboxQuery{}, err
	}
	return inboxQuery{InboxParams: p, filter: filter, states: states, before: before}, nil
}

// readInbox reads the page together with the due items, because there are usually none. Otherwise, it reads the page again.
func (c *Client) readInbox(ctx context.Context, q store.Querier, ref uuid.UUID, p *inboxQuery) (InboxPage, error) {
	var due []dueItem
	var rows inboxRows
	if err := c.store.QueryAll(ctx, q, c.dueItemsStmt(&due, ref), c.inboxStmt(&rows, ref, p)); err != nil {
		return InboxPage{}, err
	}
	if len(due) == 0 {
		return rows.page(p), nil
	}

	if err := c.showFound(ctx, q, due, ref); err != nil {
		return InboxPage{}, err
	}

	rows = inboxRows{}
	if err := c.store.QueryAll(ctx, q, c.inboxStmt(&rows, ref, p)); err != nil {
		return InboxPage{}, err
	}
	return rows.page(p), nil
}

// inboxRows is the result of a page's statement, in no order.
type inboxRows struct {
	items  []Item
	unread []uuid.UUID // the unread items that were counted
	unseen int
}

func (r *inboxRows) page(p *inboxQuery) InboxPage {
	slices.SortFunc(r.items, func(a, b Item) int { return newestFirst(a.ID, b.ID) })
	slices.SortFunc(r.unread, newestFirst)
	unread := r.unread[:min(len(r.unread), maxCount)]

	page := InboxPage{Items: append([]Item{}, r.items...), Unread: len(unread), Unseen: r.unseen}
	if len(page.Items) > p.Limit {
		page.Items = page.Items[:p.Limit]
		page.NextCursor = encodeIDs(page.Items[p.Limit-1].ID)
	}

	startsWholeInbox := p.Cursor == "" && !p.Archived && p.filter.args == nil
	if startsWholeInbox {
		var newest uuid.UUID // bounds the read items
		if len(page.Items) > 0 && !p.Unread {
			newest = page.Items[0].ID
		}
		page.UpTo = encodeIDs(append([]uuid.UUID{newest}, unread...)...)
	}

	return page
}

func (c *Client) inboxStmt(into *inboxRows, ref uuid.UUID, p *inboxQuery) store.Stmt {
	var item Item
	var listed bool // otherwise the row is only counted
	var data string
	var state int16
	var created pgtype.Timestamptz
	targets := []any{
		&listed,
		&item.ID,
		&state,
		&item.Category,
		&created,
		&item.Title,
		&item.Body,
		&item.URL,
		&item.Key,
		&item.Group,
		&data,
	}

	args := append([]any{ref, p.states, p.before, p.Limit + 1}, p.filter.args...)
	return c.stmt(p.filter.listSQL, args, targets, func() error {
		if !listed {
			into.unread = append(into.unread, item.ID)
			if state == stateUnseen {
				into.unseen++
			}
			return nil
		}

		item.CreatedAt = created.Time.UTC()
		item.Seen = state >= stateSeen
		item.Read = state >= stateRead
		item.Archived = state == stateArchived
		item.Data = ItemData(data)
		into.items = append(into.items, item)
		return nil
	})
}

func newestFirst(a, b uuid.UUID) int { return bytes.Compare(b[:], a[:]) }

func encodeIDs(ids ...uuid.UUID) string {
	var raw []byte
	for _, id := range ids {
		raw = append(raw, id[:]...)
	}
	return base64.RawURLEncoding.EncodeToString(raw)
}

// decodeIDs returns nil unless text has from minIDs to maxIDs IDs.
func decodeIDs(text string, minIDs, maxIDs int) []uuid.UUID {
	const size = len(uuid.UUID{})
	if len(text) > base64.RawURLEncoding.EncodedLen(maxIDs*size) {
		return nil
	}

	raw, err := base64.RawURLEncoding.DecodeString(text)
	if err != nil {
		return nil
	}
	if len(raw) < minIDs*size || len(raw)%size != 0 {
		return nil
	}

	var ids []uuid.UUID
	for id := range slices.Chunk(raw, size) {
		ids = append(ids, uuid.UUID(id))
	}
	return ids
}

// Each of these sets the state $2 for the items of the user $1 that have one of the states $3. The items are found with all columns of
// user_notices_item, and then updated by key. The update's own conditions must not match that index, or it would read the whole inbox.
const (
	markFoundSQL = `
    update @user_notices n set state = $2::smallint, read_at = coalesce(n.read_at, case when $2::smallint >= 2 then f.now end)
      from (select found.*, statement_timestamp() as now from found offset 0) f
     where n.tenant = any(array[f.tenant]) and n.ref = f.ref and n.key = f.key
       and n.state = any($3::smallint[]) and num_nonnulls(n.content) = 1 and coalesce(n.expires_at, 'infinity') > f.now
    returning 1`

	itemsInStateSQL = `
select n.tenant, n.ref, n.key from @user_notices n where n.ref = $1::uuid and n.state = s.state and n.content is not null`

	// It locks the items by state and then by ID, as markOlderSQL and retractGroupSQL do. Another order could deadlock with them.
	markIDsSQL = `
with found as materialized (
    select n.* from unnest($4::text[]::uuid[]) x (id) cross join lateral unnest($3::smallint[]) s (state)
     cross join lateral (` + itemsInStateSQL + ` and n.id = x.id offset 0) n
     order by s.state, x.id
), changed as (` + markFoundSQL + `
)
select count(*) from changed`

	markOlderSQL = `
with found as materialized (
    select n.* from unnest($3::smallint[]) s (state) cross join lateral (` + itemsInStateSQL + ` and n.id <= $4::uuid order by n.id) n
), changed as (` + markFoundSQL + `
)
select count(*) from changed`
)

// marking is the set of items that a call changes.
type marking struct {
	to   int16
	from []int16
	ids  []uuid.UUID

	unreadUpTo uuid.UUID // includes all unread items up to this ID
	readUpTo   uuid.UUID // includes all read items up to this ID
}

func (s *Selection) check() error {
	selectors := 0
	if len(s.IDs) > 0 {
		selectors++
	}
	if s.UpTo != "" {
		selectors++
	}
	if s.Key != "" || s.Group != "" || s.Category != "" {
		selectors++
	}
	if selectors != 1 {
		return invalid("IDs", "must have at least one entry, or else be omitted for one of upTo, key, group and category")
	}

	if len(s.IDs) > maxMarkedIDs {
		return tooMany("IDs", maxMarkedIDs)
	}
	if i := slices.Index(s.IDs, uuid.Nil); i >= 0 { // also a null in JSON
		return invalid(fmt.Sprintf("IDs[%d]", i), "must be an item's ID")
	}
	return nil
}

// newMarking validates the arguments of Mark, and returns the items and states to change.
func newMarking(state State, selection Selection) (marking, error) {
	change := marking{ids: selection.IDs}
	switch state {
	case Seen:
		change.to = stateSeen
		change.from = []int16{stateUnseen}
	case Read:
		change.to = stateRead
		change.from = []int16{stateUnseen, stateSeen}
	case Archived:
		change.to = stateArchived
		change.from = []int16{stateUnseen, stateSeen, stateRead}
	case Unread:
		change.to = stateSeen
		change.from = []int16{stateRead, stateArchived}
	default:
		return marking{}, invalid("State", "must be seen, read, unread or archived")
	}

	if err := selection.check(); err != nil {
		return marking{}, err
	}
	if selection.UpTo == "" {
		return change, nil
	}

	// An ID is assigned before its transaction commits, so an item that the user has not seen can have an older ID than
	// those displayed. UpTo is therefore a list: the newest item, and then each unread item that was counted.
	listed := decodeIDs(selection.UpTo, 1, 1+maxCount)
	if listed == nil {
		return marking{}, invalid("UpTo", "must come from the first page of the inbox")
	}
	if state == Unread {
		return marking{}, invalid("UpTo", "cannot mark items as unread")
	}

	change.ids = listed[1:]

	// Counting stopped at maxCount, so the older unread items are not listed. Mark them as a range.
	if len(change.ids) == maxCount {
		change.unreadUpTo = change.ids[maxCount-1]
	}

	// Archiving also applies to read items, which UpTo does not list.
	if state == Archived {
		change.readUpTo = listed[0]
	}
	return change, nil
}

// Mark changes the state of a user's items, and returns how many changed. It skips unknown IDs, and items that already have the
// state or one that implies it. An unknown user causes [notifyq.ErrNotFound].
func (c *Client) Mark(ctx context.Context, id string, state State, s Selection) (changed int, err error) {
	if err := c.checkID("ID", id); err != nil {
		return 0, err
	}

	change, err := newMarking(state, s)
	if err != nil {
		return 0, err
	}

	filter, err := c.newFilter(s.Key, s.Group, s.Category)
	if err != nil {
		return 0, err
	}

	err = c.forUser(ctx, id, c.atomically, "mark items", func(q store.Querier) error {
		ref, err := c.lockUser(ctx, q, id)
		if err != nil {
			return err
		}

		// Turn a key, group or category into IDs, including those of scheduled items that are now due.
		if filter.args != nil {
			if err := c.showDue(ctx, q, ref); err != nil {
				return err
			}

			args := append([]any{ref, change.from, uuid.Max, math.MaxInt32}, filter.args...)
			change.ids, err = c.queryIDs(ctx, q, filter.findSQL, args...)
			if err != nil {
				return err
			}
		}

		changed, err = c.markItems(ctx, q, ref, change)
		return err
	})
	if err != nil {
		return 0, err
	}

	return changed, nil
}

// markItems changes the items of a locked user, and returns their number.
func (c *Client) markItems(ctx context.Context, q store.Querier, ref uuid.UUID, change marking) (int, error) {
	var listed, olderUnread, olderRead int

	if len(change.ids) > 0 {
		args := []any{ref, change.to, change.from, distinct(uuid.UUIDs(change.ids).Strings())}
		if err := c.queryRow(ctx, q, markIDsSQL, args...).Scan(&listed); err != nil {
			return 0, err
		}
	}

	if change.unreadUpTo != uuid.Nil {
		args := []any{ref, change.to, change.from, change.unreadUpTo}
		if err := c.queryRow(ctx, q, markOlderSQL, args...).Scan(&olderUnread); err != nil {
			return 0, err
		}
	}

	if change.readUpTo != uuid.Nil {
		args := []any{ref, change.to, []int16{stateRead}, change.readUpTo}
		if err := c.queryRow(ctx, q, markOlderSQL, args...).Scan(&olderRead); err != nil {
			return 0, err
		}
	}

	return listed + olderUnread + olderRead, nil
}
