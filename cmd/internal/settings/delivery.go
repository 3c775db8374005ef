package settings

import (
	"cmp"
	"fmt"
	"log/slog"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/cmd/internal/vendors"
	"github.com/notifyq/notifyq/internal/wire/content"
)

// Own holds a channel's overrides. Zero fields use the global settings.
type Own struct {
	Limits
	Provider        string            // comma-separated names, in failover order
	Tenants         map[string]string // the only provider that each tenant may use
	AllowDuplicates bool
	PayloadLimit    int
}

// Limits bounds the calls of a channel, or of one of its providers.
type Limits struct {
	Timeout       time.Duration
	Concurrency   int
	RatePerSecond float64
	RateShared    bool
}

// defaultTimeoutOf returns a provider's default timeout. Most providers have no idempotency keys, so retrying too early sends
// a duplicate.
func defaultTimeoutOf(provider string) time.Duration {
	switch provider {
	case ProviderSMTP:
		return 10 * time.Minute // RFC 5321's timeout for the reply to the final dot
	case "chatwebhook":
		return 10 * time.Second // anybody can connect a webhook that hangs
	default:
		return time.Minute
	}
}

// providerNames returns the valid values of PROVIDER.
func providerNames() []string {
	names := []string{ProviderMock, ProviderSMTP, ProviderHTTP}
	for _, v := range vendors.All() {
		names = append(names, v.Name)
	}
	return names
}

// defaultChannelOf returns a provider's channel, or empty if it serves any channel.
func defaultChannelOf(provider string) notifyq.Channel {
	if provider == ProviderSMTP {
		return notifyq.ChannelEmail
	}
	if v := vendors.Find(provider); v != nil {
		return v.Channel
	}
	return ""
}

// FailoverOf returns a channel's own providers in order, or else PROVIDER if that supports the channel, or else nil.
func (s Settings) FailoverOf(channel notifyq.Channel) []string {
	if own := s.Own[channel].Provider; own != "" {
		return strings.Split(own, ",")
	}

	if s.Provider == "" {
		return nil
	}
	if home := defaultChannelOf(s.Provider); home != "" && home != channel {
		return nil
	}
	return []string{s.Provider}
}

// TimeoutOf bounds a delivery of that channel.
func (s Settings) TimeoutOf(channel notifyq.Channel) time.Duration {
	return cmp.Or(s.Own[channel].Timeout, s.ProviderTimeout)
}

// PayloadLimits returns the payload limits that override the defaults.
func (s Settings) PayloadLimits() map[notifyq.Channel]int {
	limits := make(map[notifyq.Channel]int)
	for channel, own := range s.Own {
		if own.PayloadLimit > 0 {
			limits[channel] = own.PayloadLimit
		}
	}
	return limits
}

// NamedBy returns the setting that selects a provider, or "" if the provider is unused.
func (s Settings) NamedBy(provider string) string {
	for _, channel := range s.Channels {
		if slices.Contains(s.ProvidersOf(channel), provider) {
			return s.selector(channel, provider)
		}
	}
	return ""
}

// Unchecked returns the channels for which the settings name no provider, so that the API cannot validate their jobs. The
// mock and the HTTP provider have no rules, so naming one of them is enough. s is the result of Load.
func (s Settings) Unchecked(environ []string) []notifyq.Channel {
	isDefault := parseEnviron(environ)["PROVIDER"] == ""
	var channels []notifyq.Channel
	for _, channel := range s.Channels {
		if s.Own[channel].Provider == "" && (isDefault || len(s.FailoverOf(channel)) == 0) {
			channels = append(channels, channel)
		}
	}
	return channels
}

// hasOwnProvider reports whether any channel overrides PROVIDER.
func (s Settings) hasOwnProvider() bool {
	for _, own := range s.Own {
		if own.Provider != "" {
			return true
		}
	}
	return false
}

// channelSetting returns PROVIDER_ plus the channel in upper case, with _ for punctuation. Channels that map to the
// same name share the setting.
func channelSetting(channel notifyq.Channel) string {
	return "PROVIDER_" + strings.NewReplacer(".", "_", "-", "_").Replace(strings.ToUpper(string(channel)))
}

// overrideRows returns one channel's settings, named by channelSetting.
func overrideRows(name string, own *Own) []setting {
	payloadLimit := integer(&own.PayloadLimit, notifyq.MaxPayloadBytes, content.MaxBytes)
	rows := group(
		groupProvider,
		row(name, "", providerList(&own.Provider),
			"providers for one channel, in failover order; write the channel name in upper case, with _ in place of . and -"),
		row(name+"_ALLOW_DUPLICATES", "", unlessZero(&own.AllowDuplicates, boolean(&own.AllowDuplicates)),
			"also fail over after a call that may have been accepted; recipients can then get two copies").readBy(RoleWorker),
		row(name+tenantsSuffix, "", tenantProviders(&own.Tenants),
			"the only provider that each listed tenant may use").asSecret(),
		row(name+payloadLimitSuffix, "", unlessZero(&own.PayloadLimit, payloadLimit),
			"largest payload that the API, or a worker with USERS=true, accepts on this channel; defaults to 10 MiB for EMAIL and 64 KiB otherwise").readBy(RoleAPI),
	)

	return append(rows, limitRows(name, "channel", &own.Limits)...)
}

