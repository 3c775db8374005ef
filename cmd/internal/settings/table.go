package settings

import (
	"slices"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/cmd/internal/vendors"
)

// The groups of Help, in its order.
const (
	groupDatabase  = "Database"
	groupHTTP      = "HTTP and logs"
	groupJobs      = "Jobs"
	groupWorker    = "Worker"
	groupProvider  = "Provider"
	groupWebhook   = "Webhook"
	groupPortal    = "Portal"
	groupBroker    = "Message broker"
	groupRetention = "Retention"
	groupUsers     = "Users"
)

// Upper bounds, which match the library's where it has them.
const (
	maxDelayMs  = 24 * 60 * 60 * 1000
	maxHourMs   = 60 * 60 * 1000
	daySeconds  = 24 * 60 * 60
	maxKeepDays = 3650
)

// table has every setting, bound to the fields of s.
func table(s *Settings) []setting {
	return slices.Concat(
		databaseRows(s),
		httpRows(s),
		jobRows(s),
		workerRows(s),
		providerRows(s),
		webhookRows(s),
		portalRows(s),
		brokerRows(s),
		reportSourceRows(s),
		retentionRows(s),
		userRows(s),
	)
}

func databaseRows(s *Settings) []setting {
	return group(
		groupDatabase,
		row("DATABASE_URL", "", databaseURL(&s.DatabaseURL),
			"PostgreSQL connection string; required except with -dev, which starts its own server if this is unset").asSecret(),
		row("DATABASE_READ_URL", "", databaseURL(&s.DatabaseReadURL),
			"connection string of a read replica for notifyq-api").asSecret().readBy(RoleAPI),
		row("DATABASE_SCHEMA", notifyq.DefaultSchema, schemaName(&s.DatabaseSchema), "schema that contains the notifyq tables"),
		row("DATABASE_GRANT_TO", "", role(&s.DatabaseGrantTo),
			"role that migrate up grants privileges to; set it if the API and workers do not use the migration role"),
		row("DATABASE_HINTS", string(notifyq.HintsAuto), enum(&s.DatabaseHints, notifyq.HintsAuto, notifyq.HintsOn, notifyq.HintsOff),
			"whether workers use the ctid fast path; auto disables it on engines that store rows differently, such as Citus").readBy(RoleWorker),
		row("DATABASE_POOL_MAX", "10", integer(&s.DatabasePoolMax, 1, 1000),
			"connection pool size; health checks open 1 more connection and a worker 3, plus 1 with RATE_LIMIT_MAX, 1 with REQUEST_EVENTS, up to 3 once notify_json is used, 2 with WEBHOOK_URL, 3 with OUTBOX_BROKER_URL and 2 once a tenant has a webhook endpoint"),
	)
}

func httpRows(s *Settings) []setting {
	return group(
		groupHTTP,
		row("HOST", "127.0.0.1", host(&s.Host), "address to listen on; 0.0.0.0 or :: listens on all interfaces"),
		row("PORT", "3000", integer(&s.Port, 0, 65535), "port to listen on; 0 picks a free port"),
		row("METRICS_PORT", "", metricsPort(&s.MetricsPort),
			"port that serves /metrics without an API key; a worker then does not serve it on PORT; 0 picks a free port"),
		row("METRICS_HOST", "", host(&s.MetricsHost), "address of METRICS_PORT; defaults to HOST"),
		row("PUBLIC_URL", "", publicURL(&s.PublicURL),
			"URL of notifyq-api as seen from the internet, for unsubscribe links and delivery reports; set it on workers too"),
		row("PUBLIC_NAME", "", senderNames(&s.SenderNames),
			"your name in the portal and on the preference and unsubscribe pages; on those two, TENANT=NAME replaces it for one tenant").readBy(RoleAPI),
		row("LOG_LEVEL", "info", level(&s.LogLevel), "minimum log level"),
		row("API_KEYS", "", apiKeys(&s.APIKeys, &s.Keyless),
			"API keys, in addition to keys created with notifyq-api keys; the API needs a key to start, unless this is none and HOST is loopback").asSecret().readBy(RoleAPI),
		row("API_REQUIRE_REASON", "false", boolean(&s.APIRequireReason),
			"reject operator actions that do not include a reason").readBy(RoleAPI),
		row("API_MEMORY_MB", "128", integer(&s.APIMemoryMB, 16, 1<<20),
			"memory limit in MiB for in-flight request and response bodies; one API key can use at most half").readBy(RoleAPI),
		row("API_MAX_CONNECTIONS", "4096", integer(&s.APIMaxConnections, 16, 1<<20),
			"maximum client connections; one API key can use a third, and the longest-idle connection is closed at the limit").readBy(RoleAPI),
		row("DOCS", "true", boolean(&s.Docs), "serve /openapi.json and /docs").readBy(RoleAPI),
		row("CONSOLE", "true", boolean(&s.Console), "serve the web console at /console").readBy(RoleAPI),
		row("DEMO", "false", boolean(&s.Demo), "serve the demo webhook receiver at POST /webhooks/mock").readBy(RoleAPI),
	)
}

