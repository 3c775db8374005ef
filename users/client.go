// Package users sends notifications to people instead of addresses. It stores their addresses, devices, preferences and
// inboxes, and [Client.Notify] expands one event to a job for each user, channel and device.
//
// Start with [Open], which connects a client, templates and a worker. Writes can join the application's transaction; see [Client.In].
//
// # Warnings
//
// Calls warn of these probable mistakes:
//   - A Via, address or device names a channel other than EMAIL, SMS and PUSH that no registered worker serves. Without workers,
//     it names one of those three in the wrong case.
//   - No channel of the category uses an entry of Notice.Extra, or a category with PUSH misses a device on a channel such as IOS.
//   - Config.URL ends in /me.
//   - A category's notices can expire before the digests that it offers.
//   - A category has quiet hours, and a tenant's backlog limit has no reserve for login codes.
//   - A declaration differs from an operator's change, or reverts a later declaration.
//
// They are logged even if the caller collects them with [notifyq.Client.WithWarnings]. Except for declarations, each text is
// logged once an hour, and at most 100 in that time. Calls in the application's transaction are checked too, but only against the
// channels that [Open] was given.
package users

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/base/keyring"
	"github.com/notifyq/notifyq/internal/base/textrule"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/postgres/dbpool"
	"github.com/notifyq/notifyq/internal/sibling"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/store/schema"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
	"github.com/notifyq/notifyq/templates"
)

// Config configures a [Client]. The zero value is ready to use. The schema and the logger are those of the queue's client.
type Config struct {
	// URL is the public address below which /me/ is served, such as "https://example.com". Do not include /me. Unsubscribe
	// links need it, and also Policy.Unsubscribe on their category.
	// Without it, a user's job gets the link for its address, from WorkerConfig.UnsubscribeURL.
	URL string

	// Templates renders notices, and supplies the pages' words and brands. Without it, Notice.Extra holds the payloads.
	Templates *templates.Set

	// Retention is how long inbox items are kept, and repeated notices are recognized, after their last job is due. It is
	// from one day to ten years, and defaults to 90 days. A repeat is also recognized while one of the user's jobs for it is stored.
	Retention time.Duration

	// Origins lists up to 100 other sites, such as "https://app.example.com", whose scripts may call [Client.Handler]. "*" allows all.
	// A listed origin may send any request header, such as traceparent.
	Origins []string

	// TokenKeys keeps anyone with a backup from forging tokens. Each of up to 16 keys is 32 random bytes in base64. The first
	// signs the result of [Client.Token], and all are accepted. Links do not depend on them.
	TokenKeys []string

	// ShowKeys lets users of [Client.Handler] see their items' keys and groups, and select items by them. Set it only if those
	// reveal nothing that is private.
	ShowKeys bool

	// SenderName returns the name of the application or tenant, which heads the preference and unsubscribe pages as plain text.
	// It is called concurrently, for each request with a valid link. If it is nil or returns "", the pages show the brand's name.
	SenderName func(ctx context.Context, tenant string) string
}

// Client manages users and notifies them. It is safe for concurrent use, unless it came from [Client.In] or [Client.InSQL].
//
// Its methods return the errors of package notifyq, such as [notifyq.ErrInvalid] and [notifyq.ErrNotFound]. A user exists in the
// client's tenant once [Client.Put] has stored her, or a request of the SQL function notify_json has committed with her in newUsers.
type Client struct {
	hiddenInternals

	pool         *pgxpool.Pool
	root         *notifyq.Client // for all tenants
	queue        *notifyq.Client // scoped to tenant
	base         *action.Client
	store        *store.Store
	log          *slog.Logger
	templates    core.Templates // nil without Config.Templates
	cfg          Config
	schemaPrefix string // the quoted schema and a dot
	streams      *streamHub

	tokenKeys *keyring.Ring // nil without Config.TokenKeys

	channels []notifyq.Channel // the channels that some process serves; set by Open
	logged   *loggedWarnings

	sweptAt   *atomic.Pointer[time.Time] // when removeDeadDevices last read the suppressions
	inboxCaps *inboxCaps

	tenant   string
	scoped   bool          // it came from ForTenant
	tx       pgx.Tx        // from In
	sqlTx    notifyq.SQLTx // from InSQL
	setupErr error         // from ForTenant, In or InSQL; returned by every call

	replayedAt time.Time // from forReplay
	auditID    uuid.UUID // of a running Erase
}

