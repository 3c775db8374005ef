package settings

import (
	"regexp"
	"strings"

	"github.com/notifyq/notifyq/internal/base/keyring"
	secrets "github.com/notifyq/notifyq/internal/base/secret"
)

// fileSuffix forms the name of the variable that gives a secret's file.
const fileSuffix = "_FILE"

// readFile supplies a secret setting from its _FILE variable, if that is set. It returns false if the file is unusable.
func (c *checker) readFile(name string) bool {
	path := c.given[name+fileSuffix]
	if path == "" {
		return true
	}

	// Setting both is not an error, because entrypoint scripts often export the file's contents.
	if c.given[name] != "" {
		c.warn(c.envName(name) + fileSuffix + " is ignored because " + c.envName(name) + " is set")
		return true
	}

	text, err := secrets.ReadFile(secrets.Clean(path))
	if err != nil {
		c.addProblem(name+fileSuffix, err.Error())
		c.given[name] = path // so that it is not also reported as missing
		c.invalid[name] = true
		return false
	}

	c.given[name] = text
	return true
}

// parse reads text into the setting's field, trying it both with and without surrounding quotes and whitespace.
func (s *setting) parse(text string) error {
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

// asVerbatimSecret marks a user-chosen secret, whose quotes may be part of it.
func (s setting) asVerbatimSecret() setting {
	s.secret = true
	s.verbatim = true
	return s
}

// description returns the text for the help and the reference.
func (s *setting) description() string {
	if s.secret {
		return s.meaning + "; or use " + s.name + fileSuffix
	}
	return s.meaning
}

var lineBreak = regexp.MustCompile(`[\s,]*[\r\n][\s,]*`)

// joinLines converts a list with one entry per line to a comma-separated list.
func joinLines(text string) string { return lineBreak.ReplaceAllString(text, ",") }

func encryptionKeys(into *[]string) value {
	return value{
		form: "comma-separated keys of 32 random bytes in base64",
		read: func(given string) error {
			keys := strings.Split(joinLines(given), ",")
			if _, err := keyring.Parse(keys); err != nil {
				return err
			}
			*into = keys
			return nil
		},
		show: func() string { return countText(len(*into)) },
	}
}