func jobRows(s *Settings) []setting {
	return group(
		groupJobs,
		row("CHANNELS", "EMAIL,SMS,PUSH", channels(&s.Channels), "channels that the API accepts and the worker serves"),
		row("MAX_RETRIES", "999", integer(&s.MaxRetries, 0, notifyq.MaxAttemptsLimit-1),
			"default number of retries after the first attempt; at 999, retries stop after GIVE_UP_AFTER_HOURS; workers with USERS=true read it too").readBy(RoleAPI),
		row("AMBIGUOUS_POLICY", string(notifyq.AmbiguousRetry), enum(&s.AmbiguousPolicy, notifyq.AmbiguousRetry, notifyq.AmbiguousPark),
			"default action when the outcome of an attempt is unknown; park dead-letters the job; workers with USERS=true read it too").readBy(RoleAPI),
		row("EMAIL_SENDERS", "", senders(&s.EmailSenders),
			"addresses and domains allowed as an email's from; semicolons separate lists, and TENANT= starts a tenant's list"),
		row("EMAIL_ANY_SENDER_NAME", "false", boolean(&s.anySenderName),
			"let a tenant without a list of senders give the configured address any name").readBy(RoleWorker),
		row("RECIPIENT_FORMS", FormsApart, enum(&s.RecipientForms, FormsApart, FormsTogether, FormsAliases),
			"recipient matching in notifyq-api, and in workers with USERS=true; together also matches the national and international forms "+
				"of a phone number and the spellings of a non-ASCII email address, and aliases also ignores +tags").readBy(RoleAPI),
		row("RECIPIENT_COUNTRY", "", country(&s.RecipientCountry),
			"country of phone numbers without a country code, which the built-in SMS providers then receive in E.164"),
		row("TEMPLATES_DIR", "", directory(&s.TemplatesDir),
			"directory of templates, with which the API checks templated payloads and the worker renders them"),
		row("TEMPLATES_LOCALE", "", templatesLocale(&s.TemplatesLocale),
			"default language of templates, which is also the language of files that name none"),
		row("TEMPLATES_URL_SCHEMES", "", urlSchemes(&s.TemplatesURLSchemes),
			"URL schemes that a template's variable may give a link, in addition to http, https, mailto, tel, sms, cid and webcal"),
		row("CATEGORIES_FILE", "", directory(&s.CategoriesFile),
			"JSON file of up to 200 categories with their policies, and at most 1 MiB; the API stores them at startup").readBy(RoleAPI),
	)
}

