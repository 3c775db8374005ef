package erasure

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestMarkFindsAnAddressThatNeedsQuotes(t *testing.T) {
	t.Parallel()
	erased := Matcher(func(address string) bool { return address == `"first..last"@example.jp` })

	marked := erased.Mark([]byte(`{"boss":"Aki <\"first..last\"@example.jp>"}`))
	require.JSONEq(t, `{"erasedCopies":["\"first..last\"@example.jp"],"boss":"Aki <\"first..last\"@example.jp>"}`, string(marked))
	require.Equal(t, marked, erased.Mark(marked))
}
