package settings

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/server/auth"
	"github.com/notifyq/notifyq/internal/wire/httpclient"
	"github.com/notifyq/notifyq/providers/smtp"
	"github.com/notifyq/notifyq/publishers/webhook"
)

// checker validates the rules between settings, skipping settings that are already invalid. The library checks some of
// these rules too, but under its own field names and only for workers.
type checker struct {
	settings *Settings
	opts     Options
	given    map[string]string
	invalid  map[string]bool
	missing  map[string]bool // required vendor settings that are unset
	account  *account        // set while the settings of a labelled account are checked
	problems []error
}

func (c *checker) check() {
	if c.opts.Channel != "" {
		c.checkProvider()
		c.checkDelivery()
		c.checkVendors()
		c.checkProxy()
		c.checkAllowed()
		return
	}

	needsDatabase := !c.opts.Dev && (c.opts.Only == "" || c.opts.Only == PartDatabase)
	c.requireIf(needsDatabase, "DATABASE_URL", "is required: postgres://user:password@host:5432/name")
	if c.opts.Only != "" {
		return
	}

	s := c.settings
	c.checkTimeout("PROVIDER_TIMEOUT_MS", s.ProviderTimeout)
	c.checkChannelSettings()
	c.checkMetrics()
	c.checkUsers()
	c.checkTemplatesDir()
	c.checkPublicURL()
	c.checkTenantWebhooks()
	c.checkPortal()
	c.requireIf(len(s.Reports.TwilioTokens) > 0, "PUBLIC_URL", "is required with REPORTS_TWILIO_TOKEN, because Twilio signs the URL")

	if c.valid("WORKER_BATCH_SIZE", "WORKER_CONCURRENCY") && s.WorkerBatchSize > 0 && s.WorkerBatchSize < s.WorkerConcurrency {
		c.addProblem("WORKER_BATCH_SIZE", "must be at least WORKER_CONCURRENCY; leave it unset to adapt to throughput")
	}
	if c.valid("MAX_RETRY_DELAY_MS", "BASE_RETRY_DELAY_MS") && s.MaxRetryDelay < s.BaseRetryDelay {
		c.addProblem("MAX_RETRY_DELAY_MS", "must be at least BASE_RETRY_DELAY_MS")
	}
	if c.valid("RATE_LIMIT_RESERVE", "RATE_LIMIT_MAX") && s.RateLimitReserve >= max(s.RateLimitMax, 1) {
		c.addProblem("RATE_LIMIT_RESERVE", "must be less than RATE_LIMIT_MAX")
	}

	// Whether the API has any key is checked when it starts, because the database may hold one.
	if c.opts.servesAPI() && s.Keyless && c.valid("HOST", "API_KEYS") && !auth.IsLoopback(s.Host) {
		c.addProblem("HOST", "must be a loopback address unless API_KEYS lists a key, because -dev and API_KEYS=none admit every caller")
	}

	if c.opts.delivers() {
		c.checkWorker()
	}
}

// checkWorker validates the settings that only a worker uses.
func (c *checker) checkWorker() {
	s := c.settings
	c.checkBroker()
	c.checkChosenWebhookTopics()
	c.checkProxy()
	if s.OutboxOnly {
		c.checkWebhook()
		c.warnOfUnusedDelivery()
		s.dropJobSettings()
		return
	}

	if s.WebhooksOnly {
		c.checkWebhooksOnly()
		c.checkWebhook()
	} else {
		c.checkProvider()
		c.checkDelivery()
		c.checkVendors()
		c.checkWebhook()
		c.checkAllowed()
	}

	if s.RateLimitWindow != time.Hour && c.given["RATE_LIMIT_MAX"] == "" {
		c.warn("RATE_LIMIT_WINDOW_SECONDS is ignored because RATE_LIMIT_MAX is not set")
	}
	if s.ArchiveDir != "" && s.RetentionDays == 0 && c.valid("RETENTION_DAYS") {
		c.addProblem("RETENTION_DAYS", "must be at least 1 with ARCHIVE_DIR")
	}
}

func (c *checker) checkTimeout(name string, timeout time.Duration) {
	limit := max(time.Hour, c.settings.VisibilityTimeout-notifyq.LeaseMargin)
	if c.valid(name, "JOB_VISIBILITY_TIMEOUT_SECONDS") && timeout > limit {
		c.addProblem(name, fmt.Sprintf("must be at most %d, or %d ms shorter than JOB_VISIBILITY_TIMEOUT_SECONDS if that is longer",
			time.Hour.Milliseconds(), notifyq.LeaseMargin.Milliseconds()))
	}
}

// checkProvider validates the non-vendor providers.
func (c *checker) checkProvider() {
	if by := c.namedBy(ProviderHTTP); by != "" {
		c.requireIf(true, "PROVIDER_URL", "is required with "+by)
	}

	if by := c.namedBy(ProviderSMTP); by != "" {
		c.requireIf(true, "SMTP_URL", "is required with "+by)
		c.requireIf(true, "SMTP_FROM", "is required with "+by)
		c.checkTokens()
	}
}

