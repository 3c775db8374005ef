package settings

import (
	secrets "github.com/notifyq/notifyq/internal/base/secret"
	"github.com/notifyq/notifyq/internal/wire/baseurl"
)

func publicURL(into *string) value {
	return value{"https://host or https://host/path", func(given string) (err error) {
		*into, err = baseurl.Parse(secrets.Clean(given))
		return err
	}, func() string { return *into }}
}
