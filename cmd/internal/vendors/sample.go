package vendors

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"sync"
)

// Sample private keys are generated, so that the source contains no key that could be reused.
var (
	sampleAccount = sync.OnceValue(func() string {
		key := must(rsa.GenerateKey(rand.Reader, 2048))
		account := map[string]string{
			"project_id":   "shop",
			"client_email": "push@shop.example",
			"private_key":  encodePEM(key),
			"token_uri":    "https://token.example",
		}
		return string(must(json.Marshal(account)))
	})
	sampleKey   = sync.OnceValue(func() string { return encodePEM(newP256()) })
	sampleVAPID = sync.OnceValue(func() string { return base64.RawURLEncoding.EncodeToString(must(newP256().Bytes())) })
)

func newP256() *ecdsa.PrivateKey { return must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader)) }

func encodePEM(key any) string {
	der := must(x509.MarshalPKCS8PrivateKey(key))
	return string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}))
}

// must is for calls that cannot return an error, because a crypto/rand failure terminates the process.
func must[T any](made T, err error) T {
	if err != nil {
		panic("vendors: no sample: " + err.Error())
	}
	return made
}
