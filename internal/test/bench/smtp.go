package main

import (
	"context"
	"errors"
	"fmt"
	netsmtp "net/smtp"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/notifyq/notifyq/providers/smtp"
)

const (
	smtpConnections = 10
	smtpSender      = "shop@example.test"
)

// smtpCampaigns compare a worker, including its database work, with a plain client that reuses its connections.
func smtpCampaigns(o options) []measurement {
	campaign := func(name, security string, secure bool) measurement {
		jobs := o.n(2000, 20)
		return measurement{
			name:   name,
			what:   "SMTP with 30 ms round trips and ten connections, " + security,
			figure: "mails/s",
			contenders: []contender{
				{"notifyq", task{
					Do:          "notifyq smtp",
					Jobs:        jobs,
					Secure:      secure,
					Concurrency: smtpConnections,
					Untuned:     true,
				}},
				{"net/smtp", task{Do: "plain smtp", Jobs: jobs, Secure: secure}},
			},
			yardstick: "net/smtp",
			targets:   []target{{to: "net/smtp", atLeast: 1.8}, {figure: "connections", atMost: smtpConnections}},
		}
	}

	return []measurement{campaign("smtp", "unencrypted", false), campaign("smtp-tls", "with STARTTLS and AUTH", true)}
}

func smtpNotifyq(ctx context.Context, t task) (figures, error) {
	q, err := openQueue(ctx, t)
	if err != nil {
		return nil, err
	}
	defer q.pool.Close()

	if err := q.fill(ctx, t); err != nil {
		return nil, err
	}

	return measureSMTP(ctx, t, func(relay *smtpRelay) error {
		p, err := smtp.New(relay.client)
		if err != nil {
			return err
		}

		w, err := q.worker(t, p)
		if err != nil {
			return err
		}

		stop := running(ctx, w)
		err = emptied(ctx, q.pool, anyJobLeft, func() bool { return relay.mails.Load() >= int64(t.Jobs) })
		return errors.Join(err, stop())
	})
}

func smtpPlain(ctx context.Context, t task) (figures, error) {
	return measureSMTP(ctx, t, func(relay *smtpRelay) error {
		var clients errgroup.Group
		for range smtpConnections {
			clients.Go(func() error { return sendPlain(relay, t) })
		}
		return clients.Wait()
	})
}

// measureSMTP times send, including its connection setup, against a new relay.
func measureSMTP(ctx context.Context, t task, send func(*smtpRelay) error) (figures, error) {
	relay, err := startRelay(ctx, t.Secure, smtpRoundTrip, func(string, []byte) {})
	if err != nil {
		return nil, err
	}
	defer relay.Close()

	startProfile()
	defer stopProfile()

	began := time.Now()
	if err := send(relay); err != nil {
		return nil, err
	}
	if got := relay.mails.Load(); got != int64(t.Jobs) {
		return nil, fmt.Errorf("the relay received %d mails, want %d", got, t.Jobs)
	}

	return figures{"mails/s": float64(t.Jobs) / time.Since(began).Seconds(), "connections": float64(relay.connections.Load())}, nil
}

// sendPlain sends one connection's share of the mails.
func sendPlain(relay *smtpRelay, t task) error {
	c, err := netsmtp.Dial(relay.Addr().String())
	if err != nil {
		return err
	}
	defer c.Close()

	if cfg := relay.client; t.Secure {
		if err := errors.Join(c.StartTLS(cfg.TLSConfig), c.Auth(netsmtp.PlainAuth("", cfg.Username, cfg.Password, cfg.Host))); err != nil {
			return err
		}
	}

	for i := range t.Jobs / smtpConnections {
		to := notification(t, i).Recipient
		if err := errors.Join(c.Mail(smtpSender), c.Rcpt(to)); err != nil {
			return err
		}

		w, err := c.Data()
		if err != nil {
			return err
		}

		_, err = fmt.Fprintf(w, "From: %s\nTo: %s\nSubject: hi\n\n%s\n", smtpSender, to, bodyText(t))
		if err := errors.Join(err, w.Close()); err != nil {
			return err
		}
	}

	return nil
}
