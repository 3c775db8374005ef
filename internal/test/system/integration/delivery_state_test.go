package integration

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

func reportOf(id uuid.UUID, kind notifyq.ReportKind) notifyq.Report {
	return notifyq.Report{Provider: "acme", EventID: uuid.NewString(), JobID: id, Kind: kind, Channel: notifyq.ChannelEmail}
}

func reportAbout(id uuid.UUID, kind notifyq.ReportKind, address string) notifyq.Report {
	r := reportOf(id, kind)
	r.Address = address
	r.Detail = "no such user: " + address
	r.Code = "5.1.1"
	return r
}

func (b *bundle) recordReports(reports ...notifyq.Report) notifyq.RecordedReports {
	b.t.Helper()
	done, err := b.client.RecordReports(b.t.Context(), reports)
	require.NoError(b.t, err)
	return done
}

func annWithCopies(n *notifyq.Notification) {
	n.Tenant, n.Recipient = "t", "Ann <Ann@example.test>"
	n.Payload = []byte(`{"cc":["Bob <bob@example.test>"],"bcc":"cy@example.test"}`)
}

func (b *bundle) sentToAnn(edit ...func(*notifyq.Notification)) uuid.UUID {
	b.t.Helper()
	id := b.schedule(append([]func(*notifyq.Notification){annWithCopies}, edit...)...)
	b.end(notifyq.StatusSent, "", id)
	return id
}

func (b *bundle) suppressedByReports() []string {
	b.t.Helper()
	return one[[]string](b, `select array(select concat_ws(' ', coalesce(tenant, '*'), reason, address) collate "C" from @suppressions order by 1)`)
}

func TestDeliveryStateIgnoresTheOrderOfReports(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	kinds := []notifyq.ReportKind{notifyq.ReportDropped, notifyq.ReportDelivered, notifyq.ReportBounced, notifyq.ReportComplained}
	for i, first := range kinds {
		for k, second := range kinds {
			id := b.sentToAnn()
			b.recordReports(reportOf(id, first))
			require.Equal(t, i == k, b.recordReports(reportOf(id, second)).Duplicates == 1)
			why, err := b.client.Explain(t.Context(), id)
			require.NoError(t, err)
			require.EqualValues(t, kinds[max(i, k)], why.Job.DeliveryState)
			require.EqualValues(t, kinds[max(i, k)], why.Causes[1].Code)
		}
	}
	require.Zero(t, b.count(`@outbox_events where topic is not null`), "events are opt-in")
}

func TestReportEventsAreWrittenOnce(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.client = b.newClient(b.Pool, notifyq.ClientConfig{ReportEvents: true})
	id := b.sentToAnn()
	bounce := reportAbout(id, notifyq.ReportSoftBounced, "ann@example.test")
	require.Equal(t, notifyq.RecordedReports{Stored: 1, Duplicates: 1}, b.recordReports(bounce, bounce))
	b.recordReports(bounce, reportOf(id, notifyq.ReportDelivered))
	event := one[string](b, `select concat_ws(' ', topic, tenant, convert_from(body, 'UTF8')) from @outbox_events where topic is not null`)
	require.Contains(t, event, notifyq.TopicBounced+" t {")
	require.NotContains(t, event, "example.test")
	require.Empty(t, b.suppressedByReports())
}

func TestUnauthenticatedReportMustNameAJobAndItsAddress(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	id := b.sentToAnn()
	large := b.sentToAnn(func(n *notifyq.Notification) {
		n.Payload = []byte(`{"cc":["di@example.test"],"text":"` + strings.Repeat("x", 100<<10) + `"}`)
	})
	forged := func(id uuid.UUID, address string) notifyq.Report {
		r := reportAbout(id, notifyq.ReportBounced, address)
		r.Unauthenticated = true
		return r
	}
	require.Equal(t, notifyq.RecordedReports{Ignored: 4},
		b.recordReports(forged(id, ""), forged(id, "eve@example.test"), forged(uuid.Nil, "ann@example.test"), forged(uuid.New(), "ann@example.test")))
	require.Zero(t, b.count("@delivery_reports"))

	b.recordReports(forged(id, "BOB@example.test"), forged(id, "cy@example.test"), forged(large, "di@example.test"))
	require.Equal(t, []string{"t bounce bob@example.test", "t bounce cy@example.test", "t bounce di@example.test"}, b.suppressedByReports())
	require.Empty(t, b.job(id).DeliveryState, "only copies bounced")
	b.recordReports(forged(id, "ann@example.test"))
	require.Equal(t, notifyq.DeliveryBounced, b.job(id).DeliveryState)
}

