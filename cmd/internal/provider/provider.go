// Package provider builds providers from the settings.
package provider

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/cmd/internal/vendors"
	"github.com/notifyq/notifyq/internal/dev/demo"
	httpprovider "github.com/notifyq/notifyq/providers/http"
	"github.com/notifyq/notifyq/providers/smtp"
)

// Set is the providers of a worker.
type Set struct {
	// Channels is for notifyq.WorkerConfig.
	Channels map[notifyq.Channel]notifyq.ProviderConfig

	// Unserved are the configured channels that have no provider. Their jobs wait for another worker.
	Unserved []notifyq.Channel

	providers []notifyq.Provider
}

// Close releases the providers' resources. They must not be used afterwards.
func (s Set) Close() {
	for _, p := range s.providers {
		closeIdleConnections(p)
	}
}

func closeIdleConnections(p notifyq.Provider) {
	if closer, ok := p.(interface{ CloseIdleConnections() }); ok {
		closer.CloseIdleConnections()
	}
}

// New creates each configured provider once and shares it among its channels. Only the mock uses pool.
func New(s settings.Settings, pool *pgxpool.Pool, logger *slog.Logger) (Set, error) {
	set := Set{Channels: make(map[notifyq.Channel]notifyq.ProviderConfig, len(s.Channels))}
	byName := make(map[string]notifyq.Provider)
	for _, channel := range s.Channels {
		if len(s.FailoverOf(channel)) == 0 {
			set.Unserved = append(set.Unserved, channel)
			continue
		}

		for _, name := range s.ProvidersOf(channel) {
			if byName[name] != nil {
				continue
			}

			p, err := newProvider(settings.KindOf(name), s.Account(name), pool, logger)
			if err != nil {
				return Set{}, fmt.Errorf("%s: %w", s.NamedBy(name), err)
			}

			byName[name] = p
			set.providers = append(set.providers, p)
		}

		set.Channels[channel] = channelConfig(s, channel, byName, logger)
	}

	if len(set.Channels) == 0 && !s.WebhooksOnly {
		return Set{}, errors.New("CHANNELS: must include a channel that PROVIDER serves")
	}
	return set, nil
}

// channelConfig returns a channel's only provider, or its route.
func channelConfig(
	s settings.Settings,
	channel notifyq.Channel,
	byName map[string]notifyq.Provider,
	log *slog.Logger,
) notifyq.ProviderConfig {
	config := func(name string, l settings.Limits) notifyq.ProviderConfig {
		return notifyq.ProviderConfig{
			Provider:      byName[name],
			Timeout:       l.Timeout,
			Concurrency:   l.Concurrency,
			RatePerSecond: l.RatePerSecond,
			RateShared:    l.RateShared,
			Deduplicates:  settings.KindOf(name) == settings.ProviderHTTP && s.Account(name).ProviderURLDeduplicates,
		}
	}

	failover := s.FailoverOf(channel)
	own := s.Own[channel]
	own.Timeout = s.TimeoutOf(channel)
	if s.Routes[channel] == nil {
		return config(failover[0], own.Limits)
	}

	var members []notifyq.ProviderConfig
	for _, name := range s.ProvidersOf(channel) {
		member := config(name, s.Routes[channel][name])
		member.Name = name
		members = append(members, member)
	}

	// ProvidersOf lists the failover providers first, and then those that only tenants use.
	cfg := config("", own.Limits)
	cfg.Route = &notifyq.Route{
		Failover:        members[:len(failover)],
		Accounts:        members[len(failover):],
		AllowDuplicates: own.AllowDuplicates,
	}

	if own.Tenants != nil {
		cfg.Route.ForTenant = tenantRouter(channel, own.Tenants, log)
	}
	return cfg
}

