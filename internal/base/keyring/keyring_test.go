package keyring

import (
	"bytes"
	"encoding/base64"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func key(b byte) string { return base64.StdEncoding.EncodeToString(bytes.Repeat([]byte{b}, keyBytes)) }

func ring(t *testing.T, keys ...string) *Ring {
	t.Helper()
	r, err := Parse(keys)
	require.NoError(t, err)
	return r
}

func TestRotation(t *testing.T) {
	before := ring(t, key(1))
	during := ring(t, key(2), key(1))
	after := ring(t, key(2))
	sealed := before.Seal([]byte("secret"), "row")
	require.NotContains(t, string(sealed), "secret")
	_, _, err := after.Open(sealed, "row")
	require.ErrorIs(t, err, ErrNoKey)

	text, stale, err := during.Open(sealed, "row")
	require.NoError(t, err)
	require.True(t, stale)

	text, stale, err = after.Open(during.Seal(text, "row"), "row")
	require.NoError(t, err)
	require.False(t, stale)
	require.Equal(t, "secret", string(text))
}

func TestOpenRejectsOtherValues(t *testing.T) {
	r := ring(t, key(1))
	sealed := r.Seal([]byte("secret"), "row")
	_, _, err := r.Open(sealed, "another row")
	require.ErrorIs(t, err, ErrNoKey)
	_, _, err = ring(t).Open(sealed, "row")
	require.ErrorIs(t, err, ErrNoKey)
	for n := range sealed {
		_, _, err = r.Open(sealed[:n], "row")
		require.ErrorIs(t, err, ErrNoKey)
	}
}

func TestParse(t *testing.T) {
	k := key(0xff)
	sealed := ring(t, k).Seal(nil, "")
	for _, spelling := range []string{" " + k + "\r\n", `"` + k + `"`, strings.TrimRight(k, "="), strings.ReplaceAll(k, "/", "_")} {
		_, _, err := ring(t, spelling).Open(sealed, "")
		require.NoError(t, err)
	}
	for _, bad := range []string{"", "password", k[4:], k + k, strings.Repeat("ab", 32)} {
		_, err := Parse([]string{k, bad})
		require.EqualError(t, err, "key 2 must be 32 bytes in base64; generate one with: openssl rand -base64 32")
	}
	_, err := Parse(slices.Repeat([]string{k}, maxKeys+1))
	require.ErrorContains(t, err, "at most 16")
}
