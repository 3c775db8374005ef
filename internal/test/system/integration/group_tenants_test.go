package integration

import (
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func (b *bundle) scheduleIn(tenant, group string) uuid.UUID {
	b.t.Helper()
	return b.schedule(memberOf(group), func(n *notifyq.Notification) { n.Tenant = tenant })
}

func (b *bundle) setPaused(g notifyq.Group, paused bool) notifyq.GroupPause {
	b.t.Helper()
	done, err := g.SetPaused(b.t.Context(), paused, notifyq.Operation{Actor: "ann"})
	require.NoError(b.t, err)
	return done
}

func TestPauseInAllTenantsCoversLaterTenantsAndKeepsTheirOwnPauses(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	all, p := b.client.Group("news").InAllTenants(), accepting()
	first := b.scheduleIn("acme", "news")
	require.Equal(t, notifyq.GroupPause{Paused: true, Tenants: 1}, b.setPaused(all, true))
	later, own := b.scheduleIn("", "news"), b.scheduleIn("bolt", "news")
	b.setPaused(all.InTenant("bolt"), true)
	b.start(b.config(p))
	b.await(b.scheduleIn("acme", "other"), notifyq.StatusSent)
	b.awaitPaused(3)

	acme := b.client.ForTenant("acme").Group("news")
	refused := b.setPaused(acme, false)
	require.True(t, refused.Paused)
	require.Contains(t, refused.Warning, "stays paused")
	progress, err := acme.Progress(t.Context())
	require.NoError(t, err)
	require.True(t, progress.PausedInAllTenants)
	require.Equal(t, 1, progress.Pending)
	_, err = b.client.ForTenant("dune").Group("news").Progress(t.Context())
	require.ErrorIs(t, err, notifyq.ErrNotFound, "a tenant without jobs must not learn of the group")
	require.False(t, b.setPaused(b.client.ForTenant("dune").Group("news"), false).Paused)
	require.True(t, b.setPaused(all.InTenant("dune"), false).Paused, "the operator sees that its later jobs would wait")

	require.Contains(t, b.setPaused(all, false).Warning, `own pause, which must be resumed in each tenant: "bolt"`)
	b.await(first, notifyq.StatusSent)
	b.await(later, notifyq.StatusSent)
	require.Equal(t, 1, b.count(pausedJobs))
	require.Contains(t, b.setPaused(all, false).Warning, "Nothing was resumed")

	done, err := all.Cancel(t.Context(), notifyq.Operation{})
	require.NoError(t, err)
	require.Equal(t, notifyq.GroupCancellation{Cancelled: 1, Tenants: 3}, done)
	require.Equal(t, notifyq.StatusCancelled, b.job(own).Status)
	progress, err = all.Progress(t.Context())
	require.NoError(t, err)
	require.Equal(t, notifyq.GroupProgress{Total: 3, Sent: 2, Cancelled: 1, Tenants: 3}, progress)
	require.Equal(t, "pause_group_in_all_tenants 1 ann", one[string](b,
		"select concat_ws(' ', what, affected, actor) from @operations where tenant is null order by id limit 1"))
}

func TestGroupInAllTenantsRefusesTenantsAndTransactions(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	acme := b.client.ForTenant("acme").Group("news")
	for _, g := range []notifyq.Group{acme.InAllTenants(), acme.InTenant("bolt"), acme.InTenant(""), b.client.Group("news").InTenant("\n")} {
		require.ErrorIs(t, g.Pause(t.Context(), notifyq.Operation{}), notifyq.ErrInvalid)
		_, err := g.Progress(t.Context())
		require.ErrorIs(t, err, notifyq.ErrInvalid)
	}
	require.ErrorIs(t, pgx.BeginFunc(t.Context(), b.Pool, func(tx pgx.Tx) error {
		return b.client.Group("news").InAllTenants().PauseTx(t.Context(), tx, notifyq.Operation{})
	}), notifyq.ErrInvalid)
	require.Zero(t, b.count("@groups")+b.count("@operations"))
}

func TestGroupOperationsSayThatNothingMatched(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	for _, tenant := range []string{"acme", "bolt", "core", "dune"} {
		b.scheduleIn(tenant, "Été-12")
	}
	b.scheduleIn("acme", "ÉTÉ-123")
	b.scheduleIn("acme", "shared")
	b.scheduleIn("", "shared")
	const others = `Other tenants have this group: "acme", "bolt", "core" and more\. Select .*InAllTenants`
	for g, want := range map[notifyq.Group]string{
		b.client.Group("Été-12"):                   `^Nothing matched: the group has no jobs in the default tenant\..*` + others,
		b.client.Group("Été-12").InTenant("Acme"):  `^Nothing matched: the group has no jobs in tenant "Acme"\..*` + others,
		b.client.Group("éTé-12").InAllTenants():    `^Nothing matched: the group has no jobs in any tenant\..* Did you mean "Été-12"\?$`,
		b.client.ForTenant("acme").Group("été-12"): `^Nothing matched.* Did you mean "Été-12"\?$`,
		b.client.ForTenant("eden").Group("Été-12"): `^Nothing matched: the group has no jobs\.[^"]*$`,
		b.client.ForTenant("eden").Group("été-12"): `^Nothing matched: the group has no jobs\.[^"]*$`,
	} {
		progress, err := g.Progress(t.Context())
		require.Equal(t, notifyq.ErrNotFound, err)
		require.Regexp(t, want, progress.Warning)
		require.Regexp(t, want, b.setPaused(g, true).Warning)
		require.Regexp(t, want, b.setPaused(g, false).Warning)
		done, err := g.Cancel(t.Context(), notifyq.Operation{})
		require.NoError(t, err)
		require.Regexp(t, want, done.Warning)
	}
	require.Empty(t, b.setPaused(b.client.Group("shared").InTenant(""), true).Warning)
	require.Contains(t, b.cancelGroup("shared").Warning, `only the default tenant's jobs. Other tenants have this group: "acme".`)
}

func TestGroupsAreListedInPages(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	for _, g := range [][2]string{{"acme", "news"}, {"acme", "news"}, {"", "news"}, {"acme 2", "news"}, {"acme", "news 2"}, {"bolt", "a"}, {"acme", "z"}, {"acme", ""}} {
		b.scheduleIn(g[0], g[1])
	}
	list := func(c *notifyq.Client, p notifyq.ListGroupsParams) (found []string) {
		for p.Limit = 2; ; {
			page, next, err := c.ListGroups(t.Context(), p)
			require.NoError(t, err)
			for _, g := range page {
				require.NotZero(t, g.LastJobAt)
				found = append(found, g.Name+"/"+g.Tenant)
			}
			p.Cursor = next
			if next == "" {
				return found
			}
		}
	}
	require.Equal(t, []string{"a/bolt", "news/", "news/acme", "news/acme 2", "news 2/acme", "z/acme"}, list(b.client, notifyq.ListGroupsParams{}))
	require.Equal(t, []string{"news/", "news/acme", "news/acme 2", "news 2/acme"}, list(b.client, notifyq.ListGroupsParams{Prefix: "news"}))
	require.Equal(t, []string{"news/acme", "news 2/acme"}, list(b.client, notifyq.ListGroupsParams{Prefix: "news", Tenant: "acme"}))
	require.Equal(t, []string{"news/acme", "news 2/acme", "z/acme"}, list(b.client.ForTenant("acme"), notifyq.ListGroupsParams{}))
	require.Equal(t, []string{"news/"}, list(b.client.ForTenant(""), notifyq.ListGroupsParams{}))
	for _, p := range []notifyq.ListGroupsParams{{Tenant: "bolt"}, {Limit: 1001}, {Prefix: "\x00"}, {Cursor: "x"}} {
		_, _, err := b.client.ForTenant("acme").ListGroups(t.Context(), p)
		require.ErrorIs(t, err, notifyq.ErrInvalid)
	}
}

func TestCancellingAGroupThatIsGoneLogsOnlyProbableMistakes(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.scheduleIn("", "news")
	b.cancelGroup("news")
	require.Empty(t, b.cancelGroup("news").Warning, "a finished group still has its jobs")
	require.Equal(t, "Nothing matched: the group has no jobs in the default tenant.", b.cancelGroup("deleted").Warning)
	require.NotContains(t, b.logs.written(), "operation.warning")
	b.cancelGroup("News")
	require.Contains(t, b.logs.written(), "operation.warning")
}
