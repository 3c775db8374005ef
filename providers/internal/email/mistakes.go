package email

import (
	"encoding/json"
	"fmt"

	"github.com/notifyq/notifyq/internal/policy/members"
	"github.com/notifyq/notifyq/internal/policy/optout"
	"github.com/notifyq/notifyq/internal/wire/maillink"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
	"github.com/notifyq/notifyq/providers/internal/payload"
)

// relativeLinkError reads like the error that it wraps.
type relativeLinkError struct{ error }

func (e relativeLinkError) Unwrap() []error { return []error{e.error, optout.ErrBrokenLink} }

var errRelativeLink = relativeLinkError{
	payload.Invalid("html", "has a relative link or image, which leads nowhere in a mail; start it with https://"),
}

// CheckMistakes refuses a valid payload whose mail would have a broken link, or lack a misspelled member. It is only for scheduling,
// because a stored job must still be sent.
func CheckMistakes(raw json.RawMessage) error {
	if name, meant := members.MisspelledInEmail(raw); name != "" {
		return payload.Invalid(name, fmt.Sprintf(`is ignored; write %q, or start the name of your own member with "_"`, meant))
	}

	page := strictjson.Member(raw, "html")
	if len(page) == 0 || page[0] != '"' || !maillink.MayHaveRelative(page) {
		return nil
	}
	if maillink.Relative(strictjson.UnquoteString(page)) != nil {
		return errRelativeLink
	}
	return nil
}
