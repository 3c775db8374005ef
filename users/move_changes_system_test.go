package users_test

import (
	"context"
	"fmt"
	"iter"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/internal/test/webhooktest"
	"github.com/notifyq/notifyq/users"
)

// tenantChanges has every method that changes the tenant bolt, with its arguments. It omits contexts, transactions and operations.
// An entry also stands for its Tx and SQLTx forms.
func tenantChanges() map[string][]any {
	id := uuid.New()
	optOut := notifyq.Suppression{Channel: email, Address: "ann@example.com", Reason: "unsubscribe"}
	optOuts := iter.Seq2[notifyq.Suppression, error](func(yield func(notifyq.Suppression, error) bool) { yield(optOut, nil) })
	hook := notifyq.WebhookSettings{URL: "https://example.test"}
	phone := users.Device{Channel: push, Token: "phone"}

	return map[string][]any{
		"notifyq.Client.Cancel":         {id},
		"notifyq.Client.CancelByKey":    {"key"},
		"notifyq.Client.CancelMany":     {notifyq.CancelParams{}},
		"notifyq.Client.CancelRedrive":  {id},
		"notifyq.Client.Erase":          {notifyq.EraseParams{User: "zoe"}},
		"notifyq.Client.EraseRecipient": {"ann@example.com"},
		"notifyq.Client.PauseRedrive":   {id},
		"notifyq.Client.PurgeTenant":    {"bolt"},
		"notifyq.Client.Redrive":        {id},
		"notifyq.Client.RedriveMany":    {notifyq.RedriveParams{}},
		"notifyq.Client.ResumeRedrive":  {id},
		"notifyq.Client.Schedule":       {offer()},
		"notifyq.Client.ScheduleMany":   {[]notifyq.Notification{offer()}},
		"notifyq.Client.SendNow":        {id},
		"notifyq.Client.StartRedrive":   {notifyq.StartRedriveParams{}},
		"notifyq.Client.StoreContent":   {"logo"},

		"notifyq.Client.DiscardRequests": {notifyq.ChangeRequestsParams{}},
		"notifyq.Client.RetryRequests":   {notifyq.ChangeRequestsParams{}},
		"notifyq.Client.StopRequests":    {notifyq.ChangeRequestsParams{Filter: notifyq.RequestFilter{Category: "news"}}},

		"notifyq.Group.Cancel":    {},
		"notifyq.Group.Pause":     {},
		"notifyq.Group.Resume":    {},
		"notifyq.Group.SetPaused": {false},

		"notifyq.Limits.Set":    {"bolt", notifyq.TenantLimits{Paused: true}},
		"notifyq.Limits.Update": {"bolt", func(*notifyq.TenantLimits) {}},

		"notifyq.Policies.CountExpired": {"offers", notifyq.Policy{ExpireAfter: time.Hour}, ""},
		"notifyq.Policies.Delete":       {"offers"},
		"notifyq.Policies.Set":          {"offers", notifyq.Policy{}},
		"notifyq.Policies.Update":       {"offers", func(*notifyq.Policy) {}},

		"notifyq.Suppressions.Add":     {optOut},
		"notifyq.Suppressions.AddMany": {optOuts},
		"notifyq.Suppressions.Remove":  {notifyq.SuppressionFilter{ID: id}},

		"notifyq.TenantKeys.Create": {"bolt", "app", []string{"read"}, time.Hour},
		"notifyq.TenantKeys.Revoke": {"bolt", "app"},
		"notifyq.TenantKeys.Rotate": {"bolt", "app", time.Hour},

		"notifyq.TenantSenders.Delete": {"bolt"},
		"notifyq.TenantSenders.Set":    {"bolt", []string{"example.com"}},

		"notifyq.WebhookEndpoints.Create":       {"crm", hook},
		"notifyq.WebhookEndpoints.Delete":       {"crm"},
		"notifyq.WebhookEndpoints.Disable":      {"crm"},
		"notifyq.WebhookEndpoints.Enable":       {"crm"},
		"notifyq.WebhookEndpoints.Replay":       {"crm", notifyq.WebhookDeliveryFilter{EventID: id}},
		"notifyq.WebhookEndpoints.RotateSecret": {"crm", time.Hour},
		"notifyq.WebhookEndpoints.Send":         {notifyq.WebhookEvent{Topic: "invoice.paid", Data: []byte("{}")}},
		"notifyq.WebhookEndpoints.SendTest":     {"crm"},
		"notifyq.WebhookEndpoints.Update":       {"crm", hook},

		"users.Client.AddDevice":      {"zoe", phone},
		"users.Client.Erase":          {"zoe"},
		"users.Client.Mark":           {"zoe", users.Read, users.Selection{Category: "news"}},
		"users.Client.Notify":         {news("a", "zoe")},
		"users.Client.Put":            {person("zoe", "zoe@example.com")},
		"users.Client.RemoveDevice":   {"zoe", phone},
		"users.Client.Retract":        {users.Retraction{Key: "a"}},
		"users.Client.RetractForUser": {"zoe", users.Retraction{Key: "a"}},
		"users.Client.SetPreferences": {"zoe", users.Preference{Category: "news", Channel: email}},
		"users.Client.SetTiming":      {"zoe", users.Timing{QuietHours: &users.QuietHours{}}},
	}
}

