package users

// This file applies one request; see requests.go.

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/intake/address"
	"github.com/notifyq/notifyq/internal/policy/erasure"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/wire/spelling"
)

// These texts are stored with a request, so they name its members.
var (
	errNoTemplate  = errors.New("template: is missing from the last worker that tried the request")
	errUnreached   = errors.New("to: has only users who are unknown in this tenant, or have no contact on the category's channels")
	errContactLost = errors.New("to: has users who got the notice before a restore, and have no contact now")
)

var errErased = invalid("Request", "cannot be retried, because its sensitive content was erased; write a new one")

var errHeld = errors.New("the request came with a copy of the database")

// An application is one attempt to apply a request.
type application struct {
	client   *Client // for the request's tenant and transaction
	request  *store.NoticeRequest
	channels []string // of the worker's providers

	known       []notifyq.Channel // see channel
	erased      []string          // from requestOptions
	usersStored bool
	hasJobs     bool
	err         error
}

// run leaves tx usable after a refusal. The new users then stay, as after a PUT /users whose notice is refused.
func (a *application) run(ctx context.Context, tx *store.Unit) error {
	if a.request.Purged {
		return nil
	}

	if a.request.NewUsers != nil {
		if err := a.addUsers(ctx, a.request.NewUsers); err != nil {
			return err
		}
		a.usersStored = true
	}

	// A copy of the database stores the users in any case, or its own notices would miss them.
	if a.request.Cancelled {
		return nil
	}
	if a.request.Held {
		return errHeld
	}

	// Erasing a request's last recipient also removes its options, which leaves nothing to check.
	if len(a.request.To) == 0 && string(a.request.Options) == "{}" && !a.request.Replaces {
		return nil
	}

	notice, err := a.decodeNotice(ctx)
	if err != nil {
		return err
	}
	if a.client.lacksTemplate(notice) {
		return errNoTemplate
	}
	if err := a.client.checkNotice(notice); err != nil {
		return err
	}

	// One user's events can decide about another's inbox item, so all users must be known at once.
	if len(a.request.ReplayedEvents) > 0 {
		if err := a.addRequestedUsers(ctx, distinct(notice.To)); err != nil {
			return err
		}
	}

	f, err := a.store(ctx, tx, notice)
	if err != nil {
		return err
	}

	result := a.client.resultOf(ctx, f)
	if len(a.erased) > 0 {
		erased := erasure.Marked(a.erased, address.Canonical)
		if err := a.client.store.RewriteNewJobs(ctx, tx, result.Jobs, erased.EditPayload); err != nil {
			return err
		}
	}

	if f.expired {
		return errJobsExpired
	}
	if f.missedEverybody() {
		return errUnreached
	}
	return f.checkRestoredUsers()
}

func (a *application) store(ctx context.Context, tx *store.Unit, notice *Notice) (*fanOut, error) {
	from := origin{
		requestID:      a.request.ID,
		writtenAt:      a.request.CreatedAt,
		expireAfter:    a.request.ExpireAfter,
		replayedEvents: a.request.ReplayedEvents,
	}

	if notice.Group == "" {
		return a.notify(ctx, notice, from)
	}
	return a.notifyInGroup(ctx, tx, notice, from)
}

// lacksTemplate reports whether a notice that cannot be rendered here may work in another process, or after a repair.
func (c *Client) lacksTemplate(n *Notice) bool {
	if set := c.templatesFor(n.Category, ""); set != nil {
		return len(set.Files()[n.Template]) == 0 || set.IsBroken(n.Template)
	}

	hasData := !slices.Contains([]string{"", "null", "{}"}, string(n.Data))
	return len(n.Extra) == 0 || hasData || n.Template != n.Category
}

// lacksFile reports whether err refuses a request only because this process has no file for some of its channels.
func (f *fanOut) lacksFile(err error) bool {
	refusal, ok := errors.AsType[*notifyq.InvalidError](err)
	if !ok || refusal.Field != "Template" || f.origin.writtenAt.IsZero() {
		return false
	}

	missing := f.payloads.missingChannels
	return slices.Contains(missing, Inbox) || (len(missing) > 0 && !f.payloads.lenient)
}

