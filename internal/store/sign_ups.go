package store

// This file finds the opt-outs of waiting sign-ups for an erasure, a purge, or a job that names only an address. Those may run
// without package users.

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/base/consent"
	"github.com/notifyq/notifyq/internal/wire/spelling"
)

// hasOptOutSQL is what a new user's entry contains if it has an opt-out.
const hasOptOutSQL = `jsonb_build_object('preferences', jsonb_build_array(jsonb_build_object('enabled', false)))`

// These are the predicates of two indexes. They are separate, because one request may have a user's opt-out, and another her address.
const (
	isOptingOutSQL    = `jsonb_path_match(r.new_users, '$[*].preferences[*].enabled == false')`
	isUnreadSignUpSQL = `num_nonnulls(r.ended_at, r.opt_outs_kept) = 0 and jsonb_typeof(r.new_users) = 'array'`
)

// SignUpOptOut is an opt-out as a request has spelled it. It has not been validated.
type SignUpOptOut struct {
	Category string // "*" for all
	Channel  string // "*" for all
}

// OptingOutUser is a user who has an opt-out in a sign-up.
type OptingOutUser struct {
	ID string

	// Addresses are those that a stored user's opt-outs cover, or else those of her sign-ups, as they are spelled there.
	Addresses []SignUpAddress

	tenant  string
	optOuts []SignUpOptOut // only those of declared categories, or of all categories
	choices consent.Choices
}

// SignUpAddress is an address of an OptingOutUser.
type SignUpAddress struct {
	Channel string
	Address string
}

// OptOutsAt returns the entries that her waiting opt-outs stand for at one of her addresses. a must be canonical, and known has the
// correct spellings of channels.
func (u *OptingOutUser) OptOutsAt(a SignUpAddress, known []string) []Suppression {
	known = slices.Concat(known, []string{a.Channel})

	p := Person{Tenant: u.tenant, Choices: u.choices, contacts: []ownedContact{{channel: a.Channel, canonical: a.Address}}}
	for _, optOut := range u.optOuts {
		c := consent.Choice{
			Category: strings.ToLower(strings.TrimPrefix(optOut.Category, "*")),
			Channel:  spelling.Word(optOut.Channel, known),
			State:    consent.Off,
			At:       consent.SignUpOptOutAt,
		}
		if c.Channel == "*" && c.Category != "" {
			c.Channel = consent.AllChannels
		}
		p.Choices = p.Choices.With(c)
	}

	isStored := func(e Suppression) bool { return !e.CreatedAt.IsZero() }
	return slices.DeleteFunc(People{p}.OptOuts(), isStored)
}

var (
	optingOutUsersSQL       = registerOptingOutUsers(allSignUpsSQL(`$1::text is null`))
	tenantOptingOutUsersSQL = registerOptingOutUsers(allSignUpsSQL(`r.tenant = $1::text`))
	optingOutUserSQL        = registerOptingOutUsers(`
select r.* from unnest($3::text[]::uuid[]) x (id),
       lateral (select r.tenant, r.created_at, r.new_users from @notice_requests r where r.id = x.id offset 0) r
 where r.tenant = $1::text`)
)

func allSignUpsSQL(inTenant string) string {
	return `select r.tenant, r.created_at, r.new_users from @notice_requests r
                         where ` + inTenant + ` and num_nulls(r.new_users) = 0 order by r.tenant, r.id`
}

var signUpsOfUsersSQL = register(`
select r.id from @notice_requests r
 where array[r.tenant] && array[$1::text] and jsonb_path_query_array(r.new_users, '$[*].id') ?| $2::text[] and r.new_users is not null`)

// All entries of a user are read, because one may have the opt-out and another the address.
func registerOptingOutUsers(signUps string) statement {
	return register(`
select e.tenant, e.id,
       (select jsonb_agg(o.value) from jsonb_array_elements(e.entries) x, jsonb_array_elements(nullif(x.value -> 'preferences', 'null')) o
         where o.value -> 'enabled' = 'false' and (o.value ->> 'category' = '*' or lower(o.value ->> 'category' collate "C") = any(array(
                   select lower(c.name collate "C") from @user_categories c order by c.name))))::text,
       case when u.ref is null
            then (select jsonb_agg(jsonb_build_object('channel', a.key, 'address', a.value))
                    from jsonb_array_elements(e.entries) x, jsonb_each_text(nullif(x.value -> 'addresses', 'null')) a
                   where a.value <> '')
            else (select jsonb_agg(jsonb_build_object('channel', k.channel, 'address', k.address))
                    from @user_contacts k where k.tenant = e.tenant and k.ref = u.ref and not k.device and ` + isCoveredContactSQL + `)
       end::text,
       ` + ChoicesSQL + `
  from (select d.tenant, d.entry ->> 'id' as id, jsonb_agg(d.entry) as entries
          from (select r.tenant, u.value as entry, max(r.created_at) as at
                  from (` + signUps + ` offset 0) r,
                       jsonb_array_elements(r.new_users) u
                 where $2::text[] is null or u.value ->> 'id' = any($2::text[])
                 group by r.tenant, u.value) d
         where not exists (select from @tenant_purges p where p.tenant = d.tenant and p.started_at >= d.at offset 0)
         group by 1, 2
        having bool_or(jsonb_contains(d.entry, ` + hasOptOutSQL + `))) e
  left join lateral (select u.tenant, u.ref from @users u where u.tenant = e.tenant and u.id = e.id and not u.erasing offset 0) u on true
 where not exists (select from @tenant_limits l where l.tenant = e.tenant and num_nonnulls(l.moved_at) = 1 offset 0)`)
}

