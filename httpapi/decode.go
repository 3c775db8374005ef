package httpapi

import (
	"time"

	"github.com/notifyq/notifyq/internal/server/decode"
	"github.com/notifyq/notifyq/internal/server/httpserver"
	"github.com/notifyq/notifyq/internal/wire/spelling"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
)

func (a *apiHandler) channels() decode.Channels { return a.cfg.Channels }

// fieldsError returns the problem for a decoder's errors, or nil if there are none.
func fieldsError(broken []httpserver.FieldError) error {
	if broken == nil {
		return nil
	}
	return invalidFields(broken)
}

// joinFieldErrors combines the field errors of several checks.
func joinFieldErrors(errs ...error) error {
	var broken []httpserver.FieldError
	for _, err := range errs {
		if err != nil {
			broken = append(broken, problemFor(err).errors...)
		}
	}
	return fieldsError(broken)
}

// checkIdentity checks a read-only member that names the resource, so that the body of one resource cannot change another.
func checkIdentity(body []byte, field, want, hint string) error {
	for name, value := range strictjson.Members(body) {
		if name != field || decode.IsNull(value) {
			continue
		}
		if !decode.IsString(value) || string(strictjson.Unquote(value)) != want {
			return invalidRequest(field, "must be omitted or match the request's "+field+hint)
		}
	}
	return nil
}

func normalize[T ~string](text string, known []T) T { return spelling.Word(text, known) }

// timeOf converts a time that the decoder has checked. An absent one is zero.
func timeOf[Text ~string](text Text) time.Time {
	if text == "" {
		return time.Time{}
	}

	t, err := time.Parse(time.RFC3339, string(text)) // much faster than spelling.Time, and usually enough
	if err != nil {
		t, _ = spelling.Time(string(text))
	}
	return t
}