func workerRows(s *Settings) []setting {
	return group(
		groupWorker,
		row("WORKER_CONCURRENCY", "10", integer(&s.WorkerConcurrency, 1, 10_000), "maximum concurrent attempts per worker"),
		row("WORKER_BATCH_SIZE", "", integer(&s.WorkerBatchSize, 1, 10_000).ifSet(&s.WorkerBatchSize),
			"maximum jobs a worker holds, at least WORKER_CONCURRENCY; if unset, it starts at 100 and grows with throughput"),
		row("WORKER_PAYLOAD_MEMORY_MB", "32", integer(&s.WorkerPayloadMemoryMB, 1, 2000),
			"total size in MiB of the large payloads that a worker sends concurrently; allow the process about six times as much"),
		row("WORKER_POLL_INTERVAL_MS", "1000", millis(&s.WorkerPollInterval, 10, maxHourMs),
			"how often an idle worker polls for due jobs"),
		row("WORKER_SHUTDOWN_TIMEOUT_MS", "10000", millis(&s.WorkerShutdownTimeout, 1, maxHourMs),
			"time that in-flight attempts get during graceful shutdown; allow 5 s more before killing the process"),

		row("JOB_VISIBILITY_TIMEOUT_SECONDS", "300", seconds(&s.VisibilityTimeout, 1, daySeconds),
			"lease duration, after which a crashed worker's jobs are recovered; leases of long attempts are renewed"),
		row("RECOVERY_INTERVAL_MS", "30000", millis(&s.RecoveryInterval, 100, maxDelayMs),
			"how often a worker checks for expired leases"),

		row("BASE_RETRY_DELAY_MS", "1000", millis(&s.BaseRetryDelay, 1, maxDelayMs),
			"initial delay of the exponential backoff; doubles after each failed attempt"),
		row("MAX_RETRY_DELAY_MS", "3600000", millis(&s.MaxRetryDelay, 1, maxDelayMs),
			"maximum backoff delay; at least BASE_RETRY_DELAY_MS"),
		row("GIVE_UP_AFTER_HOURS", "24", hours(&s.GiveUpAfter, 1, 365*24),
			"how long a job without an attempt limit is retried before it is dead-lettered"),
		row("MAX_UNANSWERED_CALLS", "5", integer(&s.MaxUnansweredCalls, 1, notifyq.MaxAttemptsLimit),
			"number of calls without a response after which a job without an attempt limit is dead-lettered; bounds duplicates"),

		row("ALLOWED_RECIPIENTS", "", allowedRecipients(s, ""),
			"the only domains, number prefixes and recipients that are sent to, on every channel; also holds back tenants' webhooks"),
		row("AUTO_SUPPRESS", "true", boolean(&s.AutoSuppress),
			"suppress a recipient after a definite refusal, such as an unknown mailbox, a dead token or STOP"),
		row("REQUEST_EVENTS", "false", boolean(&s.RequestEvents),
			"publish a request.finished event with the outcome of each idempotency key; requires WEBHOOK_URL, ENCRYPTION_KEYS or that topic in OUTBOX_BROKER_TOPICS"),
		row("REPORT_WAIT_MS", "auto", reportWait(&s.ReportWait),
			"how long a retry after an unknown outcome waits for a delivery report; auto is 15 s on channels that receive reports"),

		row("DISABLE_HIGH_PRIORITY_SLOT", "false", boolean(&s.DisableHighPrioritySlot),
			"let any job use every slot; by default one is reserved for HIGH jobs if they are in use and WORKER_CONCURRENCY is 5 or more"),
		row("LOW_PRIORITY_SHARE", "0", fraction(&s.LowPriorityShare, 0.9),
			"fraction of each claim offered to lower priorities first, to prevent starvation; 0 means strict priority"),

		row("RATE_LIMIT_MAX", "0", integer(&s.RateLimitMax, 0, 10_000),
			"maximum messages per recipient in the rate limit window; 0 disables the limit"),
		row("RATE_LIMIT_RESERVE", "0", integer(&s.RateLimitReserve, 0, 9_999),
			"how many of those messages are kept for HIGH jobs, such as login codes; less than RATE_LIMIT_MAX"),
		row("RATE_LIMIT_WINDOW_SECONDS", "3600", seconds(&s.RateLimitWindow, 1, 31*daySeconds),
			"length of the sliding rate limit window"),
	)
}

