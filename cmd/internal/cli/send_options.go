package cli

import (
	"encoding/json"
	"flag"
	"time"
	"unicode/utf8"
)

// sendOptions holds the request members for groups, categories, fallbacks and digests.
type sendOptions struct {
	Group     string          `json:"group,omitempty"`
	Replace   bool            `json:"replace,omitempty"`
	Category  string          `json:"category,omitempty"`
	TimeZone  string          `json:"timeZone,omitempty"`
	Sensitive bool            `json:"sensitive,omitempty"`
	Fallback  json.RawMessage `json:"fallback,omitempty"`
	Digest    digest          `json:"digest,omitzero"`

	fallbackFlag string
	window       time.Duration
}

type digest struct {
	Key           string `json:"key,omitempty"`
	WindowSeconds int64  `json:"windowSeconds"`
}

func (o *sendOptions) register(flags *flag.FlagSet) {
	flags.StringVar(&o.Group, "group", "", "`name` of the job's group")
	flags.BoolVar(&o.Replace, "replace", false, "cancel the group's earlier unfinished jobs")
	flags.StringVar(&o.Category, "category", "", "`name` of the category whose policy applies")
	flags.StringVar(&o.TimeZone, "time-zone", "", "recipient's time `zone`, such as Europe/Berlin")
	flags.BoolVar(&o.Sensitive, "sensitive", false, "hide the payload, and erase it when the job ends")
	flags.StringVar(&o.fallbackFlag, "fallback", "", "the fallback as `JSON`, @FILE, or - for standard input")
	flags.DurationVar(&o.window, "digest-window", 0, "`duration` to collect a digest for, such as 10m")
	flags.StringVar(&o.Digest.Key, "digest-key", "", "`key` that separates a recipient's digests")
}

// complete converts the parsed flags. The server validates the result.
func (o *sendOptions) complete(s *session) (err error) {
	o.Digest.WindowSeconds = int64(o.window / time.Second)
	switch {
	case !utf8.ValidString(o.Group) || !utf8.ValidString(o.Digest.Key):
		return usageError("-group and -digest-key must be UTF-8")
	case o.window < 0 || o.window%time.Second != 0:
		return usageError("-digest-window must be a whole number of seconds and not negative")
	case o.Digest.Key != "" && o.window == 0:
		return usageError("-digest-key requires -digest-window")
	case o.Replace && o.Group == "":
		return usageError("-replace requires -group")
	case o.fallbackFlag == "":
		return nil
	}
	if o.Fallback, err = s.readPayload(o.fallbackFlag); err != nil {
		return usageError("-fallback: %s", err)
	}
	return nil
}
