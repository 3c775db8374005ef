package callbacks

import (
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"time"

	"github.com/google/uuid"
	natsgo "github.com/nats-io/nats.go"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/awstest"
	"github.com/notifyq/notifyq/internal/test/kafkatest"
	"github.com/notifyq/notifyq/providers/apns"
	"github.com/notifyq/notifyq/providers/chatwebhook"
	"github.com/notifyq/notifyq/providers/fcm"
	httpprovider "github.com/notifyq/notifyq/providers/http"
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
	"github.com/notifyq/notifyq/publishers/aws"
	"github.com/notifyq/notifyq/publishers/kafka"
	"github.com/notifyq/notifyq/publishers/nats"
	"github.com/notifyq/notifyq/publishers/webhook"
)

const (
	token   = "0123456789abcdef0123456789abcdef"
	mailbox = "ann@example.test"
	phone   = "+12025550100"
	region  = "eu-west-1"

	mail = `{"subject":"Hi","text":"Hi"}`
	text = `{"text":"Hi"}`
	push = `{"title":"Hi","body":"Hi"}`
)

var loopback = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}

// server starts a TLS server that asks for a client certificate.
func (f *fixture) server() *httptest.Server {
	server := httptest.NewUnstartedServer(http.NotFoundHandler())
	server.TLS = &tls.Config{ClientAuth: tls.RequestClientCert}
	server.StartTLS()
	f.Cleanup(server.Close)
	return server
}

func trusting(server *httptest.Server) *tls.Config {
	roots := x509.NewCertPool()
	roots.AddCert(server.Certificate())
	return &tls.Config{RootCAs: roots}
}

// crashingTLS returns a server's address, and a configuration that crashes while it verifies that server.
func (f *fixture) crashingTLS() (netip.AddrPort, *tls.Config) {
	server := f.server()
	cfg := trusting(server)
	cfg.VerifyConnection = func(tls.ConnectionState) error {
		f.crash()
		return nil
	}
	return netip.MustParseAddrPort(server.Listener.Addr().String()), cfg
}

func (f *fixture) encodeKey(key crypto.PrivateKey) string {
	der, err := x509.MarshalPKCS8PrivateKey(key)
	require.NoError(f, err)
	return string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}))
}

func (f *fixture) newKey() *ecdsa.PrivateKey {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(f, err)
	return key
}

func (f *fixture) serviceAccount() string {
	server := f.server()
	account, err := json.Marshal(map[string]string{
		"type":         "service_account",
		"project_id":   "shop-1234",
		"client_email": mailbox,
		"private_key":  f.encodeKey(server.TLS.Certificates[0].PrivateKey),
		"token_uri":    server.URL,
	})
	require.NoError(f, err)
	return string(account)
}

func (f *fixture) subscription() string {
	public, err := f.newKey().PublicKey.Bytes()
	require.NoError(f, err)

	encode := base64.RawURLEncoding.EncodeToString
	return fmt.Sprintf(`{"endpoint":%q,"keys":{"p256dh":%q,"auth":%q}}`, f.server().URL, encode(public), encode([]byte(token[:16])))
}

func (f *fixture) deliver(p notifyq.Provider, recipient, payload string) error {
	return f.call(func(ctx context.Context) error {
		_, err := p.Deliver(ctx, notifyq.Delivery{Key: uuid.New(), Recipient: recipient, Payload: []byte(payload)})
		return err
	})
}

// requireUnsent requires a failure after which a retry is safe.
func (f *fixture) requireUnsent(err error) {
	f.requireFailure(err)
	require.True(f, notifyq.IsNotSent(err), err)
	require.False(f, notifyq.IsPermanent(err), err)
}

// startSMTP returns the settings for a server that only greets, and offers OAuth.
func (f *fixture) startSMTP() smtp.Config {
	server := f.server()
	listener, err := tls.Listen("tcp", "127.0.0.1:0", server.TLS)
	require.NoError(f, err)
	f.Cleanup(func() { _ = listener.Close() })

	go func() {
		conn, err := listener.Accept()
		if err != nil {
			return
		}
		context.AfterFunc(f.Context(), func() { _ = conn.Close() })

		_, _ = io.WriteString(conn, "220 test\r\n")
		_, _ = conn.Read(make([]byte, 512))
		_, _ = io.WriteString(conn, "250-test\r\n250 AUTH XOAUTH2\r\n")
	}()

	port := netip.MustParseAddrPort(listener.Addr().String()).Port()
	return smtp.Config{Host: "127.0.0.1", Port: int(port), TLS: smtp.TLSImplicit, TLSConfig: trusting(server), From: mailbox}
}

