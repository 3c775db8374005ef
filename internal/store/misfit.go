package store

import (
	"errors"
	"strings"

	"github.com/jackc/pgx/v5"
)

// IsMisfit reports whether err is a mismatch between a statement and the calling code: an argument that cannot be
// encoded, a row that cannot be scanned, or a wrong count. The simple protocol also rejects all arguments if
// standard_conforming_strings is off. Such errors persist until fixed, whereas other client-side errors are connection
// failures. pgx has no error types for arguments, so this matches their text.
func IsMisfit(err error) bool {
	var unread pgx.ScanArgError
	if errors.As(err, &unread) || errors.Is(err, pgx.ErrNoRows) || errors.Is(err, pgx.ErrTooManyRows) {
		return true
	}
	for ; err != nil; err = errors.Unwrap(err) {
		text := err.Error()
		for _, prefix := range []string{"failed to encode args[", "mismatched param and argument count", "number of field descriptions", "simple protocol queries must"} {
			if strings.HasPrefix(text, prefix) {
				return true
			}
		}
	}
	return false
}
