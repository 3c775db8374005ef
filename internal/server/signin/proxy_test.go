package signin

import (
	"bytes"
	"context"
	"crypto/x509"
	"encoding/pem"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/internal/test/nginxtest"
)

// behindNginx moves the browser's site behind an nginx that terminates TLS. It sets no header, so the console gets neither
// X-Forwarded-Proto nor the public Host.
func (b *browser) behindNginx(t *testing.T) {
	t.Helper()

	// This server only provides a certificate, and a transport that trusts it.
	issuer := httptest.NewTLSServer(http.NotFoundHandler())
	issuer.Close()
	key, err := x509.MarshalPKCS8PrivateKey(issuer.TLS.Certificates[0].PrivateKey)
	require.NoError(t, err)
	keyPair := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: issuer.Certificate().Raw})
	keyPair = append(keyPair, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})...)

	b.server = &httptest.Server{URL: nginxtest.StartTLS(t, keyPair, "location / { proxy_pass "+b.server.URL+"; }")}
	b.http.Transport = issuer.Client().Transport
	t.Cleanup(b.http.CloseIdleConnections)
}

// requireSessionCookies signs in, renews the session and signs out. Like a browser, it sends Origin only with a form.
func (b *browser) requireSessionCookies(t *testing.T, secure bool) {
	t.Helper()
	b.http.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	check := func(step string, r response) {
		cookie, err := http.ParseSetCookie(r.header.Get("Set-Cookie"))
		require.NoError(t, err, step)
		require.Equal(t, secure, cookie.Secure, step)
	}

	check("sign-in", b.send(t, http.MethodPost, "signin", url.Values{"key": {operator}}, "Origin", b.server.URL))
	check("renewal", b.get(t, "signin"))
	check("second renewal", b.get(t, "signin"))
	require.Equal(t, http.StatusOK, b.get(t, "find").status)

	check("sign-out", b.send(t, http.MethodPost, "signout", nil, "Origin", b.server.URL))
	require.Empty(t, b.cookies(t, "/x/y/"))
}

func TestCookieIsSecureBehindNginxWithHTTPS(t *testing.T) {
	t.Parallel()
	b := open(t).browser(t)
	b.behindNginx(t)
	b.requireSessionCookies(t, true)
}

func TestPlainHTTPSignsInWithoutASecureCookie(t *testing.T) {
	t.Parallel()
	open(t).browser(t).requireSessionCookies(t, false)
}

// With nginx's "add_header Referrer-Policy no-referrer", a browser sends "Origin: null" with a form, unless the page has its own policy.
func TestCookieIsSecureBehindAProxyThatAddsAReferrerPolicy(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	if _, err := exec.LookPath("chromium"); err != nil && os.Getenv("CI") == "" {
		t.Skip("chromium is not installed")
	}

	target, err := url.Parse(open(t).server.URL)
	require.NoError(t, err)

	cookies := make(chan *http.Cookie, 10)
	proxy := httptest.NewTLSServer(&httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(target) },
		ModifyResponse: func(r *http.Response) error {
			r.Header.Add("Referrer-Policy", "no-referrer")
			if r.Request.Method == http.MethodPost && len(r.Cookies()) > 0 {
				cookies <- r.Cookies()[0]
				return nil
			}
			return submitKey(r)
		},
	})
	defer proxy.Close()

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	_ = exec.CommandContext(ctx, "chromium", "--headless", "--no-sandbox", "--ignore-certificate-errors", "--no-proxy-server",
		"--disable-background-networking", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
		"--user-data-dir="+t.TempDir(), "--virtual-time-budget=5000", "--dump-dom", proxy.URL+"/x/y/signin").Run()

	require.NotEmpty(t, cookies, "no sign-in")
	require.True(t, (<-cookies).Secure)
}

// submitKey adds a script that fills in the form, in place of a person.
func submitKey(r *http.Response) error {
	page, err := io.ReadAll(r.Body)
	page = bytes.Replace(page, []byte("</form>"),
		[]byte(`</form><script>const f = document.forms[0]; if (f.key) { f.key.value = "`+operator+`"; f.submit() }</script>`), 1)
	r.Body = io.NopCloser(bytes.NewReader(page))
	r.Header.Del("Content-Length")
	r.Header.Del("Content-Security-Policy")
	return err
}
