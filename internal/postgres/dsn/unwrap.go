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
	if inner := strings.TrimRightFunc(text, invisible); len(inner) > 1 && (inner[0] == '"' || inner[0] == '\'') {
		if inner[len(inner)-1] != inner[0] {
			return "", errors.New("must not begin with a quotation mark")
		}
		text = strings.TrimLeftFunc(inner[1:len(inner)-1], invisible)
	}

	if strings.TrimFunc(text, invisible) == "" {
		return "", errors.New("must not be blank")
	}

	url := scheme.FindStringSubmatch(text)
	if url == nil {
		return text, nil // in key=value form, a trailing space may belong to the last value
	}

	name := strings.ToLower(url[2])
	switch {
	case url[1] != "":
		return "", errors.New("must begin with postgres://, not with jdbc:, and have user and password before the host")
	case name != "postgres" && name != "postgresql":
		return "", errors.New("must begin with postgres://")
	case url[3] != "":
		return "", errors.New("must begin with postgres://, without a +driver suffix")
	}

	return name + strings.TrimRightFunc(text[len(name):], invisible), nil
}

func invisible(r rune) bool { return unicode.IsSpace(r) || r == '\ufeff' || r == '\u200b' }
