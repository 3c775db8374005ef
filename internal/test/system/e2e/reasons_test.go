package e2e_test

import (
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// For each reason why a notification has not arrived, explain prints one line with the cause and the remedy.
//
// The cases share one system and run in order. Workers run maintenance only at startup, so expired jobs stay visible.
func TestSystemExplainReportsEachCause(t *testing.T) {
	begin(t)
	gateway, receiver := newGateway(t), newReceiver(t)
	s := assemble(t, 0, append(gateway.settings(), "CHANNELS=EMAIL,SMS,PUSH,NARROW,BRIEF,AWAY", "PROVIDER_TIMEOUT_MS=3600000",
		"RECOVERY_INTERVAL_MS=3600000", "BASE_RETRY_DELAY_MS=3600000", "MAX_RETRY_DELAY_MS=3600000")...)
	c, call := s.as(owner), s.terminal(owner)
	on := func(channel string) string { return `"channel":"` + channel + `"` }
	expired := func(recipient, channel string) job {
		j := c.schedule(recipient, on(channel), `"expiresAt":"`+time.Now().Add(time.Hour).Format(time.RFC3339)+`"`)
		expire := "with queued as (update " + s.table("notification_queue") + " set expires_at = now() where id = $1) " +
			"update " + s.table("notifications") + " set expires_at = now() where id = $1"
		_, err := s.db.Pool.Exec(t.Context(), expire, j.ID)
		require.NoError(t, err)
		return j
	}
	narrow := s.launch("notifyq-worker", "CHANNELS=NARROW", "WORKER_CONCURRENCY=1", "WORKER_BATCH_SIZE=1")
	brief := s.launch("notifyq-worker", append(receiver.settings(), "CHANNELS=BRIEF")...)
	narrow.listens()
	brief.listens()
	// held returns a job that a worker holds until it is killed.
	held := func(channel string) job {
		gateway.hold(channel)
		j := c.schedule(channel, on(channel))
		gateway.awaits(channel, 1)
		return j
	}
	var first, second, late job
	const (
		when  = `\S*( \S+)? \(\d+ (s|min) ago\)` // includes the date if it is not today
		later = `\S*( \S+)? \(in \d+ (s|min)\)`
		ops   = `key:\w+`
	)
	for _, r := range []struct {
		code    string // the API's cause code; event and receiver causes are on the second line, after the job's outcome
		arrange func() job
		line    string
	}{
		{"delivering", func() job {
			first = held("NARROW")
			return first
		}, `PROCESSING: a worker claimed the job at ` + when + ` and is processing it\. Worker: \S+\. If this takes too long, check the worker's logs\.`},
		{"next", func() job {
			return c.schedule("next", on("NARROW"))
		}, `PENDING: the job is due and first among its tenant's jobs\. A worker with free capacity will claim it on the tenant's next turn\. If it stays pending, .+ start another worker\.`},
		{"behind_others", func() job {
			return c.schedule("behind", on("NARROW"))
		}, `PENDING: the job is due and queued behind 1 other in its channel, counting .+ skipped\. If this takes too long, add workers or increase their concurrency\.`},
		{"event_waiting", func() job {
			receiver.fail(http.StatusInternalServerError)
			defer until(t, "the event has failed", func() bool { return brief.logged("webhook.failed", "") == 1 })
			return c.schedule("untold", on("BRIEF"))
		}, `Also: The job's event is still pending after 1 failure\. The next attempt is at ` + later + `\. Last error: ".*500.*"\. Check the webhook endpoint or message broker\.`},
		{"failed", func() job {
			receiver.fail(0)
			second = held("BRIEF")
			// Scheduled after the other workers' only maintenance run, so that its failure marks the new worker's run.
			unsent := expired("unsent", "EMAIL")
			c.shows(unsent.ID, "expired")
			s.worker(append(receiver.settings(), "CHANNELS=EMAIL,SMS,AWAY", "WEBHOOK_MAX_ATTEMPTS=1", "RATE_LIMIT_MAX=1")...)
			return unsent
		}, `FAILED: the job expired at ` + when + ` before it could be sent\. Schedule a new notification if it is still needed\.`},
		{"worker_gone", func() job {
			c.shows(second.ID, "delivering")
			brief.kill()
			narrow.kill()
			return first
		}, `PROCESSING: a worker claimed the job at ` + when + ` and is now offline\. Another worker will recover the job after its lease expires at ` + later +
			`\. Worker: \S+\. No running worker is registered for the NARROW channel\. Start one\.`},
		{"no_known_worker", func() job {
			return c.schedule("phone-17", on("PUSH"))
		}, `PENDING: no running worker is registered for the PUSH channel\. Check the channel name, or start a worker .+ channel\.`},
		{"channel_paused", func() job {
			call.expect(0, `^SMS is paused\. To resume: notifyq resume SMS$`, "pause", "SMS", "-reason", "the provider moves")
			late = expired("late", "SMS")
			return c.schedule("+15550100", on("SMS"))
		}, `PENDING: the SMS channel was paused at ` + when + ` by ` + ops + `: "the provider moves"\. Resume the channel when the pause is no longer needed: notifyq resume SMS`},
		{"provider_left_alone", func() job {
			gateway.plan("away", slices.Repeat([]int{http.StatusUnauthorized}, 100)...)
			return c.schedule("away", on("AWAY"))
		}, `PENDING: the AWAY provider is failing\. The circuit is open for .*AWAY jobs.* because of an account or configuration error\..* Last error: ".*401.*"\. Check your provider credentials .+ status page\.`},
		{"sent", func() job {
			return c.schedule("bob@example.com")
		}, `SENT: the provider accepted the notification at ` + when + `\. This does not confirm that it reached the recipient\. Search the provider's logs for gw-\S+`},
		{"rate_limited", func() job {
			return c.schedule("bob@example.com", `"idempotencyKey":"again"`)
		}, `PENDING: the recipient has reached the rate limit\. The job is deferred until ` + later + `\.`},
		{"retry", func() job {
			gateway.plan("flaky", http.StatusServiceUnavailable)
			return c.schedule("flaky", `"maxAttempts":3`)
		}, `PENDING: 1 of 3 attempts failed\. The next attempt is at ` + later + `\. Last error: ".*503.*"\.`},
		{"not_due", func() job {
			return c.schedule("tonight", `"delaySeconds":3600`)
		}, `PENDING: the job is scheduled for ` + later + `\.`},
		{"dead_lettered", func() job {
			gateway.plan("dead", http.StatusBadGateway)
			return c.schedule("dead", `"maxAttempts":1`)
		}, `DEAD_LETTERED: an attempt may have sent the notification\. The job was dead-lettered at ` + when + ` after 1 attempt\. Last error: ".*502.*"\. To retry the job, redrive it: notifyq redrive \S+`},
		{"cancelled", func() job {
			j := c.schedule("cancelled", `"delaySeconds":3600`)
			c.delete("/notifications/" + j.ID + "?reason=sold+out").want(http.StatusOK)
			return j
		}, `CANCELLED: the job was cancelled at ` + when + ` by ` + ops + `: "sold out"\.`},
		{"failed", func() job {
			gateway.plan("eve@example.com", http.StatusBadRequest)
			return c.schedule("eve@example.com")
		}, `FAILED: the provider permanently rejected the job at ` + when + `\. Last error: ".*400.*"\. If the recipient or payload is wrong, .+: notifyq redrive \S+`},
		{"event_parked", func() job {
			receiver.fail(http.StatusInternalServerError)
			return c.schedule("parked")
		}, `Also: The job's event was parked at ` + when + ` after 1 failure\. Last error: ".*500.*"\. Redrive the event once its destination has recovered: notifyq events redrive \S+`},
		{"receiver_disabled", func() job {
			receiver.fail(http.StatusGone)
			return c.schedule("disabled")
		}, `Also: The job's event is parked because its webhook endpoint is disabled\. Enable the endpoint once it has recovered: notifyq enable default`},
		{"expired", func() job {
			return late
		}, `PENDING: the job expired at ` + when + ` before it could be sent\. The next maintenance run .+ will end it\. Schedule a new notification if it is still needed\.`},
		{"worker_gone", func() job {
			expire := "update " + s.table("notification_queue") + " set leased_until = now() where id = $1"
			_, err := s.db.Pool.Exec(t.Context(), expire, second.ID)
			require.NoError(t, err)
			return second
		}, `PROCESSING: a worker claimed the job at ` + when + ` but recorded no result before the lease expired\. The next maintenance.+\. Worker: \S+\. No running worker is registered for the BRIEF channel\. Start one\.`},
	} {
		j := r.arrange()
		c.shows(j.ID, r.code)
		printed, code := call.run("explain", j.Recipient)
		require.Zero(t, code, printed)
		lines := strings.Split(printed, "\n")
		if strings.HasPrefix(r.code, "event") || strings.HasPrefix(r.code, "receiver") {
			lines = lines[1:]
		}
		require.Regexp(t, `^`+r.line+`$`, lines[0], r.code)
	}
	call.operates(gateway.seen("eve@example.com")[0].DeliveryKey)
}
