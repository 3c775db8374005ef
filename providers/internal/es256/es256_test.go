package es256

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"math/big"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTokenVerifies(t *testing.T) {
	t.Parallel()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, err)
	for n := range 50 { // some have a leading zero in R or S
		token, err := Token(key, map[string]any{"alg": "ES256"}, map[string]any{"n": n})
		require.NoError(t, err)
		again, err := Token(key, map[string]any{"alg": "ES256"}, map[string]any{"n": n})
		require.NoError(t, err)
		require.Equal(t, token, again)
		parts := strings.Split(token, ".")
		require.Len(t, parts, 3)
		signature, err := base64.RawURLEncoding.DecodeString(parts[2])
		require.NoError(t, err)
		digest := sha256.Sum256([]byte(parts[0] + "." + parts[1]))
		require.True(t, ecdsa.Verify(&key.PublicKey, digest[:], new(big.Int).SetBytes(signature[:32]), new(big.Int).SetBytes(signature[32:])))
	}
}

func TestKeys(t *testing.T) {
	t.Parallel()
	for curve, ok := range map[elliptic.Curve]bool{elliptic.P256(): true, elliptic.P384(): false} {
		key, err := ecdsa.GenerateKey(curve, rand.Reader)
		require.NoError(t, err)
		pkcs8, err := x509.MarshalPKCS8PrivateKey(key)
		require.NoError(t, err)
		sec1, err := x509.MarshalECPrivateKey(key)
		require.NoError(t, err)
		for name, der := range map[string][]byte{"PRIVATE KEY": pkcs8, "EC PRIVATE KEY": sec1} {
			got, err := ParseKey(string(pem.EncodeToMemory(&pem.Block{Type: name, Bytes: der})))
			require.Equal(t, ok, err == nil)
			require.True(t, !ok || got.Equal(key))
		}
	}
	_, err := ParseKey("canary")
	require.EqualError(t, err, "must be a PEM-encoded private key")
}
