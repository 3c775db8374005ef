package secret

import (
	"encoding/base64"
	"regexp"
)

var (
	pemKey = regexp.MustCompile(`-----BEGIN[A-Z\s]*KEY-----([^-]*)-----END[A-Z\s]*KEY-----`)
	// pemBreak matches white space and escaped line breaks. Base64 has neither spaces nor backslashes.
	pemBreak = regexp.MustCompile(`[\s\p{Z}]+|\\+[nrt]`)
)

// PEMKey returns the DER bytes of the first PEM-encoded key in text, or nil if there is none. Unlike encoding/pem, it
// accepts line breaks that a form or an environment file has removed, escaped or replaced with spaces.
func PEMKey(text string) []byte {
	match := pemKey.FindStringSubmatch(text)
	if match == nil {
		return nil
	}

	encoded := pemBreak.ReplaceAllString(match[1], "")
	der, err := base64.StdEncoding.DecodeString(encoded)
	if err != nil {
		return nil
	}
	if len(der) == 0 {
		return nil
	}
	return der
}
