package action

import (
	"encoding/base64"
	"encoding/binary"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/store"
)

// The page sizes of most lists.
const (
	DefaultPageSize = 50
	MaxPageSize     = 1000
)

func CheckPageSize(limit int) error {
	if limit < 1 || limit > MaxPageSize {
		return Invalid("Limit", "must be between 1 and 1,000")
	}
	return nil
}

// A CursorFormat converts between the key of a page's last row and the cursor of the next page. Callers keep cursors
// across upgrades, so a released format must not change.
type CursorFormat[K any] struct {
	First     K // the key for an empty cursor
	Marshal   func(last K) []byte
	Unmarshal func(b []byte) (last K, ok bool) // must reject keys that the database cannot represent
}

func (f CursorFormat[K]) Encode(last K) string {
	return base64.RawURLEncoding.EncodeToString(f.Marshal(last))
}

// Decode accepts only text that encode returns, which also verifies a version or checksum that marshal adds.
func (f CursorFormat[K]) Decode(cursor string) (K, error) {
	if cursor == "" {
		return f.First, nil
	}

	b, err := base64.RawURLEncoding.DecodeString(cursor)
	if err != nil {
		return f.First, ErrBadCursor()
	}

	last, ok := f.Unmarshal(b)
	if !ok || f.Encode(last) != cursor {
		return f.First, ErrBadCursor()
	}
	return last, nil
}

func ErrBadCursor() error {
	return Invalid("Cursor", "must be a cursor returned by a previous page with the same filters")
}

// FromRows converts each row. The result is never nil.
func FromRows[R, T any](rows []R, convert func(*R) T) []T {
	values := make([]T, len(rows))
	for i := range rows {
		values[i] = convert(&rows[i])
	}
	return values
}

// CutPage takes the rows of a query for limit+1 rows, and returns the page and the next cursor.
func CutPage[R, K any](rows []R, limit int, f CursorFormat[K], key func(*R) K) (page []R, next string) {
	if len(rows) <= limit {
		return rows, ""
	}
	return rows[:limit], f.Encode(key(&rows[limit-1]))
}

// TimeAndIDCursor is the format for lists that are ordered by time and ID.
var TimeAndIDCursor = CursorFormat[store.Cursor]{
	Marshal: func(m store.Cursor) []byte { return binary.BigEndian.AppendUint64(m.ID[:], uint64(m.At.UnixMicro())) },
	Unmarshal: func(b []byte) (m store.Cursor, ok bool) {
		if len(b) != len(m.ID)+8 {
			return m, false
		}

		micros := binary.BigEndian.Uint64(b[len(m.ID):])
		m = store.Cursor{ID: uuid.UUID(b), At: time.UnixMicro(int64(micros)).UTC()}
		return m, !m.At.IsZero() && CheckTime("", m.At) == nil
	},
}

func UTC(t time.Time) time.Time {
	if t.IsZero() {
		return time.Time{}
	}
	return t.UTC()
}

// NonNil returns list, or an empty list if it is nil. Callers encode lists as JSON, where nil would be null.
func NonNil[T any](list []T) []T {
	if list == nil {
		return []T{}
	}
	return list
}
