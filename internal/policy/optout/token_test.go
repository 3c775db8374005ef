package optout

import (
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store"
)

// sealed was computed with OpenSSL and Python's hmac. Changing it would break the links in mail that was already sent.
const sealed = "A_5kjYIgLaYrxrKy2mrOb0k2jFztYJoNKOM3kS0O11VQ5B3-8bVXMl-9UiAJ4EEutx8JCOnusg"

var key = NewKey(store.Secret{1})

func TestFormatIsStable(t *testing.T) {
	require.Equal(t, sealed, key.Seal(Token{uuid.Max, 7, "EMAIL", "news", "a b"}))
	_, ok := NewKey(store.Secret{2}).Open(sealed)
	require.False(t, ok)
}

func TestTokensOfEveryLengthOpenAndEndInALetter(t *testing.T) {
	for n := range 65 {
		want := Token{uuid.New(), -1, strings.Repeat("c", 64), strings.Repeat("n", 64), strings.Repeat(" ", n)}
		got, _ := key.Open(key.Seal(want))
		require.Equal(t, want, got)
		require.Regexp(t, "[A-Za-z]$", key.Seal(want))
	}
}

func FuzzOpen(f *testing.F) {
	for i := range sealed {
		f.Add(sealed[:i+1])
		f.Add(sealed[:i] + "A" + sealed[i+1:])
	}
	f.Fuzz(func(t *testing.T, text string) {
		if token, ok := key.Open(text); ok {
			require.Equal(t, sealed, key.Seal(token))
		}
	})
}
