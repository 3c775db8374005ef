package forward

import (
	"bytes"
	"encoding/json"
	"errors"
	"math"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/spelling"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
)

// request is the body of an event.
type request struct {
	notifyq.Notification
	writtenAt time.Time
}

// members describes the format for both encoding and decoding. encoding/json would change a payload's bytes, and match names
// regardless of case.
func (r *request) members() object {
	n := &r.Notification
	return object{
		timestamp("writtenAt", &r.writtenAt),
		scalar("tenant", &n.Tenant, stringRule),
		nested("notification", &n, notificationMembers),
	}
}

func notificationMembers(n *notifyq.Notification) object {
	return object{
		scalar("idempotencyKey", &n.IdempotencyKey, stringRule),
		scalar("recipient", &n.Recipient, stringRule),
		channel(&n.Channel),
		payload(&n.Payload),
		priority(&n.Priority),
		timestamp("sendAt", &n.SendAt),
		number("delaySeconds", &n.Delay, time.Second),
		timestamp("expiresAt", &n.ExpiresAt),
		number("maxAttempts", &n.MaxAttempts, 1),
		onAmbiguous(&n.OnAmbiguous),
		scalar("user", &n.User, stringRule),
		scalar("group", &n.Group, stringRule),
		scalar("replace", &n.Replace, booleanRule),
		scalar("category", &n.Category, stringRule),
		scalar("timeZone", &n.TimeZone, stringRule),
		scalar("sensitive", &n.Sensitive, booleanRule),
		nested("fallback", &n.Fallback, fallbackMembers),
		nested("digest", &n.Digest, digestMembers),
	}
}

func fallbackMembers(f *notifyq.Fallback) object {
	return object{
		number("afterSeconds", &f.After, time.Second),
		scalar("recipient", &f.Recipient, stringRule),
		channel(&f.Channel),
		payload(&f.Payload),
		timestamp("expiresAt", &f.ExpiresAt),
	}
}

func digestMembers(d *notifyq.Digest) object {
	return object{
		scalar("key", &d.Key, stringRule),
		number("windowSeconds", &d.Window, time.Second),
	}
}

// encode requires a valid notification.
func encode(r request) []byte { return r.members().encode() }

// decode returns a request whose payloads are slices of body.
func decode(body []byte) (request, error) {
	body = bytes.TrimPrefix(body, []byte("\ufeff")) // Windows programs add a byte order mark

	const levelsAbovePayload = 3
	limits := strictjson.Limits{MaxBytes: notifyq.MaxEventBodyBytes, MaxDepth: notifyq.MaxPayloadDepth + levelsAbovePayload}
	if cause, broken := errors.AsType[*strictjson.Error](strictjson.Check(body, limits)); broken {
		return request{}, invalid("body", cause.Rule)
	}

	var r request
	if err := r.members().decode("body", bytes.TrimSpace(body)); err != nil {
		return request{}, err
	}
	if r.writtenAt.IsZero() {
		return request{}, invalid("body.writtenAt", "is required")
	}
	if err := checkForwardable(&r.Notification); err != nil {
		return request{}, err
	}
	return r, nil
}

const (
	stringRule  = "must be a string"
	numberRule  = "must be a whole number below 2,147,483,648"
	booleanRule = "must be true or false"
)

type object []member

// member connects a JSON member with a variable.
type member struct {
	name      string
	encode    func() []byte // nil omits the member
	decode    func(field string, value []byte) error
	keepsNull bool // otherwise null counts as absent
}

func (o object) encode() []byte {
	encoded := []byte("{}")
	for _, m := range o {
		if value := m.encode(); value != nil {
			encoded = strictjson.AppendMember(encoded, m.name, value)
		}
	}
	return encoded
}

func (o object) decode(field string, encoded []byte) error {
	if encoded[0] != '{' {
		return invalid(field, "must be an object")
	}

	for name, value := range strictjson.Members(encoded) {
		i := slices.IndexFunc(o, func(m member) bool { return m.name == name })
		if i < 0 {
			return unknownMember(field, name)
		}
		if string(value) == "null" && !o[i].keepsNull {
			continue
		}

		if err := o[i].decode(field+"."+name, value); err != nil {
			return err
		}
	}
	return nil
}

