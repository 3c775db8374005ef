// Package categoryjson has the JSON form of categories, which the HTTP API and CATEGORIES_FILE share. It also reads that file.
package categoryjson

import (
	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/server/route"
	"github.com/notifyq/notifyq/users"
)

// Category is the body of PUT /categories/{name}.
type Category struct {
	Name        string `json:"name,omitempty" doc:"Must match the path"`
	Title       string `json:"title,omitempty" maxLength:"255" doc:"Shown on the preference page. Defaults to the name"`
	Description string `json:"description,omitempty" maxLength:"500" doc:"Shown below the title"`
	Via         []Via  `json:"via" minItems:"1" maxItems:"8" nullable:"false"`
	Priority    string `json:"priority,omitempty" enum:"LOW,NORMAL,HIGH" doc:"Applies to the notices that name none. Defaults to NORMAL"`
	Sensitive   bool   `json:"sensitive,omitempty" doc:"Makes every notice sensitive, and refuses notifications in the category that are not. It cannot be combined with INBOX or a digest"`
	Warning     string `json:"warning,omitempty" readOnly:"true"`
}

// Via is one channel of a category.
type Via struct {
	_                    struct{}        `additionalProperties:"true"` // it is also in responses
	Channel              notifyq.Channel `json:"channel" doc:"A channel or INBOX. PUSH also covers PUSH.ios"`
	Fallback             notifyq.Channel `json:"fallback,omitempty" doc:"Used if the user has no contact on the channel, or if the job fails"`
	FallbackAfterSeconds route.Seconds   `json:"fallbackAfterSeconds,omitempty" minimum:"0" doc:"Also starts the fallback if the job is still pending after this long"`
	DelaySeconds         route.Seconds   `json:"delaySeconds,omitempty" minimum:"0" maximum:"7776000"`
	DigestSeconds        route.Seconds   `json:"digestSeconds,omitempty" minimum:"0" maximum:"7776000" doc:"Collects notices for this long, and sends them as one"`
	OptIn                bool            `json:"optIn,omitempty" doc:"The channel is off until the user turns it on"`
	UnlessRead           bool            `json:"unlessRead,omitempty" doc:"Cancels the job if the user has read the inbox item"`
	Expire               bool            `json:"expire,omitempty" doc:"Only for INBOX. Removes the item at the notice's expiresAt, or else after the policy's expireAfterSeconds"`
	OfferDigestAt        string          `json:"offerDigestAt,omitempty" doc:"Lets users choose a daily or weekly digest at this time on their clock, such as 08:00 or Friday 17:00. The default day is Monday"`
	OfferQuietHours      bool            `json:"offerQuietHours,omitempty" doc:"Applies each user's own quiet hours"`
}

// EncodeVia returns the JSON form of v.
func EncodeVia(v users.Via) Via {
	return Via{
		Channel:              v.Channel,
		Fallback:             v.Fallback,
		FallbackAfterSeconds: route.InSeconds(v.FallbackAfter),
		DelaySeconds:         route.InSeconds(v.Delay),
		DigestSeconds:        route.InSeconds(v.Digest),
		OptIn:                v.OptIn,
		UnlessRead:           v.UnlessRead,
		Expire:               v.Expire,
		OfferDigestAt:        v.OfferDigestAt,
		OfferQuietHours:      v.OfferQuietHours,
	}
}

func decodeVia(v Via) users.Via {
	return users.Via{
		Channel:         v.Channel,
		Fallback:        v.Fallback,
		FallbackAfter:   v.FallbackAfterSeconds.Duration(),
		Delay:           v.DelaySeconds.Duration(),
		Digest:          v.DigestSeconds.Duration(),
		OptIn:           v.OptIn,
		UnlessRead:      v.UnlessRead,
		Expire:          v.Expire,
		OfferDigestAt:   v.OfferDigestAt,
		OfferQuietHours: v.OfferQuietHours,
	}
}

// DecodeVias converts a category's channels. It keeps a nil list apart from an empty one.
func DecodeVias(list []Via) []users.Via {
	if list == nil {
		return nil
	}

	decoded := make([]users.Via, len(list))
	for i, v := range list {
		decoded[i] = decodeVia(v)
	}
	return decoded
}
