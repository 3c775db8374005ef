package console_test

import (
	"html"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/console"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/notifyqtype"
)

// actionOf returns the URL of the page's form that contains part, relative to the console's root.
func (b *browser) actionOf(page, part string) string {
	b.t.Helper()
	found := regexp.MustCompile(`action="[./]*([^"]*` + regexp.QuoteMeta(part) + `[^"]*)"`).FindStringSubmatch(page)
	require.NotNil(b.t, found, "no form %q in %s", part, page)
	return html.UnescapeString(found[1])
}

// limitsEntries returns what the limits form of a page submits after the edits, which are name-value pairs.
func limitsEntries(page string, edits ...string) url.Values {
	form := url.Values{}
	for _, field := range regexp.MustCompile(`<input [^>]*name="([\w.]+)"[^>]* value="([^"]*)"`).FindAllStringSubmatch(page, -1) {
		form.Set(field[1], html.UnescapeString(field[2]))
	}
	form.Del("asOf") // of the page's other form
	for i := 0; i < len(edits); i += 2 {
		form.Set(edits[i], edits[i+1])
	}
	return form
}

type quotas = map[notifyq.Channel]notifyq.Quota

func (b *browser) setLimits(limits notifyq.TenantLimits) {
	b.t.Helper()
	require.NoError(b.t, b.client.Limits().Set(b.t.Context(), "acme", limits, notifyq.Operation{}))
}

func (b *browser) limits() notifyq.TenantLimits {
	b.t.Helper()
	stored, err := b.client.Limits().Get(b.t.Context(), "acme")
	require.NoError(b.t, err)
	return stored.TenantLimits
}

const (
	acmePage   = "tenants?name=acme"
	acmeLimits = "tenants/limits?name=acme"
)

func TestLimitsFormKeepsAnotherOperatorsChanges(t *testing.T) {
	t.Parallel()
	b := open(t, console.Options{})
	b.setLimits(notifyq.TenantLimits{Backlog: 9, Quotas: quotas{"EMAIL": {Daily: 100}, "SMS": {Daily: 7}}})
	opened := b.get(acmePage)
	b.setLimits(notifyq.TenantLimits{RatePerSecond: 3, Quotas: quotas{"CHAT": {Daily: 1}, "EMAIL": {Daily: 10}, "SMS": {Daily: 7}}})

	entries := limitsEntries(opened, "Weight", "2", "Monthly0", "500", "Daily1", "")
	_, page := b.post(acmeLimits, entries)
	require.Contains(t, page, "Limits saved.")
	want := notifyq.TenantLimits{RatePerSecond: 3, Weight: 2, Quotas: quotas{"CHAT": {Daily: 1}, "EMAIL": {Daily: 10, Monthly: 500}}}
	require.Equal(t, want, b.limits())

	_, page = b.post(acmeLimits, entries)
	require.Contains(t, page, `<p class="notice" role="status">No limit was changed.`)
	require.Equal(t, want, b.limits())
}

func TestLimitThatTwoOperatorsChangeNeedsASecondSave(t *testing.T) {
	t.Parallel()
	b := open(t, console.Options{})
	b.setLimits(notifyq.TenantLimits{Quotas: quotas{"EMAIL": {Daily: 100}}})
	opened := b.get(acmePage)
	theirs := notifyq.TenantLimits{Backlog: 5, Quotas: quotas{"CHAT": {Daily: 1}, "EMAIL": {Daily: 10}}}
	b.setLimits(theirs)

	status, page := b.post(acmeLimits, limitsEntries(opened, "Daily0", "200", "Weight", "2", "reason", "a bigger plan"))
	require.Equal(t, http.StatusConflict, status)
	require.Contains(t, page, "opened the page: EMAIL daily quota.")
	require.Equal(t, theirs, b.limits())

	again := limitsEntries(page)
	require.Equal(t, "a bigger plan", again.Get("reason"))
	b.post(acmeLimits, again)
	require.Equal(t, notifyq.TenantLimits{Backlog: 5, Weight: 2, Quotas: quotas{"CHAT": {Daily: 1}, "EMAIL": {Daily: 200}}}, b.limits())
}

func TestLimitsFormRefusesEntriesWithoutEffect(t *testing.T) {
	t.Parallel()
	b := open(t, console.Options{})
	stored := notifyq.TenantLimits{RatePerSecond: 5, Quotas: quotas{"EMAIL": {Daily: 100}}}
	b.setLimits(stored)
	opened := b.get(acmePage)

	for field, value := range map[string]string{"RatePerSecond": "0.0", "Daily0": "0", "Backlog": "0", "Users": "00", "Channel1": "SMS"} {
		status, page := b.post(acmeLimits, limitsEntries(opened, field, value, "Weight", "2"))
		require.Equal(t, http.StatusBadRequest, status, field)
		require.Regexp(t, `name="`+field+`"[^>]* aria-invalid`, page)
		require.Equal(t, limitsEntries(opened, field, value, "Weight", "2"), limitsEntries(page))
		require.Equal(t, stored, b.limits())
	}
}

