package signin

import (
	"context"
	"crypto/aes"
	"crypto/cipher"
	"encoding/base64"
	"encoding/binary"
	"net/http"
	"strings"
	"time"
)

const (
	cookieName = "notifyq_console"
	// idleFor is how long a session lasts that nobody uses, and lastsFor how long one does at most.
	idleFor  = 8 * time.Hour
	lastsFor = 24 * time.Hour
	// renewAfter is how much of idleFor is gone when a request renews the cookie.
	renewAfter = time.Hour
)

// session is what a cookie holds.
type session struct {
	key       string
	end, last time.Time // when it ends unless it is renewed, and when in any case
}

func begin(key string, now time.Time) session {
	return session{key: key, end: now.Add(idleFor), last: now.Add(lastsFor)}
}

// renewed is the session as if somebody had signed in now, but for its last end.
func (s session) renewed(now time.Time) session {
	if s.end = now.Add(idleFor); s.end.After(s.last) {
		s.end = s.last
	}
	return s
}

func (s session) renewable(now time.Time) bool { return s.renewed(now).end.Sub(s.end) >= renewAfter }

// seal closes and opens cookies. All processes have the same secret.
type seal struct {
	secret func(ctx context.Context) ([]byte, error)
	turn   chan struct{} // holds one element, which who looks at box takes out; a lock that can be waited for with a limit
	box    *cipher.AEAD
}

func newSeal(secret func(ctx context.Context) ([]byte, error)) seal {
	s := seal{secret: secret, turn: make(chan struct{}, 1), box: new(cipher.AEAD)}
	s.turn <- struct{}{}
	return s
}

// secretTimeout bounds the wait for the secret, which the database has.
const secretTimeout = 5 * time.Second

// ready reads the secret once.
func (s *seal) ready(ctx context.Context) (cipher.AEAD, error) {
	ctx, cancel := context.WithTimeout(ctx, secretTimeout)
	defer cancel()
	select {
	case <-s.turn:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	defer func() { s.turn <- struct{}{} }()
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
	*s.box, err = cipher.NewGCMWithRandomNonce(block)
	return *s.box, err
}

// purpose keeps what may be sealed by the same secret for something else from being a session.
var purpose = []byte("session 1")

func (s *seal) closed(ctx context.Context, of session) (string, error) {
	box, err := s.ready(ctx)
	if err != nil {
		return "", err
	}
	text := binary.BigEndian.AppendUint64(nil, uint64(of.end.Unix()))  //nolint:gosec // long after 1970
	text = binary.BigEndian.AppendUint64(text, uint64(of.last.Unix())) //nolint:gosec // the same
	return base64.RawURLEncoding.EncodeToString(box.Seal(nil, nil, append(text, of.key...), purpose)), nil
}

// opened is the session of a request, or nil if it has none that holds. There may be cookies of other consoles beside it, of a path above or
// another port.
func (s *seal) opened(r *http.Request) (*session, error) {
	given := r.CookiesNamed(cookieName)
	if len(given) == 0 {
		return nil, nil
	}
	box, err := s.ready(r.Context())
	if err != nil {
		return nil, err
	}
	for _, c := range given {
		sealed, err := base64.RawURLEncoding.DecodeString(c.Value)
		if err != nil {
			continue
		}
		text, err := box.Open(nil, nil, sealed, purpose)
		if err != nil || len(text) < 16 {
			continue
		}
		at := func(b []byte) time.Time { return time.Unix(int64(binary.BigEndian.Uint64(b)), 0) } //nolint:gosec // as it was sealed
		found := &session{key: string(text[16:]), end: at(text), last: at(text[8:])}
		if time.Now().Before(found.end) {
			return found, nil
		}
	}
	return nil, nil
}

// cookie has no Path. Browsers take the folder of the page that sets it then, as they see it, which no process behind a proxy can know. So only
// pages at the console's root may set it.
func cookie(r *http.Request, value string, maxAge int) *http.Cookie {
	proto, _, _ := strings.Cut(r.Header.Get("X-Forwarded-Proto"), ",")
	return &http.Cookie{
		Name: cookieName, Value: value, MaxAge: maxAge, HttpOnly: true, SameSite: http.SameSiteStrictMode,
		Secure: r.TLS != nil || strings.EqualFold(strings.TrimSpace(proto), "https"),
	}
}
