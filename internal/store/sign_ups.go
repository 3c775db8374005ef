package store

// This file reads the opt-outs of waiting sign-ups for an erasure, a purge, or a job that names only an address. Those may run
// without package users.

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/wire/spelling"
	"github.com/notifyq/notifyq/notifyqtype"
)

// OutranksUntilSQL is the time of the last sign-up that must leave the row p of user_preferences as it is, or null. The user's own
// opt-in outranks all sign-ups, and an operator's removal the earlier ones.
const OutranksUntilSQL = `
case when p.enabled and p.changed_at > 'epoch' then timestamptz '9999-12-31Z'
     when ` + IsResetSQL + ` then coalesce(nullif(greatest(p.source_at, p.changed_at), 'epoch'), timestamptz '9999-12-31Z') end`

// hasOptOutSQL is what a new user's entry contains if it has an opt-out.
const hasOptOutSQL = `jsonb_build_object('preferences', jsonb_build_array(jsonb_build_object('enabled', false)))`

// These are the predicates of two indexes. They are separate, because the opt-out of a refused request applies while another
// sign-up of its user waits.
const (
	isOptingOutSQL     = `jsonb_path_match(r.new_users, '$[*].preferences[*].enabled == false')`
	isWaitingSignUpSQL = `r.ended_at is null and jsonb_typeof(r.new_users) = 'array'`
)

// SignUpOptOut is an opt-out as a request has spelled it. It has not been validated.
type SignUpOptOut struct {
	Category  string // "*" for all
	Channel   string // "*" for all
	WrittenAt time.Time
}

// OptingOutUser is a user who has an opt-out in a sign-up.
type OptingOutUser struct {
	UserKey

	// OptOuts has only those of declared categories, or of all categories.
	OptOuts []SignUpOptOut

	// Addresses are those that a stored user's opt-outs cover, or else those of her sign-ups.
	Addresses []SignUpAddress

	ref        uuid.UUID // made up if she is not stored
	outranking []outrankingChoice
	signUps    string // a JSON array of signUpEntry; empty if she is stored
}

// SignUpAddress is an address or a device of an OptingOutUser. Unless she is stored, it is spelled as in the request.
type SignUpAddress struct {
	Channel string
	Address string
	Device  bool
}

type outrankingChoice struct {
	Category string
	Channel  string
	Until    time.Time
	OptIn    bool // she has chosen it herself
}

// Entries returns what the opt-outs will stand for at one of her addresses once they are stored. It mirrors optOutsTemplate. a must be
// canonical, and known has the correct spellings of channels.
func (u *OptingOutUser) Entries(a SignUpAddress, known []string) []Suppression {
	known = slices.Concat(known, []string{a.Channel})

	var entries []Suppression
	for _, optOut := range u.OptOuts {
		covered := optOut.isWholeCategory() || Covers(spelling.Word(optOut.Channel, known), a.Channel)
		if !covered || u.outranked(optOut, a.Channel) {
			continue
		}

		entries = append(entries, Suppression{
			Address:  a.Address,
			Tenant:   u.Tenant,
			Channel:  a.Channel,
			Category: optOut.StoredCategory(),
			Reason:   notifyqtype.SuppressionUnsubscribe,
			Provider: FromPreference,
			Owner:    u.ref,
			Except:   u.optIns(a.Channel),
		})
	}
	return entries
}

// outranked reports whether a stored choice keeps optOut from applying to a channel.
func (u *OptingOutUser) outranked(optOut SignUpOptOut, channel string) bool {
	category := optOut.StoredCategory()
	for _, ch := range u.outranking {
		if ch.Category == category && Covers(ch.Channel, channel) && !ch.Until.Before(optOut.WrittenAt) {
			return true
		}
	}
	return false
}

// optIns returns the categories that she has turned on for a channel.
func (u *OptingOutUser) optIns(channel string) []string {
	var categories []string
	for _, ch := range u.outranking {
		if ch.OptIn && ch.Category != "" && Covers(ch.Channel, channel) {
			categories = append(categories, ch.Category)
		}
	}
	return categories
}

