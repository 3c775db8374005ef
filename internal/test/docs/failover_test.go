package docs_test

import "github.com/notifyq/notifyq"

// The snippets of docs/guides/failover.md.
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

func _(err error) (notifyq.Receipt, error) {
	return notifyq.Receipt{}, notifyq.RetryAfter(notifyq.AmbiguousResponse(err), 0)
}
