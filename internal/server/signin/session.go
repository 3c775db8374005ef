package signin

import (
	"context"
	"crypto/aes"
	"crypto/cipher"
	"encoding/base64"
	"encoding/binary"
	"net/http"
	"time"

	"github.com/google/uuid"
)

const (
	cookieName = "notifyq_console"
	// A session expires after idleTimeout without use, and after maxLifetime in any case.
	idleTimeout = 8 * time.Hour
	maxLifetime = 24 * time.Hour
	// renewAfter is the minimum extension for which a cookie is reissued.
	renewAfter = time.Hour
)

// session is the content of the cookie.
type session struct {
	id             uuid.UUID // kept when the cookie is renewed
	key            string
	idleExpiry     time.Time // idle expiry
	absoluteExpiry time.Time // absolute expiry

	// secure means that the sign-in used HTTPS. A renewal is a GET, which has no Origin to show that.
	secure bool
}

func newSession(key string, now time.Time) session {
	return session{id: uuid.New(), key: key, idleExpiry: now.Add(idleTimeout), absoluteExpiry: now.Add(maxLifetime)}
}

// renewed extends the idle expiry, up to the absolute expiry.
func (s session) renewed(now time.Time) session {
	s.idleExpiry = now.Add(idleTimeout)
	if s.idleExpiry.After(s.absoluteExpiry) {
		s.idleExpiry = s.absoluteExpiry
	}
	return s
}

func (s session) renewable(now time.Time) bool {
	return s.renewed(now).idleExpiry.Sub(s.idleExpiry) >= renewAfter
}

// marshal returns the idle and the absolute expiry in Unix seconds (8 bytes each), the ID (16 bytes), secure (1 byte) and the key.
func (s session) marshal() []byte {
	text := binary.BigEndian.AppendUint64(nil, uint64(s.idleExpiry.Unix()))     //nolint:gosec // long after 1970
	text = binary.BigEndian.AppendUint64(text, uint64(s.absoluteExpiry.Unix())) //nolint:gosec // the same
	text = append(text, s.id[:]...)

	var secure byte
	if s.secure {
		secure = 1
	}
	text = append(text, secure)
	return append(text, s.key...)
}

// unmarshalSession reverses marshal. It returns nil if text is too short.
func unmarshalSession(text []byte) *session {
	const keyOffset = 33
	if len(text) < keyOffset {
		return nil
	}

	unixTime := func(b []byte) time.Time {
		return time.Unix(int64(binary.BigEndian.Uint64(b)), 0) //nolint:gosec // as it was sealed
	}

	return &session{
		idleExpiry:     unixTime(text[0:8]),
		absoluteExpiry: unixTime(text[8:16]),
		id:             uuid.UUID(text[16:32]),
		secure:         text[32] == 1,
		key:            string(text[keyOffset:]),
	}
}

// cookieSealer encrypts and decrypts cookies with a secret that all processes share.
type cookieSealer struct {
	secret func(ctx context.Context) ([]byte, error)
	lock   chan struct{} // guards box; a channel so that waiting can time out
	box    *cipher.AEAD
}

func newCookieSealer(secret func(ctx context.Context) ([]byte, error)) cookieSealer {
	s := cookieSealer{secret: secret, lock: make(chan struct{}, 1), box: new(cipher.AEAD)}
	s.lock <- struct{}{}
	return s
}

// storeTimeout limits each call to the session store.
const storeTimeout = 5 * time.Second

// loadCipher reads the secret once.
func (s *cookieSealer) loadCipher(ctx context.Context) (cipher.AEAD, error) {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()

	select {
	case <-s.lock:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	defer func() { s.lock <- struct{}{} }()

	if *s.box != nil {
		return *s.box, nil
	}

	secret, err := s.secret(ctx)
	if err != nil {
		return nil, err
	}

	block, err := aes.NewCipher(secret)
	if err != nil {
		return nil, err
	}

	box, err := cipher.NewGCMWithRandomNonce(block)
	if err != nil {
		return nil, err
	}

	*s.box = box
	return box, nil
}

// purpose is authenticated data that stops other values encrypted with this secret from being used as sessions.
var purpose = []byte("session 3")

func (s *cookieSealer) encrypt(ctx context.Context, sess session) (string, error) {
	box, err := s.loadCipher(ctx)
	if err != nil {
		return "", err
	}

	sealed := box.Seal(nil, nil, sess.marshal(), purpose)
	return base64.RawURLEncoding.EncodeToString(sealed), nil
}

// decrypt returns the request's session, or nil if it has no valid one. It tries every cookie with the name, because
// consoles on a parent path or another port set their own.
func (s *cookieSealer) decrypt(r *http.Request) (*session, error) {
	given := r.CookiesNamed(cookieName)
	if len(given) == 0 {
		return nil, nil
	}

	box, err := s.loadCipher(r.Context())
	if err != nil {
		return nil, err
	}

	for _, c := range given {
		sealed, err := base64.RawURLEncoding.DecodeString(c.Value)
		if err != nil {
			continue
		}

		text, err := box.Open(nil, nil, sealed, purpose)
		if err != nil {
			continue
		}

		found := unmarshalSession(text)
		if found != nil && time.Now().Before(found.idleExpiry) {
			return found, nil
		}
	}

	return nil, nil
}

// newCookie omits Path, because a process behind a proxy cannot know its public path. Browsers then use the directory of
// the page that sets the cookie, so only pages at the console's root may set it.
func newCookie(value string, maxAge int, secure bool) *http.Cookie {
	return &http.Cookie{
		Name:     cookieName,
		Value:    value,
		MaxAge:   maxAge,
		HttpOnly: true,
		SameSite: http.SameSiteStrictMode,
		Secure:   secure,
	}
}
