package settings

import (
	"net/url"
	"regexp"

	secrets "github.com/notifyq/notifyq/internal/base/secret"
	"github.com/notifyq/notifyq/internal/wire/baseurl"
)

func publicURL(into *string) value {
	return value{"https://host or https://host/path", func(given string) (err error) {
		*into, err = baseurl.Parse(secrets.Clean(given))
		return err
	}, func() string { return *into }}
}

var ownRoute = regexp.MustCompile(`/(unsubscribe|reports(/[a-z]+)?)$`)

// checkPublicURL warns about a URL that is valid, but that recipients and vendors probably cannot use.
func (c *checker) checkPublicURL() {
	u, err := url.Parse(c.s.PublicURL)
	if err != nil || c.s.PublicURL == "" || c.o.Dev {
		return
	}

	if route := ownRoute.FindString(u.Path); route != "" {
		c.s.Warnings = append(c.s.Warnings, "PUBLIC_URL ends in "+route+", which notifyq adds itself; use the URL of the API's root")
	}
	if u.Scheme != "https" && c.o.delivers() && c.s.NamedBy(ProviderMock) == "" {
		c.s.Warnings = append(c.s.Warnings, "PUBLIC_URL does not begin with https://, which one-click unsubscribe requires; "+
			"use the API's URL as seen from the internet")
	}
}
