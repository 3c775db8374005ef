package reports

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func TestReplyAppliesToEveryChannelOfItsVendor(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		provider, event string
		want            []notifyq.Channel
	}{
		{"twilio", "MessageSid=SM1&From=%2B15550100&Body=STOP", []notifyq.Channel{"SMS", "SMS.marketing", "TEXTS"}},
		{"twilio", "MessageSid=SM1&From=%2B15550100&Body=START", []notifyq.Channel{"SMS", "SMS.marketing", "TEXTS"}},
		{"vonage", "messageId=1&msisdn=15550100&text=STOP", []notifyq.Channel{"SMS", "SMS.codes", "SMS.marketing"}},
		{"twilio", "MessageSid=SM1&To=%2B15550100&MessageStatus=delivered", []notifyq.Channel{"SMS"}},
	} {
		f := newFixture(testSecret)
		require.NoError(t, f.setChannels(Config{
			Channels:         []notifyq.Channel{"EMAIL.news", "SMS", "SMS.marketing", "SMS.codes", "SMS.otp", "SMSX"},
			ProviderChannels: map[string][]notifyq.Channel{"twilio": {"SMS", "TEXTS"}, "vonage": {"SMS.codes"}, "other": {"SMS.otp"}},
		}))
		f.expect(t, http.StatusOK, signed(c.provider, c.event))
		var channels []notifyq.Channel
		for _, r := range f.stored {
			channels = append(channels, r.Channel)
		}
		require.Equal(t, c.want, channels, c.event)
	}
}

func TestProviderChannelsAreValidated(t *testing.T) {
	t.Parallel()
	for provider, channel := range map[string]notifyq.Channel{"Vonage": "TEXTS", "twilio": "TEXTS", "vonage": "my texts"} {
		_, err := New(Config{
			Client: new(fixture), VonageSecrets: []string{testSecret}, ProviderChannels: map[string][]notifyq.Channel{provider: {channel}},
		})
		require.ErrorContains(t, err, "ProviderChannels", provider)
	}
}
