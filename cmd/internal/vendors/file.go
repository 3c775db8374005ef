package vendors

import (
	"errors"
	"strings"

	"github.com/notifyq/notifyq/internal/base/secretfile"
)

// fileOrContents returns a loader for a setting that is either a path or file contents with the given prefix. fix repairs
// newlines damaged by pasting. Errors omit the value, which may be a key.
func fileOrContents(beginning string, fix func(contents string) string) func(given string) (string, error) {
	return func(given string) (string, error) {
		contents := strings.TrimSpace(given)
		if !strings.HasPrefix(contents, beginning) {
			var err error
			contents, err = secretfile.Read(given)
			if err != nil {
				return "", errors.New("must be a file path, or file contents beginning with " + beginning + "; " + err.Error())
			}
		}
		return fix(strings.TrimSpace(contents)), nil
	}
}

// fixJSON converts \n outside strings to a newline, and escapes literal newlines inside strings.
func fixJSON(text string) string {
	var fixed strings.Builder
	quoted := false
	for i := 0; i < len(text); i++ {
		c := text[i]
		next := text[min(i+1, len(text)-1)]
		switch {
		case c == '\\' && quoted: // copy the whole escape sequence
			fixed.WriteByte(c)
			fixed.WriteByte(next)
			i++
		case c == '\\' && next == 'n':
			fixed.WriteByte('\n')
			i++
		case c == '\n' && quoted:
			fixed.WriteString(`\n`)
		case c == '\r':
			// Drop the carriage returns of Windows line endings.
		case c == '"':
			quoted = !quoted
			fixed.WriteByte(c)
		default:
			fixed.WriteByte(c)
		}
	}

	return fixed.String()
}
