package console

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestMaskedRecipientHidesIdentity(t *testing.T) {
	t.Parallel()
	for recipient, want := range map[string]string{
		"":                         "erased",
		"ann.lee@mail.example.com": "a•••@m•••.com",
		"ann@intranet":             "a•••et",
		"@annlee":                  "•••",
		"https://u:pw@hooks.example.com/services/T0/secret": "h•••et",
		"ann@example.com/phone":                             "a•••ne",
		"+4915112345678":                                    "+•••78",
		"short":                                             "•••",
	} {
		require.Equal(t, want, maskedRecipient(recipient), recipient)
	}
}

func TestMaskedKeyHoldsNoAddress(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ key, recipient, want string }{
		{"order-17:4915112345678", "+4915112345678", "order-17:•••"},
		{"order-17:015112345678", "+4915112345678", "order-17:0151•••"},
		{"order-17:ANN.LEE", "ann.lee@example.com", "order-17:•••"},
		{"order-17-shipped", "ann@example.com", "order-17-shipped"},
		{"2026-12-20:order:100200", "ann@example.com", "2026-12-20:order:100200"},
	} {
		require.Equal(t, c.want, maskedKey(c.key, c.recipient), c.key)
	}
}
