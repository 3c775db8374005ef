package settings

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/notifyq/notifyq"
	secrets "github.com/notifyq/notifyq/internal/base/secret"
)

const (
	tenantsSuffix = "_TENANTS"
	// maxProviders is the limit of a notifyq.Route.
	maxProviders = 1000
)

// ProvidersOf returns a channel's failover list, followed by the other providers of its tenants.
func (s Settings) ProvidersOf(channel notifyq.Channel) []string {
	failover := s.FailoverOf(channel)
	assigned := slices.Compact(slices.Sorted(maps.Values(s.Own[channel].Tenants)))
	others := slices.DeleteFunc(assigned, func(name string) bool { return slices.Contains(failover, name) })
	return slices.Concat(failover, others)
}

// WithOnly returns settings that have one channel, which uses only the named one of its providers.
func (s Settings) WithOnly(channel notifyq.Channel, name string) Settings {
	own := Own{Provider: name, Limits: cmp.Or(s.Routes[channel][name], s.Own[channel].Limits)}
	s.Channels = []notifyq.Channel{channel}
	s.Own = map[notifyq.Channel]Own{channel: own}
	s.Routes = nil
	return s
}

// RecipientsOf identifies the type of recipient that a provider accepts. It returns "" if the provider accepts any.
func RecipientsOf(name string) string {
	if home := defaultChannelOf(KindOf(name)); home == "" || home == notifyq.ChannelEmail || home == notifyq.ChannelSMS {
		return string(home)
	}
	return KindOf(name) // device tokens and chat IDs belong to one vendor
}

// selector returns the setting that names one of a channel's providers.
func (s Settings) selector(channel notifyq.Channel, name string) string {
	switch {
	case !slices.Contains(s.FailoverOf(channel), name):
		return channelSetting(channel) + tenantsSuffix
	case s.Own[channel].Provider != "":
		return channelSetting(channel)
	default:
		return "PROVIDER"
	}
}

func providerList(into *string) value {
	return value{
		form: "such as ses,resend,backup_resend",
		read: func(text string) error {
			var names []string
			for name := range strings.SplitSeq(secrets.Clean(text), ",") {
				name = strings.TrimSpace(name)
				if err := checkProviderName(name); err != nil {
					return err
				}
				if slices.Contains(names, name) {
					return errors.New("must not repeat a provider; give a second account a label, as in resend,backup_resend")
				}
				names = append(names, name)
			}

			*into = strings.Join(names, ",")
			return nil
		},
		show:    func() string { return *into },
		keyword: true,
	}
}

// tenantProviders reads TENANT=PROVIDER entries that are separated by commas, semicolons or line breaks.
func tenantProviders(into *map[string]string) value {
	return value{
		form: "such as acme=acme_resend,globex=ses",
		read: func(text string) error {
			byTenant, err := parseTenantProviders(text)
			if err != nil {
				return err
			}

			*into = byTenant
			return nil
		},
		show: func() string { return countText(len(*into)) },
	}
}

func parseTenantProviders(text string) (map[string]string, error) {
	var entries []string
	for line := range strings.FieldsFuncSeq(text, func(r rune) bool { return r == '\r' || r == '\n' }) {
		entries = append(entries, tenantEntries(line)...)
	}
	if len(entries) == 0 {
		return nil, errors.New("must contain at least one TENANT=PROVIDER entry")
	}

	byTenant := make(map[string]string, len(entries))
	for i, entry := range entries {
		tenant, name, ok := strings.Cut(entry, "=")
		tenant = secrets.Clean(tenant)
		name = Keyword(name)

		switch {
		case !ok || tenant == "":
			return nil, fmt.Errorf("entry %d must have the form TENANT=PROVIDER", i+1)
		case len(tenant) > notifyq.MaxTenantBytes || !utf8.ValidString(tenant) || strings.ContainsFunc(tenant, unicode.IsControl):
			return nil, fmt.Errorf("the tenant in entry %d must be at most %d bytes of UTF-8 text", i+1, notifyq.MaxTenantBytes)
		case byTenant[tenant] != "":
			return nil, fmt.Errorf("entry %d must not repeat a tenant", i+1)
		}
		if err := checkProviderName(name); err != nil {
			return nil, fmt.Errorf("the provider in entry %d %w", i+1, err)
		}

		byTenant[tenant] = name
	}

	return byTenant, nil
}

// tenantEntries returns the entries of a line, up to a comment. A tenant's name may contain a #, but a provider's may not.
func tenantEntries(line string) []string {
	var entries []string
	for entry := range strings.FieldsFuncSeq(line, func(r rune) bool { return r == ',' || r == ';' }) {
		entry = secrets.Trim(entry)
		tenant, rest, _ := strings.Cut(entry, "=")
		provider, _, hasComment := strings.Cut(rest, "#")

		isEntry := !commentLine.MatchString(entry) && checkProviderName(Keyword(provider)) == nil
		switch {
		case entry == "":
		case strings.HasPrefix(entry, "#") && !isEntry:
			return entries
		case hasComment:
			return append(entries, tenant+"="+provider)
		default:
			entries = append(entries, entry)
		}
	}
	return entries
}

// readRoutes reads the per-provider limits of each channel that has several providers or a labelled one.
func (c *checker) readRoutes() []setting {
	var all []setting
	for _, channel := range c.settings.Channels {
		names := c.settings.ProvidersOf(channel)
		if len(names) < 2 && !slices.ContainsFunc(names, isLabelled) {
			continue
		}

		if c.settings.Routes == nil {
			c.settings.Routes = make(map[notifyq.Channel]map[string]Limits)
		}

		c.settings.Routes[channel] = make(map[string]Limits, len(names))

		// A timeout that is set for the channel or globally replaces each provider's own default.
		inherits := c.given[channelSetting(channel)+"_TIMEOUT_MS"] != "" || c.given["PROVIDER_TIMEOUT_MS"] != ""
		for _, name := range names {
			var limits Limits
			if !inherits {
				limits.Timeout = defaultTimeoutOf(KindOf(name))
			}

			prefix := channelSetting(channel) + "_" + strings.ToUpper(name)
			rows := limitRows(prefix, "provider", &limits)
			c.read(rows)
			c.checkLimits(prefix, limits)
			limits.Timeout = cmp.Or(limits.Timeout, c.settings.TimeoutOf(channel))
			c.settings.Routes[channel][name] = limits
			all = append(all, rows...)
		}
	}

	return all
}

// checkRoute validates that a channel's providers can deliver its jobs.
func (c *checker) checkRoute(channel notifyq.Channel) {
	names := c.settings.ProvidersOf(channel)
	if len(names) > maxProviders {
		c.addProblem(c.settings.selector(channel, names[maxProviders]), "must not give the channel more than 1,000 providers")
	}

	for _, name := range names {
		if home := defaultChannelOf(KindOf(name)); home != "" && home != channel && slices.Contains(builtInChannels, channel) {
			c.addProblem(c.settings.selector(channel, name), fmt.Sprintf("must not be %s, which serves %s", name, home))
			return
		}
	}

	// Failover sends the same recipient to the next provider, so all that restrict recipients must take the same type.
	typed := slices.DeleteFunc(c.settings.FailoverOf(channel), func(name string) bool { return RecipientsOf(name) == "" })
	for _, name := range typed {
		if RecipientsOf(name) != RecipientsOf(typed[0]) {
			rule := fmt.Sprintf("must not fail over from %s to %s, which accepts different recipients", typed[0], name)
			c.addProblem(channelSetting(channel), rule)
			return
		}
	}
}