func providerCases() cases {
	handshake := func(set func(f *fixture, cfg *tls.Config, own tls.Certificate)) func(*fixture) {
		return func(f *fixture) {
			server := f.server()
			cfg := trusting(server)
			set(f, cfg, server.TLS.Certificates[0])

			p, err := httpprovider.New(httpprovider.Config{URL: server.URL, TLS: cfg})
			require.NoError(f, err)
			require.True(f, notifyq.IsNotSent(f.deliver(p, phone, text)))
		}
	}

	return cases{
		"apns.Config.Transport": func(f *fixture) {
			p, err := apns.New(apns.Config{
				Key:       f.encodeKey(f.newKey()),
				KeyID:     "ABCDEFGHIJ",
				TeamID:    "ABCDEFGHIJ",
				Topic:     "example.shop",
				URL:       f.server().URL,
				Transport: crashing{f},
			})
			require.NoError(f, err)
			_ = f.deliver(p, token+token, push)
		},
		"chatwebhook.Config.Transport": func(f *fixture) {
			p, err := chatwebhook.New(chatwebhook.Config{AllowCIDRs: loopback, Transport: crashing{f}})
			require.NoError(f, err)
			_ = f.deliver(p, "ann", `{"text":"Hi","subscription":{"url":"`+f.server().URL+`/hooks/1"}}`)
		},
		"fcm.Config.Transport": func(f *fixture) {
			p, err := fcm.New(fcm.Config{ServiceAccount: f.serviceAccount(), URL: f.server().URL, Transport: crashing{f}})
			require.NoError(f, err)
			f.requireUnsent(f.deliver(p, token, push))
		},
		"httpprovider.Config.Transport": func(f *fixture) {
			p, err := httpprovider.New(httpprovider.Config{URL: f.server().URL, Transport: crashing{f}})
			require.NoError(f, err)
			_ = f.deliver(p, phone, text)
		},
		"mailgun.Config.Transport": func(f *fixture) {
			p, err := mailgun.New(mailgun.Config{Key: token, Domain: "example.test", From: mailbox, URL: f.server().URL, Transport: crashing{f}})
			require.NoError(f, err)
			_ = f.deliver(p, mailbox, mail)
		},
		"postmark.Config.Transport": func(f *fixture) {
			p, err := postmark.New(postmark.Config{Token: token, From: mailbox, URL: f.server().URL, Transport: crashing{f}})
			require.NoError(f, err)
			_ = f.deliver(p, mailbox, mail)
		},
		"resend.Config.Transport": func(f *fixture) {
			p, err := resend.New(resend.Config{Key: "re_" + token, From: mailbox, URL: f.server().URL, Transport: crashing{f}})
			require.NoError(f, err)
			_ = f.deliver(p, mailbox, mail)
		},
		"sendgrid.Config.Transport": func(f *fixture) {
			p, err := sendgrid.New(sendgrid.Config{Key: "SG." + token, From: mailbox, URL: f.server().URL, Transport: crashing{f}})
			require.NoError(f, err)
			_ = f.deliver(p, mailbox, mail)
		},
		"ses.Config.Transport": func(f *fixture) {
			p, err := ses.New(ses.Config{Region: region, From: mailbox, URL: f.server().URL, Transport: crashing{f}})
			require.NoError(f, err)
			f.requireUnsent(f.deliver(p, mailbox, mail))
		},
		"slack.Config.Transport": func(f *fixture) {
			p, err := slack.New(slack.Config{Token: "xoxb-" + token, URL: f.server().URL, Transport: crashing{f}})
			require.NoError(f, err)
			_ = f.deliver(p, "C0123456789", text)
		},
		"sns.Config.Transport": func(f *fixture) {
			p, err := sns.New(sns.Config{Region: region, URL: f.server().URL, Transport: crashing{f}})
			require.NoError(f, err)
			f.requireUnsent(f.deliver(p, phone, text))
		},
		"sns.Config.Transport/body": func(f *fixture) {
			p, err := sns.New(sns.Config{Region: region, URL: f.server().URL, Transport: crashingBody{f}})
			require.NoError(f, err)
			f.requireUnsent(f.deliver(p, phone, text))
		},
		"telegram.Config.Transport": func(f *fixture) {
			p, err := telegram.New(telegram.Config{Token: "123456:" + token, URL: f.server().URL, Transport: crashing{f}})
			require.NoError(f, err)
			_ = f.deliver(p, "12345", text)
		},
		"twilio.Config.Transport": func(f *fixture) {
			p, err := twilio.New(twilio.Config{Account: "AC" + token, Secret: token, From: phone, URL: f.server().URL, Transport: crashing{f}})
			require.NoError(f, err)
			_ = f.deliver(p, phone, text)
		},
		"vonage.Config.Transport": func(f *fixture) {
			p, err := vonage.New(vonage.Config{Key: "abcd1234", Secret: token, From: phone, URL: f.server().URL, Transport: crashing{f}})
			require.NoError(f, err)
			_ = f.deliver(p, phone, text)
		},
		"webpush.Config.Transport": func(f *fixture) {
			p, err := webpush.New(webpush.Config{
				Key:        base64.RawURLEncoding.EncodeToString([]byte(token)),
				Subject:    "mailto:" + mailbox,
				AllowCIDRs: loopback,
				Transport:  crashing{f},
			})
			require.NoError(f, err)
			_ = f.deliver(p, "ann", `{"title":"Hi","subscription":`+f.subscription()+`}`)
		},
		"ses.Config.Credentials": func(f *fixture) {
			cfg := ses.Config{Region: region, From: mailbox, URL: f.server().URL}
			crashOnce(f, &cfg.Credentials)

			p, err := ses.New(cfg)
			require.NoError(f, err)
			_ = f.deliver(p, mailbox, mail)
		},
		"sns.Config.Credentials": func(f *fixture) {
			cfg := sns.Config{Region: region, URL: f.server().URL}
			crashOnce(f, &cfg.Credentials)

			p, err := sns.New(cfg)
			require.NoError(f, err)
			_ = f.deliver(p, phone, text)
		},
		"tracing.Config.TracerProvider": func(f *fixture) {
			p := tracing.Provider(notifyq.ProviderFunc(accept), tracing.Config{TracerProvider: crashingTracers{f: f}})
			_ = f.deliver(p, phone, text)
		},
		"smtp.Config.Tokens": func(f *fixture) {
			cfg := f.startSMTP()
			cfg.Username = "ann"
			cfg.Tokens = crashing{f}

			p, err := smtp.New(cfg)
			require.NoError(f, err)
			_ = f.deliver(p, mailbox, mail)
		},
		"smtp.Config.TLSConfig": func(f *fixture) {
			// The server does not greet, so the provider probes it with a handshake on another goroutine.
			address, cfg := f.crashingTLS()
			p, err := smtp.New(smtp.Config{
				Host:           "127.0.0.1",
				Port:           int(address.Port()),
				TLS:            smtp.TLSStartTLS,
				TLSConfig:      cfg,
				From:           mailbox,
				CommandTimeout: 100 * time.Millisecond,
			})
			require.NoError(f, err)
			require.Error(f, f.deliver(p, mailbox, mail))
		},

		"httpprovider.Config.TLS":             handshake(func(f *fixture, c *tls.Config, _ tls.Certificate) { crashOnce(f, &c.VerifyPeerCertificate) }),
		"httpprovider.Config.TLS/certificate": handshake(func(f *fixture, c *tls.Config, _ tls.Certificate) { crashOnce(f, &c.GetClientCertificate) }),
		"httpprovider.Config.TLS/random":      handshake(func(f *fixture, c *tls.Config, _ tls.Certificate) { c.Rand = crashing{f} }), //nolint:staticcheck // deprecated, but still called
		"httpprovider.Config.TLS/log":         handshake(func(f *fixture, c *tls.Config, _ tls.Certificate) { c.KeyLogWriter = crashing{f} }),
		"httpprovider.Config.TLS/key": handshake(func(f *fixture, c *tls.Config, own tls.Certificate) {
			own.PrivateKey = crashingKey{Signer: own.PrivateKey.(crypto.Signer), f: f}
			c.Certificates = []tls.Certificate{own}
		}),
	}
}