// tenantRouter compares tenants exactly, because "Acme" and "acme" may be two customers who must not share an account. It
// warns once for each listed name that a job has in another case.
func tenantRouter(channel notifyq.Channel, providers map[string]string, log *slog.Logger) func(tenant string) string {
	var unwarned sync.Map // the listed names, by their lower case
	for listed := range providers {
		unwarned.Store(strings.ToLower(listed), listed)
	}

	return func(tenant string) string {
		name, found := providers[tenant]
		if found || log == nil {
			return name
		}

		if listed, near := unwarned.LoadAndDelete(strings.ToLower(tenant)); near {
			log.Warn("worker.tenant_unlisted", "channel", channel, "tenant", tenant, "listed", listed)
		}
		return ""
	}
}

// Wrap replaces each provider in Channels with the result of wrap.
func (s Set) Wrap(wrap func(notifyq.Channel, notifyq.Provider) notifyq.Provider) {
	for channel, cfg := range s.Channels {
		if cfg.Route == nil {
			cfg.Provider = wrap(channel, cfg.Provider)
			s.Channels[channel] = cfg
			continue
		}

		for i, member := range cfg.Route.Failover {
			cfg.Route.Failover[i].Provider = wrap(channel, member.Provider)
		}
		for i, member := range cfg.Route.Accounts {
			cfg.Route.Accounts[i].Provider = wrap(channel, member.Provider)
		}
	}
}

// newProvider builds a provider from settings that Load has validated. Its errors never include values.
func newProvider(name string, s settings.Settings, pool *pgxpool.Pool, logger *slog.Logger) (notifyq.Provider, error) {
	switch name {
	case settings.ProviderMock:
		return newMockProvider(s, pool, logger)
	case settings.ProviderSMTP:
		return newSMTPProvider(s)
	case settings.ProviderHTTP:
		return newHTTPProvider(s)
	default:
		return newVendorProvider(name, s)
	}
}

func newMockProvider(s settings.Settings, pool *pgxpool.Pool, logger *slog.Logger) (notifyq.Provider, error) {
	mock, err := demo.NewProvider(pool, demo.ProviderConfig{
		Schema:      s.DatabaseSchema,
		FailureRate: s.MockFailureRate,
		Logger:      logger,
	})
	if err != nil {
		return nil, err
	}
	return mock, nil
}

func newSMTPProvider(s settings.Settings) (notifyq.Provider, error) {
	cfg, err := smtp.ParseURL(s.SMTPURL)
	if err != nil {
		return nil, fmt.Errorf("SMTP_URL: %w", err)
	}

	cfg.From = s.SMTPFrom
	cfg.Senders = s.EmailSenders
	if s.SMTPTokenURL != "" {
		cfg.Tokens = newTokenSource(s)
	}

	mail, err := smtp.New(cfg)
	if err != nil {
		return nil, fmt.Errorf("SMTP_FROM: %w", err)
	}
	return mail, nil
}

func newHTTPProvider(s settings.Settings) (notifyq.Provider, error) {
	gateway, err := httpprovider.New(httpprovider.Config{
		URL:       s.ProviderURL,
		MaxIdle:   s.WorkerConcurrency,
		Transport: Transport(s),
		Senders:   s.EmailSenders,
		RawBody:   s.ProviderURLRawBody,
	})
	if err != nil {
		return nil, fmt.Errorf("PROVIDER_URL: %w", err)
	}

	return gateway, nil
}

func newVendorProvider(name string, s settings.Settings) (notifyq.Provider, error) {
	vendor := vendors.Find(name)
	if vendor == nil {
		return nil, errors.New("unknown provider")
	}

	p, err := vendor.New(s.Vendors, vendors.Env{
		BlockCIDRs:      s.BlockCIDRs,
		Senders:         s.EmailSenders,
		Transport:       Transport(s),
		TwilioStatusURL: s.TwilioStatusURL(),
	})
	if err != nil {
		return nil, err
	}

	if vendor.Channel == notifyq.ChannelSMS {
		p = convertingSMS{Provider: p, e164: checksOf(s, name).recipient}
	}
	return p, nil
}
