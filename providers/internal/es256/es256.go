// Package es256 signs the tokens that authenticate requests to push services (RFC 7515; RFC 7518, section 3.4).
package es256

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/sha256"
	"crypto/x509"
	"encoding/asn1"
	"encoding/base64"
	"encoding/json"
	"errors"
	"math/big"

	"github.com/notifyq/notifyq/internal/base/secret"
)

// ParseKey reads a P-256 private key in PEM. Its errors never quote the key.
func ParseKey(text string) (*ecdsa.PrivateKey, error) {
	der := secret.PEMKey(text)
	if der == nil {
		return nil, errors.New("must be a PEM-encoded private key")
	}

	if parsed, err := x509.ParsePKCS8PrivateKey(der); err == nil {
		if key, ok := parsed.(*ecdsa.PrivateKey); ok && key.Curve == elliptic.P256() {
			return key, nil
		}
	}

	if key, err := x509.ParseECPrivateKey(der); err == nil && key.Curve == elliptic.P256() {
		return key, nil
	}

	return nil, errors.New("must be a P-256 private key")
}

// Token returns a signed JSON Web Token. The signature is deterministic (RFC 6979), so equal inputs give equal
// tokens.
func Token(key *ecdsa.PrivateKey, header, claims map[string]any) (string, error) {
	headerJSON, err := json.Marshal(header)
	if err != nil {
		return "", errors.New("cannot encode the token")
	}
	claimsJSON, err := json.Marshal(claims)
	if err != nil {
		return "", errors.New("cannot encode the token")
	}
	signed := base64.RawURLEncoding.EncodeToString(headerJSON) + "." + base64.RawURLEncoding.EncodeToString(claimsJSON)

	signature, err := sign(key, signed)
	if err != nil {
		return "", errors.New("cannot sign the token")
	}
	return signed + "." + base64.RawURLEncoding.EncodeToString(signature), nil
}

// sign returns a signature in the form that a token needs: R and S, each with a fixed length.
func sign(key *ecdsa.PrivateKey, text string) ([]byte, error) {
	digest := sha256.Sum256([]byte(text))
	der, err := key.Sign(nil, digest[:], crypto.SHA256)
	if err != nil {
		return nil, err
	}

	var pair struct{ R, S *big.Int }
	if _, err := asn1.Unmarshal(der, &pair); err != nil {
		return nil, err
	}

	const scalarBytes = 32
	signature := make([]byte, 2*scalarBytes)
	pair.R.FillBytes(signature[:scalarBytes])
	pair.S.FillBytes(signature[scalarBytes:])
	return signature, nil
}
