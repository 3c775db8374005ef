package console_test

import (
	"net/http"
	"net/url"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/console"
	"github.com/notifyq/notifyq/internal/test/level"
)

func TestChannelIsPausedAndResumedWithAReason(t *testing.T) {
	t.Parallel()
	b := open(t, console.Options{RequireReason: true})
	require.NoError(t, b.client.ResumeChannel(t.Context(), notifyq.ChannelSMS, notifyq.Operation{})) // so that it is known

	status, body := b.post("channels/SMS/pause", url.Values{"reason": {" "}})
	require.Equal(t, http.StatusBadRequest, status)
	require.Contains(t, body, "A reason is required")
	status, body = b.post("channels/SMS/pause", url.Values{"reason": {"the <b>provider</b> moves"}})
	require.Equal(t, http.StatusOK, status, "which is the page that it leads to")
	require.Contains(t, body, "Channel paused.")
	require.Contains(t, body, "by ann: “the &lt;b&gt;provider&lt;/b&gt; moves”")
	_, body = b.post("channels/SMS/resume", url.Values{"reason": {"it has moved"}})
	require.Contains(t, body, "Pause SMS")
}

func TestChangeByAnotherProcessIsVisible(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	b.scheduleEmail("k", "ann@example.com")
	require.Contains(t, b.get("channels"), "Pause EMAIL")
	require.NoError(t, b.client.PauseChannel(t.Context(), notifyq.ChannelEmail, notifyq.Operation{})) // as another process does
	require.Contains(t, b.get("channels?done=paused"), "Resume EMAIL")
}

func TestOverviewStaysShortWithManyChannels(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	for _, sql := range []string{
		`insert into ` + b.db.Schema + `.outcome_minutes (minute, worker, outcome, channel, count, late_total, late_most)
			select date_trunc('minute', now()) - interval '10 min', gen_random_uuid(), 2, 'c-' || i, i, '1 s', '1 s' from generate_series(1, 1001) i`,
		`insert into ` + b.db.Schema + `.channel_states (channel, paused_at) select 'c-' || i, now() from generate_series(1, 1001) i`,
	} {
		_, err := b.db.Pool.Exec(t.Context(), sql)
		require.NoError(t, err)
	}
	page := b.get("")
	require.Less(t, len(page), 100_000)
	require.Contains(t, page, "c-1001 attempts over time")
	require.Contains(t, page, "Showing the 12 channels")
	require.Contains(t, page, "more problems not shown.")
}

func TestHoldsAreShownOnlyToOperators(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	const text = "The circuit is open for EMAIL jobs of tenant &#34;&lt;acme&gt;&#34; because of an account or configuration error."
	b := open(t, console.Options{})
	job := b.scheduleEmail("k", "ann@example.com")
	b.db.HoldTenant(t, "<acme>", job.ID)
	require.Contains(t, b.get(""), text)
	require.Contains(t, b.get("channels"), text)
	require.Contains(t, b.get("channels"), "jobs/"+job.ID.String())

	tenant := "shop"
	b = open(t, console.Options{Viewer: func(*http.Request) (console.Viewer, error) {
		return console.Viewer{Actor: "bob", Tenant: &tenant}, nil
	}})
	b.db.HoldTenant(t, "acme", job.ID)
	require.NotContains(t, b.get(""), "acme")
	_, page := b.send(http.MethodGet, "channels", nil)
	require.NotContains(t, page, "acme")
}

func TestChannelShowsItsBudget(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	require.NoError(t, b.client.SetBudget(t.Context(), "SMS", notifyq.Budget{Daily: 1000, Reserve: 50}, notifyq.Operation{}))
	require.Contains(t, b.get("channels"), "Daily budget: 0 of 1,000 used, 50 reserved for HIGH jobs.")
	require.Contains(t, b.get("audit"), "Daily budget set")
}
