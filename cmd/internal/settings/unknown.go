package settings

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/cmd/internal/vendors"
	"github.com/notifyq/notifyq/internal/base/lazyregexp"
	"github.com/notifyq/notifyq/internal/base/suggest"
)

const (
	// maxTypoDistance is the largest edit distance that counts as a typo.
	maxTypoDistance = 2
	// minTypoLength keeps HOME from being taken for HOST.
	minTypoLength = 8
	// maxWarnings is enough to see that something is wrong.
	maxWarnings = 10
	// maxNameBytes bounds the names that appear in warnings.
	maxNameBytes = 100
)

// ownPrefixes are unlikely to be used by other programs.
var ownPrefixes = []string{"WORKER_", "WEBHOOK_", "RATE_LIMIT_", "MOCK_", "REPORTS_", "OUTBOX_BROKER_"}

// wrongNames maps names that other programs use to the settings that take their place. It omits the names of required
// settings, whose absence is an error anyway.
var wrongNames = func() map[string]string {
	names := map[string]string{}
	for setting, wrong := range map[string]string{
		"SMTP_URL": "SMTP_HOST SMTP_SERVER SMTP_ADDRESS SMTP_PORT SMTP_USER SMTP_USERNAME SMTP_PASS SMTP_PASSWORD SMTP_TLS SMTP_SECURE " +
			"MAIL_HOST EMAIL_HOST",
		"SMTP_FROM":                      "SMTP_SENDER MAIL_FROM EMAIL_FROM FROM_EMAIL FROM_ADDRESS",
		"API_KEYS":                       "API_KEY API_TOKEN API_TOKENS",
		"WORKER_CONCURRENCY":             "CONCURRENCY MAX_CONCURRENCY WORKERS WORKER_COUNT",
		"WORKER_BATCH_SIZE":              "BATCH_SIZE",
		"MAX_RETRIES":                    "MAX_ATTEMPTS RETRIES RETRY_LIMIT",
		"AMBIGUOUS_POLICY":               "ON_AMBIGUOUS",
		"EMAIL_SENDERS":                  "SENDERS ALLOWED_SENDERS",
		"ENCRYPTION_KEYS":                "ENCRYPTION_SECRET",
		"CATEGORIES_FILE":                "CATEGORIES CATEGORY_FILE CATEGORIES_PATH POLICIES_FILE",
		"PUBLIC_URL":                     "BASE_URL EXTERNAL_URL UNSUBSCRIBE_URL PUBLIC_BASE_URL PUBLIC_HOST",
		"DATABASE_SCHEMA":                "SCHEMA DB_SCHEMA",
		"DATABASE_POOL_MAX":              "POOL_SIZE DB_POOL_SIZE DATABASE_POOL_SIZE",
		"DATABASE_READ_URL":              "DATABASE_REPLICA_URL READ_DATABASE_URL",
		"HOST":                           "BIND_ADDRESS LISTEN_ADDR LISTEN_ADDRESS",
		"PORT":                           "HTTP_PORT",
		"METRICS_PORT":                   "METRICS_ADDR METRICS_ADDRESS PROMETHEUS_PORT",
		"PROVIDER_EMAIL":                 "EMAIL_PROVIDER",
		"PROVIDER_SMS":                   "SMS_PROVIDER",
		"PROVIDER_PUSH":                  "PUSH_PROVIDER",
		"RATE_LIMIT_MAX":                 "RATE_LIMIT",
		"WEBHOOK_URL":                    "WEBHOOK WEBHOOK_ENDPOINT",
		"BLOCK_CIDRS":                    "BLOCKED_CIDRS DENY_CIDRS WEBHOOK_BLOCK_CIDRS TENANT_WEBHOOK_BLOCK_CIDRS WEBPUSH_BLOCK_CIDRS CHATWEBHOOK_BLOCK_CIDRS",
		"WEBHOOK_SECRET":                 "WEBHOOK_SIGNING_SECRET",
		"OUTBOX_BROKER_URL":              "OUTBOX_BROKER OUTBOX_URL",
		"OUTBOX_BROKER_TOPICS":           "OUTBOX_TOPICS",
		"RETENTION_DAYS":                 "JOB_RETENTION_DAYS",
		"RECIPIENT_COUNTRY":              "DEFAULT_COUNTRY",
		"WORKER_POLL_INTERVAL_MS":        "POLL_INTERVAL POLL_INTERVAL_MS",
		"WORKER_SHUTDOWN_TIMEOUT_MS":     "SHUTDOWN_TIMEOUT SHUTDOWN_TIMEOUT_MS",
		"JOB_VISIBILITY_TIMEOUT_SECONDS": "VISIBILITY_TIMEOUT VISIBILITY_TIMEOUT_SECONDS",
	} {
		for name := range strings.FieldsSeq(wrong) {
			names[name] = setting
		}
	}

	return names
}()

