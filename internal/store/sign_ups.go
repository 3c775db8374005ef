package store

// This file reads the opt-outs of waiting sign-ups for an erasure or a purge, which may run without package users.

import (
	"cmp"
	"context"
	"encoding/json"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
)

// OutranksUntilSQL is the time of the last sign-up that must leave the row p of user_preferences as it is, or null. The user's own
// opt-in outranks all sign-ups, and an operator's removal the earlier ones.
const OutranksUntilSQL = `
case when p.enabled and p.changed_at > 'epoch' then timestamptz '9999-12-31Z'
     when ` + IsResetSQL + ` then coalesce(nullif(greatest(p.source_at, p.changed_at), 'epoch'), timestamptz '9999-12-31Z') end`

// hasOptOutSQL is what a new user's entry contains if it has an opt-out.
const hasOptOutSQL = `jsonb_build_object('preferences', jsonb_build_array(jsonb_build_object('enabled', false)))`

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
	Addresses []struct{ Channel, Address string }

	outranking []outrankingChoice
}

type outrankingChoice struct {
	Category string
	Channel  string
	Until    time.Time
}

// Outranked reports whether a stored choice keeps optOut from applying to a channel.
func (u *OptingOutUser) Outranked(optOut SignUpOptOut, channel string) bool {
	category := optOut.StoredCategory()
	for _, ch := range u.outranking {
		if ch.Category == category && Covers(ch.Channel, channel) && !ch.Until.Before(optOut.WrittenAt) {
			return true
		}
	}
	return false
}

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
select r.* from unnest($3::uuid[]) x (id),
       lateral (select r.tenant, r.created_at, r.new_users from @notice_requests r where r.id = x.id offset 0) r
 where r.tenant = $1::text`)
)

func allSignUpsSQL(inTenant string) string {
	return `select r.tenant, r.created_at, r.new_users from @notice_requests r
                         where ` + inTenant + ` and num_nulls(r.new_users) = 0 order by r.tenant, r.id`
}

var signUpsOfUserSQL = register(`
select r.id from @notice_requests r
 where array[r.tenant] && array[$1::text] and jsonb_path_query_array(r.new_users, '$[*].id') ?| array[$2::text] and r.new_users is not null`)

// All entries of a user are read, because one may have the opt-out and another the address.
func registerOptingOutUsers(signUps string) statement {
	return register(`
select e.tenant, e.id,
       (select jsonb_agg(o.value || jsonb_build_object('writtenAt', x.value -> 'at'))
          from jsonb_array_elements(e.entries) x, jsonb_array_elements(nullif(x.value #> array['entry', 'preferences'], 'null')) o
         where o.value -> 'enabled' = 'false' and (o.value ->> 'category' = '*' or lower(o.value ->> 'category' collate "C") = any(array(
                   select lower(c.name collate "C") from @user_categories c order by c.name))))::text,
       case when u.ref is null
            then (select jsonb_agg(jsonb_build_object('channel', a.key, 'address', a.value))
                    from jsonb_array_elements(e.entries) x, jsonb_each_text(nullif(x.value #> array['entry', 'addresses'], 'null')) a
                   where a.value <> '')
            else (select jsonb_agg(jsonb_build_object('channel', k.channel, 'address', k.address))
                    from @user_contacts k where k.tenant = e.tenant and k.ref = u.ref and not k.device and ` + isCoveredContactSQL + `)
       end::text,
       (select jsonb_agg(jsonb_build_object('category', p.category, 'channel', p.channel, 'until', w.until))
          from @user_preferences p, lateral (select ` + OutranksUntilSQL + `) w (until)
         where p.tenant = e.tenant and p.ref = u.ref and w.until is not null)::text
  from (select d.tenant, d.entry ->> 'id' as id, jsonb_agg(jsonb_build_object('entry', d.entry, 'at', d.at)) as entries
          from (select r.tenant, u.value as entry, max(r.created_at) as at
                  from (` + signUps + ` offset 0) r,
                       jsonb_array_elements(r.new_users) u
                 where $2::text in ('', u.value ->> 'id')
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

	args := []any{tenant, user}
	if tenant != nil && user != "" {
		signUps, err := s.findRequestIDs(ctx, q, signUpsOfUserSQL, *tenant, user)
		if err != nil {
			return nil, err
		}

		find = optingOutUserSQL
		args = append(args, uuids(signUps))
	}

	var found []OptingOutUser
	err := s.Query(ctx, q, s.sql(find), args, collectInto(&found, scanOptingOutUser))
	return found, err
}

func scanOptingOutUser(row pgx.CollectableRow) (OptingOutUser, error) {
	var u OptingOutUser
	var optOuts, addresses, outranking pgtype.Text
	if err := row.Scan(&u.Tenant, &u.ID, &optOuts, &addresses, &outranking); err != nil {
		return OptingOutUser{}, err
	}

	err := cmp.Or(
		json.Unmarshal([]byte(cmp.Or(optOuts.String, "[]")), &u.OptOuts),
		json.Unmarshal([]byte(cmp.Or(addresses.String, "[]")), &u.Addresses),
		json.Unmarshal([]byte(cmp.Or(outranking.String, "[]")), &u.outranking),
	)
	return u, err
}
