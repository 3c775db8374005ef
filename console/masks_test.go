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
		"Lee <ann@example.com>":    "a•••@e•••.com",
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
