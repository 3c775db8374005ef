package awsapi

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"io"
	"maps"
	"net/http"
	"regexp"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"

	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

// Signer signs requests to one service in one region.
type Signer struct {
	service     string
	region      string
	credentials aws.CredentialsProviderFunc
}

var regionForm = regexp.MustCompile(`^[a-z]{2,}(-[a-z0-9]+)+$`)

// NewSigner validates region. If given is nil, the signer uses the SDK's default credential chain, starting with the
// first request.
func NewSigner(api *vendorapi.API, service, region string, given Credentials) (Signer, error) {
	if !regionForm.MatchString(region) {
		return Signer{}, api.Invalid("Region", "must be an AWS region, such as eu-central-1")
	}

	signer := Signer{service: service, region: region}
	if given == nil {
		signer.credentials = defaultChain(api, region)
		return signer, nil
	}

	signer.credentials = func(ctx context.Context) (aws.Credentials, error) {
		return validateCredentials(given(ctx))
	}
	return signer, nil
}

// Sign signs a complete request. Its errors mean that nothing was sent, and never contain credentials.
func (s Signer) Sign(ctx context.Context, req *http.Request) error {
	key, err := s.credentials(ctx)
	if err != nil {
		return err
	}
	if err := s.sign(ctx, req, key, time.Now()); err != nil {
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
	if contentType := req.Header.Get("Content-Type"); contentType != "" {
		covered.Header.Set("Content-Type", contentType)
	}

	bodyHash := hex.EncodeToString(hash.Sum(nil))
	if err := v4.NewSigner().SignHTTP(ctx, key, covered, bodyHash, s.service, s.region, now); err != nil {
		return err
	}

	maps.Copy(req.Header, covered.Header)
	req.Host = covered.Host // the signer removes a default port
	return nil
}