func (c *checker) checkMetrics() {
	if !c.valid("METRICS_PORT", "PORT") {
		return
	}

	s := c.settings
	if s.MetricsPort == nil {
		if s.MetricsHost != "" {
			c.warn("METRICS_HOST is ignored because METRICS_PORT is not set")
		}
		return
	}

	samePort := s.Port != 0 && *s.MetricsPort == s.Port
	sameHost := s.MetricsHost == "" || s.MetricsHost == s.Host
	if samePort && sameHost {
		c.addProblem("METRICS_PORT", "must differ from PORT; leave it unset to serve /metrics only on PORT")
	}
}

// checkTokens validates the SMTP authentication settings.
func (c *checker) checkTokens() {
	usesOAuth := c.given["SMTP_TOKEN_URL"] != ""
	c.requireIf(usesOAuth, "SMTP_CLIENT_ID", "is required with SMTP_TOKEN_URL")
	c.requireIf(usesOAuth, "SMTP_CLIENT_SECRET", "is required with SMTP_TOKEN_URL")
	for _, name := range []string{"SMTP_CLIENT_ID", "SMTP_CLIENT_SECRET", "SMTP_TOKEN_SCOPE", "SMTP_REFRESH_TOKEN"} {
		if !usesOAuth && c.given[name] != "" {
			c.addProblem("SMTP_TOKEN_URL", "is required with "+name)
			break
		}
	}

	if c.settings.SMTPRefreshToken != "" && strings.Contains(strings.ToLower(c.settings.SMTPTokenURL), ".microsoftonline.") {
		c.warn(c.envName("SMTP_REFRESH_TOKEN") + " expires after 90 days at Microsoft, and a restart loses its replacement; " +
			"unset it to use client credentials")
	}

	server, err := smtp.ParseURL(c.settings.SMTPURL)
	if err != nil {
		return // an invalid or missing URL has already been reported
	}

	switch {
	case usesOAuth && (server.Username == "" || server.Password != ""):
		c.addProblem("SMTP_URL", "must have a user and no password with SMTP_TOKEN_URL: smtp://user@host:587")
	case !usesOAuth && server.Username != "" && server.Password == "":
		c.addProblem("SMTP_URL", "must include a password for the user, unless SMTP_TOKEN_URL is set")
	}
}

func (c *checker) checkWebhook() {
	urlGiven := c.given["WEBHOOK_URL"] != ""
	secretGiven := c.given["WEBHOOK_SECRET"] != ""
	noTenantWebhooks := c.valid("ENCRYPTION_KEYS") && len(c.settings.EncryptionKeys) == 0

	switch {
	case urlGiven && !secretGiven:
		c.addProblem("WEBHOOK_SECRET", "is required with WEBHOOK_URL so that the receiver can authenticate events")
	case secretGiven && !urlGiven && !c.opts.Dev: // -dev's demo receiver uses it
		c.addProblem("WEBHOOK_URL", "is required with WEBHOOK_SECRET")
	case c.settings.RequestEvents && !urlGiven && noTenantWebhooks && !c.opts.Dev && !c.settings.brokerTakes(requestFinished):
		c.addProblem("REQUEST_EVENTS", "requires WEBHOOK_URL, or ENCRYPTION_KEYS for tenants' endpoints, or request.finished in "+
			"OUTBOX_BROKER_TOPICS, because nothing else publishes the events")
	}

	if !urlGiven || !c.valid("WEBHOOK_URL", "WEBHOOK_ALLOW_CIDRS", "BLOCK_CIDRS") {
		return
	}

	cfg := webhook.Config{
		URL:        c.settings.WebhookURL,
		Secrets:    []string{placeholderSecret},
		AllowCIDRs: c.settings.WebhookAllowCIDRs,
		BlockCIDRs: c.settings.BlockCIDRs,
	}
	if _, err := webhook.New(cfg); err != nil {
		rule := ruleOf(err).Error()
		if rule == httpclient.RuleNotPublic {
			rule = "must point to the public internet, or to a range in WEBHOOK_ALLOW_CIDRS"
		}
		c.addProblem("WEBHOOK_URL", rule)
	}
}

// requireIf adds a problem if a required setting is missing.
func (c *checker) requireIf(needed bool, name, rule string) {
	if needed && c.given[name] == "" {
		c.addProblem(name, rule)
	}
}

// valid reports whether all the named settings are valid.
func (c *checker) valid(names ...string) bool {
	return !slices.ContainsFunc(names, func(name string) bool { return c.invalid[name] })
}

func (c *checker) addProblem(name, rule string) {
	c.problems = append(c.problems, errors.New(c.envName(name)+": "+rule))
}

func (c *checker) warn(text string) {
	c.settings.Warnings = append(c.settings.Warnings, text)
}