const (
	day = 24 * time.Hour

	defaultRetention = 90 * day
	maxRetention     = 3660 * day
)

// New validates cfg and returns a client for users without a tenant. It does not connect to the database. queue must use the
// same database as pool, and must not be scoped to a tenant.
//
//nolint:contextcheck // it only logs a warning
func New(pool *pgxpool.Pool, queue *notifyq.Client, cfg Config) (*Client, error) {
	cfg.Retention = cmp.Or(cfg.Retention, defaultRetention)
	switch {
	case pool == nil:
		return nil, invalid("pool", "must not be nil")
	case queue == nil:
		return nil, invalid("queue", "must not be nil")
	case cfg.Retention < day || cfg.Retention > maxRetention:
		return nil, invalid("Retention", "must be from one day to ten years")
	}

	if err := cfg.checkHandler(); err != nil {
		return nil, err
	}

	tokenKeys, err := keyring.Parse(cfg.TokenKeys)
	if err != nil {
		return nil, invalid("TokenKeys", err.Error())
	}

	internals := core.Of(queue)
	if internals.Tenant != nil {
		return nil, invalid("queue", "must not be scoped to a tenant; call ForTenant on the users client instead")
	}

	c := newClient(pool, queue)
	c.cfg = cfg
	c.tokenKeys = tokenKeys

	added := core.Users{
		Directory:           directory{c},
		PlainTemplates:      plainTemplates,
		SensitiveCategories: (&sensitiveCategories{store: c.store}).names,
	}
	if cfg.Templates != nil {
		c.templates = core.Of(cfg.Templates)
		added.Templates = c.templates
		added.MissingFiles = c.missingFiles
	}

	internals.Users.Set(added)
	c.warnOfURL(context.Background(), "configure users")
	return c, nil
}

// newClient returns a client without a Config, and adds nothing to queue.
func newClient(pool *pgxpool.Pool, queue *notifyq.Client) *Client {
	internals := core.Of(queue)
	return &Client{
		pool:         pool,
		root:         queue,
		queue:        queue.ForTenant(""),
		base:         internals,
		store:        internals.Store,
		log:          internals.Log,
		schemaPrefix: schema.Quote(internals.Store.Schema()) + ".",
		sweptAt:      new(atomic.Pointer[time.Time]),
		logged:       new(loggedWarnings),
		streams:      newHub(),
		inboxCaps:    new(inboxCaps),
	}
}

// queueWith returns the tenant's queue with options. It adds the time of a replay and the caller's access.
func (c *Client) queueWith(options action.Options) *notifyq.Client {
	options.ReplayedAt = c.replayedAt
	options.AuditID = c.auditID
	options.AllTenants = !c.scoped || core.Of(c).AllTenants
	return sibling.With(c.queue, options)
}

// templatesFor returns Config.Templates, except for the samples of -dev. It returns nil if there are none.
func (c *Client) templatesFor(category, user string) core.Templates {
	return cmp.Or(c.samplesFor(category, user), c.templates)
}

// samplesFor returns the templates of -dev's samples, or nil.
func (c *Client) samplesFor(category, user string) core.Templates {
	if c.base.SampleTemplates == nil {
		return nil
	}
	return c.base.SampleTemplates(category, user)
}

// setFor is like templatesFor, for the set's public methods.
func (c *Client) setFor(category, user string) *templates.Set {
	if samples, ok := c.samplesFor(category, user).(interface{ Unwrap() *templates.Set }); ok {
		return samples.Unwrap()
	}
	return c.cfg.Templates
}

// ForTenant returns a client for a tenant's users. The same ID in two tenants names two users. If the name is invalid, or c is
// already scoped to another tenant, every call on the result fails with [notifyq.ErrInvalid].
func (c *Client) ForTenant(tenant string) *Client {
	scoped := *c
	scoped.tenant = tenant
	scoped.scoped = true
	scoped.queue = c.root.ForTenant(tenant)
	scoped.setupErr = cmp.Or(c.setupErr, checkText("Tenant", tenant, notifyq.MaxTenantBytes))
	if c.scoped && c.tenant != tenant {
		scoped.setupErr = invalid("Tenant", "must match the client's tenant")
	}
	return &scoped
}

