package callbacks

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing/fstest"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/console"
	"github.com/notifyq/notifyq/httpapi"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/webhooktest"
	"github.com/notifyq/notifyq/metrics"
	"github.com/notifyq/notifyq/notifyqtest"
	"github.com/notifyq/notifyq/reports"
	"github.com/notifyq/notifyq/templates"
	"github.com/notifyq/notifyq/unsubscribe"
	"github.com/notifyq/notifyq/users"
)

func sms() notifyq.Notification {
	return notifyq.Notification{
		IdempotencyKey: uuid.NewString(),
		Tenant:         "acme",
		Channel:        notifyq.ChannelSMS,
		Recipient:      "2025550100",
		Payload:        []byte(`{"text":"hi"}`),
	}
}

func accept(context.Context, notifyq.Delivery) (notifyq.Receipt, error) {
	return notifyq.Receipt{}, nil
}

func crashForSMS[F any](f *fixture, byChannel *map[notifyq.Channel]F) {
	var callback F
	crashOnce(f, &callback)
	*byChannel = map[notifyq.Channel]F{notifyq.ChannelSMS: callback}
}

func (f *fixture) trySchedule(client *notifyq.Client) {
	_ = f.call(func(ctx context.Context) error {
		_, err := client.Schedule(ctx, sms())
		return err
	})
}

func clientCases() cases {
	type config = notifyq.ClientConfig
	schedule := func(set func(*fixture, *config)) func(*fixture) {
		return func(f *fixture) {
			var cfg config
			set(f, &cfg)
			f.trySchedule(f.client(cfg))
		}
	}

	return cases{
		"notifyq.ClientConfig.Payloads":          schedule(func(f *fixture, c *config) { crashForSMS(f, &c.Payloads) }),
		"notifyq.ClientConfig.RecipientKey":      schedule(func(f *fixture, c *config) { crashOnce(f, &c.RecipientKey) }),
		"notifyq.ClientConfig.Recipients":        schedule(func(f *fixture, c *config) { crashForSMS(f, &c.Recipients) }),
		"notifyq.ClientConfig.TraceContext":      schedule(func(f *fixture, c *config) { crashOnce(f, &c.TraceContext) }),
		"notifyq.ClientConfig.Validate":          schedule(func(f *fixture, c *config) { crashOnce(f, &c.Validate) }),
		"notifyq.ClientConfig.ValidateRecipient": schedule(func(f *fixture, c *config) { crashOnce(f, &c.ValidateRecipient) }),
		"notifyq.ClientConfig.ValidateSender":    schedule(func(f *fixture, c *config) { crashOnce(f, &c.ValidateSender) }),

		"users.Setup.Remote": func(f *fixture) {
			var setup users.Setup
			crashForSMS(f, &setup.Remote)
			f.trySchedule(f.open(setup).Queue)
		},
		"users.Observer": func(f *fixture) {
			app := f.open(users.Setup{})
			f.start(func(ctx context.Context) error { return app.Run(ctx, crashingObserver{f: f}) })
		},
		"metrics.Config.Client":        func(f *fixture) { f.sample(nil) },
		"metrics.Config.Client/logger": func(f *fixture) { f.sample(slog.New(crashingHandler{f: f})) },

		"templates.Config.FS": func(f *fixture) { f.render(templates.Config{FS: crashing{f}}) },
		"templates.Config.Funcs": func(f *fixture) {
			var name func() string
			crashOnce(f, &name)
			f.render(templates.Config{FS: smsTemplate("Hi {{custom}}"), Funcs: map[string]any{"custom": name}})
		},
		"templates.Config.Brand": func(f *fixture) {
			cfg := templates.Config{FS: smsTemplate("Hi {{.Brand.Name}}")}
			crashOnce(f, &cfg.Brand)
			f.render(cfg)
		},
	}
}

func (f *fixture) open(setup users.Setup) *users.App {
	f.db = dbtest.New(f.T)
	setup.Client = dbtest.WithMargins(setup.Client)
	setup.Client.Schema = f.db.Schema
	setup.Config.URL = "https://shop.example"

	app, err := users.Open(f.Context(), f.db.Pool, setup)
	require.NoError(f, err)
	return app
}

func (f *fixture) sample(log *slog.Logger) {
	source := &crashingSource{Client: f.client(notifyq.ClientConfig{}), f: f}
	collector, err := metrics.New(metrics.Config{Client: source, Logger: log})
	require.NoError(f, err)

	f.start(func(ctx context.Context) error {
		collector.Run(ctx)
		return nil
	})
	f.until(source.calledAgain.Load, "sampling continues")
}

func smsTemplate(text string) fs.FS { return fstest.MapFS{"hi/sms.tmpl": {Data: []byte(text)}} }