// safeguardNames matches other names for the safeguards, whose absence would go unnoticed. Some are not settings at all.
var safeguardNames = []struct {
	pattern lazyregexp.Regexp
	remedy  string
}{
	{
		safeguardName(`(ALLOWED|ALLOW)_(EMAILS|EMAIL_DOMAINS|NUMBERS|PHONE_NUMBERS|COUNTRIES|COUNTRY_CODES)|(EMAIL|SMS|RECIPIENTS?)_(ALLOW_?LIST|WHITELIST|ALLOWED_DOMAINS)`),
		"use ALLOWED_RECIPIENTS or PROVIDER_<CHANNEL>_ALLOWED_RECIPIENTS",
	},
	{
		safeguardName(`(DAILY_)?BUDGETS?(_DAILY)?|DAILY_(LIMIT|QUOTA)`),
		"budgets are stored with: notifyq budgets set CHANNEL -daily NUMBER",
	},
	{
		safeguardName(`(DEFAULT_)?TENANT_(LIMITS?|QUOTAS?|RATE(_LIMIT)?|BACKLOG|DAILY_(LIMIT|QUOTA))`),
		"tenant limits are stored with: notifyq limits set -defaults",
	},
	{
		safeguardName(`(EXPIRES?_AFTER|(JOB|NOTIFICATION|MESSAGE)_(TTL|EXPIRY))`),
		"an expiry is stored with: notifyq policies set CATEGORY",
	},
	{
		safeguardName(`(RECIPIENT_)?RATE_LIMIT(_MAX|_PER_(RECIPIENT|SECOND|MINUTE|HOUR|DAY))?`),
		"use RATE_LIMIT_MAX for each recipient, or PROVIDER_<CHANNEL>_RATE_PER_SECOND for a channel",
	},
	{safeguardName(`AUTO_?SUPPRESS\w*|SUPPRESS_(HARD_)?BOUNCES`), "did you mean AUTO_SUPPRESS?"},
	{safeguardName(`(DATA|JOBS?|NOTIFICATIONS?)_RETENTION|RETENTION_PERIOD`), "did you mean RETENTION_DAYS?"},
	{safeguardName(`(USER_)?TOKEN_KEYS|USERS?_TOKEN_SECRETS?`), "did you mean USERS_TOKEN_KEYS?"},
}

// safeguardName also matches the name with a channel or a unit.
func safeguardName(pattern string) lazyregexp.Regexp {
	const channel = `(EMAIL|SMS|PUSH)`
	return lazyregexp.New(`^(NOTIFYQ_|PROVIDER_)?(` + channel + `_)?(` + pattern + `)(_` + channel + `|_(MS|SECONDS|MINUTES|HOURS|DAYS))?$`)
}

// safeguardRemedy returns what to use instead of a variable that is meant as a safeguard, or "".
func safeguardRemedy(name string) string {
	for _, safeguard := range safeguardNames {
		if safeguard.pattern.MatchString(name) {
			return safeguard.remedy
		}
	}
	return ""
}

// reportSecret captures the source in a name for its secret, as in REPORTS_RESEND_KEY or RESEND_WEBHOOK_SECRET.
var reportSecret = regexp.MustCompile(`^(?:REPORTS?_([A-Z]+)(?:_\w+)?|([A-Z]+)_(?:WEBHOOK_\w*(?:SECRET|KEY|TOKEN)|SIGNING_KEY|SIGNATURE_SECRET|TOPIC_ARN))$`)

var unitSuffix = regexp.MustCompile(`_(MS|SECONDS|MINUTES|HOURS|DAYS|MB)$`)

// intendedSetting returns the setting that name stands for: by a name from another program, with the prefix NOTIFYQ_, or with a
// wrong or missing unit. Each report source has only one setting.
func intendedSetting(name string, rows []setting) string {
	if setting := wrongNames[name]; setting != "" {
		return setting
	}

	stem := unitSuffix.ReplaceAllString(strings.TrimPrefix(name, "NOTIFYQ_"), "")
	for i := range rows {
		if unitSuffix.ReplaceAllString(rows[i].name, "") == stem && rows[i].name != name {
			return rows[i].name
		}
	}

	if source := reportSecret.FindStringSubmatch(name); source != nil {
		for i := range rows {
			if strings.HasPrefix(rows[i].name, "REPORTS_"+source[1]+source[2]+"_") {
				return rows[i].name
			}
		}
	}
	return ""
}

// accountLabel captures the labels in a list of providers.
var accountLabel = regexp.MustCompile(`([a-z][a-z0-9]*)_[a-z]+`)

