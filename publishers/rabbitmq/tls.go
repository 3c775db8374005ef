package rabbitmq

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"os"
)

// tlsFiles has the paths in the parameters cacertfile, certfile and keyfile. Each can be empty.
type tlsFiles struct {
	CA   string
	Cert string
	Key  string
}

// loadTLS reads the certificates that the URL names. Its errors omit the paths.
func (t *target) loadTLS() (*tls.Config, error) {
	cfg := &tls.Config{ServerName: cmp.Or(t.serverName, t.host), MinVersion: tls.VersionTLS12}

	if t.files.CA != "" {
		pem, err := os.ReadFile(t.files.CA)
		if err != nil {
			return nil, invalidURL("must have a cacertfile that exists and is readable")
		}

		cfg.RootCAs = x509.NewCertPool()
		if !cfg.RootCAs.AppendCertsFromPEM(pem) {
			return nil, invalidURL("must have a cacertfile that contains a PEM certificate")
		}
	}

	if t.files.Cert != "" {
		cert, err := tls.LoadX509KeyPair(t.files.Cert, t.files.Key)
		if err != nil {
			return nil, invalidURL("must have a readable certfile and keyfile with a PEM certificate and its unencrypted key")
		}

		// By default, a certificate from an authority that the broker does not list is withheld, which hides the cause.
		cfg.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &cert, nil }
	}

	return cfg, nil
}
