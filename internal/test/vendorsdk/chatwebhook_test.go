package vendorsdk

import (
	"bytes"
	"encoding/json"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	goteamsnotify "github.com/atc0005/go-teams-notify/v2"
	"github.com/atc0005/go-teams-notify/v2/adaptivecard"
	"github.com/bwmarrin/discordgo"
	client "github.com/slack-go/slack"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/chatwebhook"
)

const chatText = "Grüße & more"

// postToChat sends chatText through our provider. It returns the request, and the provider ID or error text.
func (r *recorder) postToChat(hook string, a response) (request, string) {
	r.t.Helper()
	ours, err := chatwebhook.New(chatwebhook.Config{Transport: r.client().Transport})
	require.NoError(r.t, err)
	return r.deliver(ours, "alerts", `{"subscription":{"url":"`+hook+`"},"text":"`+chatText+`"}`, a)
}

func TestChatWebhookForSlack(t *testing.T) {
	t.Parallel()
	const hook = "https://hooks.slack.com/services/T0/B0/x"
	r, accepted := record(t), response{Status: 200, Body: "ok"}
	want := r.sent(accepted, func() {
		require.NoError(t, client.PostWebhookCustomHTTPContext(t.Context(), hook, r.client(), &client.WebhookMessage{Text: chatText}))
	})
	for _, name := range []string{"replace_original", "delete_original"} { // only for command responses; false by default
		want.Body = bytes.Replace(want.Body, []byte(`,"`+name+`":false`), nil, 1)
	}
	got, outcome := r.postToChat(hook, accepted)
	require.Empty(t, outcome)
	same(t, want, got, "Content-Type")
}

func TestChatWebhookForDiscord(t *testing.T) {
	t.Parallel()
	r, accepted := record(t), response{Status: 200, Body: `{"id":"1180000000000000000"}`}
	theirs, err := discordgo.New("")
	require.NoError(t, err)
	theirs.Client = r.client()
	execute := func() (*discordgo.Message, error) {
		silent := &discordgo.MessageAllowedMentions{Parse: []discordgo.AllowedMentionType{}}
		return theirs.WebhookExecute("1", "token", true, &discordgo.WebhookParams{Content: chatText, AllowedMentions: silent})
	}
	var posted *discordgo.Message
	want := r.sent(accepted, func() {
		posted, err = execute()
		require.NoError(t, err)
	})
	hook := discordgo.EndpointWebhookToken("1", "token")
	got, outcome := r.postToChat(hook, accepted)
	require.Equal(t, posted.ID, outcome)
	want.Body = bytes.Replace(want.Body, []byte(`,"replied_user":false`), nil, 1) // the default
	same(t, want, got, "Content-Type")
	require.Contains(t, string(got.Body), `"parse":[]`)

	deleted := response{Status: 404, Body: `{"message":"Unknown Webhook","code":10015}`}
	var refused *discordgo.RESTError
	r.sent(deleted, func() {
		_, err := execute()
		require.ErrorAs(t, err, &refused)
	})
	require.Equal(t, discordgo.ErrCodeUnknownWebhook, refused.Message.Code)
	_, outcome = r.postToChat(hook, deleted)
	require.Equal(t, "chatwebhook: 404 Not Found: 10015", outcome)
}

func TestChatWebhookForTeams(t *testing.T) {
	t.Parallel()
	const hook = "https://prod-1.westeurope.logic.azure.com:443/workflows/1/triggers/manual/paths/invoke?sig=x"
	r, accepted := record(t), response{Status: 202}
	message, err := adaptivecard.NewSimpleMessage(chatText, "", true)
	require.NoError(t, err)
	message.Attachments[0].Content.Version = "1.4" // the newest that all clients show
	want := r.sent(accepted, func() {
		require.NoError(t, goteamsnotify.NewTeamsClient().SetHTTPClient(r.client()).SendWithContext(t.Context(), hook, message))
	})
	got, outcome := r.postToChat(hook, accepted)
	require.Empty(t, outcome)
	same(t, want, got)
}

// ntfy is a real server that takes webhooks. .ci/setup installs it, and CI fails without it.
func TestChatWebhookForNtfy(t *testing.T) {
	t.Parallel()
	program, err := exec.LookPath("ntfy")
	if err != nil {
		t.Skip("ntfy is not installed")
	}
	address, config := freeAddress(t).String(), filepath.Join(t.TempDir(), "server.yml")
	require.NoError(t, os.WriteFile(config, []byte(`{listen-http: "`+address+`", upstream-base-url: "", visitor-request-limit-burst: 8}`), 0o600))
	server := exec.CommandContext(t.Context(), program, "serve", "--config", config)
	server.Env = []string{} // no setting may name an upstream server
	require.NoError(t, server.Start())
	defer func() { _ = server.Process.Kill(); _ = server.Wait() }()
	base := "http://" + address
	require.Eventually(t, func() bool {
		healthy, err := http.Get(base + "/v1/health") //nolint:noctx // it fails at once, or responds
		return err == nil && healthy.Body.Close() == nil
	}, time.Minute, 20*time.Millisecond)

	ours, err := chatwebhook.New(chatwebhook.Config{AllowCIDRs: []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}})
	require.NoError(t, err)
	defer ours.CloseIdleConnections()
	post := func(path, members string) error {
		_, err := ours.Deliver(t.Context(), notifyq.Delivery{Payload: []byte(`{"subscription":{"url":"` + base + path + `"},` + members + `}`)})
		return err
	}
	for topic, err := range map[string]error{
		"own":  post("/", `"chatwebhook":{"topic":"own","message":"`+chatText+`"}`),
		"text": post("/text?tpl=1&m={{.text}}", `"text":"`+chatText+`"`),
	} {
		require.NoError(t, err)
		var received struct{ Message string }
		require.NoError(t, json.Unmarshal(get(t, base+"/"+topic+"/json?poll=1"), &received))
		require.Equal(t, chatText, received.Message)
	}
	err = post("/", `"chatwebhook":{"topic":"not valid"}`)
	require.True(t, notifyq.IsPermanent(err), err)
	require.Empty(t, notifyq.SuppressionOf(err))
	for err = nil; err == nil; {
		err = post("/text", `"text":"until the limit"`)
	}
	require.ErrorContains(t, err, "429")
	require.True(t, notifyq.IsTransient(err))
	require.Equal(t, notifyq.ScopeRecipient, notifyq.ScopeOf(err))
}
