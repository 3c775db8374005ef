package console_test

import (
	"errors"
	"html"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/console"
)

// planted is put into every free text. Only its last word may be shown.
const planted = "canary@planted.example or +49 151 2345 6789 complained"

var leaked = regexp.MustCompile(`.{0,60}(canary|planted\.example|2345.?6789).{0,30}`)

func TestNoPageShowsAnAddressInFreeText(t *testing.T) {
	t.Parallel()
	b, _, viewer := openWithUsers(t)
	b.plantEverywhere()

	for _, v := range []console.Viewer{{AllTenants: true, MayOperate: true}, {Tenant: new("acme")}} {
		v.Actor = "reader"
		v.NoReveal = true
		v.MayViewUsers = true
		viewer.Store(&v)

		pages := b.crawl()
		for path, page := range pages {
			assert.Empty(t, leaked.FindAllString(page, -1), path)
		}
		if v.AllTenants {
			for _, path := range []string{"", "channels", "audit", "failures", "redrives", "receivers/events", "suppressions"} {
				require.Contains(t, pages[path], "complained", "%s must show the rest of the text", path)
			}
		}
	}
}

func (b *browser) plantEverywhere() {
	t, ctx := b.t, b.t.Context()
	op := notifyq.Operation{Actor: "ann", Reason: planted}
	acme := b.client.ForTenant("acme")
	schedule := func(key, group string) notifyq.Job {
		return b.schedule(notifyq.Notification{Tenant: "acme", IdempotencyKey: key + ":canary@planted.example", Group: group, MaxAttempts: 1})
	}

	sent := schedule("sent", "")
	b.deliver(nil)
	b.exec(`update @notification_outcomes set warning = $1`, planted)
	_, err := b.client.RecordReports(ctx, []notifyq.Report{
		{Provider: "ses", JobID: sent.ID, Kind: notifyq.ReportBounced, Address: "canary@planted.example", Detail: planted, Code: planted},
	})
	require.NoError(t, err)

	dead := schedule("dead", "")
	b.deliver(notifyq.WithCode(errors.New(planted), planted))
	_, err = b.client.Reveal(ctx, dead.ID, op)
	require.NoError(t, err)
	redrive, err := acme.StartRedrive(ctx, notifyq.StartRedriveParams{Operation: op})
	require.NoError(t, err)
	_, err = acme.PauseRedrive(ctx, redrive.ID, op)
	require.NoError(t, err)

	_, err = b.client.Cancel(ctx, schedule("cancelled", "").ID, op)
	require.NoError(t, err)
	schedule("in-cancelled-group", "old")
	_, err = acme.Group("old").Cancel(ctx, op)
	require.NoError(t, err)
	schedule("in-paused-group", "new")
	require.NoError(t, acme.Group("new").Pause(ctx, op))
	schedule("waiting", "")
	require.NoError(t, b.client.PauseChannel(ctx, "EMAIL", op))
	require.NoError(t, b.client.Limits().Set(ctx, "acme", notifyq.TenantLimits{Paused: true}, op))

	_, err = acme.Suppressions().Add(ctx, notifyq.Suppression{Channel: "EMAIL", Address: "canary@planted.example", Code: planted}, op)
	require.NoError(t, err)

	_, _, err = acme.WebhookEndpoints().Create(ctx, "crm", notifyq.WebhookSettings{URL: "https://crm.test/hook"}, op)
	require.NoError(t, err)
	_, err = acme.WebhookEndpoints().SendTest(ctx, "crm", op)
	require.NoError(t, err)
	b.exec(`update @webhook_deliveries set parked_at = now(), parked_reason = 'exhausted', failure_count = 1, last_error = $1`, planted)
	_, err = acme.WebhookEndpoints().Disable(ctx, "crm", op)
	require.NoError(t, err)

	b.endpoint("shop", false, 2)
	b.exec(`update @outbox_events set last_error = $1, key = $1`, planted)
	b.exec(`update @outbox_events set parked_at = null, parked_reason = null where id = (select id from @outbox_events limit 1)`)
}

// crawl returns the pages that links lead to, by their paths. Of the lists that differ only in their filters' values, it opens two.
func (b *browser) crawl() map[string]string {
	root := &url.URL{Path: "/"}
	link := regexp.MustCompile(`<a [^>]*href="([^"#]+)"`)
	pages := map[string]string{}
	variants := map[string]int{}

	for queue := []*url.URL{root}; len(queue) > 0; queue = queue[1:] {
		at := queue[0]
		path := strings.TrimPrefix(at.RequestURI(), "/")
		kind := at.Path + regexp.MustCompile(`=[^&]*`).ReplaceAllString(at.RawQuery, "")
		if _, seen := pages[path]; seen || variants[kind] == 2 {
			continue
		}
		variants[kind]++

		status, page := b.send(http.MethodGet, path, nil)
		require.Less(b.t, status, http.StatusInternalServerError, path)
		pages[path] = html.UnescapeString(page)

		for _, match := range link.FindAllStringSubmatch(page, -1) {
			target, err := at.Parse(html.UnescapeString(match[1]))
			require.NoError(b.t, err)
			if target.Host == "" {
				queue = append(queue, target)
			}
		}
	}
	return pages
}