// notify stores the notice. A sign-up and the user's next notice can be applied in either order, so an unknown user is looked up
// in the other requests.
func (a *application) notify(ctx context.Context, notice *Notice, from origin) (*fanOut, error) {
	c := a.client
	f, err := c.storeNotice(ctx, notice, from)
	if err != nil {
		return nil, err
	}
	a.hasJobs = len(f.jobIDs) > 0

	unknown := f.unknownUsers()
	if len(unknown) == 0 || f.retracted {
		return f, nil
	}

	if err := a.addRequestedUsers(ctx, unknown); err != nil {
		return nil, err
	}

	// Another worker may have stored them just before the lookup, so this follows even if that has found nobody.
	var stored bool
	err = c.read(ctx, "notify", func(q store.Querier) error {
		return c.queryRow(ctx, q, anyUserSQL, c.tenant, unknown).Scan(&stored)
	})
	if err != nil {
		return nil, err
	}
	if !stored {
		return f, nil
	}

	f, err = c.storeNotice(ctx, notice, from)
	if err != nil {
		return nil, err
	}
	a.hasJobs = a.hasJobs || len(f.jobIDs) > 0
	return f, nil
}

const (
	// A GIN index needs a bitmap scan.
	allowBitmapsSQL  = `select set_config('enable_bitmapscan', 'on', true)`
	forbidBitmapsSQL = `select set_config('enable_bitmapscan', 'off', true)`

	// It returns an array for each user, from the latest request. The lock makes an erasure of the user wait.
	requestedUsersSQL = `
with found as materialized (
    select r.id, r.new_users from @notice_requests r
     where array[r.tenant] && array[$1::text] and jsonb_path_query_array(r.new_users, '$[*].id') ?| $2::text[] and r.id <> $3::uuid
       for share
)
select distinct on (u.value ->> 'id') jsonb_build_array(u.value)::text from found r, jsonb_array_elements(r.new_users) u
 where u.value ->> 'id' = any($2::text[]) order by u.value ->> 'id', r.id desc`

	anyUserSQL = `
select true from unnest($2::text[]) x (id)
 cross join lateral (select from @users u where u.tenant = $1 and u.id = x.id and not u.erasing offset 0) u limit 1`
)

// addRequestedUsers stores those of the users that other requests bring. It leaves an invalid one for its own request to report.
func (a *application) addRequestedUsers(ctx context.Context, ids []string) error {
	lists, err := a.client.requestedUsers(ctx, ids, a.request.ID)
	if err != nil {
		return err
	}

	for _, list := range lists {
		if err := a.addUsers(ctx, []byte(list)); err != nil && !errors.Is(err, notifyq.ErrInvalid) {
			return err
		}
	}
	return nil
}

// addRequestedUser stores a user whom only a request brings so far. One transaction keeps that request locked against an erasure.
func (c *Client) addRequestedUser(ctx context.Context, id string) error {
	if c.inCallerTx() {
		a := &application{client: c, request: &store.NoticeRequest{}}
		return a.addRequestedUsers(ctx, []string{id})
	}

	tx, err := c.pool.BeginTx(ctx, pgx.TxOptions{IsoLevel: pgx.ReadCommitted})
	if err != nil {
		return c.mapError("add users", err)
	}
	defer func() { _ = tx.Rollback(ctx) }()

	if err := c.In(tx).addRequestedUser(ctx, id); err != nil {
		return err
	}
	return c.mapError("add users", tx.Commit(ctx))
}

func (c *Client) requestedUsers(ctx context.Context, ids []string, except uuid.UUID) (lists []string, err error) {
	err = c.inUnit(ctx, "add users", nil, func(unit *store.Unit) error {
		unit.Defer(allowBitmapsSQL, nil, nil)
		defer unit.Defer(forbidBitmapsSQL, nil, nil) // the units of a request share their settings

		var list string
		return c.query(ctx, unit, requestedUsersSQL, []any{c.tenant, ids, except.String()}, []any{&list}, func() error {
			lists = append(lists, list)
			return nil
		})
	})
	return lists, err
}