func (f *fixture) render(cfg templates.Config) {
	payload, err := templates.Payload("hi", "", nil)
	require.NoError(f, err)

	_ = f.call(func(ctx context.Context) error {
		set, err := templates.New(cfg)
		if err != nil {
			return err
		}
		return set.Prepare(ctx, &notifyq.Delivery{Tenant: "acme", Channel: notifyq.ChannelSMS, Payload: payload})
	})
}

func (f *fixture) workerConfig(provider notifyq.ProviderConfig) notifyq.WorkerConfig {
	if provider.Provider == nil && provider.Route == nil {
		provider.Provider = notifyq.ProviderFunc(accept)
	}

	client := f.client(notifyq.ClientConfig{})
	return notifyq.WorkerConfig{
		Schema:       f.db.Schema,
		Client:       client,
		Providers:    map[notifyq.Channel]notifyq.ProviderConfig{notifyq.ChannelSMS: provider},
		PollInterval: 100 * time.Millisecond,
		PollOnly:     true,
		Retry:        notifyq.RetryPolicy{BaseDelay: time.Millisecond},
	}
}

// send starts a worker, which must send the notifications.
func (f *fixture) send(cfg notifyq.WorkerConfig, all ...notifyq.Notification) {
	client := f.client(notifyq.ClientConfig{})
	scheduled, err := client.ScheduleMany(f.Context(), all)
	require.NoError(f, err)

	worker, err := notifyq.NewWorker(f.db.Pool, cfg)
	require.NoError(f, err)
	f.start(worker.Run)

	for _, s := range scheduled {
		f.until(func() bool {
			job, err := client.Get(f.Context(), s.ID)
			return err == nil && job.Status == notifyq.StatusSent
		}, "the job is sent")
	}
}

func newRoute() *notifyq.Route {
	return &notifyq.Route{Failover: []notifyq.ProviderConfig{{Name: "main", Provider: notifyq.ProviderFunc(accept)}}}
}

func workerCases() cases {
	return cases{
		"notifyq.ProviderConfig.Provider": func(f *fixture) {
			var provider notifyq.ProviderFunc
			crashOnce(f, &provider)
			f.send(f.workerConfig(notifyq.ProviderConfig{Provider: provider}), sms())
		},
		"notifyq.ProviderConfig.Provider/CanBatch": func(f *fixture) {
			provider := batcher{ProviderFunc: accept, f: f}
			f.send(f.workerConfig(notifyq.ProviderConfig{Provider: provider}), sms(), sms())
		},
		"notifyq.Route.ForTenant": func(f *fixture) {
			route := newRoute()
			crashOnce(f, &route.ForTenant)
			f.send(f.workerConfig(notifyq.ProviderConfig{Route: route}), sms())
		},
		"notifyq.Route.LookUp": func(f *fixture) {
			route := newRoute()
			crashOnce(f, &route.LookUp)
			f.send(f.workerConfig(notifyq.ProviderConfig{Route: route}), sms())
		},
		"notifyq.WorkerConfig.Prepare": func(f *fixture) {
			cfg := f.workerConfig(notifyq.ProviderConfig{})
			crashOnce(f, &cfg.Prepare)
			f.send(cfg, sms())
		},
		"notifyq.WorkerConfig.Resolve": func(f *fixture) {
			cfg := f.workerConfig(notifyq.ProviderConfig{})
			crashOnce(f, &cfg.Resolve)

			n := sms()
			n.User = "ann"
			f.send(cfg, n)
		},
		"notifyq.ClientConfig.Recipients/worker": func(f *fixture) {
			var clientCfg notifyq.ClientConfig
			crashForSMS(f, &clientCfg.Recipients)

			cfg := f.workerConfig(notifyq.ProviderConfig{})
			entry := notifyq.Suppression{Channel: notifyq.ChannelSMS, Address: "+12025550199"}
			_, err := cfg.Client.Suppressions().Add(f.Context(), entry, notifyq.Operation{})
			require.NoError(f, err)

			cfg.Client = f.client(clientCfg)
			f.send(cfg, sms())
		},
		"notifyq.WorkerConfig.Archive": func(f *fixture) {
			cfg := f.workerConfig(notifyq.ProviderConfig{})
			old, err := cfg.Client.Schedule(f.Context(), sms())
			require.NoError(f, err)
			_, err = cfg.Client.Cancel(f.Context(), old.ID, notifyq.Operation{})
			require.NoError(f, err)
			require.NoError(f, notifyqtest.Advance(f.Context(), f.db.Pool, f.db.Schema, time.Hour))

			// Retention also reads the time in the ID.
			for _, table := range []string{"notifications", "notification_outcomes"} {
				_, err = f.db.Fixture(f.Context(), "update "+f.db.Schema+"."+table+" set id = '01900000-0000-7000-8000-000000000000'")
				require.NoError(f, err)
			}

			cfg.Retention = time.Minute
			crashOnce(f, &cfg.Archive)
			f.send(cfg, sms())
		},
		"notifyq.WorkerConfig.Publisher": func(f *fixture) {
			var publisher notifyq.PublisherFunc
			crashOnce(f, &publisher)

			cfg := f.workerConfig(notifyq.ProviderConfig{})
			cfg.Publisher = publisher
			cfg.Relay.Topics = "*"
			f.send(cfg, sms())
		},
		"notifyq.RelayConfig.Publisher": func(f *fixture) {
			cfg := f.workerConfig(notifyq.ProviderConfig{})
			cfg.RecordEvents = true
			f.send(cfg, sms())

			var publisher notifyq.PublisherFunc
			crashOnce(f, &publisher)
			relay, err := notifyq.NewRelay(f.db.Pool, notifyq.RelayConfig{Schema: f.db.Schema, Publisher: publisher, Topics: "*", Retry: cfg.Retry})
			require.NoError(f, err)

			f.start(relay.Run)
			f.until(func() bool { return relay.Stats().Published == 1 }, "the event is published")
		},
		"notifyq.TenantWebhooks.Sender": func(f *fixture) {
			f.sendWebhook(&notifyq.TenantWebhooks{Sender: crashing{f}})
		},
		"notifyq.TenantWebhooks.Headers": func(f *fixture) {
			sender := &notifyqtest.WebhookSender{}
			webhooks := &notifyq.TenantWebhooks{Sender: sender, Relay: notifyq.RelayConfig{MaxAttempts: 1}}
			crashOnce(f, &webhooks.Headers)

			f.sendWebhook(webhooks)
			f.until(func() bool { return len(sender.Requests()) == 1 }, "the webhook still has its only attempt")
		},
	}
}

