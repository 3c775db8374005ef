package dsn

import (
	"errors"
	"regexp"
	"strings"
	"unicode"
)

var (
	// pastedPrefix matches a prefix pasted by accident: a variable assignment or a psql command.
	pastedPrefix = regexp.MustCompile(`^(?:psql\s+|(?:export\s+)?[A-Za-z_][A-Za-z0-9_]*\s*=\s*)(["']?postgres(?:ql)?://)` +
		`|^(?:export\s+)?[A-Z_]+_URL\s*=\s*`)
	schemePattern = regexp.MustCompile(`^(?i:(jdbc:)?([a-z][a-z0-9.-]*)(\+[a-z0-9_.-]+)?://)`)
)

// unwrap strips whitespace, a byte order mark, quotes and a variable name copied from a file.
func unwrap(text string) (string, error) {
	text = strings.TrimLeftFunc(text, isInvisible)
	text = pastedPrefix.ReplaceAllString(text, "$1")

	// Look for quotes in a trimmed copy, because trailing space may matter in an unquoted string.
	trimmed := strings.TrimRightFunc(text, isInvisible)
	quoted := len(trimmed) > 1 && (trimmed[0] == '"' || trimmed[0] == '\'')
	if quoted {
		if trimmed[len(trimmed)-1] != trimmed[0] {
			return "", errors.New("must not begin with a quotation mark")
		}
		text = strings.TrimLeftFunc(trimmed[1:len(trimmed)-1], isInvisible)
	}

	if strings.TrimFunc(text, isInvisible) == "" {
		return "", errors.New("must not be blank")
	}

	match := schemePattern.FindStringSubmatch(text)
	if match == nil {
		return text, nil // in key=value form, a trailing space may belong to the last value
	}

	jdbcPrefix := match[1]
	name := strings.ToLower(match[2])
	driverSuffix := match[3]
	switch {
	case jdbcPrefix != "":
		return "", errors.New("must begin with postgres://, not with jdbc:, and have user and password before the host")
	case name != "postgres" && name != "postgresql":
		return "", errors.New("must begin with postgres://")
	case driverSuffix != "":
		return "", errors.New("must begin with postgres://, without a +driver suffix")
	}

	return name + strings.TrimRightFunc(text[len(name):], isInvisible), nil
}

func isInvisible(r rune) bool { return unicode.IsSpace(r) || r == '\ufeff' || r == '\u200b' }