// otherMethods lists the methods that are not in tenantChanges, by type and reason.
var otherMethods = map[string][]string{
	"notifyq.Client": {
		// These change nothing of a tenant.
		`Attempts AuditLog ChannelStates Deliverability Endpoints Explain Failures Get GetByKey GetPurge GetRedrive Health Holds JobEvents
		 List ListBlocked ListByKey ListByKeyPrefix ListGroups ListParked ListRefusedRequests NormalizeRecipient Operations Outcomes
		 PayloadLimit RecipientTagger Redrives Reports Reveal Stats Tenants Usage Wake WithWarnings Workers`,
		// These return one of the other types.
		`ForTenant Group Limits Policies Suppressions TenantKeys TenantSenders WebhookEndpoints`,
		// These cannot name a tenant.
		`DeleteBudget DiscardEvent DiscardEvents EnableEndpoint ExpectReports PauseChannel RecordReportAuth RedriveEvent RedriveEvents
		 CancelCopy Register ReleaseCopy Replay ResumeChannel SetBudget`,
		// The outbox belongs to the application, which may forward the tenant's requests. Late reports must not be lost.
		`Publish PublishMany RecordReports`,
	},
	"notifyq.Group":    {`InAllTenants InTenant Progress`},
	"notifyq.Limits":   {`Defaults Get List UpdateDefaults`},
	"notifyq.Policies": {`Get List`},
	"notifyq.Suppressions": {
		`List`,
		// These take a link; see TestSystemProxyRepeatsOldLinksAtTheNewDatabase.
		`Resubscribe Subscription Unsubscribe`,
	},
	"notifyq.TenantKeys":       {`List`},
	"notifyq.TenantSenders":    {`Get`},
	"notifyq.WebhookEndpoints": {`Available Deliveries Delivery Get List`},
	"users.Client": {
		// These change nothing of a tenant.
		`Attach Categories Devices Explain Export ForTenant Get Handler In InSQL Inbox List Preferences PreferencesURL Timing Token`,
		// These cannot name a tenant.
		`DeleteCategory PruneNotices RemoveDeadDevices Run SetCategory`,
	},
}

// movedApp returns an app whose tenant bolt has moved away.
func movedApp(t *testing.T) *app {
	a := newApp(t, users.Via{Channel: email})
	require.NoError(t, a.db.Divide(t.Context(), "..", "tenant = 'bolt'"))
	return a
}

