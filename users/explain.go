package users

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/jobtext"
	"github.com/notifyq/notifyq/internal/base/mask"
	"github.com/notifyq/notifyq/internal/policy/suppression"
	"github.com/notifyq/notifyq/internal/server/person"
	"github.com/notifyq/notifyq/internal/store"
	wire "github.com/notifyq/notifyq/internal/wire/api"
)

// ExplainParams selects a page of notices for [Client.Explain].
//
//	Limit  int    // at most 50; the default is 10
//	Cursor string // the NextCursor of the previous page
type ExplainParams = person.ExplainParams

// Profile says what a user can receive, and what became of their notices. Scheduled inbox items that exceed a third of the
// first page come last.
//
//	User        UserSummary
//	Preferences []Choice       // one for each channel of each category
//	QuietHours  string         // the user's own, such as "22:00 to 07:00"
//	Blocks      []Block
//	Notices     []NoticeRecord // newest first
//	NextCursor  string         // selects older notices; empty on the last page
type Profile = person.Profile

// Choice is a preference, with when and how it was last changed.
//
//	Category      string
//	Channel       notifyq.Channel
//	Enabled       bool
//	Source        string          // default, essential, api, import, token, page, link, address or unknown
//	ChangedAt     time.Time
//	WholeChannel  bool            // the choice was made for all categories of the channel
//	WholeCategory bool            // the choice was made for all channels of the category
//	Frequency     string          // daily or weekly, if the user has chosen a digest
type Choice = person.Choice

// Block is an entry of the suppression list for one of the user's contacts.
//
//	Channel    notifyq.Channel
//	Address    string
//	Reason     notifyq.SuppressionReason
//	Category   string                    // empty for all categories
//	AllTenants bool
//	CreatedAt  time.Time
//	ExpiresAt  time.Time
type Block = person.Block

// NoticeRecord is one of a user's notices, or a job that the application has scheduled for the user itself.
//
//	Key         string
//	Category    string
//	At          time.Time // when it was stored, or when its scheduled inbox item is due
//	RetractedAt time.Time
//	Outcomes    []Outcome // one for each job, inbox item and skipped channel
type NoticeRecord = person.NoticeRecord

// Outcome is what became of a notice on one channel or device. Future versions may add codes.
//
//	Channel   notifyq.Channel
//	Status    string          // a job's status, SKIPPED, or UNKNOWN if the outcome is not stored
//	Code      string          // a job's main cause, an inbox item's state, or why the channel was skipped
//	Text      string          // a description for people
//	JobID     uuid.UUID       // for an item that has joined a digest, the digest
//	Recipient string
//	Fallback  bool
type Outcome = person.Outcome

// A skip is why a notice has no job or item on a channel. It is stored, and is the Code of an Outcome.
type skip string

const (
	notSkipped     skip = ""
	skipPreference skip = notifyq.UnreachablePreference
	skipOptIn      skip = "opt_in"
	skipNoContact  skip = notifyq.UnreachableNoContact
	skipInvalid    skip = "invalid_contact"
	skipNoContent  skip = "no_content"
	skipExpired    skip = notifyq.ReasonExpired
	skipReplaced   skip = notifyq.ReasonReplaced
	skipSensitive  skip = "sensitive"
	skipCap        skip = "cap_reached"

	skipNotSelected skip = "not_selected"
)

var skipTexts = map[skip]string{
	skipPreference: "The user had turned off this category on this channel.",
	skipOptIn:      "The channel is off until the user turns it on.",
	skipNoContact:  "The user had no {contact}.",
	skipInvalid:    "The channel's validator refused the user's {contact}.",
	skipNoContent:  "The notice had no payload for this channel, or its template failed for this user.",
	skipExpired:    "The notice would have expired before it was due.",
	skipReplaced:   "A newer notice had replaced this one.",
	skipSensitive:  "A sensitive notice creates no inbox item.",
	skipCap:        "The item was not stored, because the tenant had reached its cap on inbox items.",

	skipNotSelected: "The notice was limited to other channels.",
}

func (s skip) outcome(channel notifyq.Channel) Outcome {
	text := cmp.Or(skipTexts[s], "The channel was skipped.")
	text = strings.Replace(text, "{contact}", contactNoun(channel), 1)
	return Outcome{Channel: channel, Status: "SKIPPED", Code: string(s), Text: text}
}

