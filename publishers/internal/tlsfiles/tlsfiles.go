// Package tlsfiles reads the certificates that a broker's URL names.
package tlsfiles

import (
	"crypto/tls"
	"crypto/x509"
	"os"

	"github.com/notifyq/notifyq"
)

// Files has the paths in the parameters cacertfile, certfile and keyfile. Each can be empty.
type Files struct {
	CA   string
	Cert string
	Key  string
}

// Load reads the files. Call it for each connection, so that renewed certificates are used. Its error is a
// *notifyq.InvalidError for field, such as "rabbitmq URL", and omits the paths.
func (f Files) Load(field, serverName string) (*tls.Config, error) {
	invalid := func(rule string) error { return &notifyq.InvalidError{Field: field, Rule: rule} }
	cfg := &tls.Config{ServerName: serverName, MinVersion: tls.VersionTLS12}

	if f.CA != "" {
		pem, err := os.ReadFile(f.CA)
		if err != nil {
			return nil, invalid("must have a cacertfile that exists and is readable")
		}

		cfg.RootCAs = x509.NewCertPool()
		if !cfg.RootCAs.AppendCertsFromPEM(pem) {
			return nil, invalid("must have a cacertfile that contains a PEM certificate")
		}
	}

	if f.Cert != "" {
		cert, err := tls.LoadX509KeyPair(f.Cert, f.Key)
		if err != nil {
			return nil, invalid("must have a readable certfile and keyfile with a PEM certificate and its unencrypted key")
		}

		// By default, a certificate from an authority that the broker does not list is withheld, which hides the cause.
		cfg.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &cert, nil }
	}

	return cfg, nil
}