func (f *fixture) publish(p notifyq.Publisher) error {
	return f.call(func(ctx context.Context) error {
		pending, err := p.Start(ctx, notifyq.Event{ID: uuid.New(), Topic: "orders", Body: []byte(`{}`)})
		if err != nil {
			return err
		}
		return pending.Wait(ctx)
	})
}

func (f *fixture) publishToKafka(cfg kafka.Config) error {
	if cfg.URL == "" {
		cfg.URL = kafkatest.Start(f.T, kfake.EnableSASL(), kfake.Superuser("PLAIN", "ann", token)).URL()
	}

	p, err := kafka.New(cfg)
	require.NoError(f, err)
	defer p.Close()

	return f.publish(p)
}

func (f *fixture) publishToSQS(cfg aws.Config) error {
	cfg.URL = awstest.Start(f.T).URL("sqs", "events")
	p, err := aws.New(cfg)
	require.NoError(f, err)
	defer p.Close()

	return f.publish(p)
}

// connectToNATS returns a publisher that keeps reconnecting, because its server speaks another protocol.
func (f *fixture) connectToNATS(cfg nats.Config) *nats.Publisher {
	if cfg.URL == "" {
		cfg.URL = "nats://" + f.server().Listener.Addr().String()
	}
	cfg.Options = append(cfg.Options, natsgo.Timeout(200*time.Millisecond), natsgo.ReconnectWait(10*time.Millisecond))

	p, err := nats.New(cfg)
	require.NoError(f, err)
	f.Cleanup(p.Close)
	return p
}

