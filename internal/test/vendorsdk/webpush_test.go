package vendorsdk

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/ecdh"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"net/netip"
	"strings"
	"testing"

	client "github.com/SherClockHolmes/webpush-go"
	"github.com/golang-jwt/jwt/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/providers/webpush"
)

func TestWebPush(t *testing.T) {
	t.Parallel()
	r := record(t)
	private, public, err := client.GenerateVAPIDKeys()
	require.NoError(t, err)
	ours, err := webpush.New(webpush.Config{
		Key: private, Subject: "mailto:ops@shop.example", AllowCIDRs: []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")},
	})
	require.NoError(t, err)
	require.Equal(t, public, ours.PublicKey())

	browser, err := ecdh.P256().GenerateKey(rand.Reader)
	require.NoError(t, err)
	secret := []byte("sixteen bytes 12")
	keys := client.Keys{P256dh: base64.RawURLEncoding.EncodeToString(browser.PublicKey().Bytes()), Auth: base64.RawURLEncoding.EncodeToString(secret)}
	accepted := response{Status: 201}
	got, outcome := r.deliver(ours, r.URL+"/push/1", `{"title":"Hi","body":"Grüße","ttl":60,
		"subscription":{"keys":{"p256dh":"`+keys.P256dh+`","auth":"`+keys.Auth+`"}}}`, accepted)
	require.Empty(t, outcome)
	want := r.sent(accepted, func() {
		resp, err := client.SendNotificationWithContext(t.Context(), []byte(`{"title":"Hi","body":"Grüße","data":{"notifyq":"`+key.String()+`"}}`),
			&client.Subscription{Endpoint: r.URL + "/push/1", Keys: keys}, &client.Options{
				HTTPClient: r.client(), Subscriber: "ops@shop.example", TTL: 60, Topic: got.Header.Get("Topic"), VAPIDPublicKey: public, VAPIDPrivateKey: private,
			})
		require.NoError(t, err)
		require.NoError(t, resp.Body.Close())
	})
	require.Equal(t, want.Method+" "+want.Path, got.Method+" "+got.Path)
	for _, name := range []string{"Content-Encoding", "Content-Type", "Ttl", "Topic"} {
		require.Equal(t, want.Header[name], got.Header[name], name)
	}
	require.JSONEq(t, decrypt(t, want.Body, browser, secret), decrypt(t, got.Body, browser, secret))
	require.Equal(t, identity(t, want, r.URL), identity(t, got, r.URL))
}

// identity verifies a request's VAPID token and returns the sender's subject and public key.
func identity(t *testing.T, r request, audience string) []string {
	t.Helper()
	token, public, found := strings.Cut(strings.TrimPrefix(r.Header.Get("Authorization"), "vapid t="), ", k=")
	require.True(t, found)
	point, err := base64.RawURLEncoding.DecodeString(public)
	require.NoError(t, err)
	key, err := ecdsa.ParseUncompressedPublicKey(elliptic.P256(), point)
	require.NoError(t, err)
	read, err := jwt.Parse(token, func(*jwt.Token) (any, error) { return key, nil }, jwt.WithAudience(audience), jwt.WithExpirationRequired())
	require.NoError(t, err)
	subject, err := read.Claims.GetSubject()
	require.NoError(t, err)
	return []string{subject, public}
}

// decrypt decrypts a message as a browser does (RFC 8291, 3.4; RFC 8188, 2).
func decrypt(t *testing.T, body []byte, browser *ecdh.PrivateKey, secret []byte) string {
	t.Helper()
	salt := body[:16]
	sender := body[21:86]
	sealed := body[86:]
	public, err := ecdh.P256().NewPublicKey(sender)
	require.NoError(t, err)
	shared, err := browser.ECDH(public)
	require.NoError(t, err)
	derive := func(from, salt []byte, info string, length int) []byte {
		derived, err := hkdf.Key(sha256.New, from, salt, info, length)
		require.NoError(t, err)
		return derived
	}
	material := derive(shared, secret, "WebPush: info\x00"+string(browser.PublicKey().Bytes())+string(sender), 32)
	block, err := aes.NewCipher(derive(material, salt, "Content-Encoding: aes128gcm\x00", 16))
	require.NoError(t, err)
	gcm, err := cipher.NewGCM(block)
	require.NoError(t, err)
	text, err := gcm.Open(nil, derive(material, salt, "Content-Encoding: nonce\x00", 12), sealed, nil)
	require.NoError(t, err)
	return strings.TrimRight(string(text), "\x00\x02") // the padding and its delimiter
}