func providerRows(s *Settings) []setting {
	rows := group(
		groupProvider,
		row("PROVIDER", "", enum(&s.Provider, providerNames()...),
			"default provider; notifyq-worker requires it unless every channel has its own, or OUTBOX_BROKER_URL or ENCRYPTION_KEYS is set, and -dev defaults to mock, which sends nothing"),
		row("PROVIDER_TIMEOUT_MS", "60000", millis(&s.ProviderTimeout, 1, maxDelayMs),
			"timeout per attempt; the default is 600000 for smtp and 10000 for chatwebhook; above 3600000, JOB_VISIBILITY_TIMEOUT_SECONDS must be longer").readBy(RoleWorker),
		row("BLOCK_CIDRS", "", blockedCIDRs(&s.BlockCIDRs),
			"up to 1,000 further networks, such as your cluster's, that the SSRF protection blocks for WEBHOOK_URL, tenants' endpoints, "+
				"chatwebhook and webpush; set it for the API and workers"),
	)

	rows = append(rows, proxyRows(s)...)
	rows = append(rows, group(
		groupOf(ProviderMock),
		row("MOCK_FAILURE_RATE", "0", fraction(&s.MockFailureRate, 1), "fraction of attempts that fail with a transient error"),
	)...)

	rows = append(rows, group(
		groupOf(ProviderSMTP),
		row("SMTP_URL", "", smtpURL(&s.SMTPURL), "SMTP server address and credentials").asSecret(),
		row("SMTP_FROM", "", sender(&s.SMTPFrom), "sender address"),
		row("SMTP_TOKEN_URL", "", tokenURL(&s.SMTPTokenURL),
			"OAuth 2 token endpoint; access tokens replace the password in SMTP_URL"),
		row("SMTP_CLIENT_ID", "", clientID(&s.SMTPClientID), "OAuth 2 client ID"),
		row("SMTP_CLIENT_SECRET", "", credential(&s.SMTPClientSecret), "OAuth 2 client secret").asVerbatimSecret(),
		row("SMTP_TOKEN_SCOPE", "", scopes(&s.SMTPTokenScope), "OAuth 2 scopes to request"),
		row("SMTP_REFRESH_TOKEN", "", credential(&s.SMTPRefreshToken),
			"OAuth 2 refresh token, required by Google; if unset, the client credentials grant is used").asSecret(),
	)...)

	return append(rows, group(
		groupOf(ProviderHTTP),
		row("PROVIDER_URL", "", providerURL(&s.ProviderURL), "URL that messages are posted to").asSecret(),
		row("PROVIDER_URL_RAW_BODY", "false", boolean(&s.ProviderURLRawBody), "post only the payload, without the envelope"),
		row("PROVIDER_URL_DEDUPLICATES", "false", boolean(&s.ProviderURLDeduplicates),
			"declare that the gateway sends each idempotency key only once, so that MAX_UNANSWERED_CALLS does not apply"),
	)...)
}

// groupOf returns the heading for a provider's settings.
func groupOf(provider string) string { return groupProvider + " " + provider }

// allRows returns the table plus the per-channel and vendor settings.
func allRows() []setting {
	rows := table(&Settings{})
	before := func(group string, more []setting) {
		at := slices.IndexFunc(rows, func(s setting) bool { return s.group == group })
		rows = slices.Insert(rows, at, more...)
	}

	before(groupOf(ProviderMock), overrideRows("PROVIDER_<CHANNEL>", &Own{}))
	before(groupOf(ProviderMock), allowedRows(&Settings{}, "<CHANNEL>"))
	before(groupOf(ProviderMock), limitRows("PROVIDER_<CHANNEL>_<NAME>", "provider", &Limits{}))
	before(groupWebhook, vendorRows(vendors.Values{}, everyVendor))
	return rows
}

