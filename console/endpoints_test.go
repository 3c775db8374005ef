package console_test

import (
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/console"
	"github.com/notifyq/notifyq/internal/test/level"
)

// endpoint creates a disabled or failing endpoint with n parked events.
func (b *browser) endpoint(name string, disabled bool, n int) {
	b.t.Helper()
	reason := notifyq.ParkedExhausted
	if disabled {
		reason = notifyq.ParkedDisabled
	}
	b.exec(`insert into @webhook_endpoints (name, target, failures, failing_since, disabled_at, reason)
		values ($1, 'x', 7, now() - interval '2 hours', case when $2 then now() - interval '1 hour' end, case when $2 then 'gone' end)`, name, disabled)
	b.exec(`insert into @outbox_events (id, topic, key, body, failure_count, last_error, parked_at, parked_reason, endpoint)
		select gen_random_uuid(), 'order.paid', 'customer 7', 'body', 3, 'rejected: 500 for ann' || chr(64) || 'example.com', now(), $2, $3 from generate_series(1, $1::int)`,
		n, string(reason), name)
}

func (b *browser) exec(text string, args ...any) {
	b.t.Helper()
	_, err := b.db.Pool.Exec(b.t.Context(), strings.ReplaceAll(text, "@", pgx.Identifier{b.db.Schema}.Sanitize()+"."), args...)
	require.NoError(b.t, err)
}

// parked counts an endpoint's parked events.
func (b *browser) parked(name string) int {
	b.t.Helper()
	page, err := b.client.ListParked(b.t.Context(), notifyq.ParkedParams{Endpoint: name, Limit: 1000})
	require.NoError(b.t, err)
	return len(page.Events)
}

// odd is an endpoint name that must be escaped in URLs.
const odd = `shop/"1"&<b>?`

func TestEndpointsShowStateAndParkedEvents(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	b.endpoint("a", false, 1)
	b.endpoint(odd, true, 45)
	body := b.get("receivers")
	require.Contains(t, body, "the endpoint reported that it is gone.")
	require.Less(t, strings.Index(body, "disabled"), strings.Index(body, "enabled, failing"), "the worst comes first")
	address := "receivers/events?of=" + url.QueryEscape(odd)
	require.Contains(t, strings.ToLower(body), strings.ToLower(address))

	body = b.get(address)
	require.Contains(t, body, "45 events, oldest first")
	require.Equal(t, 20, strings.Count(body, "order.paid"))
	require.Contains(t, body, "endpoint disabled")
	require.NotContains(t, body, "example.com")
	require.NotContains(t, body, "customer 7")
	require.NotContains(t, body, "Redrive all", "they would be parked again")
	_, next, found := strings.Cut(body, "&amp;from=")
	require.True(t, found)
	next, _, _ = strings.Cut(next, `"`)
	require.Equal(t, 20, strings.Count(b.get(address+"&from="+next), "order.paid"))
	status, _ := b.send(http.MethodGet, address+"&from=x", nil)
	require.Equal(t, http.StatusBadRequest, status)
}

func TestEndpointIsEnabledWithReasonAndRate(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{RequireReason: true})
	b.endpoint(odd, true, 2)
	address := "receivers/enable?" + url.Values{"of": {odd}}.Encode()
	status, body := b.post(address, url.Values{"reason": {""}, "PerSecond": {"many"}})
	require.Equal(t, http.StatusBadRequest, status)
	require.Contains(t, body, `<details class="ask" open>`)
	require.Contains(t, body, `value="many" aria-invalid="true"`)
	require.Contains(t, body, "A reason is required.")
	require.Equal(t, 2, b.parked(odd))
	status, body = b.post(address, url.Values{"reason": {"it is back"}, "PerSecond": {"5"}})
	require.Equal(t, http.StatusOK, status)
	require.Contains(t, body, "Endpoint enabled. 2 events redriven.")
	require.Zero(t, b.parked(odd))
	status, body = b.post("receivers/enable?of=nobody", url.Values{"reason": {"why"}, "PerSecond": {"5"}})
	require.Equal(t, http.StatusNotFound, status)
	require.Contains(t, body, "Webhook endpoint not found")
}

