// Package awsauth finds AWS credentials and regional endpoints, and signs requests.
package awsauth

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"io"
	"maps"
	"net/http"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
)

// Signer signs requests to one service in one region.
type Signer struct {
	service     string
	region      string
	credentials aws.CredentialsProviderFunc
	invalidate  func()
}

// NewSigner needs a valid region. If given is nil, the signer uses the SDK's default credential chain, starting with the
// first request. The chain's own requests use transport.
func NewSigner(service, region string, given Credentials, transport http.RoundTripper) Signer {
	signer := Signer{service: service, region: region}
	if given == nil {
		signer.credentials, signer.invalidate = defaultChain(transport, region)
		return signer
	}

	signer.credentials = func(ctx context.Context) (aws.Credentials, error) {
		return validateCredentials(given(ctx))
	}
	signer.invalidate = func() {}
	return signer
}

// Invalidate discards cached credentials, after AWS has refused them.
func (s Signer) Invalidate() { s.invalidate() }

// Sign signs a complete request. Its errors mean that nothing was sent, and never contain credentials.
func (s Signer) Sign(ctx context.Context, req *http.Request) error {
	return s.SignWithSkew(ctx, req, 0)
}

// SignWithSkew is like Sign, for a server whose clock is ahead of ours by skew.
func (s Signer) SignWithSkew(ctx context.Context, req *http.Request, skew time.Duration) error {
	key, err := s.credentials(ctx)
	if err != nil {
		return err
	}
	if err := s.sign(ctx, req, key, time.Now().Add(skew)); err != nil {
		return errors.New("cannot sign the request")
	}
	return nil
}

func (s Signer) sign(ctx context.Context, req *http.Request, key aws.Credentials, now time.Time) error {
	body, err := req.GetBody()
	if err != nil {
		return err
	}

	hash := sha256.New()
	if _, err := io.Copy(hash, body); err != nil {
		return err
	}

	// The signature covers only the required headers, because a proxy may change the others.
	covered := &http.Request{Method: req.Method, URL: req.URL, Host: req.Host, Header: http.Header{}}
	for name, values := range req.Header {
		if name == "Content-Type" || strings.HasPrefix(name, "X-Amz-") {
			covered.Header[name] = values
		}
	}

	bodyHash := hex.EncodeToString(hash.Sum(nil))
	if err := v4.NewSigner().SignHTTP(ctx, key, covered, bodyHash, s.service, s.region, now); err != nil {
		return err
	}

	maps.Copy(req.Header, covered.Header)
	req.Host = covered.Host // the signer removes a default port
	return nil
}
