package store

import (
	"context"
	"strings"
	"unicode"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
)

// RecipientKey is a recipient's key in one channel, or in all channels if Channel is empty.
type RecipientKey struct {
	Key     string
	Channel string
}

// addressSQL is the recipient of the job n without its display name, as in the index notifications_address.
const addressSQL = `(case when n.recipient like '%' || chr(64) || '%>' then btrim(split_part(n.recipient, '<', -1), ' >')
                          else n.recipient end collate "C")`

// addressedJobsSQL holds the jobs of that index. Only the client that scheduled them may be able to compute their keys.
const addressedJobsSQL = `(select n.*, ` + addressSQL + ` as address from @notifications n where n.recipient <> n.recipient_key)`

// addressHashSQL is the address_hash of the events of the job n. An event must not keep the address after retention has
// deleted the job.
const addressHashSQL = `case when n.recipient <> n.recipient_key then (select ` + hashSQL + ` from (select ` + addressSQL + `) h (address)) end`

// hashSQL hashes h.address. It ignores the case of ASCII letters in an email address.
const hashSQL = `hashtextextended(case when strpos(h.address, chr(64)) > 0 then lower(h.address) else h.address end, 0)`

// Keys written by the first release may contain characters that normalization removes. An extra index would slow every
// insert, so this query extends a prefix letter by letter, allowing dropped characters in between, and follows the
// prefixes that exist. It takes 40 lookups in notifications_recipient_key per letter, and a millisecond in total. A
// step limit guards against thousands of keys made only of dropped characters, all of which match.
//
// A custom key function may fold case, which older keys did not. Each letter is then tried in both cases.
const formsTemplate = `
with recursive spelled (part, rest, other) as (
    select '', t.letters, t.other from unnest($1::text[], $4::text[]) t(letters, other)
    union all
    select s.part || next.letter, next.rest, next.other
      from spelled s
     cross join lateral (
         select left(s.rest, 1), substr(s.rest, 2), substr(s.other, 2) where s.rest <> ''
         union all
         select left(s.other, 1), substr(s.rest, 2), substr(s.other, 2) where left(s.other, 1) <> left(s.rest, 1)
         union all
         select d.letter, s.rest, s.other from unnest($2::text[]) d(letter)) next (letter, rest, other)
     cross join lateral (
         select from @notifications n
          where n.recipient_key >= s.part || next.letter and n.recipient_key < s.part || next.letter || chr(1114111)
            and n.recipient_key <> ''{of_tenant}
          order by {order}
          limit 1) begins
)
select s.part, found.recipient
  from (select * from spelled limit $3) s
 cross join lateral (
     select n.recipient from @notifications n
      where n.recipient_key >= s.part and n.recipient_key <= s.part and n.recipient_key <> ''{of_tenant}{found_in}
      order by {order}
      limit 1) found
 where s.rest = ''`

var (
	formsSQL         = register(formsTemplate, "{of_tenant}", "", "{found_in}", "", "{order}", "n.recipient_key")
	formsOfTenantSQL = register(formsTemplate,
		"{of_tenant}", " and n.tenant = any(array[$5::text]) and n.tenant <> ''",
		"{found_in}", "",
		"{order}", "n.tenant, n.recipient_key",
	)

	addressFormsSQL = registerAddressForms("")
	// Only the last lookup has the tenant. In the range of a prefix, it could pass over most of the index.
	addressFormsOfTenantSQL = registerAddressForms(" and n.tenant = $5::text")

	eventFormsSQL    = registerEventForms("@outbox_events")
	deliveryFormsSQL = registerEventForms("@webhook_deliveries")
)

func registerAddressForms(foundIn string) statement {
	return register(formsTemplate,
		"n.recipient_key", "n.address",
		"select n.recipient from", "select n.recipient_key as recipient from",
		"@notifications", addressedJobsSQL,
		"{of_tenant}", "",
		"{found_in}", foundIn,
		"{order}", "n.address",
	)
}

func registerEventForms(table string) statement {
	return register(formsTemplate,
		"select n.recipient from", "select n.recipient_key as recipient from",
		"@notifications", table,
		"{of_tenant}", "",
		"{found_in}", "",
		"{order}", "n.recipient_key",
	)
}

// Form is a stored recipient key with one of its recipients.
type Form struct {
	Key       string
	Recipient string

	// JobKey is set by AddressForms, for which Key and Recipient are an address. It is the key of one job to that address.
	JobKey string
}

func scanForm(row pgx.CollectableRow) (Form, error) {
	var f Form
	err := row.Scan(&f.Key, &f.Recipient)
	return f, err
}