func TestReportsAreStoredAllOrNothing(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	id := b.sentToAnn()
	good := reportOf(id, notifyq.ReportBounced)
	for field, edit := range map[string]func(*notifyq.Report){
		"Kind":        func(r *notifyq.Report) { r.Kind = "opened" },
		"JobID":       func(r *notifyq.Report) { r.JobID = uuid.Nil },
		"Provider":    func(r *notifyq.Report) { r.Provider = "" },
		"Channel":     func(r *notifyq.Report) { r.Channel = "a b" },
		"Address":     func(r *notifyq.Report) { r.Address = "a\x00" },
		"EventID":     func(r *notifyq.Report) { r.EventID = strings.Repeat("x", 513) },
		"SuppressFor": func(r *notifyq.Report) { r.SuppressFor = -1 },
	} {
		bad := good
		edit(&bad)
		_, err := b.client.RecordReports(t.Context(), []notifyq.Report{good, bad})
		requireInvalid(t, err, "reports[1]."+field)
	}
	fix := b.sabotage("suppressions", "insert", "true", "53100")
	_, err := b.client.RecordReports(t.Context(), []notifyq.Report{good})
	fix()
	require.Error(t, err)
	require.Empty(t, b.job(id).DeliveryState)
	require.Equal(t, 1, b.recordReports(good).Stored)
	require.Equal(t, []string{"t bounce ann@example.test"}, b.suppressedByReports())
}

func TestReportsRespectTenants(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	id, other := b.sentToAnn(), b.client.ForTenant("u")
	jobless := reportAbout(uuid.Nil, notifyq.ReportBounced, "x@example.test")
	done, err := other.RecordReports(t.Context(), []notifyq.Report{reportOf(id, notifyq.ReportBounced), jobless})
	require.NoError(t, err)
	require.Equal(t, notifyq.RecordedReports{Stored: 1, Ignored: 1}, done)
	require.Equal(t, notifyq.RecordedReports{Stored: 1, Duplicates: 1}, b.recordReports(jobless, jobless))
	require.Equal(t, []string{"* bounce x@example.test", "u bounce x@example.test"}, b.suppressedByReports())
	_, err = other.Reports(t.Context(), id)
	require.ErrorIs(t, err, notifyq.ErrNotFound)
}

func TestLatestOfStopAndStartWins(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	reply := func(kind notifyq.ReportKind, minutesAgo time.Duration) notifyq.Report {
		return notifyq.Report{Provider: "acme", Kind: kind, Channel: notifyq.ChannelSMS, Address: "14155550100", At: time.Now().Add(-minutesAgo * time.Minute)}
	}
	const stop, start = notifyq.ReportStopped, notifyq.ReportRestarted
	for i, step := range []struct {
		report notifyq.Report
		want   int
	}{{reply(start, 8), 0}, {reply(stop, 9), 0}, {reply(stop, 7), 1}, {reply(stop, 5), 1}, {reply(start, 6), 1}, {reply(start, 4), 0}} {
		b.recordReports(step.report)
		require.Len(t, b.suppressedByReports(), step.want, "step %d", i)
	}
}

func TestReportsKeepNothingPersonalAfterErasure(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	const ann = "ann@example.test"
	id, bobs := b.sentToAnn(), b.sentToAnn(func(n *notifyq.Notification) { n.Recipient = "bob@example.test" })
	for _, job := range []uuid.UUID{id, bobs, uuid.Nil} {
		b.recordReports(reportAbout(job, notifyq.ReportSoftBounced, ann))
	}
	b.erased(notifyq.EraseParams{Recipient: ann})
	require.Zero(t, b.count("@delivery_reports"))
	require.Equal(t, notifyq.DeliveryBounced, b.job(id).DeliveryState)

	b.recordReports(reportAbout(id, notifyq.ReportBounced, ann), reportAbout(id, notifyq.ReportComplained, ann))
	require.Equal(t, []string{"t complaint"}, b.suppressedByReports())
	b.recordReports(reportAbout(b.sentToAnn(func(n *notifyq.Notification) { n.Sensitive = true }), notifyq.ReportSoftBounced, ann))
	require.Zero(t, b.count(`@delivery_reports r where r::text like '%example%'`))
}

