package settings

import (
	"maps"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/keyring"
	"github.com/notifyq/notifyq/internal/base/unicode15"
)

// Compared returns the settings that the health report compares between processes, in addition to those that the library
// registers. They include no credential.
func (s Settings) Compared(role Role) []notifyq.Setting {
	all := append(s.apiDefaults(role), s.comparedTemplates()...)

	blocked := slices.SortedFunc(slices.Values(s.BlockCIDRs), netip.Prefix.Compare)
	all = append(all, notifyq.Setting{Name: "BLOCK_CIDRS", Value: joinCommas(blocked)})

	if s.TenantWebhookHeaders != "" && role == RoleWorker {
		all = append(all, s.comparedHeaders())
	}
	if s.Users && role == RoleWorker {
		all = append(all, notifyq.Setting{Name: "USERS_RETENTION_DAYS", Value: strconv.Itoa(s.UsersRetentionDays)})
	}
	if s.Users && role == RoleAPI {
		keys, _ := keyring.Parse(s.UsersTokenKeys) // validated when they were read
		fingerprints := slices.Sorted(slices.Values(keys.Setting().Fingerprints))
		all = append(all, notifyq.Setting{Name: "USERS_TOKEN_KEYS", Value: joinCommas(fingerprints)})
		all = append(all, s.comparedPayloadLimits()...)
	}

	channels := slices.Sorted(slices.Values(s.Channels))
	for _, channel := range slices.Compact(channels) {
		if role == RoleWorker && len(s.FailoverOf(channel)) == 0 {
			continue
		}

		values := s.channelValues(channel, role)
		for _, name := range slices.Sorted(maps.Keys(values)) {
			if values[name] != "" || role == RoleWorker { // the API only validates with them, so it may lack them
				all = append(all, notifyq.Setting{Name: name, Channel: channel, Value: values[name]})
			}
		}
	}

	return all
}

func (s Settings) comparedTemplates() []notifyq.Setting {
	if s.WebhooksOnly {
		return nil // it renders nothing
	}
	if s.TemplatesDir == "" {
		return []notifyq.Setting{{Name: "TEMPLATES_DIR"}}
	}

	return []notifyq.Setting{
		{Name: "TEMPLATES_DIR", Value: "set"}, // the path may differ between machines
		{Name: "TEMPLATES_URL_SCHEMES", Value: joinCommas(s.TemplatesURLSchemes)},
		{Name: "TEMPLATES_LOCALE", Value: strings.ToLower(strings.ReplaceAll(s.TemplatesLocale, "_", "-"))},
	}
}

var apiDefaultNames = []string{"AMBIGUOUS_POLICY", "MAX_RETRIES", "RECIPIENT_FORMS", "REPORT_EVENTS", "RESTORE_EVENTS"}

// apiDefaults returns the settings that only the API applies. A worker that was given one registers it too, so that the
// report shows if the API lacks it.
func (s Settings) apiDefaults(role Role) []notifyq.Setting {
	var all []notifyq.Setting
	for _, row := range table(&s) {
		if !slices.Contains(apiDefaultNames, row.name) {
			continue
		}

		if value := row.show(); value != row.defaultText {
			all = append(all, notifyq.Setting{Name: row.name, Value: value})
		} else if role == RoleAPI || s.readForUsers(row.name) {
			all = append(all, notifyq.Setting{Name: row.name})
		}
	}

	return all
}

// channelValues returns the settings that decide how a channel's messages are sent, by name.
func (s Settings) channelValues(channel notifyq.Channel, role Role) map[string]string {
	variable := channelSetting(channel)
	names := s.ProvidersOf(channel)
	uses := func(medium notifyq.Channel) bool {
		return channel == medium || slices.ContainsFunc(names, func(name string) bool { return defaultChannelOf(KindOf(name)) == medium })
	}

	values := map[string]string{
		variable:                 strings.Join(s.FailoverOf(channel), ","),
		variable + tenantsSuffix: "",
		"PUBLIC_URL":             s.PublicURL,
		"USERS":                  "",
	}

	if s.Users {
		values["USERS"] = "true"
	}
	if role == RoleAPI && values[variable] == ProviderMock { // its default
		delete(values, variable)
	}

	if tenants := s.Own[channel].Tenants; tenants != nil {
		values[variable+tenantsSuffix] = string(unicode15.Appendf(nil, "%q", tenants)) // sorted by key
	}
	if uses(notifyq.ChannelEmail) {
		values["EMAIL_SENDERS"] = s.senderLists
	}
	if uses(notifyq.ChannelSMS) {
		values["RECIPIENT_COUNTRY"] = s.RecipientCountry
	}

	if role == RoleWorker {
		for _, name := range names {
			maps.Copy(values, s.accountValues(name))
		}
	}
	return values
}

// identityPattern matches the provider settings that choose the sender or the account. Credentials, regions and URLs may differ.
var identityPattern = regexp.MustCompile(`_(FROM|DOMAIN|ACCOUNT_SID|PROJECT_ID|STREAM|CONFIGURATION_SET|TYPE|TOPIC|DEDUPLICATES)$`)

func (s Settings) accountValues(provider string) map[string]string {
	own := s.Account(provider)
	kind := KindOf(provider)
	prefix := ""
	if isLabelled(provider) {
		prefix = strings.ToUpper(strings.TrimSuffix(provider, kind))
	}

	rows := providerRows(&own)
	rows = append(rows, vendorRows(own.Vendors, func(vendor string) bool { return vendor == kind })...)

	values := map[string]string{}
	for _, row := range rows {
		if row.group == groupOf(kind) && !row.secret && identityPattern.MatchString(row.name) {
			values[prefix+row.name] = row.show()
		}
	}

	if kind == "twilio" { // without a callback URL, Twilio sends no reports
		hasCallback := own.Vendors["TWILIO_STATUS_URL"] != "" || own.TwilioStatusURL() != ""
		values[prefix+"TWILIO_STATUS_URL or REPORTS_TWILIO_TOKEN"] = strconv.FormatBool(hasCallback)
	}
	return values
}