// sendWebhook causes an event for a tenant's endpoint.
func (f *fixture) sendWebhook(webhooks *notifyq.TenantWebhooks) {
	webhooks.EncryptionKeys = []string{base64.StdEncoding.EncodeToString([]byte(rand.Text() + "123456"))}
	endpoints := f.client(notifyq.ClientConfig{TenantWebhooks: webhooks}).ForTenant("acme").WebhookEndpoints()
	_, _, err := endpoints.Create(f.Context(), "main", notifyq.WebhookSettings{URL: "https://acme.example"}, notifyq.Operation{})
	require.NoError(f, err)

	cfg := f.workerConfig(notifyq.ProviderConfig{})
	cfg.TenantWebhooks = webhooks
	f.send(cfg, sms())
}

// poolCases cover the connections that a worker opens with the settings of the application's pool.
func poolCases() cases {
	type config = pgxpool.Config
	connect := func(set func(*fixture, *config)) func(*fixture) {
		return func(f *fixture) {
			workerCfg := f.workerConfig(notifyq.ProviderConfig{})
			cfg := f.db.Pool.Config()
			set(f, cfg)

			pool, err := pgxpool.NewWithConfig(f.Context(), cfg)
			require.NoError(f, err)
			defer pool.Close()

			worker, err := notifyq.NewWorker(pool, workerCfg)
			require.NoError(f, err)
			f.requireFailure(f.call(worker.Run))
		}
	}

	return cases{
		"pool/BeforeConnect": connect(func(f *fixture, c *config) { crashOnce(f, &c.BeforeConnect) }),
		"pool/DialFunc of BeforeConnect": connect(func(f *fixture, c *config) {
			c.BeforeConnect = func(_ context.Context, conn *pgx.ConnConfig) error {
				conn.DialFunc = func(_ context.Context, network, address string) (net.Conn, error) {
					return crashing{f}.Dial(network, address)
				}
				return nil
			}
		}),
		"pool/DialFunc": connect(func(f *fixture, c *config) {
			c.ConnConfig.DialFunc = func(_ context.Context, network, address string) (net.Conn, error) {
				return crashing{f}.Dial(network, address)
			}
		}),
	}
}

func (f *fixture) serve(handler http.Handler, method, target, body string) {
	_ = f.call(func(ctx context.Context) error {
		request := httptest.NewRequestWithContext(ctx, method, target, strings.NewReader(body))
		request.Header.Set("Authorization", "Bearer "+token)
		request.Header.Set("Content-Type", "application/json")

		response := httptest.NewRecorder()
		handler.ServeHTTP(response, request)
		return fmt.Errorf("status %d: %.300s", response.Code, response.Body)
	})
}

func (f *fixture) report(cfg reports.Config, target, body string) {
	handler, err := reports.New(cfg)
	require.NoError(f, err)
	f.serve(handler, http.MethodPost, target, body)
}