func TestTypedNamesMeanTheOnesInUse(t *testing.T) {
	t.Parallel()
	b := open(t, console.Options{})
	b.schedule(notifyq.Notification{Tenant: "odd ", IdempotencyKey: "k"})

	page := b.get("tenants?name=acme+")
	b.post(b.actionOf(page, "tenants/limits"), limitsEntries(page, "Channel0", " email.news", "Daily0", "3"))
	require.Equal(t, quotas{"EMAIL.news": {Daily: 3}}, b.limits().Quotas)

	for typed, tenant := range map[string]string{" acme\t": "acme", "odd ": "odd "} {
		b.post("suppressions/new", url.Values{"Address": {"zoe@example.com"}, "Channel": {"email"}, "Tenant": {typed}})
		entries, _, err := b.client.Suppressions().List(t.Context(), notifyq.SuppressionFilter{Tenant: tenant, Channel: "EMAIL"}, 0, "")
		require.NoError(t, err)
		require.Len(t, entries, 1, typed)
	}
	require.Contains(t, b.get("audit?tenant=acme+"), `value="acme"`)
}

func TestOldPauseAndResumeFormsUndoNothing(t *testing.T) {
	t.Parallel()
	b := open(t, console.Options{})
	b.schedule(notifyq.Notification{Tenant: "acme", IdempotencyKey: "k"})
	isPaused := map[string]func() bool{
		acmePage: func() bool { return b.limits().Paused },
		"channels": func() bool {
			states, err := b.client.ChannelStates(t.Context())
			require.NoError(t, err)
			return !states[0].PausedAt.IsZero()
		},
	}

	for path, paused := range isPaused {
		opened := b.get(path)
		pause := b.actionOf(opened, "/pause")
		b.post(pause, hiddenFields(opened))
		_, whilePaused := b.post(pause, hiddenFields(opened))
		require.Regexp(t, `<p class="notice" role="status">The \w+ was already paused`, whilePaused)

		resume := b.actionOf(whilePaused, "/resume")
		b.post(resume, hiddenFields(whilePaused))
		_, page := b.post(resume, hiddenFields(whilePaused))
		require.Regexp(t, `<p class="notice" role="status">The \w+ was not paused`, page)

		_, page = b.post(pause, hiddenFields(opened))
		require.Contains(t, page, "Nothing was paused")
		require.False(t, paused())

		b.post(pause, hiddenFields(page))
		_, page = b.post(resume, hiddenFields(whilePaused))
		require.Contains(t, page, "Nothing was resumed")
		require.True(t, paused())

		b.setLimits(notifyq.TenantLimits{Paused: b.limits().Paused, Weight: len(path)}) // another change is no reason to refuse
		b.post(resume, hiddenFields(page))
		require.False(t, paused())
	}
}

func TestOldRemoveFormKeepsALaterSuppression(t *testing.T) {
	t.Parallel()
	b := open(t, console.Options{})
	b.suppress("acme", "zoe@example.com")
	remove := b.actionOf(b.get("suppressions"), "/remove")
	_, page := b.post(remove, nil)
	require.Contains(t, page, "Suppression removed.")

	later := b.suppress("acme", "zoe@example.com")
	status, _ := b.post(remove, nil)
	require.Equal(t, http.StatusNotFound, status)

	entries, _, err := b.client.Suppressions().List(t.Context(), notifyq.SuppressionFilter{}, 0, "")
	require.NoError(t, err)
	require.Equal(t, []notifyq.Suppression{later}, entries)
}

func TestOldRemoveFormKeepsARepeatedOptOut(t *testing.T) {
	t.Parallel()
	b := open(t, console.Options{})
	list := b.client.Suppressions()
	stop := func() {
		_, err := list.Add(t.Context(), notifyq.Suppression{Channel: "SMS", Address: "+14155550123", Reason: notifyq.SuppressionStop}, notifyq.Operation{})
		require.NoError(t, err)
	}
	remove := func(page string, wantStatus, wantLeft int) string {
		t.Helper()
		status, page := b.post(b.actionOf(page, "/remove"), hiddenFields(page))
		require.Equal(t, wantStatus, status)

		entries, _, err := list.List(t.Context(), notifyq.SuppressionFilter{}, 0, "")
		require.NoError(t, err)
		require.Len(t, entries, wantLeft)
		return page
	}

	stop()
	old := b.get("suppressions")
	stop()
	fresh := remove(old, http.StatusNotFound, 1)
	remove(fresh, http.StatusOK, 0)
	require.Contains(t, remove(fresh, http.StatusNotFound, 0), "No addresses are suppressed.")
}