// withoutChannels omits the variables that belong only to channels that were not loaded.
func withoutChannels(given map[string]string, configured, loaded []notifyq.Channel) map[string]string {
	kept := prefixesOf(given, loaded)
	rest := maps.Clone(given)
	for _, prefix := range prefixesOf(given, configured) {
		if !slices.Contains(kept, prefix) {
			maps.DeleteFunc(rest, func(name, _ string) bool { return strings.HasPrefix(name+"_", prefix+"_") })
		}
	}
	return rest
}

// prefixesOf returns how the variables of the channels and of their labelled accounts begin.
func prefixesOf(given map[string]string, channels []notifyq.Channel) []string {
	var found []string
	for _, channel := range channels {
		setting := channelSetting(channel)
		found = append(found, setting)

		providers := strings.ToLower(given[setting] + "," + given[setting+tenantsSuffix])
		for _, account := range accountLabel.FindAllStringSubmatch(providers, -1) {
			found = append(found, strings.ToUpper(account[1]))
		}
	}
	return found
}

// providerLimit matches a per-provider limit, and captures the channel's setting.
var providerLimit = regexp.MustCompile(`^(PROVIDER_[A-Z0-9]+)_\w+_(?:TIMEOUT_MS|CONCURRENCY|RATE_PER_SECOND|RATE_SHARED)$`)

// unknownVariables returns warnings for environment variables that look like mistyped or misnamed settings. It suggests only names
// in rows, which excludes unused vendors.
func unknownVariables(given map[string]string, rows []setting) []string {
	index := newSettingIndex(rows)

	var warnings []string
	for name, value := range given {
		isForeign := isServiceLink(value) || strings.HasPrefix(name, "AWS_")
		if index.known[name] || isForeign || len(name) > maxNameBytes {
			continue
		}

		if advice := index.advice(name); advice != "" {
			warnings = append(warnings, "unknown environment variable "+name+"; "+advice)
		}
	}

	slices.Sort(warnings)
	return warnings[:min(len(warnings), maxWarnings)]
}

// settingIndex tells settings from other environment variables.
type settingIndex struct {
	rows     []setting       // the settings that may be suggested
	known    map[string]bool // every valid name
	unserved map[string]bool // the built-in channels that were not loaded, by channelSetting
}

func newSettingIndex(rows []setting) *settingIndex {
	index := &settingIndex{rows: rows, known: map[string]bool{}, unserved: map[string]bool{}}
	index.add(rows)
	index.add(vendorRows(vendors.Values{}, everyVendor))

	for _, channel := range builtInChannels { // another worker may serve it
		name := channelSetting(channel)
		index.unserved[name] = !index.known[name]
		index.add(overrideRows(name, &Own{}))
	}
	return index
}

func (x *settingIndex) add(rows []setting) {
	for _, row := range rows {
		x.known[row.name] = true
		x.known[row.name+fileSuffix] = row.secret
	}
}

// advice says what to do about an unknown variable. It returns "" if the variable is probably not meant for this process.
func (x *settingIndex) advice(name string) string {
	base, isFile := strings.CutSuffix(name, fileSuffix)
	meant := intendedSetting(base, x.rows)
	if meant == "" && isKubernetesVariable(name) {
		return ""
	}

	limit := providerLimit.FindStringSubmatch(name)

	// The limit belongs to a channel that another worker may serve.
	if limit != nil && x.unserved[limit[1]] {
		return ""
	}

	meant = cmp.Or(meant, nearestSetting(base, x.rows))
	if isFile && x.known[meant+fileSuffix] {
		meant += fileSuffix
	}
	if meant != "" {
		return "did you mean " + meant + "?"
	}

	if remedy := safeguardRemedy(base); remedy != "" {
		return remedy
	}

	switch {
	case limit != nil && x.known[limit[1]]:
		return "per-provider limits apply only to the providers of a channel that has several"
	case strings.HasPrefix(name, "PROVIDER_"):
		return "per-channel settings apply only to channels listed in CHANNELS"
	case slices.ContainsFunc(ownPrefixes, func(p string) bool { return strings.HasPrefix(name, p) }):
		return "the command help settings lists them"
	default:
		return ""
	}
}

// isKubernetesVariable reports whether name looks like a Kubernetes service variable, such as WORKER_SERVICE_HOST.
func isKubernetesVariable(name string) bool {
	return strings.Contains(name, "_SERVICE_") || strings.HasSuffix(name, "_PORT") || strings.Contains(name, "_PORT_")
}

func nearestSetting(name string, rows []setting) string {
	least := maxTypoDistance + 1
	var found string
	for i := range rows {
		known := rows[i].name
		if min(len(name), len(known)) < minTypoLength {
			continue
		}

		if d := suggest.Distance(strings.ToUpper(name), known); d < least {
			least = d
			found = known
		}
	}

	return found
}