func TestOldEnableFormDoesNotUndoALaterDisabling(t *testing.T) {
	t.Parallel()
	b := open(t, console.Options{})
	b.endpoint("billing", true, 2)
	opened := b.get("receivers/events?of=billing")
	enable := b.actionOf(opened, "receivers/enable")

	// Somebody enables it, and a relay disables it again.
	b.exec(`update @webhook_endpoints set disabled_at = statement_timestamp()`)

	_, page := b.post(enable, hiddenFields(opened, "PerSecond", "5"))
	require.Equal(t, 2, b.parked("billing"))
	require.Contains(t, page, "disabled again")

	b.post(enable, hiddenFields(page, "PerSecond", "5"))
	require.Zero(t, b.parked("billing"))
}

func TestEventsAreRedrivenSinglyOrInBulk(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	b.endpoint(odd, false, 1003)
	page, err := b.client.ListParked(t.Context(), notifyq.ParkedParams{Limit: 1})
	require.NoError(t, err)
	of := "?" + url.Values{"of": {odd}}.Encode()
	one := "receivers/events/" + page.Events[0].ID.String() + "/resend" + of
	_, body := b.post(one, nil)
	require.Contains(t, body, "Event redriven.")
	require.Contains(t, body, "More than 200 events")
	status, _ := b.post(one, nil)
	require.Equal(t, http.StatusConflict, status, "it is not parked any more")
	_, body = b.post("receivers/events/resend"+of, url.Values{"PerSecond": {"0"}})
	require.Contains(t, body, "Still parked: 2 events.")
	require.Equal(t, 2, b.parked(odd))

	b.endpoint("disabled", true, 1)
	_, body = b.post("receivers/events/resend", url.Values{"PerSecond": {"0"}})
	require.Contains(t, body, "endpoint disabled")
	require.Zero(t, b.parked(odd))
	require.Equal(t, 1, b.parked("disabled"), "it would be parked again")

	b.endpoint("strict", false, 1)
	b.exec(`update @outbox_events set parked_reason = $1 where endpoint = 'strict'`, string(notifyq.ParkedRefused))
	b.post("receivers/events/resend", url.Values{"PerSecond": {"0"}, "Cause": {"refused"}})
	require.Zero(t, b.parked("strict"))
}

func TestBlockedKeysAreShownAndFreed(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	require.Contains(t, b.get("receivers/blocked"), "No key is blocked")
	b.exec(`select @publish('order.paid', 'b', key, ordered => true)
		from unnest(array['order-42', 'order-42', 'ann' || chr(64) || 'example.com']) key`)
	b.exec(`update @outbox_events set failure_count = 3, last_error = 'too large', next_attempt_at = now() + interval '1 hour'
		where seq in (select min(seq) from @outbox_events group by key)`)

	body := b.get("receivers/blocked")
	require.Regexp(t, `(?s)2 keys.*order-42.*retrying.*too large \(3 failures\).*1 event`, body)
	require.NotContains(t, body, "ann@")

	page, err := b.client.ListBlocked(t.Context(), notifyq.BlockedParams{})
	require.NoError(t, err)
	first, second := "receivers/blocked/"+page.Keys[0].EventID.String(), "receivers/blocked/"+page.Keys[1].EventID.String()
	require.Contains(t, body, first+"/discard")

	b.exec(`update @outbox_events set claim_token = id, locked_by = 'r' where failure_count > 0`)
	status, body := b.post(first+"/discard", nil)
	require.Equal(t, http.StatusConflict, status)
	require.Contains(t, body, "relay is sending the event")
	b.exec(`update @outbox_events set claim_token = null, locked_by = null`)

	_, body = b.post(first+"/discard", nil)
	require.Contains(t, body, "Event discarded.")
	_, body = b.post(second+"/resend", nil)
	require.Contains(t, body, "No key is blocked")
	require.Contains(t, b.get("audit"), "Event discarded")
}

