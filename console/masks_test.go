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

func TestMaskedReasonHidesAddressesOnly(t *testing.T) {
	t.Parallel()
	for reason, want := range map[string]string{
		"ann@example.com asked":           "••• asked",
		"call +49 151 1234-5678 or not":   "call ••• or not",
		"(202) 555-0199, +15550100":       "•••, •••",
		"ticket 4711 of 2026-01-02 15:04": "ticket 4711 of 2026-01-02 15:04",
	} {
		require.Equal(t, want, maskedReason(reason))
	}
}