// limitRows returns the limits of a subject, which is a channel or one of its providers.
func limitRows(name, subject string, limits *Limits) []setting {
	rows := group(
		groupProvider,
		row(name+"_TIMEOUT_MS", "", unlessZero(&limits.Timeout, millis(&limits.Timeout, 1, maxDelayMs)),
			"overrides PROVIDER_TIMEOUT_MS for this "+subject),
		row(name+"_CONCURRENCY", "", unlessZero(&limits.Concurrency, integer(&limits.Concurrency, 1, 10_000)),
			"maximum concurrent calls for this "+subject+"; defaults to, and cannot exceed, WORKER_CONCURRENCY"),
		row(name+"_RATE_PER_SECOND", "", unlessZero(&limits.RatePerSecond, rate(&limits.RatePerSecond)),
			"maximum calls that a worker starts per second for this "+subject+"; unlimited if unset"),
		row(name+"_RATE_SHARED", "", unlessZero(&limits.RateShared, boolean(&limits.RateShared)),
			"share the "+subject+"'s rate limit across all workers"),
	)

	for i := range rows {
		rows[i] = rows[i].readBy(RoleWorker)
	}
	return rows
}

// unlessZero hides an unset value.
func unlessZero[T comparable](field *T, v value) value {
	show := v.show
	v.show = func() string {
		var zero T
		if *field == zero {
			return ""
		}
		return show()
	}
	return v
}

// channelRows returns the per-channel settings. Existing settings win name collisions, as with a channel named URL.
func channelRows(s *Settings, rows []setting) (found []setting, owns map[notifyq.Channel]*Own) {
	taken := make(map[string]bool, len(rows))
	for i := range rows {
		taken[rows[i].name] = true
	}

	byName := make(map[string]*Own)
	owns = make(map[notifyq.Channel]*Own, len(s.Channels))
	for _, channel := range s.Channels {
		name := channelSetting(channel)
		if byName[name] == nil {
			own := s.Own[channel]
			byName[name] = &own

			for _, row := range overrideRows(name, &own) {
				if !taken[row.name] {
					taken[row.name] = true
					found = append(found, row)
				}
			}
		}

		owns[channel] = byName[name]
	}

	return found, owns
}

// vendorRow converts a vendor's setting to a table row.
func vendorRow(v *vendors.Vendor, s vendors.Setting, set vendors.Values) setting {
	meaning := s.Meaning
	if s.Optional {
		meaning += "; optional"
	}

	field := value{
		form: "such as " + s.Example,
		read: func(text string) error {
			given, err := v.Read(s, text)
			if err != nil {
				return err
			}
			set[s.Name] = given
			return nil
		},
		show: func() string { return set[s.Name] },
	}

	return setting{
		group:   groupOf(v.Name),
		name:    s.Name,
		meaning: meaning,
		secret:  s.Secret,
		value:   field,
	}
}

// vendorRows returns the distinct settings of the vendors that keep selects.
func vendorRows(set vendors.Values, keep func(vendor string) bool) []setting {
	known := make(map[string]bool)
	var found []setting
	for _, v := range vendors.All() {
		for _, s := range v.Settings {
			if keep(v.Name) && !known[s.Name] {
				known[s.Name] = true
				found = append(found, vendorRow(&v, s, set))
			}
		}
	}
	return found
}

func everyVendor(string) bool { return true }

// checkDelivery validates each channel's provider and its required settings.
func (c *checker) checkDelivery() {
	s := c.settings
	invalidOverride := slices.ContainsFunc(s.Channels, func(ch notifyq.Channel) bool { return c.invalid[channelSetting(ch)] })
	hasOverrides := s.hasOwnProvider() || invalidOverride
	if !hasOverrides {
		c.requireIf(!c.opts.Dev && c.valid("PROVIDER"), "PROVIDER",
			"is required: use smtp, http, a vendor that notifyq-worker help settings lists, or mock (which sends nothing)")
	}

	served := 0
	for _, channel := range s.Channels {
		name := channelSetting(channel)
		switch {
		case len(s.FailoverOf(channel)) > 0:
			served++
			c.checkRoute(channel)
		case c.opts.Channel != "" && c.valid(name, "PROVIDER"):
			c.addProblem(name, fmt.Sprintf("is required: %s has no provider", channel))
			return
		case (hasOverrides || s.Own[channel].Tenants != nil) && c.valid(name, "PROVIDER"):
			c.addProblem(name, fmt.Sprintf("is required: CHANNELS includes %s, which has no provider", channel))
		}
	}

	if home := defaultChannelOf(s.Provider); served == 0 && !hasOverrides && home != "" && c.valid("CHANNELS") {
		c.addProblem("CHANNELS", fmt.Sprintf("must include %s with PROVIDER=%s, which supports no other channel", home, s.Provider))
	}
}

