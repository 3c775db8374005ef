package users_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/level"
)

// The conditions in the guide's commands.
const (
	goneFromNew = "tenant <> all ('{bolt,dune}')"
	goneFromOld = "tenant = any ('{bolt,dune}')"
)

// guideMove runs the commands of the guide to scaling on two schemas.
type guideMove struct {
	t       *testing.T
	from    *app
	to      *app
	stopped string // the name of the old schema while its writes are stopped
}

// newGuideMove gives acme, bolt, dune and the empty tenant a job each.
func newGuideMove(t *testing.T) *guideMove {
	skipWithout(t, "psql")

	m := &guideMove{t: t, from: newApp(t), to: newApp(t)}
	m.stopped = m.from.db.Schema + "_moved"
	for _, tenant := range []string{"", "acme", "bolt", "dune"} {
		_, err := m.from.queue.ForTenant(tenant).Schedule(t.Context(), offer())
		require.NoError(t, err)
	}

	t.Cleanup(func() { _ = m.resumeWrites() }) // it fails after a complete move
	return m
}

func (m *guideMove) stopWritesAndCopy() {
	_, err := m.from.pool.Exec(m.t.Context(), fmt.Sprintf("alter schema %[1]s rename to %[2]s; create schema %[1]s", m.from.db.Schema, m.stopped))
	require.NoError(m.t, err)
	m.to.copyFrom(m.stopped)
}

func (m *guideMove) resumeWrites() error {
	sql := fmt.Sprintf("drop schema %[1]s cascade; alter schema %[2]s rename to %[1]s", m.from.db.Schema, m.stopped)
	_, err := m.from.pool.Exec(context.WithoutCancel(m.t.Context()), sql)
	return err
}

// run runs the guide's block that contains text. changes has pairs of old and new text.
func (m *guideMove) run(text string, changes ...string) (output string, err error) {
	script, err := filepath.Abs("../examples/shards/divide.sql")
	require.NoError(m.t, err)

	commands := strings.NewReplacer(append(changes,
		"divide.sql", script,
		"notifyq_moved", m.stopped,
		"schema=notifyq ", "schema="+m.to.db.Schema+" ",
		"notifyq.outbox_events", m.from.db.Schema+".outbox_events",
		"schema notifyq cascade", "schema "+m.from.db.Schema+" cascade",
		"rename to notifyq", "rename to "+m.from.db.Schema,
	)...).Replace(guideBlock(m.t, "reference/shards.md", "sh", text))

	cmd := exec.CommandContext(m.t.Context(), "sh", "-c", commands)
	cmd.Dir = m.t.TempDir()
	cmd.Env = append(os.Environ(), "OLD="+m.from.db.URL, "NEW="+m.to.db.URL)

	printed, err := cmd.CombinedOutput()
	return string(printed), err
}

func (m *guideMove) divide(inNew, inOld string) (output string, err error) {
	return m.run("divide.sql", goneFromNew, inNew, goneFromOld, inOld)
}

func (a *app) tenantsWithJobs() (tenants []string) {
	sql := "select array(select distinct tenant from " + a.db.Schema + ".notifications order by tenant)"
	require.NoError(a.t, a.pool.QueryRow(a.t.Context(), sql).Scan(&tenants))
	return tenants
}

func (a *app) publishOrdered(tenant string) {
	_, err := a.pool.Exec(a.t.Context(), "select "+a.db.Schema+".publish('order.paid', '{}', key => 'k', ordered => true, tenant => $1)", tenant)
	require.NoError(a.t, err)
}

func TestSystemWrongConditionsLeaveTheOldDatabaseWhole(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	m := newGuideMove(t)

	for _, c := range []struct{ name, inNew, inOld, want string }{
		{"misspelled in the new", "tenant <> all ('{blot,dune}')", goneFromOld, "both copies would lose {bolt}"},
		{"misspelled in the old", goneFromNew, "tenant = any ('{blot,dune}')", "both copies would keep {bolt}"},
		{"one more in the new", "tenant <> all ('{acme,bolt,dune}')", goneFromOld, "both copies would keep {acme}"},
		{"one more in the old", goneFromNew, "tenant = any ('{acme,bolt,dune}')", "both copies would lose {acme}"},
		{"one less in the old", goneFromNew, "tenant = 'bolt'", "both copies would keep {dune}"},
		{"the old condition twice", goneFromOld, goneFromOld, "both copies would lose {bolt,dune}"},
		{"the new condition twice", goneFromNew, goneFromNew, "the empty tenant must stay"},
		{"swapped", goneFromOld, goneFromNew, "the empty tenant must stay"},
		{"the empty tenant forgotten", "tenant = 'acme'", goneFromOld, `both copies would keep {""}`},
		{"a null", "tenant <> all ('{bolt,dune,null}')", goneFromOld, "neither true nor false"},
	} {
		m.stopWritesAndCopy()
		output, err := m.divide(c.inNew, c.inOld)
		assert.Error(t, err, c.name)
		assert.Contains(t, output, c.want, c.name)

		require.NoError(t, m.resumeWrites(), c.name)
		require.Equal(t, []string{"", "acme", "bolt", "dune"}, m.from.tenantsWithJobs(), c.name)
	}

	m.stopWritesAndCopy()
	output, err := m.run("divide.sql", "save=lost.sql", "save=missing/lost.sql")
	require.Error(t, err, output)
	require.Len(t, m.to.tenantsWithJobs(), 4, "the file could not be written")

	output, err = m.run("divide.sql", "compare=lost.sql", "compare=missing.sql")
	require.Error(t, err, output)
	require.Contains(t, output, "missing.sql")

	m.to.copyFrom(m.stopped)
	output, err = m.divide(goneFromNew, goneFromOld)
	require.NoError(t, err, output)
	require.NotContains(t, output, "WARNING")
	require.Equal(t, []string{"", "acme"}, m.from.tenantsWithJobs())
	require.Equal(t, []string{"bolt", "dune"}, m.to.tenantsWithJobs())
}