// OptingOutUsers locks nothing. A nil tenant selects all tenants, and nil IDs all users. It omits a tenant that has moved,
// and returns nothing for a role that cannot read the requests. With IDs, q must be a transaction with forced plans.
func (s *Store) OptingOutUsers(ctx context.Context, q Querier, tenant *string, ids []string) ([]OptingOutUser, error) {
	if readable, err := s.mayReadRequests(ctx, q); !readable {
		return nil, err
	}

	find := optingOutUsersSQL
	if tenant != nil {
		find = tenantOptingOutUsersSQL
	}

	args := []any{tenant, ids}
	if tenant != nil && ids != nil {
		signUps, err := s.findRequestIDs(ctx, q, signUpsOfUsersSQL, *tenant, ids)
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
	var optOuts, addresses pgtype.Text
	var choices []string
	if err := row.Scan(&u.tenant, &u.ID, &optOuts, &addresses, &choices); err != nil {
		return OptingOutUser{}, err
	}

	u.choices = ParseChoices(choices)
	err := cmp.Or(
		json.Unmarshal([]byte(cmp.Or(optOuts.String, "[]")), &u.optOuts),
		json.Unmarshal([]byte(cmp.Or(addresses.String, "[]")), &u.Addresses),
	)
	return u, err
}

// codeSignUp is the Code of the hash of an unstored user's opt-out. No other entry shares its row, so it can go when she is stored.
const codeSignUp = "sign_up"

// isOfOtherSignUp reports whether e is such a hash, and is not that of the user with the ID.
func (e *Suppression) isOfOtherSignUp(user string) bool {
	hers := *e
	hers.SignUp = user
	return e.Code == codeSignUp && hers.NewID() != e.ID
}

// An erasure locks hashes before requests, and Put after them. A skipped hash still applies only to her and to plain jobs.
var removeSignUpHashesSQL = register(`
with mine as materialized (
    select s.id from unnest($1::uuid[]) x (id), lateral (select s.id from @suppressions s where s.id = x.id for update skip locked) s
)
delete from @suppressions s using mine where s.id = any(array[mine.id])`)

// RemoveSignUpHashes removes the hashes of entries with a SignUp. It writes no event, because the opt-outs still apply.
func (s *Store) RemoveSignUpHashes(ctx context.Context, q Querier, entries []Suppression) error {
	if len(entries) == 0 {
		return nil
	}

	secret, err := s.ReadSecret(ctx, q)
	if err != nil {
		return err
	}

	ids := make([]uuid.UUID, len(entries))
	for i, e := range entries {
		e.setHashAndID(&secret)
		ids[i] = e.ID
	}
	return execLater(ctx, q, s.sql(removeSignUpHashesSQL), uuids(ids))
}

// RemoveStoredSignUps removes the hashes that users' stored choices now stand for. ids has the users' IDs by their refs.
func (s *Store) RemoveStoredSignUps(ctx context.Context, q Querier, tenant string, ids map[string]string) error {
	if len(ids) == 0 {
		return nil
	}

	var people People
	refs := slices.Collect(maps.Keys(ids))
	if err := s.QueryAll(ctx, q, s.peopleStmt(&people, peopleByKeySQL, slices.Repeat([]string{tenant}, len(refs)), refs)); err != nil {
		return err
	}

	optOuts := people.OptOuts()
	for i := range optOuts {
		optOuts[i].SignUp = ids[optOuts[i].Owner.String()]
	}
	return s.RemoveSignUpHashes(ctx, q, optOuts)
}

var findUnreadOptOutsSQL = register(`select f.n - 1 from @find_unread_opt_outs($1::text[], $2::text[]) f (n)`)

// FindUnreadOptOuts returns the indexes of the canonical addresses that may have an opt-out in a sign-up that no worker has read.
// tenants has the tenant of each address.
func (s *Store) FindUnreadOptOuts(ctx context.Context, pool *pgxpool.Pool, tenants, addresses []string) ([]int, error) {
	return collectWithForcedPlan(ctx, s, pool, s.sql(findUnreadOptOutsSQL), []any{tenants, addresses}, pgx.RowTo[int])
}
