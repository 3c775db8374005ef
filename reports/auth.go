package reports

import (
	"crypto/hmac"
	"errors"
	"hash"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/notifyq/notifyq"
)

func checkSecrets(secrets []string) error {
	for _, s := range secrets {
		if len(s) < 16 || len(s) > 256 || strings.ContainsFunc(s, func(r rune) bool { return r <= ' ' || r > '~' }) {
			return errors.New("must contain values of 16 to 256 visible ASCII characters")
		}
	}
	return nil
}

// hasToken reports whether the request's bearer token or basic authentication password is one of tokens.
func hasToken(r *http.Request, tokens []string) bool {
	_, given, _ := r.BasicAuth()
	if scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " "); strings.EqualFold(scheme, "Bearer") {
		given = strings.TrimSpace(token)
	}
	return slices.ContainsFunc(tokens, func(token string) bool { return hmac.Equal([]byte(token), []byte(given)) })
}

// validHMAC reports whether signature is the HMAC of message under one of the secrets.
func validHMAC(algorithm func() hash.Hash, secrets []string, message string, signature []byte) bool {
	data := []byte(message)
	return slices.ContainsFunc(secrets, func(secret string) bool {
		mac := hmac.New(algorithm, []byte(secret))
		mac.Write(data)
		return hmac.Equal(mac.Sum(nil), signature)
	})
}

// checkAge rejects a signed Unix timestamp that is older than the vendor's retry period, with an hour to spare. A tighter
// limit could lose reports, because these vendors do not promise to sign a retry again.
func (r *request) checkAge(timestamp string, retryPeriod time.Duration) error {
	seconds, err := strconv.ParseInt(timestamp, 10, 64)
	age := r.now.Sub(time.Unix(seconds, 0))
	if err != nil || age > retryPeriod+time.Hour || age < -notifyq.DefaultWebhookTolerance {
		return unauthorized("the signature's timestamp is missing, too old or in the future")
	}
	return nil
}
