package main

import (
	"context"
	"encoding/json"
	"errors"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/smtp"
	"github.com/notifyq/notifyq/templates"
	"github.com/notifyq/notifyq/users"
)

// A feature is an option or a hook that a mailing turns on. Each function may be nil.
type feature struct {
	name      string
	pool      func(*pgxpool.Config)
	templates func(*templates.Config)
	client    func(*notifyq.ClientConfig)
	via       func(*users.Via)
	policy    func(*notifyq.Policy)
	store     func(context.Context, *queue) error
	notice    func(*users.Notice)
	worker    func(*notifyq.WorkerConfig)
	task      func(*task)

	// parts are further definitions for the email's template.
	parts string

	// readsContent means that its cost grows with the size of the mail.
	readsContent bool
}

func apply[T any](edit func(*T), to *T) {
	if edit != nil {
		edit(to)
	}
}

const (
	plainFeature = "plain"
	textFeature  = "TextFromHTML"
)

func featureOf(t task) feature {
	all := features()
	return all[max(slices.IndexFunc(all, func(f feature) bool { return f.name == t.Feature }), 0)]
}

func features() []feature {
	return slices.Concat([]feature{{name: plainFeature, readsContent: true}}, clientFeatures(), noticeFeatures(), workerFeatures())
}

func clientFeatures() []feature {
	payloads := func(check func(json.RawMessage) error) func(*notifyq.ClientConfig) {
		return func(cfg *notifyq.ClientConfig) {
			cfg.Payloads = map[notifyq.Channel]func(json.RawMessage) error{notifyq.ChannelEmail: check}
		}
	}

	return []feature{
		{name: "ValidateRecipient", client: validateRecipients},
		{name: "Validate", readsContent: true, client: func(cfg *notifyq.ClientConfig) { cfg.Validate = accept }},
		{
			name: "ValidateSender",
			client: func(cfg *notifyq.ClientConfig) {
				cfg.ValidateSender = func(notifyq.Notification, []string) error { return nil }
			},
		},
		{name: "smtp.Check", client: payloads(smtp.Check)},
		{
			name:         "own Payloads",
			readsContent: true,
			client:       payloads(func(payload json.RawMessage) error { return smtp.Check(payload) }),
		},
		{
			name: "RecipientKey",
			client: func(cfg *notifyq.ClientConfig) {
				cfg.RecipientKey = func(_ notifyq.Channel, recipient string) string { return strings.ToUpper(recipient) }
			},
		},
		{
			name: "TraceContext",
			client: func(cfg *notifyq.ClientConfig) {
				cfg.TraceContext = func(context.Context) string { return "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01" }
			},
		},
		{name: "cache_describe", pool: func(cfg *pgxpool.Config) { cfg.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeCacheDescribe }},
		{
			name: "pool hook",
			pool: func(cfg *pgxpool.Config) {
				cfg.PrepareConn = func(context.Context, *pgx.Conn) (bool, error) { return true, nil }
			},
		},
	}
}

func accept(notifyq.Notification) error { return nil }

// validateRecipients uses reflection, so that the benchmark also compiles against the releases that have only Validate.
func validateRecipients(cfg *notifyq.ClientConfig) {
	if hook := reflect.ValueOf(cfg).Elem().FieldByName("ValidateRecipient"); hook.IsValid() {
		hook.Set(reflect.ValueOf(accept))
		return
	}
	cfg.Validate = accept
}

func noticeFeatures() []feature {
	return []feature{
		{name: "sensitive", readsContent: true, notice: func(n *users.Notice) { n.Sensitive = true }},
		{name: "group", notice: func(n *users.Notice) { n.Group = "campaign" }},
		{name: "expiry", notice: func(n *users.Notice) { n.ExpiresAt = time.Now().Add(time.Hour) }},
		{name: "tenant and inbox", task: func(t *task) { t.Inbox = true }},
		{name: "UnlessRead", task: func(t *task) { t.Inbox = true }, via: func(v *users.Via) { v.UnlessRead = true }},
		{
			name:  "User.Unread",
			task:  func(t *task) { t.Inbox = true },
			parts: `{{define "text"}}{{.User.Unread}} unread{{end}}`,
		},
		{name: "digest", readsContent: true, via: func(v *users.Via) { v.Digest = time.Second }},
		{name: "fallback", via: func(v *users.Via) {
			v.Fallback = notifyq.ChannelSMS
			v.FallbackAfter = time.Hour
		}},
		{name: textFeature, readsContent: true, parts: `{{define "text"}}{{.TextFromHTML}}{{end}}`},
		{
			name:         "Funcs",
			readsContent: true,
			parts:        `{{define "text"}}{{shout .Data.Edition}}{{end}}`,
			templates:    func(cfg *templates.Config) { cfg.Funcs = map[string]any{"shout": strings.ToUpper} },
		},
		{name: "Reload", templates: func(cfg *templates.Config) { cfg.Reload = true }},
	}
}