// Forms returns the stored keys that equal one of the given keys once dropped characters are removed, ignoring case if
// anyCase is set. The given keys must contain no dropped characters. A nil tenant means all tenants. It examines at
// most steps prefixes, or all if steps is 0.
func (s *Store) Forms(
	ctx context.Context, pool *pgxpool.Pool, tenant *string, letters, dropped []string, anyCase bool, steps int,
) ([]Form, error) {
	sql, args := s.formsQuery(tenant, letters, dropped, anyCase, steps)
	return readForms(ctx, pool, sql, args...)
}

func readForms(ctx context.Context, pool *pgxpool.Pool, sql string, args ...any) ([]Form, error) {
	var forms []Form
	err := poolRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(sql, args...).Query(collectInto(&forms, scanForm))
	})
	return forms, err
}

// AddressForms is Forms for the addresses of the jobs whose recipient differs from their key.
func (s *Store) AddressForms(
	ctx context.Context, pool *pgxpool.Pool, tenant *string, letters, dropped []string, anyCase bool, steps int,
) ([]Form, error) {
	_, args := s.formsQuery(nil, letters, dropped, anyCase, steps)
	if tenant != nil {
		args = append(args, tenant)
	}

	forms, err := readForms(ctx, pool, s.addressFormsText(tenant), args...)
	if err != nil {
		return nil, err
	}

	// The statement returns the address in place of the key, and the job's key in place of the recipient.
	for i, f := range forms {
		forms[i] = Form{Key: f.Key, Recipient: f.Key, JobKey: f.Recipient}
	}
	return forms, nil
}

func (s *Store) addressFormsText(tenant *string) string {
	if tenant != nil {
		return s.sql(addressFormsOfTenantSQL)
	}
	return s.sql(addressFormsSQL)
}

// EventForms is Forms for the keys that events and webhook deliveries have copied, which can outlive their jobs. It covers
// all tenants and ignores case. Each Recipient equals its Key.
func (s *Store) EventForms(ctx context.Context, pool *pgxpool.Pool, letters, dropped []string) ([]Form, error) {
	_, args := s.formsQuery(nil, letters, dropped, true, 0)
	var forms []Form
	err := poolRead(ctx, pool, func(b *pgx.Batch) {
		for _, st := range []statement{eventFormsSQL, deliveryFormsSQL} {
			queueForEachRow(b, s.sql(st), args, func(row pgx.CollectableRow) error {
				form, err := scanForm(row)
				if err != nil {
					return err
				}

				forms = append(forms, form)
				return nil
			})
		}
	})
	return forms, err
}

func (s *Store) formsQuery(tenant *string, letters, dropped []string, anyCase bool, steps int) (sql string, args []any) {
	others := letters
	if anyCase {
		others = make([]string, len(letters))
		for i, text := range letters {
			others[i] = strings.Map(otherCase, text)
		}
	}

	args = []any{letters, dropped, pgtype.Int8{Int64: int64(steps), Valid: steps > 0}, others}
	if !hasName(tenant) {
		return s.sql(formsSQL), args
	}

	return s.sql(formsOfTenantSQL), append(args, tenant)
}

var namedFormsSQL = register(`
select distinct on (n.recipient_key) n.recipient_key, n.recipient
  from @notifications n
 where n.recipient_key like '%>' and lower(split_part(n.recipient_key, '<', -1)) = $1::text || '>'
   and ($2::text is null or greatest(n.tenant) = $2)
 order by n.recipient_key`)

// NamedForms returns the stored keys that consist of a display name and the given lower-case address.
func (s *Store) NamedForms(ctx context.Context, pool *pgxpool.Pool, tenant *string, mailbox string) ([]Form, error) {
	return readForms(ctx, pool, s.sql(namedFormsSQL), mailbox, tenant)
}

func otherCase(r rune) rune {
	if lower := unicode.ToLower(r); lower != r {
		return lower
	}
	return unicode.ToUpper(r)
}

// UserKey identifies a user.
type UserKey struct {
	Tenant string
	ID     string
}

// Each step descends notifications_user to the next tenant. See indexScan for '= any'.
var findUsersSQL = register(`
with recursive found (tenant) as (
    select (select n.tenant from @notifications n
             where n.user_id = any(array[$1::text]) and n.tenant >= coalesce($2::text, '') order by n.user_id, n.tenant limit 1)
    union all
    select (select n.tenant from @notifications n
             where n.user_id = any(array[$1::text]) and n.tenant > f.tenant order by n.user_id, n.tenant limit 1)
      from found f where f.tenant is not null and $2::text is null
)
select f.tenant, $1::text from found f where f.tenant = coalesce($2::text, f.tenant) limit $3`)

// FindUsers returns up to limit users that have an ID and a job. A nil tenant means all tenants.
func (s *Store) FindUsers(ctx context.Context, pool *pgxpool.Pool, tenant *string, id string, limit int) ([]UserKey, error) {
	var users []UserKey
	err := poolRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(findUsersSQL), id, tenant, limit).Query(collectInto(&users, pgx.RowToStructByPos[UserKey]))
	})
	return users, err
}
