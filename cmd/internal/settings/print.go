package settings

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"strings"
)

// String formats all settings. For a secret, it shows only that it is set.
func (s Settings) String() string {
	var words []string
	for _, a := range s.attrs() {
		words = append(words, a.Key+"="+a.Value.String())
	}
	return strings.Join(words, " ")
}

// Format prints String for every verb, so that %+v and %#v show no secret.
func (s Settings) Format(f fmt.State, _ rune) { _, _ = f.Write([]byte(s.String())) }

// LogValue returns the contents of String as attributes.
func (s Settings) LogValue() slog.Value { return slog.GroupValue(s.attrs()...) }

// MarshalJSON encodes String.
func (s Settings) MarshalJSON() ([]byte, error) { return json.Marshal(s.String()) }

func (s Settings) attrs() []slog.Attr {
	var attrs []slog.Attr
	for _, row := range table(&s) {
		if a, ok := row.attr(); ok {
			attrs = append(attrs, a)
		}
	}
	return append(attrs, s.extraAttrs...)
}

// attr returns a setting's redacted log attribute, if it is set.
func (s *setting) attr() (a slog.Attr, ok bool) {
	text := s.show()
	if text != "" && s.secret {
		text = "[set]"
	}
	return slog.String(s.name, text), text != ""
}
