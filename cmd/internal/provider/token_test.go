package provider

import (
	"context"
	"errors"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/emersion/go-sasl"
	gosmtp "github.com/emersion/go-smtp"
	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// mailbox is an SMTP server that accepts mail from any client with its token.
type mailbox struct {
	token string
	mails atomic.Int32
}

func (m *mailbox) start(t *testing.T) (address string) {
	server := gosmtp.NewServer(gosmtp.BackendFunc(func(*gosmtp.Conn) (gosmtp.Session, error) { return &letter{m: m}, nil }))
	server.AllowInsecureAuth, server.ErrorLog = true, log.New(io.Discard, "", 0)
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = server.Serve(listener)
	}()
	t.Cleanup(func() {
		_ = server.Close()
		_ = listener.Close()
		<-done
	})
	return listener.Addr().String()
}

type letter struct {
	m     *mailbox
	known bool
}

func (l *letter) AuthMechanisms() []string { return []string{"XOAUTH2"} }

func (l *letter) Auth(string) (sasl.Server, error) { return l, nil }

// Next is XOAUTH2: one response with user and token.
func (l *letter) Next(response []byte) (challenge []byte, done bool, err error) {
	if string(response) != "user=mailer@shop.example\x01auth=Bearer "+l.m.token+"\x01\x01" {
		return nil, true, gosmtp.ErrAuthFailed
	}
	l.known = true
	return nil, true, nil
}

func (l *letter) Mail(string, *gosmtp.MailOptions) error {
	if !l.known {
		return gosmtp.ErrAuthRequired
	}
	return nil
}

func (l *letter) Rcpt(string, *gosmtp.RcptOptions) error { return nil }
func (l *letter) Reset()                                 {}
func (l *letter) Logout() error                          { return nil }

func (l *letter) Data(r io.Reader) error {
	_, err := io.Copy(io.Discard, r)
	l.m.mails.Add(1)
	return err
}

// mailer builds a provider from mailbox and token server settings.
func mailer(t *testing.T, mailbox, tokens string, more ...string) notifyq.Provider {
	set, err := New(load(t, append(more,
		"PROVIDER=smtp", "SMTP_URL=smtp://mailer%40shop.example@"+mailbox, "SMTP_FROM=mailer@shop.example",
		"SMTP_TOKEN_URL="+tokens+"/canary-path", "SMTP_CLIENT_ID=canary-client", "SMTP_CLIENT_SECRET=canary-secret-0123",
	)...), nil, nil)
	require.NoError(t, err)
	return set.Channels[notifyq.ChannelEmail].Provider
}

func mail() notifyq.Delivery {
	return notifyq.Delivery{Key: uuid.New(), Recipient: "a@b.example", Payload: []byte(`{"subject":"x","text":"y"}`)}
}

func responding(t *testing.T, response http.HandlerFunc) string {
	server := httptest.NewServer(response)
	t.Cleanup(server.Close)
	return server.URL
}

func TestMailIsSentWithCachedToken(t *testing.T) {
	t.Parallel()
	for more, want := range map[string]url.Values{
		"SMTP_TOKEN_SCOPE=https://outlook.example/.default": {
			"grant_type": {"client_credentials"}, "scope": {"https://outlook.example/.default"},
		},
		"SMTP_REFRESH_TOKEN=canary-refresh-0123": {"grant_type": {"refresh_token"}, "refresh_token": {"canary-refresh-0123"}},
	} {
		want.Set("client_id", "canary-client")
		want.Set("client_secret", "canary-secret-0123")
		asked := make(chan url.Values, 10)
		tokens := responding(t, func(w http.ResponseWriter, r *http.Request) {
			_ = r.ParseForm()
			asked <- r.PostForm
			w.Header().Set("Content-Type", "application/json")
			_, _ = io.WriteString(w, `{"access_token":"canary-token","token_type":"Bearer","expires_in":3600}`)
		})
		box := &mailbox{token: "canary-token"}
		p := mailer(t, box.start(t), tokens, more)
		for range 3 {
			_, err := p.Deliver(t.Context(), mail())
			require.NoError(t, err)
		}
		require.EqualValues(t, 3, box.mails.Load())
		require.Len(t, asked, 1)
		require.Equal(t, want, <-asked)
	}
}

// A token that lacks a permission is valid for an hour. Granting the permission should take effect sooner.
func TestTokenIsRenewedEarlyAndReusedDuringOutage(t *testing.T) {
	t.Parallel()
	responses := []string{`{"access_token":"first","expires_in":3600}`, `{"access_token":"second","expires_in":3600}`, "down"}
	asked := 0
	source := newTokenSource(load(t, "SMTP_TOKEN_URL="+responding(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		if responses[asked] == "down" {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
		_, _ = io.WriteString(w, responses[asked])
		asked++
	})))
	for _, want := range []string{"first", "second", "second"} {
		for range 2 {
			got, err := source.Token(t.Context())
			require.NoError(t, err)
			require.Equal(t, want, got)
		}
		source.requestedAt = source.requestedAt.Add(-tokenCacheTime)
	}
	require.Equal(t, 3, asked)
}

