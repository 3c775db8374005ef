package vendorsdk

import (
	"bytes"
	"encoding/json"
	"net/http"
	"testing"
	"time"

	client "github.com/slack-go/slack"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/providers/slack"
)

const slackMessage = `{"text":"Grüße & more","slack":{"blocks":[{"type":"divider"}]}}`

func TestSlack(t *testing.T) {
	t.Parallel()
	r := record(t)
	ours, err := slack.New(slack.Config{Token: "xoxb-123", URL: r.URL + "/api"})
	require.NoError(t, err)
	theirs := client.New("xoxb-123", client.OptionHTTPClient(r.client()))
	post := func() (ts string, err error) {
		_, ts, err = theirs.PostMessageContext(t.Context(), "C123ABC456", client.MsgOptionText("Grüße & more", false),
			client.MsgOptionBlocks(client.NewDividerBlock()),
			client.MsgOptionMetadata(client.SlackMetadata{EventType: "notifyq", EventPayload: map[string]any{"notifyq": key.String()}}))
		return ts, err
	}

	accepted := response{Status: 200, Body: `{"ok":true,"channel":"C123ABC456","ts":"1503435956.000247"}`}
	var ts string
	want := r.sent(accepted, func() {
		ts, err = post()
		require.NoError(t, err)
	})
	got, outcome := r.deliver(ours, "C123ABC456", slackMessage, accepted)
	require.Equal(t, want.Method+" "+want.Path, got.Method+" "+got.Path)
	require.Equal(t, slack.DefaultURL, "https://"+want.Host+"/api")
	require.Equal(t, ts, outcome)

	// The client sends a form that contains the token and JSON, while our provider sends JSON. Slack accepts both.
	form := members(t, want).(map[string]any)
	require.Equal(t, "Bearer "+form["token"].(string), got.Header.Get("Authorization"))
	delete(form, "token")
	for _, name := range []string{"blocks", "metadata"} {
		var value any
		require.NoError(t, json.Unmarshal([]byte(form[name].(string)), &value))
		form[name] = value
	}
	require.Equal(t, form, members(t, got))

	failed := response{Status: 200, Body: `{"ok":false,"error":"channel_not_found"}`}
	var refused client.SlackErrorResponse
	r.sent(failed, func() {
		_, err := post()
		require.ErrorAs(t, err, &refused)
	})
	_, outcome = r.deliver(ours, "C123ABC456", slackMessage, failed)
	require.Equal(t, "slack: 200 OK: "+refused.Err, outcome)

	r.sent(response{Status: 429, Header: http.Header{"Retry-After": {"30"}}, Body: `{"ok":false,"error":"ratelimited"}`}, func() {
		_, err := post()
		var limited *client.RateLimitedError
		require.ErrorAs(t, err, &limited)
		require.Equal(t, 30*time.Second, limited.RetryAfter)
	})
}

func TestSlackWebhook(t *testing.T) {
	t.Parallel()
	r := record(t)
	ours, err := slack.New(slack.Config{WebhookURL: r.URL + "/services/T0/B0/x"})
	require.NoError(t, err)
	accepted := response{Status: 200, Body: "ok"}
	want := r.sent(accepted, func() {
		require.NoError(t, client.PostWebhookCustomHTTPContext(t.Context(), "https://hooks.slack.com/services/T0/B0/x", r.client(), &client.WebhookMessage{
			Text: "Grüße & more", Blocks: &client.Blocks{BlockSet: []client.Block{client.NewDividerBlock()}},
		}))
	})
	got, outcome := r.deliver(ours, "", slackMessage, accepted)
	require.Empty(t, outcome)
	for _, name := range []string{"replace_original", "delete_original"} { // only for command responses; false by default
		want.Body = bytes.Replace(want.Body, []byte(`,"`+name+`":false`), nil, 1)
	}
	same(t, want, got, "Content-Type")
}