func contactNoun(channel notifyq.Channel) string {
	base, _, _ := strings.Cut(string(channel), ".")
	switch base {
	case "EMAIL":
		return "email address"
	case "SMS":
		return "phone number"
	case "PUSH":
		return "registered device"
	default:
		return "address on this channel"
	}
}

const (
	defaultExplainLimit = 10
	maxExplainLimit     = 50
)

// Explain says what a user can receive, and what became of their recent notices on each channel. That includes the channels
// that [Client.Notify] skipped, and the jobs that the application has scheduled with Notification.User. It has no message's content.
//
// It returns [notifyq.ErrNotFound] for an unknown user. A client from [Client.In] or [Client.InSQL] cannot call it.
//
// A page has 10 notices by default, and up to 50. The next scheduled inbox items come first, and fill up to a third of the page.
// Later ones follow the oldest notice.
func (c *Client) Explain(ctx context.Context, id string, p ExplainParams) (Profile, error) {
	var before, start uuid.UUID // see readPage
	if p.Cursor != "" {
		ids := decodeIDs(p.Cursor, 2, 2)
		if ids == nil {
			return Profile{}, invalid("Cursor", "must come from a previous page")
		}
		before = ids[0]
		start = ids[1]
	}

	limit := cmp.Or(p.Limit, defaultExplainLimit)
	if limit < 1 || limit > maxExplainLimit {
		return Profile{}, invalid("Limit", "must be between 1 and 50")
	}
	if c.joined() {
		return Profile{}, invalid("tx", "cannot be used to explain a user")
	}

	var profile Profile
	var rows []*history
	err := c.read(ctx, "explain user", func(q store.Querier) (err error) {
		profile.User, err = c.readSummary(ctx, q, id, false)
		if err != nil {
			return err
		}

		if err := c.readConsent(ctx, q, &profile); err != nil {
			return err
		}

		if p.Cursor == "" {
			start, err = c.firstPageStart(ctx, q, &profile.User, limit)
			if err != nil {
				return err
			}
			before = start
		}

		rows, err = c.readPage(ctx, q, &profile.User, before, start, limit+1)
		return err
	})
	if err != nil {
		return Profile{}, err
	}

	if len(rows) > limit {
		rows = rows[:limit]
		profile.NextCursor = encodeIDs(rows[limit-1].id, start)
	}

	profile.Notices = make([]NoticeRecord, len(rows))
	for i, row := range rows {
		profile.Notices[i], err = c.explainNotice(ctx, row)
		if err != nil {
			return Profile{}, err
		}
	}

	return profile, nil
}

// firstPageStart returns the ID below which the first page starts, so that scheduled items fill at most a third of it.
func (c *Client) firstPageStart(ctx context.Context, q store.Querier, u *UserSummary, limit int) (uuid.UUID, error) {
	maxScheduled := limit / 3
	later, err := c.ids(ctx, q, upcomingNoticeSQL, *person.Ref(u), noticeID(time.Now()), maxScheduled)
	if err != nil {
		return uuid.Nil, err
	}

	if len(later) == 0 {
		return uuid.Max, nil
	}
	return later[0], nil
}

func (c *Client) readSummary(ctx context.Context, q store.Querier, id string, export bool) (UserSummary, error) {
	if err := c.checkID("ID", id); err != nil {
		return UserSummary{}, err
	}

	found, err := c.readUsers(ctx, q, export, oneUserSQL, c.tenant, id)
	if err != nil {
		return UserSummary{}, err
	}
	if len(found) == 0 {
		return UserSummary{}, notifyq.ErrNotFound
	}

	return found[0], nil
}

// readConsent sets the preferences and timing of p.User, and the blocks of the contacts that it lists.
func (c *Client) readConsent(ctx context.Context, q store.Querier, p *Profile) error {
	ref := *person.Ref(&p.User)
	list, contacts, err := c.listPreferences(ctx, q, ref, subject{})
	if err != nil {
		return err
	}

	timing, err := c.readTiming(ctx, q, ref)
	if err != nil {
		return err
	}

	if quiet := timing.QuietHours; quiet != nil && quiet.From != "" {
		p.QuietHours = quiet.From + " to " + quiet.Until
	}

	chosen, err := c.loadChoices(ctx, q, ref)
	if err != nil {
		return err
	}

	p.Preferences = make([]Choice, len(list))
	for i, preference := range list {
		shown := c.origin(&preference, chosen[ref], contacts).shown()
		shown.Category = preference.Category
		shown.Channel = preference.Channel
		shown.Enabled = preference.Enabled
		if ch := timing.find(preference.subject()); ch != nil && ch.Frequency != Immediately {
			shown.Frequency = string(ch.Frequency)
		}
		p.Preferences[i] = shown
	}

	p.Blocks = c.blocksOf(&p.User, contacts)
	return nil
}