// callChange calls a method, and returns its error or that of its only job. It takes each argument from common if that has the type.
func callChange(method reflect.Value, common, own []any) error {
	var args []reflect.Value
	for parameter := range method.Type().Ins() {
		i := slices.IndexFunc(common, func(value any) bool { return reflect.TypeOf(value).AssignableTo(parameter) })
		if i >= 0 {
			args = append(args, reflect.ValueOf(common[i]))
			continue
		}

		args = append(args, reflect.ValueOf(own[0]))
		own = own[1:]
	}

	results := method.Call(args)
	if batch, ok := results[0].Interface().([]notifyq.Scheduled); ok && len(batch) == 1 {
		return batch[0].Err
	}

	err, _ := results[len(results)-1].Interface().(error)
	return err
}

func TestSystemEveryChangeOfAMovedTenantIsRefused(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	ctx := t.Context()
	a := movedApp(t)

	webhooks := webhooktest.Config()
	webhooks.Topics = []string{"invoice.paid", "@notifyq"}
	queue, err := notifyq.NewClient(a.pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: a.db.Schema, TenantWebhooks: webhooks}))
	require.NoError(t, err)
	bolt := queue.ForTenant("bolt")

	changes := tenantChanges()
	called := map[string]bool{}
	for _, receiver := range []any{
		bolt, bolt.Group("may"), queue.Group("may").InTenant("bolt"), bolt.Policies(), bolt.Suppressions(), bolt.WebhookEndpoints(),
		queue.Limits(), queue.TenantKeys(), queue.TenantSenders(), a.ForTenant("bolt"),
	} {
		typeName := strings.TrimPrefix(fmt.Sprintf("%T", receiver), "*")
		others := strings.Fields(strings.Join(otherMethods[typeName], " "))

		for declared, method := range reflect.ValueOf(receiver).Methods() {
			name := strings.TrimSuffix(strings.TrimSuffix(declared.Name, "SQLTx"), "Tx")
			args, isChange := changes[typeName+"."+name]
			if !isChange {
				assert.Contains(t, others, name, "add %s.%s to tenantChanges or otherMethods", typeName, name)
				continue
			}
			if name == "PurgeTenant" { // a tenant's client may not call it
				method = reflect.ValueOf(queue.PurgeTenant)
			}

			called[typeName+"."+name] = true
			a.inBothKindsOfTx(func(tx pgx.Tx, sqlTx notifyq.SQLTx) {
				err := callChange(method, []any{ctx, op, tx, sqlTx}, args)
				assert.ErrorIs(t, err, notifyq.ErrTenantMoved, "%s.%s", typeName, declared.Name)
			})
		}
	}
	require.Len(t, called, len(changes))

	errOf := func(_ any, err error) error { return err }
	for call, err := range map[string]error{
		"cancel":        errOf(queue.CancelMany(ctx, notifyq.CancelParams{Filter: notifyq.ListParams{Tenant: "bolt", Group: "may"}})),
		"count jobs":    errOf(queue.CancelMany(ctx, notifyq.CancelParams{Filter: notifyq.ListParams{Tenant: "bolt"}, DryRun: true})),
		"redrive":       errOf(queue.RedriveMany(ctx, notifyq.RedriveParams{Tenant: "bolt"})),
		"start redrive": errOf(queue.StartRedrive(ctx, notifyq.StartRedriveParams{Tenant: "bolt"})),
		"count redrive": errOf(queue.StartRedrive(ctx, notifyq.StartRedriveParams{Tenant: "bolt", DryRun: true})),
		"erase":         errOf(queue.Erase(ctx, notifyq.EraseParams{Tenant: "bolt", Recipient: "ann@example.com"})),
		"suppress":      errOf(queue.Suppressions().Add(ctx, notifyq.Suppression{Tenant: "bolt", Channel: email, Address: "ann@example.com"}, op)),
		"unsuppress":    errOf(queue.Suppressions().Remove(ctx, notifyq.SuppressionFilter{Tenant: "bolt", Address: "ann@example.com"}, op)),
	} {
		assert.ErrorIs(t, err, notifyq.ErrTenantMoved, "%s with a field", call)
	}

	_, err = a.pool.Exec(ctx, "select "+a.db.Schema+".store_content('logo', 'bolt')")
	assert.ErrorContains(t, err, "NQ004")

	for _, table := range []string{"groups", "redrives", "contents", "api_keys", "category_policies", "tenant_endpoints"} {
		assert.Zero(t, a.count(table), table)
	}
}

