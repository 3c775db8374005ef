package app

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/cmd/internal/provider"
	"github.com/notifyq/notifyq/internal/core"
)

// Broker publishes to the server at OUTBOX_BROKER_URL. Ping's error states a remedy, and has no secret.
type Broker interface {
	notifyq.Publisher
	Ping(ctx context.Context) error
	FollowLogin(file string)
	Close()
}

// OpenBroker fails for an invalid URL, but not for a broker that is down. Its error omits the URL.
type OpenBroker func(url string, transport http.RoundTripper, log *slog.Logger) (Broker, error)

// brokerCheckTimeout exceeds the publishers' own timeouts, whose errors are more specific.
const brokerCheckTimeout = time.Minute

// initRelays creates the relays that run outside the worker. The webhook's does so only if there is no worker.
func (n *Node) initRelays() error {
	s := n.cfg.Settings
	if s.BrokerURL == "" {
		return nil
	}

	broker, err := n.cfg.OpenBroker(s.BrokerURL, provider.BrokerTransport(s), n.log)
	if err != nil {
		return fmt.Errorf("OUTBOX_BROKER_URL: %w", err)
	}

	n.broker = broker
	if s.BrokerURLFile != "" {
		broker.FollowLogin(s.BrokerURLFile)
	}

	cfg := notifyq.RelayConfig{
		Publisher:    broker,
		Topics:       s.BrokerTopics,
		PollInterval: s.WebhookPollInterval,
		EventDetails: s.WebhookEventDetails,
	}
	if n.worker != nil {
		return n.addRelay(cfg)
	}

	// No worker runs here, so this relay deletes old events and purges tenants.
	n.log.Info("worker.outbox_only")
	cfg.EventRetention = time.Duration(s.EventRetentionDays) * day
	cfg.ParkedRetention = time.Duration(s.ParkedEventRetentionDays) * day
	core.Of(&cfg).PurgeEvery = s.RecoveryInterval
	if err := n.addRelay(cfg); err != nil {
		return err
	}

	return n.addWebhookRelay()
}

func (n *Node) addWebhookRelay() error {
	s := n.cfg.Settings
	if s.WebhookURL == "" {
		return nil
	}

	publisher, err := newPublisher(s)
	if err != nil {
		return err
	}

	cfg := webhookRelay(s)
	cfg.Publisher = publisher
	cfg.Topics = s.WebhookTopics()
	core.Of(&cfg).DefaultTopics = s.HasDefaultWebhookTopics()
	return n.addRelay(cfg)
}

func (n *Node) addRelay(cfg notifyq.RelayConfig) error {
	cfg.Schema = n.cfg.Settings.DatabaseSchema
	cfg.ShutdownTimeout = n.cfg.Settings.WorkerShutdownTimeout
	cfg.Client = n.client
	cfg.Logger = n.log
	core.Of(&cfg).TopicsReviewed = true // by settings.Load

	r := &relay{pollInterval: cfg.PollInterval}
	r.create = func() (*notifyq.Relay, error) { return notifyq.NewRelay(n.pool, cfg) }
	if err := r.renew(); err != nil {
		return err
	}

	n.metrics.Collector.AddRelay(r.stats)
	n.relays = append(n.relays, r)
	return nil
}

// checkBroker reports a wrong setting before the first event. The process keeps running, so that notifications are still delivered.
func (n *Node) checkBroker(ctx context.Context) {
	if n.broker == nil {
		return
	}

	pingCtx, cancel := context.WithTimeout(ctx, brokerCheckTimeout)
	defer cancel()

	err := n.broker.Ping(pingCtx)
	if err == nil {
		n.log.InfoContext(ctx, "broker.checked")
		return
	}

	if ctx.Err() == nil {
		n.log.ErrorContext(ctx, "broker.check_failed", "error", "OUTBOX_BROKER_URL: "+err.Error())
	}
}

// relay is a relay that runs outside the worker.
type relay struct {
	runner[*notifyq.Relay]
	pollInterval time.Duration
}

func (r *relay) stats() notifyq.RelayStats { return r.get().Stats() }

func (r *relay) isPolling() bool { return polledRecently(r.stats().PolledAt, r.pollInterval) }
