package email

import (
	"encoding/json"

	"github.com/notifyq/notifyq/internal/policy/members"
	"github.com/notifyq/notifyq/internal/policy/optout"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
	"github.com/notifyq/notifyq/providers/internal/payload"
)

// CheckMistakes refuses a misspelled member at scheduling, as message.ComposeEmail does when the job is due.
func CheckMistakes(raw json.RawMessage) error {
	if name, rule := members.MisspelledInEmail(raw); name != "" {
		return payload.Invalid(name, rule)
	}

	// The client asks with this page whether the provider sends links as they are.
	if string(strictjson.Member(raw, "html")) == optout.BrokenHTML {
		return optout.ErrBrokenLink
	}
	return nil
}