// groupChanges says what has happened to a notice's group since its request was written.
type groupChanges struct {
	outdated     skipReason // it was cancelled, or replaced by a notice
	jobsReplaced bool       // it was replaced by a job, which leaves inbox items alone
	outdatedAt   time.Time
	heldItems    bool // it was cancelled after a pause that would have held the notice's items
}

func (g groupChanges) stopsJobs() bool { return g.outdated != notSkipped || g.jobsReplaced }

// $4 and $5 are the ref and the key of the notice's version; see replace.go.
const groupSinceSQL = `
select max(g.cancelled_at) filter (where g.cancelled_at > $3::timestamptz), coalesce(bool_or(g.held_until > $3), false),
       coalesce(bool_or(g.replaced_at > $3), false),
       (select min(n.created_at) from (select n.key, n.created_at from @user_notices n where n.tenant = $1 and n.ref = $4::uuid offset 0) n
         where n.key <> $5::text and n.created_at > $3)
  from @groups g where g.tenant = any(array[$1::text, chr(10)]) and g.name = $2::text`

// readGroupChanges runs the statements of b first, in the same round trip. tx must have forced plans.
func (a *application) readGroupChanges(ctx context.Context, tx *store.Unit, b *pgx.Batch, notice *Notice) (groupChanges, error) {
	c := a.client
	ref, key := notice.version()

	var changes groupChanges
	var cancelled, replaced pgtype.Timestamptz
	var held bool
	b.Queue(c.qualify(groupSinceSQL), c.tenant, notice.Group, a.request.CreatedAt, ref, key).QueryRow(func(row pgx.Row) error {
		return row.Scan(&cancelled, &held, &changes.jobsReplaced, &replaced)
	})
	if err := tx.SendBatch(ctx, b).Close(); err != nil {
		return groupChanges{}, err
	}

	switch {
	case cancelled.Valid:
		changes.outdated = skipCancelled
		changes.outdatedAt = cancelled.Time
		changes.heldItems = held
	case replaced.Valid:
		changes.outdated = skipReplaced
		changes.outdatedAt = replaced.Time
	}

	if replaced.Valid && replaced.Time.Before(changes.outdatedAt) {
		changes.outdatedAt = replaced.Time
	}
	return changes, nil
}

const (
	savepointSQL        = `savepoint notifyq_request`
	undoSavepointSQL    = `rollback to ` + savepointSQL
	releaseSavepointSQL = `release ` + savepointSQL
)

var errGroupChanged = errors.New("the group was cancelled or replaced meanwhile")

// notifyInGroup is notify for a notice whose group can be cancelled or replaced while the request waits. The result is as if the
// notice had been stored first. The group is locked last, so that the requests of one campaign can be applied side by side.
func (a *application) notifyInGroup(ctx context.Context, tx *store.Unit, notice *Notice, from origin) (*fanOut, error) {
	for {
		b := &pgx.Batch{}
		b.Queue(savepointSQL)

		var err error
		from.groupChanges, err = a.readGroupChanges(ctx, tx, b, notice)
		if err != nil {
			return nil, err
		}

		f, tryErr := a.tryInGroup(ctx, tx, notice, from)
		if err := endSavepoint(ctx, tx, tryErr != nil); err != nil {
			return nil, err
		}
		if !errors.Is(tryErr, errGroupChanged) {
			return f, tryErr
		}
	}
}

// endSavepoint always releases the savepoint. A request that is deleted within one gets a multixact ID, and every claim then
// reads its dead row until the next vacuum.
func endSavepoint(ctx context.Context, tx *store.Unit, undo bool) error {
	if undo {
		if _, err := tx.Exec(ctx, undoSavepointSQL); err != nil {
			return err
		}
	}

	tx.Defer(releaseSavepointSQL, nil, nil)
	return nil
}

