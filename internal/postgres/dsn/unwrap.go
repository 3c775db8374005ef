package dsn

import (
	"errors"
	"regexp"
	"strings"
	"unicode"
)

var (
	// before matches a prefix pasted by accident: a variable assignment or a psql command.
	before = regexp.MustCompile(`^(?:psql\s+|(?:export\s+)?[A-Za-z_][A-Za-z0-9_]*\s*=\s*)(["']?postgres(?:ql)?://)` +
		`|^(?:export\s+)?[A-Z_]+_URL\s*=\s*`)
	scheme = regexp.MustCompile(`^(?i:(jdbc:)?([a-z][a-z0-9.-]*)(\+[a-z0-9_.-]+)?://)`)
)

// unwrap strips whitespace, a byte order mark, quotes and a variable name copied from a file.
func unwrap(text string) (string, error) {
	text = strings.TrimLeftFunc(text, invisible)
	text = before.ReplaceAllString(text, "$1")

	trimmed := strings.TrimRightFunc(text, invisible)
	quoted := len(trimmed) > 1 && (trimmed[0] == '"' || trimmed[0] == '\'')
	if quoted {
		if trimmed[len(trimmed)-1] != trimmed[0] {
			return "", errors.New("must not begin with a quotation mark")
		}
		text = strings.TrimLeftFunc(trimmed[1:len(trimmed)-1], invisible)
	}

	if strings.TrimFunc(text, invisible) == "" {
		return "", errors.New("must not be blank")
	}

	match := scheme.FindStringSubmatch(text)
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

	return name + strings.TrimRightFunc(text[len(name):], invisible), nil
}

func invisible(r rune) bool { return unicode.IsSpace(r) || r == '\ufeff' || r == '\u200b' }
