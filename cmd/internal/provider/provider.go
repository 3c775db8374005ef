// Package provider builds providers from the settings.
package provider

import (
	"errors"
	"fmt"
	"log/slog"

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
	// Unserved are the channels of the settings that no provider serves. Their jobs wait for another worker.
	Unserved []notifyq.Channel

	made []notifyq.Provider
}

// Close releases the providers' resources. They must not be used afterwards.
func (s Set) Close() {
	for _, p := range s.made {
		if kept, ok := p.(interface{ CloseIdleConnections() }); ok {
			kept.CloseIdleConnections()
		}
	}
}

// New creates each configured provider once and shares it among its channels. Only the mock uses pool.
func New(s settings.Settings, pool *pgxpool.Pool, logger *slog.Logger) (Set, error) {
	set := Set{Channels: make(map[notifyq.Channel]notifyq.ProviderConfig, len(s.Channels))}
	made := make(map[string]notifyq.Provider)
	for _, channel := range s.Channels {
		name, own := s.ProviderOf(channel), s.Own[channel]
		if name == "" {
			set.Unserved = append(set.Unserved, channel)
			continue
		}
		if made[name] == nil {
			p, err := newProvider(name, s, pool, logger)
			if err != nil {
				return Set{}, err
			}
			made[name], set.made = p, append(set.made, p)
		}
		set.Channels[channel] = notifyq.ProviderConfig{
			Provider: made[name], Timeout: s.TimeoutOf(channel), Concurrency: own.Concurrency,
			RatePerSecond: own.RatePerSecond, RateShared: own.RateShared,
			Deduplicates: name == settings.ProviderHTTP && s.ProviderURLDeduplicates,
		}
	}
	if len(set.Channels) == 0 {
		return Set{}, errors.New("CHANNELS: must include a channel that PROVIDER serves")
	}
	return set, nil
}

// newProvider builds a provider from settings that Load has validated. Its errors never include values.
func newProvider(name string, s settings.Settings, pool *pgxpool.Pool, logger *slog.Logger) (notifyq.Provider, error) {
	switch name {
	case settings.ProviderMock:
		mock, err := demo.NewProvider(pool, demo.ProviderConfig{
			Schema: s.DatabaseSchema, FailureRate: s.MockFailureRate, Logger: logger,
		})
		if err != nil {
			return nil, fmt.Errorf("PROVIDER: %w", err)
		}
		return mock, nil
	case settings.ProviderSMTP:
		cfg, err := smtp.ParseURL(s.SMTPURL)
		if err != nil {
			return nil, fmt.Errorf("SMTP_URL: %w", err)
		}
		cfg.From, cfg.Senders = s.SMTPFrom, s.EmailSenders
		if s.SMTPTokenURL != "" {
			cfg.Tokens = newTokens(s)
		}
		mail, err := smtp.New(cfg)
		if err != nil {
			return nil, fmt.Errorf("SMTP_FROM: %w", err)
		}
		return mail, nil
	case settings.ProviderHTTP:
		gateway, err := httpprovider.New(httpprovider.Config{URL: s.ProviderURL, MaxIdle: s.WorkerConcurrency, Transport: transport(s)})
		if err != nil {
			return nil, fmt.Errorf("PROVIDER_URL: %w", err)
		}
		return gateway, nil
	}
	vendor := vendors.Find(name)
	if vendor == nil {
		return nil, errors.New("PROVIDER: unknown provider")
	}
	made, err := vendor.New(s.Vendors, vendors.Env{Senders: s.EmailSenders, Transport: transport(s)})
	if err != nil {
		return nil, fmt.Errorf("%s: %w", s.NamedBy(name), err)
	}
	if vendor.Channel == notifyq.ChannelSMS {
		made = convertingSMS{made, checksOf(s, name).recipient}
	}
	return made, nil
}
