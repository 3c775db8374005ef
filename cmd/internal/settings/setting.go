package settings

import (
	"strings"

	secrets "github.com/notifyq/notifyq/internal/base/secret"
)

// setting describes one environment variable. defaultText is parsed like a supplied value. Parse errors
// must not include the value.
type setting struct {
	group          string
	name           string
	defaultText    string
	meaning        string
	secret         bool
	verbatim       bool
	readerOverride *Role // see reader
	value
}

func row(name, fallback string, v value, meaning string) setting {
	return setting{name: name, defaultText: fallback, meaning: meaning, value: v}
}

func (s setting) asSecret() setting {
	s.secret = true
	return s
}

// asVerbatimSecret marks a user-chosen secret, whose quotes may be part of it.
func (s setting) asVerbatimSecret() setting {
	s.secret = true
	s.verbatim = true
	return s
}

// belongsToProvider reports whether the setting configures one provider, as SMTP_URL does.
func (s *setting) belongsToProvider() bool { return strings.HasPrefix(s.group, groupOf("")) }

// Keyword returns the standard spelling of a number, or of a word such as true or a provider's name.
func Keyword(text string) string { return strings.ToLower(secrets.Clean(text)) }

// isDefault reports whether text spells the setting's default.
func (s *setting) isDefault(text string) bool {
	if s.keyword {
		text = Keyword(text)
	}
	return text == s.defaultText
}

// parse reads text into the setting's field, trying it both with and without surrounding quotes and whitespace.
func (s *setting) parse(text string) error {
	if s.keyword {
		return s.read(Keyword(text))
	}

	cleaned := secrets.Clean(text)
	if cleaned == text || cleaned == "" || !s.mayClean(text) {
		return s.read(text)
	}

	// A user-chosen secret is tried as given first. Any other value is tried in its cleaned form first.
	if s.verbatim && s.read(text) == nil {
		return nil
	}

	err := s.read(cleaned)
	if err != nil && s.read(text) == nil {
		return nil
	}
	return err
}

// mayClean reports whether text may lose its surroundings. Secrets and provider settings are usually pasted, and Docker's
// --env-file keeps the quotes of any value. Quotes around a role name may be SQL's instead.
func (s *setting) mayClean(text string) bool {
	quoted := secrets.Trim(text) != secrets.Clean(text)
	return s.secret || s.belongsToProvider() || (quoted && s.name != "DATABASE_GRANT_TO")
}

// description returns the text for the help and the reference.
func (s *setting) description() string {
	if s.secret {
		return s.meaning + "; or use " + s.name + fileSuffix
	}
	return s.meaning
}
