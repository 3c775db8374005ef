package cli

import (
	"encoding/json"
	"fmt"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store"
	testlevel "github.com/notifyq/notifyq/internal/test/level"
)

// bounce sends 63 jobs, of which 14 bounce, and leaves one more pending.
func (l *live) bounce(t *testing.T, tenant, group string) {
	t.Helper()
	jobs := make([]notifyq.Notification, 64)
	for i := range jobs {
		jobs[i] = notifyq.Notification{
			IdempotencyKey: fmt.Sprint(i), Tenant: tenant, Group: group, Category: "news", Channel: notifyq.ChannelEmail,
			Recipient: fmt.Sprintf("u%d@example.com", i), Payload: []byte(`{}`),
		}
	}
	scheduled, err := l.client.ScheduleMany(t.Context(), jobs[:63])
	require.NoError(t, err)
	l.exec(t, finishSQL(store.StatusSent))
	var reports []notifyq.Report
	for i := range 14 {
		reports = append(reports, notifyq.Report{Provider: "smtp", Kind: notifyq.ReportBounced, JobID: scheduled[i].ID})
	}
	_, err = l.client.RecordReports(t.Context(), reports)
	require.NoError(t, err)
	_, err = l.client.Schedule(t.Context(), jobs[63])
	require.NoError(t, err)
}

func TestSystemAlarmPausesItsCampaign(t *testing.T) {
	testlevel.Slow(t)
	t.Parallel()
	for tenant, group := range map[string]string{"": "/a//b?c#d %2F;*", "--": "-help", `it's "$(a)" & b`: "--"} {
		t.Run(tenant, func(t *testing.T) {
			t.Parallel()
			l := newLive(t)
			l.bounce(t, tenant, group)
			l.paste(t, regexp.MustCompile(`: (notifyq group pause .+)`).FindStringSubmatch(l.ok(t, "status"))[1])
			progress, err := l.client.ForTenant(tenant).Group(group).Progress(t.Context())
			require.NoError(t, err)
			require.NotZero(t, progress.PausedAt)
		})
	}
}

func TestSystemStatusCountsSoftBounces(t *testing.T) {
	testlevel.Slow(t)
	t.Parallel()
	l := newLive(t)
	job, err := l.client.Schedule(t.Context(), notifyq.Notification{
		IdempotencyKey: "full",
		Channel:        notifyq.ChannelEmail,
		Recipient:      "full@example.com",
		Payload:        []byte(`{}`),
	})
	require.NoError(t, err)
	l.exec(t, finishSQL(store.StatusSent))

	_, err = l.client.RecordReports(t.Context(), []notifyq.Report{{Provider: "smtp", Kind: notifyq.ReportSoftBounced, JobID: job.ID}})
	require.NoError(t, err)
	require.Contains(t, l.ok(t, "status"), "EMAIL in the last 24 h: 1 bounce and 0 complaints among 1 sent job.")

	l.bounce(t, "acme", "spring")
	require.Contains(t, l.ok(t, "status"), "EMAIL in the last 24 h: 15 bounces and 0 complaints")
}

func TestSystemAlarmListsItsJobs(t *testing.T) {
	testlevel.Slow(t)
	t.Parallel()
	l := newLive(t)
	l.bounce(t, "it's", "..") // no URL can name this group
	line := regexp.MustCompile(`: (notifyq list .+)`).FindStringSubmatch(l.ok(t, "status"))[1]
	words, err := exec.Command("sh", "-c", `notifyq() { printf '%s\n' "$@"; }; `+line).Output()
	require.NoError(t, err)
	require.Equal(t, 14, strings.Count(l.ok(t, strings.Split(strings.TrimSpace(string(words)), "\n")...), "bounced"))

	require.Regexp(t, `it's +news +EMAIL +63 +0 +0 +0 +14 \(22.22%\) +0 \(0.00%\)`, l.ok(t, "deliverability", "-by", "category"))
	require.Contains(t, l.ok(t, "deliverability", "-channel", "EMAIL", "-since", "2d"), "22.22%")
	require.Contains(t, l.ok(t, "deliverability", "-until", "1h"), "No sent jobs match")
	require.Contains(t, l.run(t, "deliverability", "-by", "day").err, "must be tenant, group or category")
	require.Contains(t, l.ok(t, "cancel", "-category", "news", "-dry-run"), "1 pending job")
	require.Contains(t, l.ok(t, "cancel", "-category", "codes", "-dry-run"), "0 pending jobs")
	require.Contains(t, l.ok(t, "cancel", "-delivery-state", "bounced", "-dry-run"), "0 pending jobs")
	require.Equal(t, exitUsage, l.run(t, "cancel", "-channel", "EMAIL", "-category", "").code)
	require.Equal(t, exitUsage, l.run(t, "redrive", "-status", "FAILED", "-category", "news").code)
}

func TestSystemDeliverabilityAddsUpPages(t *testing.T) {
	testlevel.Slow(t)
	t.Parallel()
	sums, err := sumDeliveries([]json.RawMessage{
		[]byte(`{"tenant":"a","sent":9}`), []byte(`{"tenant":"b","sent":3}`), []byte(`{"tenant":"b","sent":1,"hardBounced":1}`),
	})
	require.NoError(t, err)
	require.Len(t, sums, 2)
	require.Regexp(t, `"tenant":"b".*"sent":4,.*"bounceRate":0.25`, string(sums[0]))
}