func (f *fixture) openPortal(options console.PortalOptions) {
	webhooks := webhooktest.Config()
	webhooks.Topics = []string{"invoice.paid"}
	options.Name = "Tracker"

	portal, err := console.Portal(f.client(notifyq.ClientConfig{TenantWebhooks: webhooks}), options)
	require.NoError(f, err)
	f.serve(portal, http.MethodGet, "/webhooks", "")
}

func (f *fixture) openUnsubscribeLink(options unsubscribe.Options) {
	links := make(chan string, 1)
	provider := notifyq.ProviderFunc(func(_ context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
		links <- d.UnsubscribeURL
		return notifyq.Receipt{}, nil
	})

	cfg := f.workerConfig(notifyq.ProviderConfig{Provider: provider})
	cfg.UnsubscribeURL = "https://shop.example/unsubscribe"
	require.NoError(f, cfg.Client.Policies().Set(f.Context(), "news", notifyq.Policy{Unsubscribe: true}, notifyq.Operation{}))

	n := sms()
	n.Category = "news"
	f.send(cfg, n)
	f.serve(unsubscribe.Handler(cfg.Client, options), http.MethodGet, <-links, "")
}

func handlerCases() cases {
	return cases{
		"httpapi.Config.Authenticate": func(f *fixture) {
			cfg := httpapi.Config{Client: f.client(notifyq.ClientConfig{})}
			crashOnce(f, &cfg.Authenticate)

			handler, err := httpapi.New(cfg)
			require.NoError(f, err)
			f.serve(handler, http.MethodGet, "/notifications", "")
		},
		"console.Options.Viewer": func(f *fixture) {
			var options console.Options
			crashOnce(f, &options.Viewer)
			f.serve(console.Handler(f.client(notifyq.ClientConfig{}), options), http.MethodGet, "/", "")
		},
		"console.Options.Refused": func(f *fixture) {
			options := console.Options{Viewer: func(*http.Request) (console.Viewer, error) { return console.Viewer{}, fs.ErrPermission }}
			crashOnce(f, &options.Refused)
			f.serve(console.Handler(f.client(notifyq.ClientConfig{}), options), http.MethodGet, "/", "")
		},
		"console.PortalOptions.Customer": func(f *fixture) {
			var options console.PortalOptions
			crashOnce(f, &options.Customer)
			f.openPortal(options)
		},
		"console.PortalOptions.Refused": func(f *fixture) {
			options := console.PortalOptions{Customer: func(*http.Request) (console.Customer, error) { return console.Customer{}, fs.ErrPermission }}
			crashOnce(f, &options.Refused)
			f.openPortal(options)
		},
		"unsubscribe.Options.Describe": func(f *fixture) {
			var options unsubscribe.Options
			crashOnce(f, &options.Describe)
			f.openUnsubscribeLink(options)
		},
		"unsubscribe.Options.SenderName": func(f *fixture) {
			var options unsubscribe.Options
			crashOnce(f, &options.SenderName)
			f.openUnsubscribeLink(options)
		},
		"users.Config.SenderName": func(f *fixture) {
			var setup users.Setup
			crashOnce(f, &setup.Config.SenderName)
			people := f.open(setup).Users
			require.NoError(f, people.Put(f.Context(), users.User{ID: "ann"}))

			link, err := people.PreferencesURL(f.Context(), "ann")
			require.NoError(f, err)
			f.serve(people.Handler(), http.MethodGet, link, "")
		},
		"reports.Config.Client": func(f *fixture) {
			const body = `{"RecordType":"Delivery","MessageID":"1","Recipient":"ann@example.test"}`
			f.report(reports.Config{Client: crashing{f}, PostmarkTokens: []string{token}}, "/postmark", body)
		},
		"reports.Config.OnSkip": func(f *fixture) {
			cfg := reports.Config{Client: f.client(notifyq.ClientConfig{}), PostmarkTokens: []string{token}}
			crashOnce(f, &cfg.OnSkip)
			f.report(cfg, "/postmark", `{"RecordType":"Other"}`)
		},
		"reports.Config.Transport": func(f *fixture) {
			const topic = "arn:aws:sns:eu-west-1:123456789012:events"
			body := `{"Type":"Notification","TopicArn":"` + topic + `","Signature":"AAAA","SignatureVersion":"2",
				"SigningCertURL":"https://sns.eu-west-1.amazonaws.com/SimpleNotificationService-1.pem"}`

			cfg := reports.Config{Client: f.client(notifyq.ClientConfig{}), SESTopics: []string{topic}, Transport: crashing{f}}
			f.report(cfg, "/ses", body)
		},
	}
}
