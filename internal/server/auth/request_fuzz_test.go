package auth

import (
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// FuzzHost checks with a second parser that an accepted host is a loopback address or a single label.
func FuzzHost(f *testing.F) {
	for _, host := range []string{
		"localhost:3000", "127.0.0.1", "[::1]:3000", "[::ffff:127.0.0.1]", "my_service:3000", "", ":3000", "x.evil.example:3000", "x.",
		"127.0.0.1.evil.example", "[2001:db8::1]:3000", "[fe80::1%25x]", "evil。example", "x:y", "user@x", "[x]", "[x]:1:2", "0x7f.1",
	} {
		f.Add(host)
	}
	f.Fuzz(func(t *testing.T, host string) {
		r := httptest.NewRequest(http.MethodGet, "/", nil)
		r.Host = host
		if err := RequireLoopback(r); err != nil {
			require.ErrorIs(t, err, ErrUnknownHost)
			return
		}
		name := (&url.URL{Host: host}).Hostname()
		if ip := net.ParseIP(name); ip != nil {
			require.True(t, ip.IsLoopback(), host)
			return
		}
		require.NotEmpty(t, name)
		require.False(t, strings.ContainsFunc(name, func(c rune) bool { return c > '~' || strings.ContainsRune(".:/@%[] ", c) }), host)
	})
}

// FuzzPresented checks that the presented key, and nothing else, is extracted.
func FuzzPresented(f *testing.F) {
	for _, given := range []string{"", "Bearer", "Bearer ", "bearer  key", "Basic a2V5", "Bearer key, Bearer other", "Bearer\tkey", "\u212Aey x"} {
		f.Add(given)
	}
	f.Fuzz(func(t *testing.T, given string) {
		r := httptest.NewRequest(http.MethodGet, "/", nil)
		r.Header["Authorization"] = []string{given}
		key := Presented(r)
		if key != "" {
			require.Equal(t, "bearer", strings.ToLower(strings.TrimRight(strings.TrimSuffix(given, key), " ")))
			require.NotEqual(t, byte(' '), key[0])
		}
		r.Header["Authorization"] = []string{"Bearer " + given}
		require.Equal(t, strings.TrimLeft(given, " "), Presented(r))
		r.Header.Add("Authorization", "Bearer other")
		require.Empty(t, Presented(r), "which of them?")
	})
}