func (a *application) tryInGroup(ctx context.Context, tx *store.Unit, notice *Notice, from origin) (*fanOut, error) {
	f, err := a.notify(ctx, notice, from)
	if err != nil {
		return nil, err
	}
	if from.outdated != notSkipped {
		return f, nil
	}

	b := &pgx.Batch{}
	a.client.store.QueueCancellationLocks(b, f.groupKey())

	changes, err := a.readGroupChanges(ctx, tx, b, notice)
	if err != nil {
		return nil, err
	}
	if changes != from.groupChanges {
		return nil, errGroupChanged
	}
	return f, nil
}

func (f *fanOut) unknownUsers() []string {
	return slices.DeleteFunc(distinct(f.notice.To), func(id string) bool {
		return f.knownUsers[id] != nil || slices.Contains(f.blocked, id)
	})
}

// missedEverybody reports whether the notice has reached nobody, and that points to a mistake. A user's choice, a retraction or a
// cancellation is none.
func (f *fanOut) missedEverybody() bool {
	if f.retracted || f.outdated != notSkipped || f.reachesAnybody() {
		return false
	}

	for _, user := range f.knownUsers {
		if !user.skipped(skipPreference) && !user.skipped(skipOptIn) {
			return true
		}
	}
	return len(f.unknownUsers()) > 0
}

// requestOptions is the column options. notify_json has checked its form.
type requestOptions struct {
	Data      json.RawMessage            `json:"data"`
	Extra     map[string]json.RawMessage `json:"extra"`
	Channels  []string                   `json:"channels"`
	DigestKey string                     `json:"digestKey"`
	SendAt    string                     `json:"sendAt"`
	ExpiresAt string                     `json:"expiresAt"`
	Local     bool                       `json:"local"`

	ErasedCopies []string `json:"erasedCopies"` // see erasure.Member
	Erased       bool     `json:"erased"`       // see store.ErasedOptionsSQL
}

// requestedUser is an element of the column new_users.
type requestedUser struct {
	ID          string             `json:"id"`
	Name        string             `json:"name"`
	Locale      string             `json:"locale"`
	TimeZone    string             `json:"timeZone"`
	Addresses   map[string]*string `json:"addresses"`
	Preferences []struct {
		Category string `json:"category"`
		Channel  string `json:"channel"`
		Enabled  bool   `json:"enabled"`
	} `json:"preferences"`
}

// decodeColumn refuses unknown members, because a newer release may have stored them. It removes the blanks that jsonb adds.
func decodeColumn[T requestOptions | []requestedUser](field string, column []byte) (value T, err error) {
	var compact bytes.Buffer
	if err := json.Compact(&compact, column); err != nil {
		return value, invalid(field, "must be valid JSON")
	}

	decoder := json.NewDecoder(&compact)
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&value); err != nil {
		return value, invalid(field, "must have only the members and types that this release's notify_json accepts")
	}
	return value, nil
}

func (a *application) decodeNotice(ctx context.Context) (*Notice, error) {
	r := a.request
	options, err := decodeColumn[requestOptions]("Request", r.Options)
	if err != nil {
		return nil, err
	}

	if options.Erased {
		return nil, errErased
	}

	a.erased = options.ErasedCopies
	notice := &Notice{
		Key:       r.Key,
		Category:  r.Category,
		To:        r.To,
		Template:  r.Template,
		Data:      options.Data,
		DigestKey: options.DigestKey,
		Local:     options.Local,
		Group:     r.Group,
		Replace:   r.Replaces,
	}
	if !r.InheritsPriority {
		notice.Priority = notifyq.Priority(r.Priority)
	}

	notice.SendAt, err = requestedTime("SendAt", options.SendAt)
	if err != nil {
		return nil, err
	}
	notice.ExpiresAt, err = requestedTime("ExpiresAt", options.ExpiresAt)
	if err != nil {
		return nil, err
	}

	for i, name := range options.Channels {
		channel, err := a.channel(ctx, fmt.Sprintf("Channels[%d]", i), name)
		if err != nil {
			return nil, err
		}
		notice.Channels = append(notice.Channels, channel)
	}

	maps.DeleteFunc(options.Extra, func(_ string, value json.RawMessage) bool { return string(value) == "null" })
	notice.Extra, err = byChannel(ctx, a, "Extra", options.Extra)
	return notice, err
}