func (o SignUpOptOut) isWholeCategory() bool { return o.Channel == "*" && o.Category != "*" }

// StoredCategory returns the category as preferences and suppressions have it.
func (o SignUpOptOut) StoredCategory() string {
	if o.Category == "*" {
		return ""
	}
	return strings.ToLower(o.Category)
}

var (
	optingOutUsersSQL       = registerOptingOutUsers(allSignUpsSQL(`$1::text is null`))
	tenantOptingOutUsersSQL = registerOptingOutUsers(allSignUpsSQL(`r.tenant = $1::text`))
	optingOutUserSQL        = registerOptingOutUsers(`
select r.* from unnest($3::text[]::uuid[]) x (id),
       lateral (select r.tenant, r.created_at, r.ended_at, r.new_users from @notice_requests r where r.id = x.id offset 0) r
 where r.tenant = $1::text`)
)

func allSignUpsSQL(inTenant string) string {
	return `select r.tenant, r.created_at, r.ended_at, r.new_users from @notice_requests r
                         where ` + inTenant + ` and num_nulls(r.new_users) = 0 order by r.tenant, r.id`
}

var signUpsOfUserSQL = register(`
select r.id from @notice_requests r
 where array[r.tenant] && array[$1::text] and jsonb_path_query_array(r.new_users, '$[*].id') ?| array[$2::text] and r.new_users is not null`)

// All entries of a user are read, because one may have the opt-out and another the address.
func registerOptingOutUsers(signUps string) statement {
	return register(`
select e.tenant, e.id, u.ref,
       (select jsonb_agg(o.value || jsonb_build_object('writtenAt', x.value -> 'at'))
          from jsonb_array_elements(e.entries) x, jsonb_array_elements(nullif(x.value #> array['entry', 'preferences'], 'null')) o
         where o.value -> 'enabled' = 'false' and (o.value ->> 'category' = '*' or lower(o.value ->> 'category' collate "C") = any(array(
                   select lower(c.name collate "C") from @user_categories c order by c.name))))::text,
       case when u.ref is null
            then (select jsonb_agg(jsonb_build_object('channel', a.key, 'address', a.value))
                    from jsonb_array_elements(e.entries) x, jsonb_each_text(nullif(x.value #> array['entry', 'addresses'], 'null')) a
                   where a.value <> '')
            else (select jsonb_agg(jsonb_build_object('channel', k.channel, 'address', k.address, 'device', k.device))
                    from @user_contacts k where k.tenant = e.tenant and k.ref = u.ref and ` + isCoveredContactSQL + `)
       end::text,
       (select jsonb_agg(jsonb_build_object('category', p.category, 'channel', p.channel, 'until', w.until,
                                            'optIn', p.enabled and p.changed_at > 'epoch'))
          from @user_preferences p, lateral (select ` + OutranksUntilSQL + `) w (until)
         where p.tenant = e.tenant and p.ref = u.ref and w.until is not null)::text,
       case when u.ref is null then e.entries::text end
  from (select d.tenant, d.entry ->> 'id' as id, jsonb_agg(jsonb_build_object('entry', d.entry, 'at', d.at, 'waitsSince', d.since)) as entries
          from (select r.tenant, u.value as entry, max(r.created_at) as at, min(r.created_at) filter (where r.ended_at is null) as since
                  from (` + signUps + ` offset 0) r,
                       jsonb_array_elements(r.new_users) u
                 where $2::text[] is null or u.value ->> 'id' = any($2::text[])
                 group by r.tenant, u.value) d
         where not exists (select from @tenant_purges p where p.tenant = d.tenant and p.started_at >= d.at offset 0)
         group by 1, 2
        having bool_or(jsonb_contains(d.entry, ` + hasOptOutSQL + `))) e
  left join lateral (select u.ref from @users u where u.tenant = e.tenant and u.id = e.id and not u.erasing offset 0) u on true
 where not exists (select from @tenant_limits l where l.tenant = e.tenant and num_nonnulls(l.moved_at) = 1 offset 0)`)
}

