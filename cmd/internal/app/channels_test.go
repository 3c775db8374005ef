package app

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
)

func TestTwoProvidersServeTwoChannelsInOneWorker(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	vendor := func(response string) string {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, response) }))
		t.Cleanup(server.Close)
		return server.URL
	}
	db := dbtest.New(t)
	s, err := settings.Load(append(
		fast(db), "PORT=0", "CHANNELS=EMAIL,SMS", "PROVIDER_EMAIL=ses", "PROVIDER_SMS=twilio", "PROVIDER_SMS_RATE_PER_SECOND=100",
		"SES_REGION=eu-central-1", "SES_FROM=shop@shop.example", "SES_URL="+vendor(`{"MessageId":"by ses"}`),
		"AWS_ACCESS_KEY_ID=canary-id", "AWS_SECRET_ACCESS_KEY=canary-key", "AWS_SESSION_TOKEN=canary-token",
		"TWILIO_ACCOUNT_SID=AC0123456789abcdef0123456789abcdef", "TWILIO_SECRET=canary-secret", "TWILIO_FROM=+15550100",
		"TWILIO_URL="+vendor(`{"sid":"by twilio"}`)+"/canary",
	), settings.Options{Role: settings.RoleWorker})
	require.NoError(t, err)
	out := &buffer{}
	node, err := NewNode(t.Context(), NodeConfig{Name: "notifyq-worker", Settings: s, Logger: NewLogger(out, s.LogLevel), Worker: true})
	require.NoError(t, err)
	listener, err := node.Listen(t.Context())
	require.NoError(t, err)
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- node.Run(ctx, listener) }()

	client := newClient(t, db)
	for by, n := range map[string]notifyq.Notification{
		"by ses":    {Channel: notifyq.ChannelEmail, Recipient: "ann@shop.example", Payload: []byte(`{"subject":"x","text":"y"}`)},
		"by twilio": {Channel: notifyq.ChannelSMS, Recipient: "+15550101", Payload: []byte(`{"text":"y"}`)},
	} {
		n.IdempotencyKey = by
		scheduled, err := client.Schedule(t.Context(), n)
		require.NoError(t, err)
		require.Equal(t, by, ends(t, client, scheduled.ID, notifyq.StatusSent).ProviderID)
	}
	stop()
	require.NoError(t, <-ended)
	require.Contains(t, out.String(), `"TWILIO_SECRET":"[set]"`)
	require.Contains(t, out.String(), `"PROVIDER_SMS":"twilio"`)
	require.NotContains(t, out.String(), "canary")
}
