package settings

import (
	"net/url"
	"regexp"

	secrets "github.com/notifyq/notifyq/internal/base/secret"
	"github.com/notifyq/notifyq/internal/wire/baseurl"
)

func publicURL(into *string) value {
	return value{
		form: "https://host or https://host/path",
		read: func(given string) (err error) {
			*into, err = baseurl.Parse(secrets.Clean(given))
			return err
		},
		show: func() string { return *into },
	}
}

var ownRoute = regexp.MustCompile(`/(unsubscribe|reports(/[a-z]+)?)$`)

// checkPublicURL warns about a URL that is valid, but that recipients and vendors probably cannot use.
func (c *checker) checkPublicURL() {
	if c.settings.PublicURL == "" || c.opts.Dev {
		return
	}

	u, err := url.Parse(c.settings.PublicURL)
	if err != nil {
		return
	}

	if route := ownRoute.FindString(u.Path); route != "" {
		c.warn("PUBLIC_URL ends in " + route + ", which notifyq adds itself; use the URL of the API's root")
	}
	if u.Scheme != "https" && c.opts.delivers() && c.settings.NamedBy(ProviderMock) == "" {
		c.warn("PUBLIC_URL does not begin with https://, which one-click unsubscribe requires; " +
			"use the API's URL as seen from the internet")
	}
}