// identifier matches the names that errors repeat. Others, such as addresses, could be personal data.
var identifier = regexp.MustCompile(`^[A-Za-z_]{1,32}$`)

func unknownMember(field, name string) error {
	const remedy = "; if the source has a later release, upgrade the receiver"
	if !identifier.MatchString(name) {
		return invalid(field, "must not contain unknown members"+remedy)
	}
	return invalid(field, `must not contain the unknown member "`+name+`"`+remedy)
}

// converted is a member whose JSON form is value. set stores an encoded value, and reports whether that is valid.
func converted[T comparable](name string, value T, rule string, set func(encoded []byte) bool) member {
	return member{
		name: name,
		encode: func() []byte {
			var zero T
			if value == zero {
				return nil
			}

			encoded, _ := json.Marshal(value) // the value has been validated
			return encoded
		},
		decode: func(field string, encoded []byte) error {
			if !set(encoded) {
				return invalid(field, rule)
			}
			return nil
		},
	}
}

func scalar[T comparable](name string, v *T, rule string) member {
	return converted(name, *v, rule, func(encoded []byte) bool { return json.Unmarshal(encoded, v) == nil })
}

// spelled is like converted, for a string that has several spellings.
func spelled[T comparable](name string, value T, rule string, set func(text string) bool) member {
	return converted(name, value, rule, func(encoded []byte) bool {
		return encoded[0] == '"' && set(strictjson.UnquoteString(encoded))
	})
}

func timestamp(name string, t *time.Time) member {
	return spelled(name, t.UTC(), spelling.TimeRule, func(text string) bool {
		// This is faster, and accepts a few forms that the HTTP API does not, such as an hour with one digit.
		if t.UnmarshalText([]byte(text)) == nil {
			return !t.IsZero()
		}

		parsed, ok := spelling.Time(text)
		*t = parsed
		return ok
	})
}

// number is a whole number of units.
func number[T int | time.Duration](name string, v *T, unit T) member {
	return converted(name, int64(*v/unit), numberRule, func(encoded []byte) bool {
		n, whole := spelling.WholeNumber(string(encoded))
		if !whole || n < math.MinInt32 || n > math.MaxInt32 {
			return false
		}

		*v = T(n) * unit
		return true
	})
}

// channel leaves the name's case to matchChannels.
func channel(c *notifyq.Channel) member {
	return spelled("channel", *c, stringRule, func(text string) bool {
		*c = notifyq.Channel(strings.TrimSpace(text))
		return true
	})
}

func onAmbiguous(p *notifyq.AmbiguousPolicy) member {
	return spelled("onAmbiguous", *p, stringRule, func(text string) bool {
		*p = spelling.Word(text, []notifyq.AmbiguousPolicy{notifyq.AmbiguousRetry, notifyq.AmbiguousPark})
		return true
	})
}

func priority(p *notifyq.Priority) member {
	var name string
	if *p != 0 {
		name = p.String()
	}

	return spelled("priority", name, "must be LOW, NORMAL or HIGH", func(text string) bool {
		for known := notifyq.PriorityLow; known <= notifyq.PriorityHigh; known++ {
			if spelling.Word(text, []string{known.String()}) == known.String() {
				*p = known
				return true
			}
		}
		return false
	})
}

func payload(p *json.RawMessage) member {
	return member{
		name:      "payload",
		keepsNull: true,
		encode:    func() []byte { return *p },
		decode: func(_ string, value []byte) error {
			*p = value
			return nil
		},
	}
}

// nested is an optional object.
func nested[T notifyq.Notification | notifyq.Fallback | notifyq.Digest](name string, v **T, members func(*T) object) member {
	return member{
		name: name,
		encode: func() []byte {
			if *v == nil {
				return nil
			}
			return members(*v).encode()
		},
		decode: func(field string, value []byte) error {
			if *v == nil {
				*v = new(T)
			}
			return members(*v).decode(field, value)
		},
	}
}
