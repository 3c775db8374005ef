package smtp

import (
	"context"
	"encoding/base64"
	"errors"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

type tokens struct {
	token string
	err   error
}

func (s tokens) Token(context.Context) (string, error) { return s.token, s.err }

func TestAccessTokenAuthenticates(t *testing.T) {
	t.Parallel()
	s := (&script{replies: map[string]string{"EHLO": "250-script\r\n250 AUTH PLAIN XOAUTH2", "AUTH": "235 ok"}}).start(t)
	cfg := s.config()
	cfg.Username, cfg.Tokens = testUser, tokens{token: "ya29.canary"}
	_, err := newProvider(t, cfg).Deliver(t.Context(), delivery(t))
	require.NoError(t, err)
	s.mu.Lock()
	defer s.mu.Unlock()
	response := base64.StdEncoding.EncodeToString([]byte("user=" + testUser + "\x01auth=Bearer ya29.canary\x01\x01"))
	require.Contains(t, s.heard, "AUTH XOAUTH2 "+response)
}

func TestWithoutATokenNothingIsSent(t *testing.T) {
	t.Parallel()
	for offered, c := range map[string]struct {
		source TokenSource
		class  string
	}{
		"XOAUTH2": {tokens{err: errors.New("canary")}, "transient"},
		"PLAIN":   {tokens{token: "canary"}, "misconfigured"},
	} {
		s := (&script{replies: map[string]string{"EHLO": "250-script\r\n250 AUTH " + offered}}).start(t)
		cfg := s.config()
		cfg.Username, cfg.Tokens = testUser, c.source
		_, err := newProvider(t, cfg).Deliver(t.Context(), delivery(t))
		requireClass(t, c.class, err)
		require.False(t, strings.Contains(err.Error(), "canary"))
		require.Empty(t, s.received())
	}
	_, err := New(Config{Host: "h", From: testFrom, Username: "u", Password: "p", Tokens: tokens{}})
	require.ErrorIs(t, err, notifyq.ErrInvalid)
}