// OptingOutUsers locks nothing. A nil tenant selects all tenants, and an empty user all users. It omits a tenant that has moved,
// and returns nothing for a role that cannot read the requests. With a user, q must be a transaction with forced plans.
func (s *Store) OptingOutUsers(ctx context.Context, q Querier, tenant *string, user string) ([]OptingOutUser, error) {
	if readable, err := s.mayReadRequests(ctx, q); !readable {
		return nil, err
	}

	find := optingOutUsersSQL
	if tenant != nil {
		find = tenantOptingOutUsersSQL
	}

	var ids []string
	if user != "" {
		ids = []string{user}
	}

	args := []any{tenant, ids}
	if tenant != nil && user != "" {
		signUps, err := s.findRequestIDs(ctx, q, signUpsOfUserSQL, *tenant, user)
		if err != nil {
			return nil, err
		}

		find = optingOutUserSQL
		args = append(args, uuid.UUIDs(signUps).Strings())
	}

	var found []OptingOutUser
	err := s.Query(ctx, q, s.sql(find), args, collectInto(&found, scanOptingOutUser))
	return found, err
}

func scanOptingOutUser(row pgx.CollectableRow) (OptingOutUser, error) {
	var u OptingOutUser
	var ref pgtype.UUID
	var optOuts, addresses, outranking, signUps pgtype.Text
	if err := row.Scan(&u.Tenant, &u.ID, &ref, &optOuts, &addresses, &outranking, &signUps); err != nil {
		return OptingOutUser{}, err
	}

	u.signUps = signUps.String
	u.ref = ref.Bytes
	if !ref.Valid {
		sum := sha256.Sum256([]byte(u.Tenant + "\n" + u.ID))
		copy(u.ref[:], sum[:])
	}

	err := cmp.Or(
		json.Unmarshal([]byte(cmp.Or(optOuts.String, "[]")), &u.OptOuts),
		json.Unmarshal([]byte(cmp.Or(addresses.String, "[]")), &u.Addresses),
		json.Unmarshal([]byte(cmp.Or(outranking.String, "[]")), &u.outranking),
	)
	return u, err
}

var (
	findOptingOutUsersSQL = register(`select f.of_tenant, f.ids, f.requests::text[] from @find_opting_out_users($1::text[], $2::text[]) f`)

	optingOutTenantsSQL = register(`
select x.tenant from unnest($1::text[]) x (tenant)
 where exists (select from @notice_requests r where array[r.tenant] = array[x.tenant] and ` + isOptingOutSQL + ` offset 0)
   and exists (select from @notice_requests r where array[r.tenant] = array[x.tenant] and ` + isWaitingSignUpSQL + ` offset 0)`)

	declaredChannelsSQL = register(`
select lower(c.name collate "C"), x.channel
  from (select * from @user_categories c order by c.name offset 0) c, jsonb_path_query(c.definition, '$.Via[*]') v,
       unnest(array[v ->> 'Channel', v ->> 'Fallback']) x (channel)
 where x.channel <> ''`)
)

// OptingOutTenants returns those of the tenants for which SignUpOptOuts may find something. It unpacks no request.
func (s *Store) OptingOutTenants(ctx context.Context, pool *pgxpool.Pool, tenants []string) ([]string, error) {
	return collectWithForcedPlan(ctx, s, pool, s.sql(optingOutTenantsSQL), []any{tenants}, pgx.RowTo[string])
}

