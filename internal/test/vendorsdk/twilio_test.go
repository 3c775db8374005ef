package vendorsdk

import (
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twilio/twilio-go/client"
	api "github.com/twilio/twilio-go/rest/api/v2010"

	"github.com/notifyq/notifyq/providers/twilio"
)

func TestTwilio(t *testing.T) {
	t.Parallel()
	r := record(t)
	account := "AC" + strings.Repeat("0a", 16)
	ours, err := twilio.New(twilio.Config{
		Account: account, Secret: "s3cret", From: "+15550100", StatusURL: "https://shop.example/sms", URL: r.URL,
	})
	require.NoError(t, err)
	connection := &client.Client{Credentials: client.NewCredentials(account, "s3cret"), HTTPClient: r.client()}
	connection.SetAccountSid(account)
	theirs := api.NewApiServiceWithClient(connection)
	message := new(api.CreateMessageParams).SetTo("+15550199").SetFrom("+15550100").SetBody("Grüße & more").
		SetStatusCallback("https://shop.example/sms?notifyq=" + key.String())
	const payload = `{"text":"Grüße & more"}`

	accepted := response{Status: 201, Body: `{"sid":"SM0a1b","status":"queued","error_code":null}`}
	var id string
	want := r.sent(accepted, func() {
		receipt, err := theirs.CreateMessage(message)
		require.NoError(t, err)
		id = *receipt.Sid
	})
	got, outcome := r.deliver(ours, "+15550199", payload, accepted)
	same(t, want, got, "Authorization", "Content-Type")
	require.Equal(t, twilio.DefaultURL, "https://"+want.Host)
	require.Equal(t, id, outcome)

	failed := response{Status: 400, Body: `{"code":21211,"message":"Invalid 'To' Phone Number","more_info":"https://www.twilio.com/docs/errors/21211","status":400}`}
	var refused *client.TwilioRestError
	r.sent(failed, func() {
		_, err := theirs.CreateMessage(message)
		require.ErrorAs(t, err, &refused)
	})
	_, outcome = r.deliver(ours, "+15550199", payload, failed)
	require.Equal(t, "twilio: 400 Bad Request: "+strconv.Itoa(refused.Code)+": "+refused.Message, outcome)
}