func TestSystemCopyCannotKeepATenantThatItHasLost(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	m := newGuideMove(t)

	for _, mistake := range []string{goneFromOld, "tenant <> all ('{blot,dune}')"} {
		m.to.copyFrom(m.from.db.Schema)
		require.NoError(t, m.to.db.Divide(t.Context(), "..", mistake))
		assert.ErrorContains(t, m.to.db.Divide(t.Context(), "..", goneFromNew), "this copy has already lost {bolt", mistake)
	}

	// A tenant that has returned can leave again.
	moveOut(m.from, "'{bolt}'")
	_, err := m.from.pool.Exec(t.Context(), "delete from "+m.from.db.Schema+".tenant_limits where tenant = 'bolt'")
	require.NoError(t, err)
	_, err = m.from.queue.ForTenant("bolt").Schedule(t.Context(), offer())
	require.NoError(t, err)

	// The commands of earlier releases name no file.
	m.stopWritesAndCopy()
	output, err := m.run("divide.sql", "-v save=lost.sql", "", "-v compare=lost.sql", "")
	require.NoError(t, err, output)
	require.Equal(t, []string{"", "acme"}, m.from.tenantsWithJobs())
	require.Equal(t, []string{"bolt", "dune"}, m.to.tenantsWithJobs())
}

func TestSystemMoveWaitsForOrderedEvents(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	ctx := t.Context()
	m := newGuideMove(t)
	for _, tenant := range []string{"", "acme", "bolt"} {
		m.from.publishOrdered(tenant)
	}

	const refusal = "{bolt} have unpublished ordered events"
	m.to.copyFrom(m.from.db.Schema)
	require.ErrorContains(t, m.to.db.Divide(ctx, "..", goneFromNew), refusal)
	require.ErrorContains(t, m.from.db.Divide(ctx, "..", goneFromOld), refusal)

	waiting, err := m.run("order_key")
	require.NoError(t, err, waiting)
	require.Equal(t, "1\n", waiting)

	// The events of the tenants that stay are no obstacle.
	_, err = m.from.pool.Exec(ctx, "update "+m.from.db.Schema+".outbox_events set published_at = now() where tenant = 'bolt'")
	require.NoError(t, err)

	waiting, err = m.run("order_key")
	require.NoError(t, err, waiting)
	require.Equal(t, "0\n", waiting)

	m.stopWritesAndCopy()
	output, err := m.divide(goneFromNew, goneFromOld)
	require.NoError(t, err, output)
	require.Equal(t, 2, m.from.count("outbox_events where published_at is null"))
}

func TestSystemSecondMoveCopiesNothingOfAnEarlierTenant(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	m := newGuideMove(t)
	require.NoError(t, m.from.db.Divide(t.Context(), "..", goneFromOld))
	m.from.publishOrdered("bolt") // its application still uses this outbox

	complaint := notifyq.Report{Provider: "ses", Kind: notifyq.ReportComplained, Channel: email, Address: "late@example.com"}
	_, err := m.from.queue.ForTenant("bolt").RecordReports(t.Context(), []notifyq.Report{complaint})
	require.NoError(t, err)

	m.stopWritesAndCopy()
	output, err := m.divide("tenant <> 'acme'", "tenant = any ('{acme,bolt,dune}')")
	require.NoError(t, err, output)
	require.Equal(t, 1, m.from.count("outbox_events where topic = 'order.paid'"))
	require.Zero(t, m.to.count("outbox_events"), "both relays would publish it")
	require.Equal(t, 1, m.from.count("suppressions"))
	m.to.requireGone(complaint.Address)
}