// inBothKindsOfTx calls do with two transactions, which must still be able to commit afterwards.
func (a *app) inBothKindsOfTx(do func(pgx.Tx, notifyq.SQLTx)) {
	ctx := a.t.Context()
	db := stdlib.OpenDBFromPool(a.pool)
	defer db.Close()

	sqlTx, err := db.BeginTx(ctx, nil)
	require.NoError(a.t, err)
	tx := a.begin()

	do(tx, sqlTx)
	require.NoError(a.t, tx.Commit(ctx))
	require.NoError(a.t, sqlTx.Commit())
}

func TestSystemCallsAcrossTenantsSucceedAfterAMove(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	ctx := t.Context()
	a := movedApp(t)

	everywhere := a.queue.Group("may").InAllTenants()
	errOf := func(_ any, err error) error { return err }
	for call, err := range map[string]error{
		"pause group":    everywhere.Pause(ctx, op),
		"resume group":   everywhere.Resume(ctx, op),
		"cancel group":   errOf(everywhere.Cancel(ctx, op)),
		"another tenant": errOf(a.queue.Group("may").InTenant("acme").Cancel(ctx, op)),
		"cancel":         errOf(a.queue.CancelMany(ctx, notifyq.CancelParams{})),
		"redrive":        errOf(a.queue.RedriveMany(ctx, notifyq.RedriveParams{})),
		"start redrive":  errOf(a.queue.StartRedrive(ctx, notifyq.StartRedriveParams{})),
		"erase":          errOf(a.queue.EraseRecipient(ctx, "ann@example.com")),
		"pause channel":  a.queue.PauseChannel(ctx, email, op),
	} {
		assert.NoError(t, err, call)
	}

	a.inBothKindsOfTx(func(tx pgx.Tx, _ notifyq.SQLTx) {
		assert.NoError(t, errOf(a.queue.ForTenant("bolt").PublishTx(ctx, tx, notifyq.Event{Topic: "order.paid", Body: []byte("{}")})))
	})
}

func TestSystemReplayPassesOverThePurgeOfAMovedTenant(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	ctx := t.Context()
	a := movedApp(t)

	// The tenant was purged in its new database, whose events reach the same receiver.
	home := newApp(t)
	queue, err := notifyq.NewClient(home.pool, notifyq.ClientConfig{Schema: home.db.Schema, RestoreEvents: true})
	require.NoError(t, err)
	require.NoError(t, queue.Limits().Set(ctx, "bolt", notifyq.TenantLimits{Backlog: 5}, op))
	_, err = queue.PurgeTenant(ctx, "bolt", op)
	require.NoError(t, err)

	const copySecretSQL = "delete from %[1]s.suppression_secret; insert into %[1]s.suppression_secret table %[2]s.suppression_secret"
	_, err = a.pool.Exec(ctx, fmt.Sprintf(copySecretSQL, a.db.Schema, home.db.Schema))
	require.NoError(t, err)

	var event string
	require.NoError(t, home.pool.QueryRow(ctx, "select convert_from(body, 'UTF8') from "+home.db.Schema+".outbox_events").Scan(&event))

	replayed, err := a.queue.Replay(ctx, notifyq.ReplayParams{Events: strings.NewReader(event), Operation: op})
	require.NoError(t, err)
	require.Equal(t, notifyq.ReplayCounts{Unmatched: 1}, replayed.Purges)
}

