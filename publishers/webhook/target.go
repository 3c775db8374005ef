package webhook

import (
	"crypto/sha256"
	"encoding/hex"
	"net/url"
)

// targetID identifies a URL without revealing it.
func targetID(u *url.URL) string {
	sum := sha256.Sum256([]byte(u.String()))
	return hex.EncodeToString(sum[:16])
}