func publisherCases() cases {
	secrets := []string{"whsec_" + base64.StdEncoding.EncodeToString([]byte(token))}
	reconnect := func(set func(*fixture, *natsgo.Options)) func(*fixture) {
		return func(f *fixture) {
			option := func(o *natsgo.Options) error {
				set(f, o)
				return nil
			}
			f.connectToNATS(nats.Config{Options: []natsgo.Option{option}})
		}
	}

	return cases{
		"webhook.Config.TLS": func(f *fixture) {
			address, cfg := f.crashingTLS()
			p, err := webhook.New(webhook.Config{URL: "https://" + address.String(), Secrets: secrets, AllowCIDRs: loopback, TLS: cfg})
			require.NoError(f, err)
			f.requireUnsent(f.publish(p))
		},
		"webhook.SenderConfig.TLS": func(f *fixture) {
			address, cfg := f.crashingTLS()
			sender, err := webhook.NewSender(webhook.SenderConfig{AllowCIDRs: loopback, TLS: cfg})
			require.NoError(f, err)

			request := notifyq.WebhookRequest{Header: http.Header{}}
			request.Endpoint.URL = "https://" + address.String()
			f.requireUnsent(f.call(func(ctx context.Context) error {
				_, err := sender.Send(ctx, request)
				return err
			}))
		},

		"aws.Config.Credentials": func(f *fixture) {
			var cfg aws.Config
			crashOnce(f, &cfg.Credentials)
			_ = f.publishToSQS(cfg)
		},
		"aws.Config.Transport": func(f *fixture) {
			f.requireFailure(f.publishToSQS(aws.Config{Credentials: awstest.Credentials, Transport: crashing{f}}))
		},
		"aws.Config.Transport/credentials": func(f *fixture) {
			f.requireUnsent(f.publishToSQS(aws.Config{Transport: crashing{f}}))
		},

		"kafka.Config.TLS": func(f *fixture) {
			address, cfg := f.crashingTLS()
			f.requireUnsent(f.publishToKafka(kafka.Config{URL: "kafkas://" + address.String(), TLS: cfg}))
		},
		"kafka.Config.SASL": func(f *fixture) {
			f.requireUnsent(f.publishToKafka(kafka.Config{SASL: crashingLogin{f: f}}))
		},
		"kafka.Config.SASL/session": func(f *fixture) {
			f.requireUnsent(f.publishToKafka(kafka.Config{SASL: crashingLogin{f: f, inSession: true}}))
		},
		"kafka.Config.Topic": func(f *fixture) {
			var cfg kafka.Config
			crashOnce(f, &cfg.Topic)
			_ = f.publishToKafka(cfg)
		},

		"nats.Config.Subject": func(f *fixture) {
			var cfg nats.Config
			crashOnce(f, &cfg.Subject)
			_ = f.publish(f.connectToNATS(cfg))
		},
		"nats.Config.Options/TLS": func(f *fixture) {
			address, cfg := f.crashingTLS()
			options := []natsgo.Option{natsgo.Secure(cfg), natsgo.TLSHandshakeFirst()}
			f.connectToNATS(nats.Config{URL: "tls://" + address.String(), Options: options})
		},
		"nats.Config.Options":        reconnect(func(f *fixture, o *natsgo.Options) { crashOnce(f, &o.ReconnectErrCB) }),
		"nats.Config.Options/delay":  reconnect(func(f *fixture, o *natsgo.Options) { crashOnce(f, &o.CustomReconnectDelayCB) }),
		"nats.Config.Options/dialer": reconnect(func(f *fixture, o *natsgo.Options) { o.CustomDialer = crashing{f} }),
	}
}
