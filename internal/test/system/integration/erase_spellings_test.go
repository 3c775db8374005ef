package integration

import (
	"context"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/migrate"
)

func (b *bundle) erased(p notifyq.EraseParams) notifyq.Erased {
	b.t.Helper()
	erased, err := b.client.Erase(b.t.Context(), p)
	require.NoError(b.t, err)
	return erased
}

func TestErasureDoesNotGuessBetweenPeople(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.scheduled(to(notifyq.ChannelSMS, "+491711234567", "de"))
	b.scheduled(to(notifyq.ChannelSMS, "+441711234567", "gb"))
	b.scheduled(to("telegram", "1711234567", "chat"))
	require.Len(t, b.idsOf(notifyq.ListParams{Search: "0171 1234567"}), 2)
	_, err := b.client.EraseRecipient(t.Context(), "0171 1234567")
	requireInvalid(t, err, "Recipient")
	for _, recipient := range []string{"+491711234567", "1711234567", "+441711234567"} {
		require.Equal(t, 1, b.erased(notifyq.EraseParams{Recipient: recipient}).Erased, recipient)
	}
}

func TestErasureScrubsOnlyTheRecipientFromReasons(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	for i, c := range []struct{ recipient, reason, want string }{
		{"ann@example.test", "asked by ANN@example.test.", "asked by [erased]."},
		{"Ann <a+b@example.test>", "<a+b@example.test>,'a+b@example.test'", "<[erased]>,'[erased]'"},
		{"ann@example.test", "joann@example.test j.ann@example.test ann@example.test.de", ""},
		{"jörg@example.test", "JÖRG@example.test", "[erased]"},
		{"+491711234567", "+49 (0)171 123-4567 or 0171/1234567, ticket 4711", "[erased] or [erased], ticket 4711"},
		{"+491711234567", "+4917112345678", ""},
		{"+491711234567", "1, 01711234567", "1, [erased]"},
		{"+491711234567", "12 0171\u00a0123 4567 8", "12 [erased] 8"},
		{"+491711234567", "no123tel01711234567x", "no123tel[erased]x"},
		{"иван@почта.рф", "от ИВАН@ПОЧТА.РФ", "от [erased]"},
		{"ann_smith", "ann_smith", "[erased]"},
		{"user-42", "user-42, not user-421", "[erased], not user-421"},
		{`.*@.*|(\`, "any@thing", ""},
		{"outage", "an outage", ""},
	} {
		if c.want == "" {
			c.want = c.reason
		}
		op := notifyq.Operation{Actor: fmt.Sprint("actor", i), Reason: c.reason}
		job, err := b.client.Cancel(t.Context(), b.scheduled(email(op.Actor)).ID, op)
		require.NoError(t, err)
		require.NoError(t, b.client.PauseChannel(t.Context(), notifyq.ChannelSMS, op))
		r, err := b.client.StartRedrive(t.Context(), notifyq.StartRedriveParams{Operation: op})
		require.NoError(t, err)
		_, err = b.client.CancelRedrive(t.Context(), r.ID, op)
		require.NoError(t, err)
		reasons := func() []string {
			return one[[]string](b, `select array(select reason from @operations where actor = $1
				union select unnest(array[reason, changed_for]) from @redrives where actor = $1
				union select reason from @notification_outcomes where id = $2)`, op.Actor, job.ID)
		}
		b.erased(notifyq.EraseParams{Recipient: c.recipient, Tenant: "other"})
		require.Equal(t, []string{c.reason}, reasons(), "another tenant's erasure changes nothing")
		b.erased(notifyq.EraseParams{Recipient: c.recipient, Operation: op})
		require.Equal(t, []string{c.want}, reasons())
		require.Equal(t, 1, b.count("@operations where what = 'erase' and actor = $1", op.Actor))
	}
}

func TestErasedKeyIsMaskedAndStillPreventsAReplay(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	n := to(notifyq.ChannelEmail, "Ann Lee <ann.lee@example.test>", "reset:ann.lee:17")
	id := b.scheduled(n).ID
	b.end(notifyq.StatusSent, "", id)
	b.exec(`update @notification_outcomes set warning = 'personal'`)
	b.erased(notifyq.EraseParams{Recipient: "ann.lee@example.test"})
	b.requireNothingPersonal()
	require.Equal(t, "reset:•••:17", b.job(id).IdempotencyKey)
	require.True(t, b.scheduled(n).Replayed)
	require.Zero(t, b.count("@notification_queue"))
	require.Len(t, b.idsOf(notifyq.ListParams{Search: "reset:"}), 1)
	require.Empty(t, b.idsOf(notifyq.ListParams{Search: "reset:a"}), "a prefix search must not uncover the key")
}

func TestInterruptedErasureIsAudited(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.scheduleSecret("k", nil)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	client := b.newClient(b.hookedPool("set recipient = ''", cancel), notifyq.ClientConfig{})
	_, err := client.Erase(ctx, notifyq.EraseParams{Recipient: secret, Operation: notifyq.Operation{Actor: "ann"}})
	require.ErrorIs(t, err, context.Canceled)
	require.Equal(t, 1, b.count("@operations where what = 'erase' and actor = 'ann'"))
}

func TestServiceRoleErasesButCannotEditTheAuditLog(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	role := "eraser_" + b.Schema
	b.exec("create role " + role + " login")
	t.Cleanup(func() {
		_, err := b.Pool.Exec(context.WithoutCancel(t.Context()), fmt.Sprintf("drop owned by %s; drop role %[1]s", role))
		require.NoError(t, err)
	})
	require.False(t, one[bool](b, `select has_function_privilege($1, '@record_erasure'::regproc, 'execute')`, role))
	grants, err := migrate.Grants(b.Schema, role)
	require.NoError(t, err)
	b.exec(grants)
	pool := b.newPool(func(cfg *pgxpool.Config) { cfg.ConnConfig.RuntimeParams["role"] = role })
	b.client = b.newClient(pool, notifyq.ClientConfig{})

	_, err = b.client.Cancel(t.Context(), b.scheduleSecret("k", nil), notifyq.Operation{Reason: "asked by " + secret})
	require.NoError(t, err)
	b.erased(notifyq.EraseParams{Recipient: secret})
	b.requireNothingPersonal()
	for _, sql := range []string{`update @operations set reason = ''`, `delete from @operations`} {
		_, err = pool.Exec(t.Context(), b.sql(sql))
		require.Equal(t, "42501", store.Code(err))
	}
}
