package httpapi

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/message"
)

func TestMessageSchemasMatchTheGoTypes(t *testing.T) {
	t.Parallel()
	for _, pair := range [][2]any{
		{new(message.Email), new(emailMessageBody)},
		{new(message.Address), new(emailAddressBody)},
		{new(message.Attachment), new(emailAttachmentBody)},
		{new(message.Template), new(emailTemplateBody)},
		{new(message.SMS), new(smsMessageBody)},
		{new(message.Push), new(pushMessageBody)},
	} {
		want := memberNames(pair[0])
		for i := range want {
			if want[i] == "-" { // Push.TTL has its own encoding
				want[i] = "ttl"
			}
		}
		require.ElementsMatch(t, want, memberNames(pair[1]))
	}
}