func TestFailingTopicIsShownRedrivenAndDiscarded(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	const query = "?name=a%26b"
	const fail = `update @outbox_events set failure_count = 3, last_error = 'no route to ' || key, next_attempt_at = now() + interval '1 hour'`
	b.exec(`select @publish('a&b', 'b', key) from unnest(array['k', 'ann' || chr(64) || 'example.com']) key`)
	b.exec(fail)
	require.Contains(t, b.get(""), "receivers/topic"+query)

	body := b.get("receivers/topic" + query)
	require.Regexp(t, `(?s)2 events.*resend\?name=a%26b.*retrying.*no route`, body)
	require.NotContains(t, body, "ann@")

	status, _ := b.post("receivers/topic/resend", nil)
	require.Equal(t, http.StatusBadRequest, status)
	_, body = b.post("receivers/topic/resend"+query, nil)
	require.Contains(t, body, "2 events redriven.")

	b.exec(fail)
	_, body = b.post("receivers/topic/count"+query, nil)
	require.Contains(t, body, "Discard 2 events")
	form := url.Values{"confirmation": regexp.MustCompile(`name="confirmation" value="(.+?)"`).FindStringSubmatch(body)[1:]}

	b.exec(`update @outbox_events set claim_token = id, locked_by = 'r' where key = 'k'`)
	_, body = b.post("receivers/topic/discard"+query, form)
	require.Regexp(t, `(?s)Discarded 1 of 2.*Not discarded: 1 event.*Discard 1 event`, body)

	b.exec(`update @outbox_events set claim_token = null, locked_by = null`)
	_, body = b.post("receivers/topic/discard"+query, form)
	require.Contains(t, body, "No events of this topic are failing")
	_, body = b.post("receivers/topic/discard"+query, form)
	requireNoSuccess(t, body, "Nothing was discarded")
}

func TestParkedRequestsAreNamedAndDiscardedAlone(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	const query = "?name=notifyq.forward.north.normal"
	b.exec(`insert into @outbox_events (id, topic, key, body, tenant, channel, failure_count)
		select gen_random_uuid(), 'notifyq.forward.north.normal', '', $1::bytea, 'shop' || i, 'EMAIL', 1 from generate_series(1, 4) i`,
		[]byte(`{"notification":{"idempotencyKey":"<b>welcome-ann_lee","recipient":"ann.lee@example.com"}}`))
	b.exec(`update @outbox_events set parked_at = now(), parked_reason = 'refused' where tenant = 'shop1'`)

	for _, list := range []string{"receivers/events", "receivers/topic" + query} {
		body := b.get(list)
		require.Contains(t, body, "Tenant <bdi>shop1<")
		require.Contains(t, body, "&lt;b&gt;welcome-•••")
		require.NotRegexp(t, `ann.lee`, body)
	}

	_, body := b.post("receivers/topic/count"+query, nil)
	require.Regexp(t, `(?s)Kept: 3 requests.*Discard 1 parked request`, body)
	form := url.Values{"confirmation": regexp.MustCompile(`name="confirmation" value="(.+?)"`).FindStringSubmatch(body)[1:]}

	_, body = b.post("receivers/topic/discard"+query, form)
	require.Regexp(t, `(?s)Discarded 1 of 1.*Kept: 3 requests`, body)
	_, body = b.post("receivers/topic/discard"+query, form)
	requireNoSuccess(t, body, "Nothing was discarded")

	_, body = b.post("receivers/topic/count"+query, nil)
	require.Regexp(t, `(?s)Discard 3 events.*may be valid`, body)
}
