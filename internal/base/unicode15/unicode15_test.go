package unicode15

import (
	"crypto/sha256"
	"encoding/hex"
	"strings"
	"testing"
	"unicode"

	"github.com/stretchr/testify/require"
	"golang.org/x/text/unicode/rangetable"
)

func TestLacksExactlyTheUnassignedCharacters(t *testing.T) {
	t.Parallel()
	assigned := rangetable.Assigned("15.0.0")
	for r := range unicode.MaxRune + 1 {
		if Lacks(r) == unicode.Is(assigned, r) {
			t.Fatalf("Lacks(%U) = %t", r, Lacks(r))
		}
	}
}

// The sum is what fmt.Appendf gives with Go 1.26. The tests of addresses cover the other functions in the same way.
func TestQuotingOfEveryCharacterIsStable(t *testing.T) {
	t.Parallel()
	sum := sha256.New()
	for start := rune(0); start <= unicode.MaxRune; start += 0x100 {
		block := make([]rune, 0x100)
		for i := range block {
			block[i] = start + rune(i)
		}
		sum.Write(Appendf([]byte("kept"), "%q %d", []string{string(block), "\xff"}, start))
	}
	require.Equal(t, "c0da165a324f0ebd", hex.EncodeToString(sum.Sum(nil)[:8]))
}

func TestQuotingOfKnownCharactersDoesNotCopy(t *testing.T) {
	text := strings.Repeat("a", 4096)
	require.Less(t, testing.AllocsPerRun(100, func() { Appendf(nil, "%q", text) }), 6.0)
}