func TestTokenErrorHasReasonButNoSecret(t *testing.T) {
	t.Parallel()
	box := &mailbox{token: "canary-token"}
	address := box.start(t)
	for name, c := range map[string]struct {
		status        int
		body          string
		misconfigured bool
		wantErr       string
	}{
		"wrong secret":    {401, `{"error":"invalid_client","error_description":"canary-secret-0123"}`, true, "returned status 401: invalid_client; check SMTP_CLIENT_ID"},
		"an access token": {400, `{"error":"invalid_grant"}`, true, "invalid_grant; SMTP_REFRESH_TOKEN must be"},
		"no scope":        {400, `{"error":"invalid_request"}`, true, "also needs SMTP_TOKEN_SCOPE"},
		"an echo":         {400, `{"error":"canary-secret-0123"}`, true, "returned status 400"},
		"no token":        {200, `{"canary":1}`, true, "returned no token"},
		"another page":    {200, `<html>canary`, true, "returned no token; check that SMTP_TOKEN_URL"},
		"a redirect":      {307, ``, true, "returned status 307"},
		"down":            {503, `canary`, false, "returned status 503"},
		"too many":        {429, `canary`, false, "returned status 429"},
		"of no use there": {200, `{"access_token":"canary-other"}`, true, "smtp: AUTH: 535"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var asked atomic.Int32
			p := mailer(t, address, responding(t, func(w http.ResponseWriter, _ *http.Request) {
				asked.Add(1)
				w.Header().Set("Content-Type", "application/json")
				w.Header().Set("Location", "/canary")
				w.WriteHeader(c.status)
				_, _ = io.WriteString(w, c.body)
			}))
			_, err := p.Deliver(t.Context(), mail())
			require.Equal(t, c.misconfigured, notifyq.IsMisconfigured(err), "%v", err)
			require.Equal(t, !c.misconfigured, notifyq.IsUnavailable(err), "%v", err)
			require.ErrorContains(t, err, c.wantErr)
			require.NotContains(t, err.Error(), "canary")
			require.EqualValues(t, 1, asked.Load(), "the secret goes to one place, once")
		})
	}
	require.Zero(t, box.mails.Load())
}

func TestHangingTokenServerRespectsContext(t *testing.T) {
	t.Parallel()
	arrived, leave := make(chan struct{}), make(chan struct{})
	defer close(leave)
	source := newTokenSource(load(t, "SMTP_TOKEN_URL="+responding(t, func(http.ResponseWriter, *http.Request) {
		close(arrived)
		<-leave
	})))
	ctx, cancel := context.WithCancel(t.Context())
	first := make(chan error, 1)
	go func() {
		_, err := source.Token(ctx)
		first <- err
	}()
	<-arrived
	impatient, stop := context.WithTimeout(t.Context(), time.Millisecond)
	defer stop()
	_, err := source.Token(impatient)
	require.True(t, notifyq.IsUnavailable(err) && errors.Is(err, context.DeadlineExceeded), "%v", err)
	cancel()
	err = <-first
	require.True(t, notifyq.IsUnavailable(err) && !strings.Contains(err.Error(), "127.0.0.1"), "%v", err)
}

func TestQuotedClientSecretWorksEitherWay(t *testing.T) {
	t.Parallel()
	for _, actual := range []string{`"0123456789abcdef"`, `0123456789abcdef`} {
		source := newTokenSource(load(t, `SMTP_CLIENT_SECRET="0123456789abcdef"`, "SMTP_TOKEN_URL="+responding(t, func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			if r.FormValue("client_secret") != actual {
				w.WriteHeader(http.StatusUnauthorized)
			}
			_, _ = w.Write([]byte(`{"access_token":"t"}`))
		})))
		_, err := source.Token(t.Context())
		require.NoError(t, err, actual)
	}
}

func TestTheNewestRefreshTokenIsUsed(t *testing.T) {
	t.Parallel()
	const first = "canary-refresh-0123"
	server := responding(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		// These access tokens are too short-lived to be cached.
		switch r.FormValue("refresh_token") {
		case first:
			_, _ = w.Write([]byte(`{"access_token":"old","expires_in":1,"refresh_token":"second"}`))
		case "second":
			_, _ = w.Write([]byte(`{"access_token":"new","expires_in":1}`))
		}
	})

	source := newTokenSource(load(t, "SMTP_REFRESH_TOKEN="+first, "SMTP_TOKEN_URL="+server))
	for _, want := range []string{"old", "new", "new"} {
		got, err := source.Token(t.Context())
		require.NoError(t, err)
		require.Equal(t, want, got)
	}
}