func TestSuppressionForAllTenantsIsFoundInEach(t *testing.T) {
	t.Parallel()
	b := open(t, console.Options{})
	other := b.suppress("other", "zoe@example.com")
	entries := url.Values{"Address": {"zoe@example.com"}, "Channel": {"EMAIL"}}
	_, page := b.post("suppressions/new", entries)
	require.Contains(t, page, "Address suppressed.")
	_, page = b.post("suppressions/new", entries)
	require.Contains(t, page, "The address was already suppressed.")

	_, page = b.post("suppressions", url.Values{"Address": {"zoe@example.com"}, "Tenant": {"acme"}, "Channel": {"email"}})
	require.Contains(t, page, `data-label="Tenant">All<`)
	require.NotContains(t, page, other.ID.String())
}

func TestRefusedLimitsShowAnotherOperatorsChange(t *testing.T) {
	t.Parallel()
	b := open(t, console.Options{})
	b.setLimits(notifyq.TenantLimits{Quotas: quotas{"SMS": {Daily: 10}}})
	opened := b.get(acmePage)
	theirs := notifyq.TenantLimits{Quotas: quotas{"SMS": {Daily: 10, Reserve: 8}}}
	b.setLimits(theirs)

	status, page := b.post(acmeLimits, limitsEntries(opened, "Daily0", "5"))
	require.Equal(t, http.StatusBadRequest, status)
	require.Equal(t, theirs, b.limits())
	require.Equal(t, "8", limitsEntries(page).Get("Reserve0"), "the reserve that the error is about")

	b.post(acmeLimits, limitsEntries(page, "Reserve0", "1"))
	require.Equal(t, quotas{"SMS": {Daily: 5, Reserve: 1}}, b.limits().Quotas)
}

func TestTypedExemptionMeansTheChannelInUse(t *testing.T) {
	t.Parallel()
	b := open(t, console.Options{})
	b.setLimits(notifyq.TenantLimits{Exempt: []string{"quotas.sms.daily"}})

	b.post(acmeLimits, limitsEntries(b.get(acmePage), "Exempt", "quotas.sms.daily,quotas.email.daily backlog"))
	require.Equal(t, []string{"backlog", "quotas.EMAIL.daily", "quotas.sms.daily"}, b.limits().Exempt)
}

func TestResumeKeepsAPauseThatIsMadeWhileItWaits(t *testing.T) {
	t.Parallel()
	if dbtest.OnCitus(t) {
		t.Skip("the coordinator's pg_locks omits the waits on nodes")
	}

	b := open(t, console.Options{})
	ctx := t.Context()
	b.schedule(notifyq.Notification{Tenant: "acme", IdempotencyKey: "k"})
	b.setLimits(notifyq.TenantLimits{Paused: true})
	require.NoError(t, b.client.PauseChannel(ctx, notifyq.ChannelEmail, notifyq.Operation{}))

	s := store.New(b.db.Schema, store.Guards{})
	resumeAndPause := map[string]func(tx pgx.Tx){
		"channels": func(tx pgx.Tx) {
			require.NoError(t, s.SetPaused(ctx, tx, "EMAIL", false, notifyqtype.Operation{}))
			require.NoError(t, s.SetPaused(ctx, tx, "EMAIL", true, notifyqtype.Operation{}))
		},
		acmePage: func(tx pgx.Tx) {
			limits, err := s.LockTenantLimits(ctx, tx, "acme")
			require.NoError(t, err)
			for _, what := range []string{"resume_tenant", "pause_tenant"} {
				require.NoError(t, s.Audit(ctx, tx, store.AuditRecord{What: what, Tenant: &limits.Tenant}))
			}
		},
	}

	for path, change := range resumeAndPause {
		resume := b.formWith(b.get(path), "Resume")
		page := make(chan string, 1)
		require.NoError(t, pgx.BeginFunc(ctx, b.db.Pool, func(tx pgx.Tx) error {
			change(tx)
			go func() { page <- resume.submit() }()
			b.awaitWaiterOf(tx)
			return nil
		}))
		assert.True(t, strings.Contains(<-page, "Nothing was resumed"), path)
	}

	channels, err := s.PausedChannels(ctx, b.db.Pool)
	require.NoError(t, err)
	assert.Equal(t, []string{"EMAIL"}, channels)
	assert.True(t, b.limits().Paused)
}

func (b *browser) awaitWaiterOf(tx pgx.Tx) {
	b.t.Helper()
	const blocksSQL = `select exists (select from pg_locks where not granted and $1::int = any(pg_blocking_pids(pid)))`
	pid := tx.Conn().PgConn().PID()
	require.Eventually(b.t, func() (blocks bool) {
		assert.NoError(b.t, b.db.Pool.QueryRow(b.t.Context(), blocksSQL, pid).Scan(&blocks))
		return blocks
	}, time.Minute, 10*time.Millisecond)
}
