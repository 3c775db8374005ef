package docs_test

import (
	"crypto/tls"
	"crypto/x509"
	"errors"

	"github.com/notifyq/notifyq/providers/smtp"
)

// The private CA snippet of docs/guides/email.md. TestSystemRealMailServers runs the same code.
func _(cfg smtp.Config, caPEM []byte) (*smtp.Provider, error) {
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(caPEM) {
		return nil, errors.New("the CA file has no certificate")
	}
	cfg.TLSConfig = &tls.Config{RootCAs: roots}
	return smtp.New(cfg)
}
