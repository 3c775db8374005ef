package rabbittest

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"net"
	"os"
	"path/filepath"
	"time"
)

// WriteCertificates writes a new authority to ca.pem in dir, and its certificates to server.pem, server.key, client.pem and
// client.key.
func WriteCertificates(dir string) error {
	ca, err := issue(filepath.Join(dir, "ca"), nil, &x509.Certificate{
		Subject:               pkix.Name{CommonName: "test authority " + rand.Text()},
		IsCA:                  true,
		BasicConstraintsValid: true,
		KeyUsage:              x509.KeyUsageCertSign,
	})
	if err != nil {
		return err
	}

	_, err = issue(filepath.Join(dir, "server"), ca, &x509.Certificate{
		Subject:     pkix.Name{CommonName: "broker.test"},
		DNSNames:    []string{"broker.test"},
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
	})
	if err != nil {
		return err
	}

	_, err = issue(filepath.Join(dir, "client"), ca, &x509.Certificate{Subject: pkix.Name{CommonName: User}})
	return err
}

// issue writes path.pem and path.key. Without an issuer, the certificate signs itself.
func issue(path string, issuer *tls.Certificate, template *x509.Certificate) (*tls.Certificate, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}

	template.NotBefore = time.Now().Add(-time.Hour)
	template.NotAfter = time.Now().Add(24 * time.Hour)
	issued := &tls.Certificate{Leaf: template, PrivateKey: key}
	if issuer == nil {
		issuer = issued
	}

	certDER, err := x509.CreateCertificate(rand.Reader, template, issuer.Leaf, key.Public(), issuer.PrivateKey)
	if err != nil {
		return nil, err
	}

	keyDER, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, err
	}

	return issued, errors.Join(
		os.WriteFile(path+".pem", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certDER}), 0o600),
		os.WriteFile(path+".key", pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER}), 0o600),
	)
}
