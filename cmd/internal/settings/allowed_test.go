package settings

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAllowedRecipientsFailClosed(t *testing.T) {
	t.Parallel()
	read := func(more ...string) (Settings, error) {
		return Load(append(more, "DATABASE_URL=postgres://localhost/app", "PROVIDER=mock", "CHANNELS=chat.ops"), Options{Role: RoleWorker})
	}
	s, err := read("ALLOWED_RECIPIENTS=\"@shop.example,\r\n+1,\"", "PROVIDER_CHAT_ALLOWED_RECIPIENTS=C1", "PROVIDER_SMS_ALLOWED_RECIPIENTS=+44")
	require.NoError(t, err)
	require.Empty(t, s.Warnings)
	require.Equal(t, map[string][]string{"": {"@shop.example", "+1"}, "chat": {"C1"}, "SMS": {"+44"}}, s.AllowedRecipients)
	for _, entry := range []string{
		"ALLOWED_RECIPIENTS=", "ALLOWED_RECIPIENTS=''", "ALLOWED_RECIPIENTS= , ", "PROVIDER_SMS_ALLOWED_RECIPIENTS=", "ALLOWED_RECIPENTS=+1",
		"PROVIDER_TEXT_ALLOWED_RECIPIENTS=+1", "ALLOWED_RECIPIENTS_SMS=+1", "SMS_ALLOWED_RECIPIENTS=+1", "NOTIFYQ_ALLOWED_RECIPIENTS=+1",
	} {
		name, _, _ := strings.Cut(entry, "=")
		_, err := read(entry)
		require.ErrorContains(t, err, name)
	}
}