func TestSystemLeftoversOfAMovedTenantCanBeRemoved(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	ctx := t.Context()
	a := newApp(t)
	bolt := a.queue.ForTenant("bolt")

	// An earlier release created keys after the move.
	_, _, err := a.queue.TenantKeys().Create(ctx, "bolt", "app", []string{"read"}, 0, op)
	require.NoError(t, err)
	_, err = a.pool.Exec(ctx, "insert into "+a.db.Schema+".tenant_limits (tenant, updated_at, moved_at, backlog) values ('bolt', now(), now(), 1)")
	require.NoError(t, err)

	require.ErrorIs(t, a.queue.TenantKeys().Revoke(ctx, "bolt", "app", op), notifyq.ErrTenantMoved)
	keys, err := a.queue.TenantKeys().List(ctx, "bolt")
	require.NoError(t, err)
	require.Empty(t, keys)

	_, err = bolt.RecordReports(ctx, []notifyq.Report{{Provider: "ses", Kind: notifyq.ReportComplained, Channel: email, Address: "ann@example.com"}})
	require.NoError(t, err)
	tables, err := a.db.TablesWith(ctx, "ann@example.com")
	require.NoError(t, err)
	require.NotEmpty(t, tables)

	_, err = bolt.EraseRecipient(ctx, "ann@example.com")
	require.ErrorIs(t, err, notifyq.ErrTenantMoved)
	a.requireGone("ann@example.com")
}

func TestSystemRoleThatCannotReadMovesStillMakesChanges(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	ctx := t.Context()
	a := newApp(t)

	role := restricted(t, a.db)
	_, err := a.pool.Exec(ctx, fmt.Sprintf("revoke all on %[1]s.tenant_limits, %[1]s.tenant_purges from %[2]s", a.db.Schema, role))
	require.NoError(t, err)

	pool := connect(t, a.db, func(cfg *pgx.ConnConfig) { cfg.RuntimeParams["role"] = role })
	queue, err := notifyq.NewClient(pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: a.db.Schema}))
	require.NoError(t, err)
	acme := queue.ForTenant("acme")

	tx, err := pool.Begin(ctx)
	require.NoError(t, err)
	defer tx.Rollback(context.WithoutCancel(ctx))

	_, err = acme.CancelByKeyTx(ctx, tx, "key", op)
	require.ErrorIs(t, err, notifyq.ErrNotFound)
	_, err = acme.Group("may").CancelTx(ctx, tx, op)
	require.NoError(t, err)
	require.NoError(t, tx.Commit(ctx))

	_, err = acme.CancelMany(ctx, notifyq.CancelParams{})
	require.NoError(t, err)
	_, err = acme.RedriveMany(ctx, notifyq.RedriveParams{})
	require.NoError(t, err)
}

func TestSystemCancellationThatFindsItsJobsDoesNotLookForAMove(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	ctx := t.Context()
	a := newApp(t)

	pool, writes := a.countedPool()
	queue, err := notifyq.NewClient(pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: a.db.Schema}))
	require.NoError(t, err)
	tx, err := pool.Begin(ctx)
	require.NoError(t, err)
	defer tx.Rollback(context.WithoutCancel(ctx))

	// No move is ever looked up for the empty tenant. The first round prepares the statements.
	roundTrips := map[string]int32{}
	for _, tenant := range []string{"first", "", "acme"} {
		n := offer()
		n.Group = "may"
		_, err := a.queue.ForTenant(tenant).Schedule(ctx, n)
		require.NoError(t, err)

		client := queue.ForTenant(tenant)
		writes.Store(0)
		_, err = client.CancelByKeyTx(ctx, tx, n.IdempotencyKey, op)
		require.NoError(t, err)
		_, err = client.Group("may").CancelTx(ctx, tx, op)
		require.NoError(t, err)
		roundTrips[tenant] = writes.Load()
	}
	require.Equal(t, roundTrips[""], roundTrips["acme"])
}
