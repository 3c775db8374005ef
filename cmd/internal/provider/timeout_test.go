package provider_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/metrics"
	"github.com/notifyq/notifyq/providers/apns"
	"github.com/notifyq/notifyq/providers/chatwebhook"
	"github.com/notifyq/notifyq/providers/fcm"
	"github.com/notifyq/notifyq/providers/mailgun"
	"github.com/notifyq/notifyq/providers/postmark"
	"github.com/notifyq/notifyq/providers/resend"
	"github.com/notifyq/notifyq/providers/sendgrid"
	"github.com/notifyq/notifyq/providers/ses"
	"github.com/notifyq/notifyq/providers/slack"
	"github.com/notifyq/notifyq/providers/smtp"
	"github.com/notifyq/notifyq/providers/sns"
	"github.com/notifyq/notifyq/providers/telegram"
	"github.com/notifyq/notifyq/providers/tracing"
	"github.com/notifyq/notifyq/providers/twilio"
	"github.com/notifyq/notifyq/providers/vonage"
	"github.com/notifyq/notifyq/providers/webpush"
)

// It is not in the root package, whose tests' imports end up in the go.sum of every program.
func TestProvidersAndWrappersDeclareTheirTimeout(t *testing.T) {
	t.Parallel()
	type declaring interface {
		notifyq.Provider
		DefaultTimeout() time.Duration
	}
	collector, err := metrics.New(metrics.Config{Client: new(notifyq.Client)})
	require.NoError(t, err)
	for want, providers := range map[time.Duration][]declaring{
		10 * time.Minute: {new(smtp.Provider)},
		10 * time.Second: {new(chatwebhook.Provider)},
		time.Minute: {
			new(apns.Provider), new(fcm.Provider), new(mailgun.Provider), new(postmark.Provider), new(resend.Provider),
			new(sendgrid.Provider), new(ses.Provider), new(slack.Provider), new(sns.Provider), new(telegram.Provider),
			new(twilio.Provider), new(vonage.Provider), new(webpush.Provider),
		},
	} {
		for _, p := range providers {
			require.Equal(t, want, p.DefaultTimeout(), "%T", p)
			require.Equal(t, want, collector.InstrumentProvider("A", tracing.Provider(p, tracing.Config{})).(declaring).DefaultTimeout(), "%T", p)
		}
	}
	plain := collector.InstrumentProvider("A", tracing.Provider(notifyq.ProviderFunc(nil), tracing.Config{}))
	require.Zero(t, plain.(declaring).DefaultTimeout(), "the worker's default applies")
}