// blocksOf returns the suppressions of the contacts that u lists.
func (c *Client) blocksOf(u *UserSummary, contacts []suppressible) []Block {
	blocks := []Block{}
	for _, k := range contacts {
		listed := slices.ContainsFunc(u.Contacts, func(own Contact) bool {
			return own.Channel == k.channel && own.Address == k.address
		})
		if !listed {
			continue
		}

		for _, e := range k.entries {
			inTenant := e.AllTenants || e.Tenant == c.tenant
			if !inTenant || e.Channel != string(k.channel) {
				continue
			}

			blocks = append(blocks, Block{
				Channel:    k.channel,
				Address:    k.address,
				Reason:     notifyq.SuppressionReason(e.Reason),
				Category:   e.Category,
				AllTenants: e.AllTenants,
				CreatedAt:  e.CreatedAt.UTC(),
				ExpiresAt:  e.ExpiresAt.UTC(),
			})
		}
	}

	return blocks
}

// origin returns the choice that has decided p.
func (c *Client) origin(p *Preference, chosen choices, contacts []suppressible) choice {
	if p.Essential {
		return choice{subject: p.subject(), source: "essential"}
	}

	latest := chosen.latest(p.Category, p.Channel, choice{subject: p.subject(), enabled: true, source: "default"})
	if p.Enabled || !latest.enabled {
		return latest
	}

	for _, k := range contacts {
		if k.past || !covers(p.Channel, k.channel) {
			continue
		}

		var job store.Claimed
		job.Tenant = c.tenant
		job.Channel = string(k.channel)
		job.Category = p.Category

		for _, e := range k.entries {
			if e.Reason == store.SuppressUnsubscribe && suppression.Blocks(&e, &job, false) {
				return choice{
					subject:  subject{category: e.Category, channel: k.channel},
					source:   fromAddress,
					sourceAt: e.CreatedAt,
				}
			}
		}
	}

	return latest
}

func (ch choice) shown() Choice {
	return Choice{
		Category:      cmp.Or(ch.category, AllCategories),
		Channel:       ch.channel,
		Enabled:       ch.enabled,
		Source:        cmp.Or(ch.source, "unknown"),
		ChangedAt:     ch.sourceAt.UTC(),
		WholeChannel:  ch.category == "",
		WholeCategory: ch.channel == AllChannels,
	}
}

// A history is a row of user_notices, or a job that belongs to none.
type history struct {
	NoticeRecord
	id       uuid.UUID
	channels map[notifyq.Channel]skip
	item     string // a key of itemOutcomes, or empty
	jobs     []string
	obsolete pgtype.Timestamptz // when it was read or retracted
}

const (
	recentNoticesSQL = ` from @user_notices n where n.ref = $1::uuid and n.id < $2::uuid and octet_length(n.fingerprint) > 0 order by n.id desc limit $3`
	itemStateSQL     = `case when n.expires_at <= statement_timestamp() then 'expired'
                 when n.scheduled_content is not null then 'scheduled'
                 when n.content is not null then ('{unseen,seen,read,archived}'::text[])[n.state + 1] else '' end`

	// $6 is wire.NoticeInfix. Both kinds of ID start with their time, so a full page of notices bounds the search for other jobs.
	historySQL = `
with notices as materialized (
    select n.id, n.key, n.category, n.created_at, n.retracted_at, n.channels,
           case when n.scheduled_content is not null and ` + store.ItemPausedSQL + ` then 'group_paused' else ` + itemStateSQL + ` end as item,
           least(n.read_at, n.retracted_at) as obsolete, n.key || $6::text || coalesce(n.first_id, n.id) as prefix` + recentNoticesSQL + `
)
select n.id, n.key, n.category, n.created_at, n.retracted_at, coalesce(n.channels::text, '{}'), n.item, n.obsolete,
       array(select unnest(array_remove(array[j.id, j.fallback_id], null))::text
               from (select j.id, j.fallback_id from @notifications j
                      where j.idempotency_key > n.prefix and j.idempotency_key < n.prefix || '~' and j.tenant = $4
                      order by j.idempotency_key offset 0) j)
  from notices n
union all
(select j.id, j.idempotency_key, coalesce(j.category, ''), j.created_at, null, '{}', '', null, array_remove(array[j.id, j.fallback_id], null)::text[]
   from @notifications j
  where j.user_id = any(array[$5::text]) and j.tenant = $4 and j.id < $2::uuid
    and j.id > coalesce((select n.id from notices n order by n.id desc offset $3 - 1), '00000000-0000-0000-0000-000000000000')
    and num_nonnulls(j.fallback_for, j.digest_size) = 0 and strpos(j.idempotency_key, $6::text) = 0
  order by j.user_id desc, j.id desc limit $3)
order by 1 desc limit $3`
)