// checkVendors validates the settings of the vendors in use.
func (c *checker) checkVendors() {
	for _, v := range vendors.All() {
		if by := c.namedBy(v.Name); by != "" {
			c.checkVendor(&v, by)
		}
	}
}

// namedBy returns the NAME=value that makes a provider's settings required, or "".
func (c *checker) namedBy(provider string) string {
	if c.account != nil {
		return c.account.namedBy(provider)
	}

	by := c.settings.NamedBy(provider)
	if by == "" && c.settings.Provider == provider && !c.settings.hasOwnProvider() {
		by = "PROVIDER" // even though it supports none of the channels
	}

	if by == "" {
		return ""
	}
	return by + "=" + provider
}

// builtInChannels lists the predefined channels.
var builtInChannels = []notifyq.Channel{notifyq.ChannelEmail, notifyq.ChannelSMS, notifyq.ChannelPush}

func (c *checker) checkVendor(vendor *vendors.Vendor, selectedBy string) {
	complete := true
	for _, spec := range vendor.Settings {
		if !spec.Optional && c.given[spec.Name] == "" && !c.missing[spec.Name] {
			c.missing[spec.Name] = true
			c.addProblem(spec.Name, "is required with "+selectedBy)
		}

		lacksRequired := c.given[spec.Name] != "" && spec.Requires != "" && c.given[spec.Requires] == ""
		if lacksRequired && !c.missing[spec.Requires] {
			c.missing[spec.Requires] = true
			c.addProblem(spec.Requires, "is required with "+c.envName(spec.Name))
		}

		if c.missing[spec.Name] || c.invalid[spec.Name] {
			complete = false
		}
	}

	if !complete {
		return
	}

	name, provider, _ := strings.Cut(selectedBy, "=")
	c.settings.Warnings = append(c.settings.Warnings, vendor.Warnings(provider, c.settings.Vendors)...)

	_, err := vendor.New(c.settings.Vendors, vendors.Env{})
	if setting := vendor.SettingAtFault(err); setting != "" {
		c.addProblem(setting, vendors.Rule(err).Error())
	} else if err != nil {
		c.problems = append(c.problems, fmt.Errorf("%s: cannot use %s: one of its settings %w", name, provider, vendors.Rule(err)))
	}
}

// checkChannelSettings validates per-channel settings against the worker's.
func (c *checker) checkChannelSettings() {
	seen := make(map[string]bool)
	for _, channel := range c.settings.Channels {
		name := channelSetting(channel)
		if seen[name] {
			continue
		}
		seen[name] = true

		own := c.settings.Own[channel]
		c.checkLimits(name, own.Limits)

		memoryBytes := c.settings.APIMemoryMB << 20
		if c.opts.servesAPI() && c.valid("API_MEMORY_MB") && own.PayloadLimit >= memoryBytes/2 {
			c.addProblem(name+payloadLimitSuffix, "must be less than half of API_MEMORY_MB")
		}
	}
}

func (c *checker) checkLimits(name string, limits Limits) {
	c.checkTimeout(name+"_TIMEOUT_MS", limits.Timeout)
	if c.valid(name+"_CONCURRENCY", "WORKER_CONCURRENCY") && limits.Concurrency > c.settings.WorkerConcurrency {
		c.addProblem(name+"_CONCURRENCY", "must be at most WORKER_CONCURRENCY")
	}
	if c.valid(name+"_RATE_PER_SECOND") && limits.RateShared && limits.RatePerSecond == 0 {
		c.addProblem(name+"_RATE_PER_SECOND", "is required with "+name+"_RATE_SHARED")
	}
}

// setOverrides stores the non-empty channel overrides and applies their providers' default timeouts.
func (s *Settings) setOverrides(owns map[notifyq.Channel]*Own, timeoutSet bool) {
	maps.DeleteFunc(owns, func(_ notifyq.Channel, own *Own) bool { return reflect.ValueOf(*own).IsZero() })
	if len(owns) == 0 {
		return
	}

	s.Own = make(map[notifyq.Channel]Own, len(owns))
	for channel, own := range owns {
		kept := *own
		if kept.Timeout == 0 && kept.Provider != "" && !timeoutSet {
			kept.Timeout = defaultTimeoutOf(kept.Provider)
		}
		s.Own[channel] = kept
	}
}

// logAttrs returns the log attributes of rows that are not in the table.
func logAttrs(rows []setting) []slog.Attr {
	var attrs []slog.Attr
	for i := range rows {
		if a, ok := rows[i].attr(); ok {
			attrs = append(attrs, a)
		}
	}
	return attrs
}