func workerFeatures() []feature {
	return []feature{
		{
			name: "Resolve",
			worker: func(cfg *notifyq.WorkerConfig) {
				cfg.Resolve = func(context.Context, []*notifyq.Target) error { return nil }
			},
		},
		{
			name: "Prepare",
			worker: func(cfg *notifyq.WorkerConfig) {
				cfg.Prepare = func(context.Context, *notifyq.Delivery) error { return nil }
			},
		},
		{
			name:         "AllowedRecipients",
			readsContent: true,
			worker:       func(cfg *notifyq.WorkerConfig) { cfg.AllowedRecipients = []string{"@example.test"} },
		},
		{name: "RateLimits", worker: func(cfg *notifyq.WorkerConfig) { cfg.RateLimits = []notifyq.RateLimit{{Max: 5, Window: time.Hour}} }},
		{
			name: "RateShared",
			worker: func(cfg *notifyq.WorkerConfig) {
				p := cfg.Providers[notifyq.ChannelEmail]
				p.RatePerSecond = 100_000
				p.RateShared = true
				cfg.Providers[notifyq.ChannelEmail] = p
			},
		},
		{
			name: "failover",
			worker: func(cfg *notifyq.WorkerConfig) {
				p := cfg.Providers[notifyq.ChannelEmail].Provider
				route := &notifyq.Route{Failover: []notifyq.ProviderConfig{{Name: "first", Provider: p}, {Name: "second", Provider: p}}}
				cfg.Providers[notifyq.ChannelEmail] = notifyq.ProviderConfig{Route: route}
			},
		},
		{
			name: "budget",
			store: func(ctx context.Context, q *queue) error {
				return q.client.SetBudget(ctx, notifyq.ChannelEmail, notifyq.Budget{Daily: 1_000_000}, notifyq.Operation{})
			},
		},
		{
			name: "tenant limits",
			task: func(t *task) { t.Inbox = true },
			store: func(ctx context.Context, q *queue) error {
				return q.client.Limits().Set(ctx, audienceTenant, unreachedLimits(), notifyq.Operation{})
			},
		},
		{
			name:         "suppressions",
			readsContent: true,
			store:        func(ctx context.Context, q *queue) error { return q.fillSuppressions(ctx, 10_000) },
		},
		{name: "quiet hours", policy: func(p *notifyq.Policy) {
			p.TimeZone = "UTC"
			p.QuietHours = distantQuietHours()
		}},
		{name: "category limit", policy: func(p *notifyq.Policy) { p.Limits = []notifyq.CategoryLimit{{Max: 5, Window: time.Hour}} }},
	}
}

// featureCosts returns the measurements of each feature alone, in a small mail and in the newsletter.
func featureCosts(o options) []measurement {
	costs := func(name, what string, base task) measurement {
		m := measurement{
			name:   name,
			what:   "client and server CPU with one feature, for " + what,
			figure: cpuPerMail,
			least:  true,
		}

		for _, f := range features() {
			if base.Articles > 0 && !f.readsContent {
				continue
			}

			t := base
			t.Do = "notifyq mailing"
			t.Feature = f.name
			t.SMTP = true
			t.Scheduling = true
			apply(f.task, &t)
			m.contenders = append(m.contenders, contender{f.name, t})
			if f.name != plainFeature {
				m.targets = append(m.targets, target{of: f.name, to: plainFeature, atMost: 2})
			}
		}

		return m
	}

	small := costs("features", "a small mail", task{Jobs: o.n(5000, 20)})
	small.targets = append(small.targets, target{
		of:     "ValidateRecipient",
		to:     plainFeature,
		figure: notifyAllocations,
		atMost: 1.2,
	})

	return []measurement{small, costs("features-large", "the newsletter", task{Jobs: o.n(2000, 20), Articles: 40, ArticleBytes: 1000})}
}

// storeRules declares the category "news" with a task's feature.
func (a *audience) storeRules(ctx context.Context, t task, channel notifyq.Channel) error {
	f := featureOf(t)
	via := []users.Via{{Channel: channel}}
	apply(f.via, &via[0])

	if t.Inbox {
		via = append(via, users.Via{Channel: users.Inbox})
	}

	policy := notifyq.Policy{Unsubscribe: true}
	apply(f.policy, &policy)

	err := errors.Join(a.root.SetCategory(ctx, "news", users.Category{Via: via}), a.client.Policies().Set(ctx, "news", policy, notifyq.Operation{}))
	if err != nil {
		return err
	}
	if f.store == nil {
		return nil
	}

	return f.store(ctx, a.queue)
}
