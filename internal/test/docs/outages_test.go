package docs_test

import (
	"time"

	"github.com/notifyq/notifyq"
)

// The snippets of docs/guides/outages.md.
func _(primary, secondary notifyq.Provider) map[notifyq.Channel]notifyq.ProviderConfig {
	return map[notifyq.Channel]notifyq.ProviderConfig{
		notifyq.ChannelEmail: {Route: &notifyq.Route{
			Failover: []notifyq.ProviderConfig{
				{Name: "ses", Provider: primary, RatePerSecond: 14, RateShared: true},
				{Name: "resend", Provider: secondary, RatePerSecond: 2, RateShared: true},
			},
		}},
	}
}

func _(cfg *notifyq.WorkerConfig, email notifyq.Provider) {
	cfg.Retry = notifyq.RetryPolicy{MaxDelay: 10 * time.Minute, GiveUpAfter: 72 * time.Hour}

	cfg.Providers[notifyq.ChannelEmail] = notifyq.ProviderConfig{
		Provider:      email,
		RatePerSecond: 14,
		RateShared:    true,
	}
}
