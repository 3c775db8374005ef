package notifyq

import (
	"time"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/store"
)

const maxGroupBytes = 255

// options validates and returns the fields that the pre-send gate acts on.
func (n *Notification) options() (store.Options, error) {
	o := store.Options{Group: n.Group, Category: n.Category, TimeZone: n.TimeZone, Sensitive: n.Sensitive}
	if n.Replace && n.Group == "" {
		return o, invalid("Replace", "requires a group")
	}
	if n.Group != "" {
		if err := checkName("Group", n.Group, maxGroupBytes); err != nil {
			return o, err
		}
	}
	if n.Category != "" {
		if err := checkChannel("Category", Channel(n.Category)); err != nil {
			return o, err
		}
	}
	if n.TimeZone != "" && timing.Zone(n.TimeZone) == nil {
		return o, invalid("TimeZone", `must be an IANA time zone, such as "Europe/Berlin"`)
	}
	if n.Digest != nil {
		o.DigestKey, o.DigestWindow = n.Digest.Key, n.Digest.Window.Truncate(time.Microsecond)
		return o, n.checkDigest()
	}
	return o, nil
}