// In returns a client that reads and writes in tx. A call that is refused changes nothing, and leaves tx usable.
//
// Each call that writes uses a savepoint. PostgreSQL caches 64 subtransactions for each session. Beyond that, queries in all
// sessions can slow down until tx commits, because they must read pg_subtrans. Put many users in one notice, or commit after
// about 50 calls.
//
// Transactions that change the same data wait for each other, so change several users or preferences in a fixed order. Two that
// each notify a key or group and then retract it can deadlock. One of them gets SQLSTATE 40P01, and can be retried.
//
// A typical Notify takes three round trips, or four in a transaction in pgx's cache_describe mode.
func (c *Client) In(tx pgx.Tx) *Client {
	in := *c
	in.tx = tx
	in.sqlTx = nil
	in.setupErr = cmp.Or(c.setupErr, checkTx(reflect.ValueOf(tx)))
	return &in
}

// InSQL is like [Client.In] but takes a database/sql transaction.
//
// With sqlx or bun, pass tx.Tx, because a wrapper's statements are prepared on every call.
//
// A typical Notify takes seven round trips with the pgx driver. lib/pq takes eleven, or seven with binary_parameters=yes.
func (c *Client) InSQL(tx notifyq.SQLTx) *Client {
	in := *c
	in.tx = nil
	in.sqlTx = tx
	in.setupErr = cmp.Or(c.setupErr, checkTx(reflect.ValueOf(tx)))
	return &in
}

func checkTx(tx reflect.Value) error {
	if !tx.IsValid() || (tx.Kind() == reflect.Pointer && tx.IsNil()) {
		return invalid("tx", "must not be nil")
	}
	return nil
}

// inCallerTx reports whether the client uses the caller's transaction.
func (c *Client) inCallerTx() bool { return c.tx != nil || c.sqlTx != nil }

// outsideTx returns a client that uses the pool.
func (c *Client) outsideTx() *Client {
	outside := *c
	outside.tx = nil
	outside.sqlTx = nil
	return &outside
}

// read runs do in the caller's transaction, or else on the pool, where it cannot write. what prefixes database errors.
func (c *Client) read(ctx context.Context, what string, do func(q store.Querier) error) error {
	if c.setupErr != nil {
		return c.setupErr
	}

	var err error
	switch {
	case c.tx != nil:
		err = do(c.tx)
	case c.sqlTx != nil:
		err = store.InSQLTx(ctx, c.sqlTx, do)
	default:
		err = do(c.pool)
	}

	if rule, ok := errors.AsType[store.SQLTxError](err); ok {
		return invalid("tx", string(rule))
	}

	return c.mapError(what, err)
}

// write runs do atomically: under a savepoint of the caller's transaction, or else in its own, which is repeated after a conflict.
// It refuses a tenant that has moved or is being purged.
func (c *Client) write(ctx context.Context, what string, do func(q store.Querier) error) error {
	return c.atomically(ctx, what, func(q store.Querier) error {
		if err := c.store.CheckWritable(ctx, q, c.tenant); err != nil {
			return err
		}
		return do(q)
	})
}

// atomically is write without the check for a move or a purge.
func (c *Client) atomically(ctx context.Context, what string, do func(q store.Querier) error) error {
	return c.inUnit(ctx, what, nil, func(unit *store.Unit) error { return do(unit) })
}

// inUnit is atomically for a call that defers statements, or starts with a lock.
func (c *Client) inUnit(ctx context.Context, what string, lock *store.Lock, do func(unit *store.Unit) error) error {
	return c.read(ctx, what, func(q store.Querier) error {
		// A conflict in the caller's transaction is returned, because only the caller can repeat that transaction.
		if c.inCallerTx() {
			return store.Atomically(ctx, q, lock, do)
		}
		if err := c.store.Detect(ctx, q); err != nil {
			return err
		}
		return dbpool.RetryConflicts(ctx, func() error { return store.Atomically(ctx, q, lock, do) })
	})
}

func (c *Client) mapError(what string, err error) error {
	if errors.Is(err, notifyq.ErrBacklogFull) {
		return err
	}
	return action.DatabaseError(what, err)
}

