package emailapi

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestMentionsFindsAnAddressThatNeedsQuotes(t *testing.T) {
	t.Parallel()
	for _, local := range []string{"first..last", "last.", ".first"} {
		address := `"` + local + `"@example.jp`
		assert.True(t, Mentions("Found inactive addresses: "+address+".", address), local)
		assert.True(t, Mentions("Invalid: '"+local+"@example.jp'", address), local)
		assert.False(t, Mentions(`Invalid: "x`+local+`"@example.jp`, address), local)
	}
	assert.False(t, Mentions(`Invalid: ".first"@example.jp`, "first@example.jp"))
}
