package webhookhttp

import (
	"bytes"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/wire/signature"
)

func newPrivate(t testing.TB) *Private {
	t.Helper()
	target, err := url.Parse("https://example.test/documents/notifications/T0k3nT0k3n?key=s3same&v=2")
	require.NoError(t, err)

	secrets := []string{"whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw", `my "document" key`}
	attempt := &Attempt{
		ID:          "019b76da-a800-7000-8000-000000000000",
		Topic:       "document.signed",
		At:          time.Unix(1767225600, 0),
		Body:        []byte(`{"document":"doc-4711","title":"","required":true}`),
		ContentType: DefaultContentType,
		UserAgent:   DefaultUserAgent,
	}

	header, err := attempt.Header(signature.EndpointKeys(secrets))
	require.NoError(t, err)

	Replace(header, map[string]string{
		"Authorization": "Basic YW5uOnAvdyt4", // ann:p/w+x
		"X-Token":       "Bearer tok_12345",
		"Cookie":        `sid=abc123; csrf="def456"`,
		"X-Login":       "bob:a&b<c",
		"User-Agent":    "let-me-in",
		"X-Stamp":       "t=1767225600,v1=0161eb07",
		"X-Env":         "test",
		"X-Version":     "1",
		"X-Event":       attempt.Topic,
		"X-Signature":   "sha256=757107ea0eb2509fc211221cce984b8a",
	})
	return &Private{URL: target, Secrets: secrets, Attempt: attempt, Header: header}
}

func TestReceiversOwnWordsStay(t *testing.T) {
	t.Parallel()
	p := newPrivate(t)
	for _, text := range []string{
		"unknown document doc-4711: title is required",
		"notifications are off; the latest version is 1, and v2 is planned",
		"cannot handle document.signed 019b76da-a800-7000-8000-000000000000 at 1767225600",
		"the Bearer token, sid or csrf is wrong",
		"notifyq must not send application/json",
		string(p.Attempt.Body),
	} {
		require.Equal(t, text, p.Redact([]byte(text), 1024))
	}
}

func TestCredentialsAreRemoved(t *testing.T) {
	t.Parallel()
	p := newPrivate(t)
	signatures := strings.Fields(p.Header[signature.HeaderSignature][0]) //nolint:staticcheck // the name is sent in lower case
	for _, echo := range []string{
		p.Secrets[0], "MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw", "MfKQ9r8GKYqrTwjUPD", p.Secrets[1], `my \"document\" key`,
		"Basic YW5uOnAvdyt4", "YW5uOnAvdyt4", "ann:p/w+x", "ann", "p/w+x", `p\/w+x`, "p%2Fw%2Bx",
		"Bearer tok_12345", "tok_12345", "test", "abc123", "def456", "a&b<c", `a\u0026b\u003cc`, "let-me-in", "0161eb07",
		"757107ea0eb2509fc211221cce984b8a", signatures[1][3:],
		p.URL.RequestURI(), "T0k3nT0k3n", "s3same",
	} {
		require.Equal(t, "bad '[…]' here", p.Redact([]byte("bad '"+echo+"' here"), 1024), echo)
	}
}

func TestCredentialAtTheLimitIsRemoved(t *testing.T) {
	t.Parallel()
	p := newPrivate(t)
	require.Equal(t, "bad […]", p.Redact([]byte("bad "+p.Secrets[0]+" here"), len("bad […]")))

	cut := "bad" + strings.Repeat(" ", MaxBodyBytes-len("bad tok_1234")) + " tok_12345"
	require.NotContains(t, p.Redact([]byte(cut), 1024), "tok")
}

func TestEverythingAlsoRemovesTheEvent(t *testing.T) {
	t.Parallel()
	p := newPrivate(t)
	p.Everything = true
	require.Equal(t, "unknown […] […]: title is […]", p.Redact([]byte("unknown document doc-4711: title is required"), 1024))
}

func FuzzRedact(f *testing.F) {
	f.Add([]byte("a\xff\x00 b"), []byte("\n"))
	p := newPrivate(f)
	f.Fuzz(func(t *testing.T, before, after []byte) {
		text := p.Redact(bytes.Join([][]byte{before, after}, []byte("tok_12345")), 1024)
		require.NotContains(t, text, "tok_12345")
		require.LessOrEqual(t, len(text), 1024)
		require.True(t, utf8.ValidString(text))
		require.False(t, strings.ContainsFunc(text, unicode.IsControl))
	})
}

func TestReplaceIgnoresCaseAndKeepsSpelling(t *testing.T) {
	t.Parallel()
	header := http.Header{"webhook-signature": {"ours"}, "User-Agent": {"notifyq"}}
	Replace(header, map[string]string{"Webhook-Signature": "theirs", "user-agent": "shop", "X-GitHub-Event": "push"})
	require.Equal(t, http.Header{"Webhook-Signature": {"theirs"}, "User-Agent": {"shop"}, "X-GitHub-Event": {"push"}}, header)
}
