package mask

import (
	"testing"

	"github.com/stretchr/testify/require"
)

var keys = []struct{ key, recipient, want string }{
	{"order-17:4915112345678", "+4915112345678", "order-17:•••"},
	{"order-17:+49 151 1234-5678", "+4915112345678", "order-17:•••"},
	{"order-17:015112345678", "+4915112345678", "order-17:0151•••"},
	{"order-17:ANN.LEE", "ann.lee@example.com", "order-17:•••"},
	{"reset_ann_lee_example_com_1", "ann.lee@example.com", "reset_•••_1"},
	{"reset/ann%40example.com", "ann@example.com", "reset/•••"},
	{"welcome:lee:al17", "Ann Lee <al17@example.com>", "welcome:•••:•••"},
	{"invite:bob@example.com", "", "invite:•••"},
	{"order-17-shipped", "ann@example.com", "order-17-shipped"},
	{"2026-12-20:order:100200", "ann@example.com", "2026-12-20:order:100200"},
}

func TestKeyHidesTheRecipient(t *testing.T) {
	t.Parallel()
	for _, c := range keys {
		require.Equal(t, c.want, Key(c.key, c.recipient), c.key)
	}
}

func FuzzKey(f *testing.F) {
	for _, c := range keys {
		f.Add(c.key, c.recipient)
	}
	f.Fuzz(func(t *testing.T, key, recipient string) { require.NotContains(t, Key(key, recipient), "@") })
}