func TestReportsAreArchivedAndPruned(t *testing.T) {
	t.Parallel()
	b, ctx := newBundle(t), t.Context()
	old := func() uuid.UUID {
		id := b.age(b.sentToAnn(), 2*day, 2*day)
		b.recordReports(reportOf(id, notifyq.ReportDelivered))
		return id
	}
	id := old()
	reports, err := b.client.Reports(ctx, id)
	require.NoError(t, err)
	line, err := json.Marshal(notifyq.ArchivedJob{Job: b.job(id), Reports: reports})
	require.NoError(t, err)
	require.Regexp(t, `"deliveryState":"delivered".*"reports":\[\{"kind":"delivered"`, string(line))
	_, err = b.store.ArchiveJobs(ctx, b.Pool, uuid.Nil, day, 10, func(_ pgx.Tx, jobs []store.Archived) error {
		assert.Len(t, jobs[0].Reports, 1)
		return nil
	})
	require.NoError(t, err)
	old()
	_, err = b.store.PruneJobs(ctx, b.Pool, uuid.Nil, day, 10)
	require.NoError(t, err)
	require.Zero(t, b.count("@delivery_reports"))

	b.recordReports(reportAbout(id, notifyq.ReportBounced, "ann@example.test"))
	require.Equal(t, []string{"t bounce ann@example.test"}, b.suppressedByReports())
	b.exec(`with o as (delete from @notification_outcomes where id = $1) delete from @notifications where id = $1`, old())
	kept := old()
	b.exec(`update @delivery_reports set received_at = now() - interval '4 days'`)
	_, err = b.store.PruneReports(ctx, b.Pool, uuid.Nil, day, 10)
	require.NoError(t, err)
	_, err = b.store.PruneUnmatchedReports(ctx, b.Pool, 10)
	require.NoError(t, err)
	require.Equal(t, kept, one[uuid.UUID](b, `select job_id from @delivery_reports`))
}

func TestOverlappingReportBatchesDoNotDeadlock(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := b.scheduleMany(200)
	b.end(notifyq.StatusSent, "", ids...)
	var reports []notifyq.Report
	for i, id := range ids {
		address := fmt.Sprintf("u%d@example.test", i)
		reports = append(reports, reportOf(id, notifyq.ReportDelivered), reportAbout(id, notifyq.ReportBounced, address),
			reportAbout(uuid.Nil, notifyq.ReportComplained, address))
	}
	begun := &matchingStatements{text: "lock(hashtextextended"}
	client := b.newClient(b.newPool(begun.trace), notifyq.ClientConfig{})
	together(6, func(int) {
		mine := slices.Clone(reports)
		rand.Shuffle(len(mine), func(i, k int) { mine[i], mine[k] = mine[k], mine[i] })
		for half := range slices.Chunk(mine, len(mine)/2) {
			_, err := client.RecordReports(t.Context(), half)
			assert.NoError(t, err)
		}
	})
	require.EqualValues(t, 12, begun.Load(), "a transaction was retried")
	health, err := b.client.Health(t.Context(), notifyq.HealthParams{Timeout: patience})
	require.NoError(t, err)
	require.Equal(t, notifyq.ReportRates{Sent: 400, Bounced: 200, Complained: 200}, health.Channels[0].Reports)
	for _, code := range []notifyq.ProblemCode{notifyqtype.ProblemBounceRate, notifyqtype.ProblemComplaintRate} {
		require.True(t, slices.ContainsFunc(health.Problems, func(p notifyq.Problem) bool { return p.Code == code }), code)
	}
}

// matchingStatements counts the statements that contain text.
type matchingStatements struct {
	atomic.Int64
	text string
}

func (c *matchingStatements) trace(cfg *pgxpool.Config) { cfg.ConnConfig.Tracer = c }

func (c *matchingStatements) TraceQueryStart(ctx context.Context, _ *pgx.Conn, q pgx.TraceQueryStartData) context.Context {
	if strings.Contains(q.SQL, c.text) {
		c.Add(1)
	}
	return ctx
}

func (*matchingStatements) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

func TestReportsRunNoStatementsForUnusedFeatures(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	for _, text := range []string{"webhook_deliveries", "select n.fallback_id"} {
		client := b.newClient(b.hookedPool(text, func() { t.Errorf("a statement has %q", text) }), notifyq.ClientConfig{})
		done, err := client.RecordReports(t.Context(), []notifyq.Report{reportOf(b.sentToAnn(), notifyq.ReportDelivered)})
		require.NoError(t, err)
		require.Equal(t, 1, done.Stored)
	}
}