func requestedTime(field, text string) (time.Time, error) {
	if text == "" {
		return time.Time{}, nil
	}

	t, ok := spelling.Time(text)
	if !ok {
		return time.Time{}, invalid(field, spelling.TimeRule)
	}
	return t, nil
}

// addUsers stores those users of a JSON array that do not exist.
func (a *application) addUsers(ctx context.Context, list []byte) error {
	all, err := a.decodeUsers(ctx, list)
	if err != nil {
		return err
	}
	return a.client.addUsers(ctx, all)
}

func (a *application) decodeUsers(ctx context.Context, list []byte) ([]User, error) {
	requested, err := decodeColumn[[]requestedUser]("NewUsers", list)
	if err != nil {
		return nil, err
	}

	all := make([]User, len(requested))
	for i := range requested {
		all[i], err = a.decodeUser(ctx, fmt.Sprintf("NewUsers[%d].", i), &requested[i])
		if err != nil {
			return nil, err
		}
	}
	return all, nil
}

func (a *application) decodeUser(ctx context.Context, prefix string, requested *requestedUser) (user User, err error) {
	user = User{ID: requested.ID, Name: requested.Name, Locale: requested.Locale, TimeZone: requested.TimeZone}

	addresses := map[string]string{}
	for name, address := range requested.Addresses {
		if address != nil {
			addresses[name] = *address
		}
	}

	user.Addresses, err = byChannel(ctx, a, prefix+"Addresses", addresses)
	if err != nil {
		return User{}, err
	}

	for i, choice := range requested.Preferences {
		channel := AllChannels
		if choice.Channel != string(AllChannels) {
			channel, err = a.channel(ctx, fmt.Sprintf("%sPreferences[%d].Channel", prefix, i), choice.Channel)
			if err != nil {
				return User{}, err
			}
		}
		user.Preferences = append(user.Preferences, Preference{Category: choice.Category, Channel: channel, Enabled: choice.Enabled})
	}
	return user, nil
}

// byChannel replaces a map's names with their channels.
func byChannel[V string | json.RawMessage](
	ctx context.Context, a *application, field string, given map[string]V,
) (map[notifyq.Channel]V, error) {
	all := make(map[notifyq.Channel]V, len(given))
	for _, name := range slices.Sorted(maps.Keys(given)) {
		channel, err := a.channel(ctx, field, name)
		if err != nil {
			return nil, err
		}
		if _, repeated := all[channel]; repeated {
			return nil, invalid(fmt.Sprintf("%s[%s]", field, channel), "must not be repeated in another spelling")
		}
		all[channel] = given[name]
	}
	return all, nil
}

// channel reads a channel's name as the HTTP API does. It refuses an unknown one, because that would silently reach nobody.
func (a *application) channel(ctx context.Context, field, name string) (notifyq.Channel, error) {
	if slices.Contains(standardChannels, notifyq.Channel(name)) {
		return notifyq.Channel(name), nil
	}

	if a.known == nil {
		if err := a.loadChannels(ctx); err != nil {
			return "", err
		}
	}

	channel := spelling.Word(name, a.known)
	if len(coveredChannels(channel, a.known)) == 0 {
		return "", invalid(field, fmt.Sprintf("must name only the channels of workers and categories: %v", a.known))
	}
	return channel, nil
}

// loadChannels includes the categories' channels, because their workers may be restarting.
func (a *application) loadChannels(ctx context.Context) error {
	c := a.client

	var categories map[string]Category
	var served []string
	err := c.read(ctx, "read channels", func(q store.Querier) (err error) {
		categories, err = c.loadCategories(ctx, q)
		if err != nil {
			return err
		}

		served, err = c.store.ServedChannels(ctx, q)
		return err
	})
	if err != nil {
		return err
	}

	known := slices.Concat(standardChannels, c.channels)
	for _, name := range slices.Concat(served, a.channels) {
		known = append(known, notifyq.Channel(name))
	}
	for _, category := range categories {
		known = append(known, category.channelNames()...)
	}

	a.known = distinct(known)
	return nil
}
