package settings

import (
	"cmp"
	"errors"
	"net/url"
	"slices"

	"github.com/notifyq/notifyq/cmd/internal/vendors"
	"github.com/notifyq/notifyq/internal/base/lazyregexp"
)

var hostsForm = lazyregexp.New(`^[\w.-]{1,253}(, ?[\w.-]{1,253})*$`)

func proxyRows(s *Settings) []setting {
	return group(
		groupProvider,
		row("PROVIDER_PROXY_URL", "", proxyURL(&s.ProxyURL), "egress proxy for the HTTP requests of providers, SQS and SNS").asSecret(),
		row("PROVIDER_NO_PROXY", "", matchingText(&s.NoProxy, "comma-separated host names or IPv4 addresses", hostsForm),
			"hosts that are reached without the proxy, including their subdomains"),
	)
}

// checkProxy warns if vendors are called directly although the environment names a proxy. A gateway may be internal.
func (c *checker) checkProxy() {
	proxy := cmp.Or(c.given["HTTPS_PROXY"], c.given["https_proxy"])
	noProxy := cmp.Or(c.given["NO_PROXY"], c.given["no_proxy"])
	if proxy == "" || noProxy == "*" || c.settings.ProxyURL != "" {
		return
	}

	if BrokerOf(c.settings.BrokerURL) == BrokerAWS {
		c.warn("HTTPS_PROXY is ignored by providers, SQS and SNS; set PROVIDER_PROXY_URL")
		return
	}

	for _, channel := range c.settings.Channels {
		if slices.ContainsFunc(c.settings.ProvidersOf(channel), func(name string) bool { return vendors.Find(KindOf(name)) != nil }) {
			c.warn("HTTPS_PROXY is ignored by providers; set PROVIDER_PROXY_URL")
			return
		}
	}
}

func proxyURL(into *string) value {
	return checkedString(into, "http(s)://user:password@host:3128 or socks5://…", func(given string) error {
		if !isProxyURL(given) {
			return errors.New("must be an http://, https:// or socks5:// URL without a path; percent-encode the password")
		}
		return nil
	})
}

func isProxyURL(text string) bool {
	u, err := url.Parse(text)
	if err != nil {
		return false
	}

	knownScheme := slices.Contains([]string{"http", "https", "socks5", "socks5h"}, u.Scheme)
	endsAtHost := len(u.Path) <= 1 && u.RawQuery == "" && u.Fragment == ""
	return knownScheme && endsAtHost && checkHTTPURL("http://"+u.Host) == nil
}
