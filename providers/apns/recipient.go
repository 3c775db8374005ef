package apns

import (
	"strings"

	"github.com/notifyq/notifyq"
)

// DeviceToken validates a recipient, and removes the angle brackets and spaces with which iOS prints tokens. Use it in
// notifyq.ClientConfig.Recipients.
func DeviceToken(recipient string) (string, error) {
	token := strings.ReplaceAll(strings.Trim(recipient, "<>"), " ", "")
	if !deviceForm.MatchString(token) {
		return "", &notifyq.InvalidError{Field: "Recipient", Rule: "must be a device token in hexadecimal"}
	}
	return token, nil
}