// stmt returns a statement that scans each row into targets and calls each, which may be nil. An @ stands for the schema.
func (c *Client) stmt(sql string, args, targets []any, each func() error) store.Stmt {
	if each == nil {
		each = func() error { return nil }
	}

	collect := func(rows pgx.Rows) error {
		_, err := pgx.ForEachRow(rows, targets, each)
		return err
	}
	return store.Stmt{SQL: c.qualify(sql), Args: args, Collect: collect}
}

// query runs a statement with forced plans; see stmt.
func (c *Client) query(ctx context.Context, q store.Querier, sql string, args, targets []any, each func() error) error {
	return c.store.QueryAll(ctx, q, c.stmt(sql, args, targets, each))
}

// queryRow is like query for a statement that returns one result. The statement runs when Scan is called.
func (c *Client) queryRow(ctx context.Context, q store.Querier, sql string, args ...any) optionalRow {
	return func(targets []any) error { return c.query(ctx, q, sql, args, targets, nil) }
}

// An optionalRow is like a pgx.Row, but a missing row is not an error.
type optionalRow func(targets []any) error

// Scan leaves the targets unchanged if there is no row. Of several rows, it keeps the last.
func (r optionalRow) Scan(targets ...any) error { return r(targets) }

// exec is query for a statement whose rows are not needed.
func (c *Client) exec(ctx context.Context, q store.Querier, sql string, args ...any) error {
	return c.store.Query(ctx, q, c.qualify(sql), args, func(rows pgx.Rows) error {
		rows.Close()
		return rows.Err()
	})
}

// execLater is like exec. In a unit, the statement shares the round trip of the next one, which also returns its error.
func (c *Client) execLater(ctx context.Context, q store.Querier, sql string, args ...any) error {
	if unit, ok := q.(*store.Unit); ok {
		unit.Defer(c.qualify(sql), args, nil)
		return nil
	}
	return c.exec(ctx, q, sql, args...)
}

const lockNameSQL = `select pg_advisory_xact_lock(hashtextextended($1::text, 0))::text`

// lock waits for the other transactions that have locked the same name in the tenant.
func (c *Client) lock(ctx context.Context, q store.Querier, name ...string) error {
	return c.exec(ctx, q, lockNameSQL, c.nameInTenant(name...))
}

func (c *Client) nameInTenant(name ...string) string {
	parts := append([]string{"notifyq users", c.schemaPrefix, c.tenant}, name...)
	return strings.Join(parts, "\n")
}

func (c *Client) qualify(sql string) string { return strings.ReplaceAll(sql, "@", c.schemaPrefix) }

func invalid(field, rule string) error { return &notifyq.InvalidError{Field: field, Rule: rule} }

func checkText(field, value string, maxBytes int) error {
	return invalidIf(field, textrule.Text(value, maxBytes))
}

// checkName is like checkText but also rejects blank values.
func checkName(field, value string, maxBytes int) error {
	return invalidIf(field, textrule.Name(value, maxBytes))
}

func checkChannel(field, name string) error { return invalidIf(field, textrule.Channel(name)) }

// checkCategoryName applies the rules of a channel's name.
func checkCategoryName(field, name string) error { return checkChannel(field, name) }

// invalidIf returns nil if no rule is broken.
func invalidIf(field, brokenRule string) error {
	if brokenRule == "" {
		return nil
	}
	return invalid(field, brokenRule)
}

func tooMany(field string, limit int) error {
	return invalid(field, fmt.Sprintf("must have at most %d entries", limit))
}

// distinct returns a sorted copy of values without duplicates.
func distinct[T cmp.Ordered](values []T) []T {
	return slices.Compact(slices.Sorted(slices.Values(values)))
}

// checkObject validates a JSON object. Its depth leaves room for the levels that a payload adds.
func checkObject(field string, object []byte, maxBytes int) error {
	const maxDepth = 32

	err := strictjson.Check(object, strictjson.Limits{MaxBytes: maxBytes, MaxDepth: maxDepth})
	if broken, ok := errors.AsType[*strictjson.Error](err); ok {
		return invalid(field, broken.Rule)
	}
	if err != nil {
		return err
	}

	if bytes.TrimSpace(object)[0] != '{' {
		return invalid(field, "must be a JSON object")
	}
	return nil
}

// withFieldName returns a validation error under another field's name.
func withFieldName(field string, err error) error {
	if invalidErr, ok := errors.AsType[*notifyq.InvalidError](err); ok {
		return invalid(field, invalidErr.Rule)
	}
	return err
}