// SignUpOptOuts returns the entries that waiting opt-outs stand for, like UserOptOuts. tenants has the tenant of each canonical
// address. The result may include other addresses. It takes a second round trip only if the first has found a user.
func (s *Store) SignUpOptOuts(
	ctx context.Context, pool *pgxpool.Pool, tenants, addresses []string,
	canonical func(channel, address string) (form string, valid bool),
) ([]Suppression, error) {
	var owners []OptingOutUser
	addOwners := func(rows pgx.Rows) (err error) {
		owners, err = pgx.AppendRows(owners, rows, scanOptingOutUser)
		return err
	}
	readOfTenant := func(row pgx.CollectableRow) (Stmt, error) {
		var tenant string
		var ids, requests []string
		err := row.Scan(&tenant, &ids, &requests)
		return Stmt{SQL: s.sql(optingOutUserSQL), Args: []any{tenant, ids, requests}, Collect: addOwners}, err
	}

	reads, err := collectWithForcedPlan(ctx, s, pool, s.sql(findOptingOutUsersSQL), []any{tenants, addresses}, readOfTenant)
	if err != nil {
		return nil, err
	}
	if len(reads) == 0 {
		return nil, nil
	}

	var declared []declaredChannel
	reads = append(reads, Stmt{SQL: s.sql(declaredChannelsSQL), Collect: collectInto(&declared, pgx.RowToStructByPos[declaredChannel])})
	if err := s.QueryAll(ctx, pool, reads...); err != nil {
		return nil, err
	}

	known := []string{string(notifyqtype.ChannelEmail), string(notifyqtype.ChannelSMS), string(notifyqtype.ChannelPush)}
	for _, d := range declared {
		known = append(known, d.Channel)
	}

	var entries []Suppression
	for _, owner := range owners {
		owner.OptOuts = slices.DeleteFunc(owner.OptOuts, func(o SignUpOptOut) bool { return !o.isValid(declared, known) })
		candidates, err := owner.candidateAddresses(declared, known)
		if err != nil {
			return nil, err
		}

		// An invalid address may refuse its sign-up, so the next one counts too. Only the application's rules can tell.
		for _, candidate := range candidates {
			allValid := true
			for _, a := range candidate {
				var valid bool
				a.Channel = spelling.Word(a.Channel, known)
				a.Address, valid = canonical(a.Channel, a.Address)
				allValid = allValid && valid
				entries = append(entries, owner.Entries(a, known)...)
			}
			if allValid {
				break
			}
		}
	}
	return entries, nil
}

// signUpEntry is a distinct entry of a user who is not stored.
type signUpEntry struct {
	WaitsSince time.Time // zero if its requests have ended, and so have refused it
	Entry      struct {
		TimeZone    string
		Addresses   map[string]string
		Preferences []SignUpOptOut // with the opt-ins
	}
}

// candidateAddresses returns a stored user's addresses. Otherwise, it returns those of each sign-up that may create her, oldest
// first. It mirrors part of readSignUp in package users.
func (u *OptingOutUser) candidateAddresses(declared []declaredChannel, known []string) ([][]SignUpAddress, error) {
	if u.signUps == "" {
		return [][]SignUpAddress{u.Addresses}, nil
	}

	var signUps []signUpEntry
	if err := json.Unmarshal([]byte(u.signUps), &signUps); err != nil {
		return nil, err
	}
	slices.SortStableFunc(signUps, func(a, b signUpEntry) int { return a.WaitsSince.Compare(b.WaitsSince) })

	var candidates [][]SignUpAddress
	for _, s := range signUps {
		badZone := s.Entry.TimeZone != "" && timing.Zone(s.Entry.TimeZone) == nil
		badPreference := slices.ContainsFunc(s.Entry.Preferences, func(p SignUpOptOut) bool { return !p.isValid(declared, known) })
		if s.WaitsSince.IsZero() || badZone || badPreference {
			continue
		}

		var addresses []SignUpAddress
		for channel, address := range s.Entry.Addresses {
			if address != "" {
				addresses = append(addresses, SignUpAddress{Channel: channel, Address: address})
			}
		}
		candidates = append(candidates, addresses)
	}
	return candidates, nil
}

type declaredChannel struct{ Category, Channel string }

// isValid reports whether a worker will accept the opt-out's channel. It mirrors changeTarget in package users.
func (o SignUpOptOut) isValid(declared []declaredChannel, known []string) bool {
	channel := spelling.Word(o.Channel, known)
	if o.Category == "*" {
		return slices.ContainsFunc(declared, func(d declaredChannel) bool { return Covers(channel, d.Channel) })
	}
	return o.isWholeCategory() || slices.Contains(declared, declaredChannel{o.StoredCategory(), channel})
}