const upcomingNoticeSQL = `
select n.id from @user_notices n
 where n.ref = $1::uuid and n.id > $2::uuid and octet_length(n.fingerprint) > 0 and n.created_at > statement_timestamp()
 order by n.id offset $3 limit 1`

// readPage lists the IDs below start, and then the others. A scheduled item's ID has its due time, so many of them would
// otherwise hide what has already happened.
func (c *Client) readPage(
	ctx context.Context,
	q store.Querier,
	u *UserSummary,
	before, start uuid.UUID,
	limit int,
) ([]*history, error) {
	var rows []*history
	if slices.Compare(before[:], start[:]) <= 0 {
		earlier, err := c.readHistory(ctx, q, u, before, limit)
		if err != nil {
			return nil, err
		}
		if len(earlier) == limit || start == uuid.Max {
			return earlier, nil
		}

		rows = earlier
		before = uuid.Max
	}

	later, err := c.readHistory(ctx, q, u, before, limit-len(rows))
	if err != nil {
		return nil, err
	}

	for _, h := range later {
		if slices.Compare(h.id[:], start[:]) >= 0 {
			rows = append(rows, h)
		}
	}
	return rows, nil
}

func (c *Client) readHistory(ctx context.Context, q store.Querier, u *UserSummary, before uuid.UUID, limit int) ([]*history, error) {
	if err := c.showDue(ctx, q, *person.Ref(u)); err != nil {
		return nil, err
	}

	var row history
	var at, retracted pgtype.Timestamptz
	var channels string
	targets := []any{&row.id, &row.Key, &row.Category, &at, &retracted, &channels, &row.item, &row.obsolete, &row.jobs}

	var all []*history
	args := []any{*person.Ref(u), before, limit, c.tenant, u.ID, wire.NoticeInfix}
	err := c.query(ctx, q, historySQL, args, targets, func() error {
		h := row
		h.Key, _, _ = strings.Cut(h.Key, unreachedSuffix)
		h.At = at.Time.UTC()
		h.RetractedAt = retracted.Time.UTC()
		all = append(all, &h)
		return json.Unmarshal([]byte(channels), &h.channels)
	})
	return all, err
}

var itemOutcomes = map[string]struct {
	status notifyq.Status
	text   string
}{
	"scheduled":    {notifyq.StatusPending, "The item appears in the inbox when it is due."},
	"group_paused": {notifyq.StatusPending, "The item stays hidden until its group is resumed."},
	"unseen":       {notifyq.StatusSent, "The item is in the inbox. The user has not seen it."},
	"seen":         {notifyq.StatusSent, "The user has seen the item, but has not read it."},
	"read":         {notifyq.StatusSent, "The user has read the item."},
	"archived":     {notifyq.StatusSent, "The user has archived the item."},
	"expired":      {notifyq.StatusCancelled, "The item has expired, so it is not in the inbox."},
	"retracted":    {notifyq.StatusCancelled, "The item was removed because the notice was retracted."},
	"cancelled":    {notifyq.StatusCancelled, "The item was removed before it appeared, because its group was cancelled or replaced."},
}