func webhookRows(s *Settings) []setting {
	return group(
		groupWebhook,
		row("WEBHOOK_URL", "", webhookURL(&s.WebhookURL),
			"URL that receives job outcome events; set it on every worker, because a worker without it records no events").asSecret(),
		row("WEBHOOK_SECRET", "", webhookSecrets(&s.WebhookSecrets),
			"webhook signing secrets, newest first; notifyq-api reads them only with DEMO").asSecret().readBy(bothRoles),
		row("WEBHOOK_TOPICS", "", topicFilter(&s.chosenWebhookTopics, "WEBHOOK_URL"),
			"topics that go to WEBHOOK_URL; defaults to @notifyq, or with OUTBOX_BROKER_TOPICS to all that the broker does not take; "+
				"* adds the application's events"),

		row("WEBHOOK_POLL_INTERVAL_MS", "1000", millis(&s.WebhookPollInterval, 10, maxHourMs),
			"how often an idle relay polls for due events, also for a broker"),
		row("WEBHOOK_TIMEOUT_MS", "15000", millis(&s.WebhookTimeout, 1, maxHourMs), "timeout per webhook request"),
		row("WEBHOOK_MAX_ATTEMPTS", "10", integer(&s.WebhookMaxAttempts, 1, notifyq.MaxAttemptsLimit),
			"number of failed attempts after which an event is no longer retried"),
		row("WEBHOOK_JOB_BACKOFF", "false", boolean(&s.WebhookJobBackoff),
			"retry webhooks with BASE_RETRY_DELAY_MS and MAX_RETRY_DELAY_MS, if you changed either, instead of their three-day schedule"),
		row("WEBHOOK_EVENT_DETAILS", "false", boolean(&s.WebhookEventDetails),
			"add the job's tenant, channel, idempotency key, user, group, category and reason to the bodies of job events"),
		row("WEBHOOK_ALLOW_CIDRS", "", cidrs(&s.WebhookAllowCIDRs),
			"private networks that are exempt from the SSRF protection of WEBHOOK_URL"),

		row("TENANT_WEBHOOK_TOPICS", "", webhookTopics(&s.TenantWebhookTopics),
			"the application's topics, to which tenants' endpoints can subscribe; add @notifyq to keep offering notifyq's events; "+
				"requires ENCRYPTION_KEYS").readBy(RoleAPI),
		row("TENANT_WEBHOOK_BODY", "envelope", enum(&s.TenantWebhookBody, notifyq.WebhookBodyEnvelope, notifyq.WebhookBodyData),
			"body format of tenants' new endpoints; data sends only the event's data").readBy(RoleAPI),
		row("TENANT_WEBHOOK_HEADERS", "", headerTemplates(&s.TenantWebhookHeaders),
			"the application's own headers in tenants' webhooks, such as its signature; requires ENCRYPTION_KEYS").asSecret(),
		row("TENANT_WEBHOOK_ALLOW_CIDRS", "", cidrs(&s.TenantWebhookAllowCIDRs),
			"private networks that tenants' webhook endpoints may use; set it for the API and workers").readBy(bothRoles),
		row("TENANT_WEBHOOK_RETENTION_DAYS", "30", integer(&s.TenantWebhookRetentionDays, 1, maxKeepDays),
			"days for which deliveries to tenants' endpoints can be listed and resent after they succeed or fail"),
		row("ENCRYPTION_KEYS", "", encryptionKeys(&s.EncryptionKeys),
			"keys that encrypt the secrets of tenants' webhook endpoints, newest first; use the same keys for the API and workers").asSecret().readBy(bothRoles),
	)
}

func retentionRows(s *Settings) []setting {
	return group(
		groupRetention,
		row("RETENTION_DAYS", "0", integer(&s.RetentionDays, 0, maxKeepDays),
			"days until finished jobs and redrives are deleted; 0 keeps them forever"),
		row("ARCHIVE_DIR", "", directory(&s.ArchiveDir),
			"directory in which jobs are archived as JSON Lines before they are deleted; requires RETENTION_DAYS"),
		row("EVENT_RETENTION_DAYS", "0", integer(&s.EventRetentionDays, 0, maxKeepDays),
			"days until published events are deleted; 0 keeps them forever"),
		row("PARKED_EVENT_RETENTION_DAYS", "0", integer(&s.ParkedEventRetentionDays, 0, maxKeepDays),
			"days until events that are no longer retried are deleted, including events for a disabled endpoint; 0 keeps them forever"),
		row("AUDIT_RETENTION_DAYS", "0", integer(&s.AuditRetentionDays, 0, maxKeepDays),
			"days until audit entries are deleted, which needs the DELETE privilege on operations; 0 keeps them forever"),
	)
}

func group(name string, rows ...setting) []setting {
	for i := range rows {
		rows[i].group = name
	}
	return rows
}
