package email

import (
	"encoding/json"
	"fmt"

	"github.com/notifyq/notifyq/internal/policy/members"
	"github.com/notifyq/notifyq/internal/policy/optout"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
	"github.com/notifyq/notifyq/providers/internal/payload"
)

// CheckMistakes refuses a valid payload whose mail would lack a misspelled member. It is only for scheduling, because
// a stored job must still be sent.
func CheckMistakes(raw json.RawMessage) error {
	if name, meant := members.MisspelledInEmail(raw); name != "" {
		return payload.Invalid(name, fmt.Sprintf(`is ignored; write %q, or start the name of your own member with "_"`, meant))
	}

	// The client asks with this page whether the provider sends links as they are.
	if string(strictjson.Member(raw, "html")) == optout.BrokenHTML {
		return optout.ErrBrokenLink
	}
	return nil
}