func (c *Client) explainNotice(ctx context.Context, h *history) (NoticeRecord, error) {
	h.Outcomes = []Outcome{}
	for _, id := range h.jobs {
		o, err := c.explainJob(ctx, h, uuid.MustParse(id))
		if errors.Is(err, notifyq.ErrNotFound) {
			continue
		}
		if err != nil {
			return NoticeRecord{}, err
		}

		h.Outcomes = append(h.Outcomes, o)
	}

	for channel, why := range h.channels {
		explained := slices.ContainsFunc(h.Outcomes, func(o Outcome) bool { return covers(channel, o.Channel) })
		if explained {
			continue
		}

		switch {
		case why != notSkipped:
			h.Outcomes = append(h.Outcomes, why.outcome(channel))
		case channel != Inbox:
			h.Outcomes = append(h.Outcomes, Outcome{
				Channel: channel,
				Status:  "UNKNOWN",
				Code:    "deleted",
				Text:    "The job was deleted after its retention period.",
			})
		case !h.RetractedAt.IsZero():
			h.item = "retracted"
		default:
			h.item = cmp.Or(h.item, "cancelled")
		}
	}

	if o, ok := itemOutcomes[h.item]; ok {
		h.Outcomes = append(h.Outcomes, Outcome{Channel: Inbox, Status: string(o.status), Code: h.item, Text: o.text})
	}

	slices.SortStableFunc(h.Outcomes, func(a, b Outcome) int { return cmp.Compare(a.Channel, b.Channel) })
	return h.NoticeRecord, nil
}

// explainJob returns a job's main cause. A delivery report outranks the provider's acceptance, and a digest stands for its items.
func (c *Client) explainJob(ctx context.Context, h *history, id uuid.UUID) (Outcome, error) {
	why, err := c.queue.Explain(ctx, id)
	if err != nil {
		return Outcome{}, err
	}
	job := &why.Job

	key := jobtext.CallerKey(job.IdempotencyKey)
	masked := key != job.IdempotencyKey && strings.Contains(key, mask.Dots)
	if masked && !job.ErasedAt.IsZero() {
		h.Key = key // the erased address must stay masked
	}

	if job.DigestID != uuid.Nil {
		return c.explainDigestItem(ctx, h, id, job.DigestID)
	}

	cause := why.Causes[0]
	for _, other := range why.Causes {
		if job.Status == notifyq.StatusSent && string(other.Code) == string(job.DeliveryState) {
			cause = other
		}
	}

	return Outcome{
		Channel:   job.Channel,
		Status:    string(job.Status),
		Code:      string(cause.Code),
		Text:      cause.Text,
		JobID:     id,
		Recipient: job.Recipient,
		Fallback:  job.FallbackFor != uuid.Nil,
	}, nil
}

// explainDigestItem returns the outcome of an item's digest, unless that may have omitted the item.
func (c *Client) explainDigestItem(ctx context.Context, h *history, itemID, digestID uuid.UUID) (Outcome, error) {
	o, err := c.explainJob(ctx, h, digestID)
	if err != nil {
		return Outcome{}, err
	}
	o.Text = "It is part of a digest. " + o.Text

	digest, err := c.core.Store.RenderState(ctx, c.pool, digestID)
	if err != nil {
		return Outcome{}, c.mapError("explain user", err)
	}
	if digest.Rendering != nil && slices.Contains(digest.Rendering.Omitted, itemID) {
		return c.explainOmitted(ctx, o, itemID)
	}

	unrecorded := digest.Sent && digest.Rendering == nil // 0.4.0 sent it, or its address was erased
	if !unrecorded || !h.obsolete.Valid {
		return o, nil
	}

	sent, err := c.queue.Get(ctx, digestID)
	if err != nil {
		return Outcome{}, err
	}

	if h.obsolete.Time.Before(sent.SentAt) && !person.Undelivered(&o) {
		o.Status = "UNKNOWN"
		o.Code = "maybe_omitted"
		o.Text = "Its digest was sent, but may have omitted it, because it was already read or retracted."
	}
	return o, nil
}

// explainOmitted corrects the outcome of an item that its digest's last attempt omitted. An earlier attempt may have sent it.
func (c *Client) explainOmitted(ctx context.Context, o Outcome, item uuid.UUID) (Outcome, error) {
	requests, err := c.core.Store.Requests(ctx, c.pool, []uuid.UUID{item})
	if err != nil {
		return Outcome{}, c.mapError("explain user", err)
	}

	request := requests[item]
	text := "Its digest was sent without it, because " + store.WhyOmitted(request.Reason) + "."
	switch request.Outcome {
	case store.RequestCancelled:
		o.Status = string(notifyq.StatusCancelled)
		o.Code = "omitted"
		o.Text = text
	case store.RequestUnknown:
		o.Status = "UNKNOWN"
		o.Code = "maybe_omitted"
		o.Text = text + " An earlier attempt may have sent the digest with it."
	}

	return o, nil
}
