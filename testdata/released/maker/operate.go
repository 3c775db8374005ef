package main

import (
	"context"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
)

// openCircuit fails PUSH deliveries until the circuit opens, and leaves those jobs retrying.
func (m *maker) openCircuit() {
	defer m.skipAhead(2 * time.Minute)() // a later worker would remove the circuit once it has expired
	for _, domain := range []string{"a", "b", "c", "d"} {
		m.ask(shop, "outage-"+domain, `"channel":"PUSH"`)
	}
	worker := m.worker("good", "RATE_LIMIT_MAX=1000")
	m.until("exists (select from channel_states where channel = 'PUSH' and doubted_at is not null)")
	worker.stop()
}

// manageKeys leaves an active, a rotated and a revoked API key.
func (m *maker) manageKeys() {
	m.run("notifyq-api", "keys", "create", "ops", "-tenant", "*", "-scopes", "read+operate")
	m.run("notifyq-api", "keys", "rotate", "ops", "-grace", "1h")
	m.run("notifyq-api", "keys", "create", "checkout", "-tenant", "shop", "-scopes", "schedule")
	m.run("notifyq-api", "keys", "revoke", "checkout")
}

// signInAndOut makes the console store its cookie secret and an ended session.
func (m *maker) signInAndOut() {
	jar, err := cookiejar.New(nil)
	check(err)
	browser := &http.Client{Jar: jar}
	for _, page := range []string{"signin", "signout"} {
		response, err := browser.PostForm("http://"+m.api.address+"/console/"+page, url.Values{"key": {owner}})
		check(err)
		check(response.Body.Close())
	}
	m.until("exists (select from console_seals) and exists (select from console_signouts)")
}

// scheduleFromSQL schedules a job with the SQL function and reveals its payload, which is audited.
func (m *maker) scheduleFromSQL() {
	ctx := context.Background()
	var id uuid.UUID
	check(m.pool.QueryRow(ctx, `select id from schedule($1, 'sql@example.test', 'EMAIL', '{"n": 1.0}',
		send_at => statement_timestamp() - interval '1 hour', tenant => 'shop')`, m.era+"-sql").Scan(&id))
	_, err := m.client.Reveal(ctx, id, operator)
	check(err)
}

var operator = notifyq.Operation{Actor: "ops", Reason: "the outage is over"}

// startRedrives leaves a cancelled, a paused and a running bulk redrive. The next era's workers finish the last one.
func (m *maker) startRedrives() {
	ctx := context.Background()
	start := func(p notifyq.StartRedriveParams) uuid.UUID {
		p.Operation = operator
		redrive, err := m.client.StartRedrive(ctx, p)
		check(err)
		return redrive.ID
	}
	_, err := m.client.CancelRedrive(ctx, start(notifyq.StartRedriveParams{PerSecond: 5}), operator)
	check(err)
	_, err = m.client.PauseRedrive(ctx, start(notifyq.StartRedriveParams{Recipient: "once@example.test"}), operator)
	check(err)
	start(notifyq.StartRedriveParams{Channel: "chat.room"})
}
