package reports

import (
	"context"
	"crypto/hmac"
	"errors"
	"hash"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/notifyq/notifyq"
)

const (
	minSecretBytes = 16
	maxSecretBytes = 256
)

func checkSecrets(secrets []string) error {
	invisible := func(r rune) bool { return r <= ' ' || r > '~' }
	for _, s := range secrets {
		if len(s) < minSecretBytes || len(s) > maxSecretBytes || strings.ContainsFunc(s, invisible) {
			return errors.New("must contain values of 16 to 256 visible ASCII characters")
		}
	}
	return nil
}

// hasToken reports whether the request's bearer token or basic authentication password is one of tokens.
func hasToken(r *http.Request, tokens []string) bool {
	_, given, _ := r.BasicAuth()
	scheme, bearer, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	if strings.EqualFold(scheme, "Bearer") {
		given = strings.TrimSpace(bearer)
	}

	return slices.ContainsFunc(tokens, func(token string) bool {
		return hmac.Equal([]byte(token), []byte(given))
	})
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
	if err != nil {
		return errTimestamp
	}

	age := r.now.Sub(time.Unix(seconds, 0))
	if age > retryPeriod+time.Hour || age < -notifyq.DefaultWebhookTolerance {
		return errTimestamp
	}
	return nil
}

// authRecorder is a Recorder that can show failed authentication in its health report.
type authRecorder interface {
	RecordReportAuth(ctx context.Context, provider string, authentic bool) error
}

const (
	authWriteEvery   = time.Minute
	authWriteTimeout = 2 * time.Second
	// trustedFor is how long an authentic request shows that the secret is right, whoever else is rejected.
	trustedFor = 10 * time.Minute
)

// authLog limits the writes about authentication, which anyone can cause.
type authLog struct {
	mu        sync.Mutex
	providers map[string]authState
}

type authState struct {
	authenticAt time.Time
	writtenAt   time.Time
	rejected    bool // according to the last write
}

// shouldRecord notes a request and reports whether to record it. An authentic request is recorded at once after a rejection.
// Otherwise it is recorded once a minute, because another process may have recorded a rejection.
func (l *authLog) shouldRecord(provider string, authentic bool, now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()

	state := l.providers[provider]
	due := now.Sub(state.writtenAt) >= authWriteEvery
	if authentic {
		state.authenticAt = now
		due = due || state.rejected
	} else {
		due = due && now.Sub(state.authenticAt) >= trustedFor
	}

	if due {
		state.writtenAt = now
		state.rejected = !authentic
	}

	l.providers[provider] = state
	return due
}

func (h *handler) noteAuth(ctx context.Context, provider string, authentic bool) {
	recorder, ok := h.client.(authRecorder)
	if !ok || !h.auth.shouldRecord(provider, authentic, h.now()) {
		return
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), authWriteTimeout)
	defer cancel()

	if err := recorder.RecordReportAuth(ctx, provider, authentic); err != nil {
		h.log.WarnContext(ctx, "reports.auth_not_recorded", "provider", provider, "error", err)
	}
}
