package awsauth

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// The requests and signatures of Amazon's test suite for Signature Version 4:
// https://docs.aws.amazon.com/general/latest/gr/signature-v4-test-suite.html
func TestSignaturesMatchAmazonExamples(t *testing.T) {
	t.Parallel()
	const session = "AQoDYXdzEPT//////////wEXAMPLEtc764bNrC9SAPBSM22wDOk4x4HIZ8j4FZTwdQWLWsKWHGBuFqwAeMicRXmxfpSPfIeoIYRqTflfKD8YUuwthAx7mSEI/" +
		"qkPpKPi/kMcGdQrmGdeehM4IC1NtBmUpp2wUE8phUZampKsburEDy0KPkyQDYwT7WZ0wq5VSXDvp75YU9HFvlRd8Tx6q6fE8YQcHNVXAkiY9q6d+xo0rKwT38xVqr7ZD0u0iPPkUL64lI" +
		"ZbqBAz+scqKmlzm8FDrypNC9Yjc8fPOLn9FX9KSYvKTr4rvx3iSIlTJabIQwj2ICCR/oLxBA=="
	at := time.Date(2015, 8, 30, 12, 36, 0, 0, time.UTC)
	for name, c := range map[string]struct{ body, contentType, session, covered, signature string }{
		"post-vanilla": {covered: "host;x-amz-date", signature: "5da7c1a2acd57cee7505fc6676e4e544621c30862966e37dddb68e92efbe5d6b"},
		"post-x-www-form-urlencoded": {
			body: "Param1=value1", contentType: "application/x-www-form-urlencoded", covered: "content-type;host;x-amz-date",
			signature: "ff11897932ad3f4e8b18135d722051e5ac45fc38421b1da7b9d196a0fe09473a",
		},
		"post-sts-header-before": {
			session: session, covered: "host;x-amz-date;x-amz-security-token", signature: "85d96828115b5dc0cfc3bd16ad9e210dd772bbebba041836c64533a82be05ead",
		},
	} {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "https://example.amazonaws.com/", strings.NewReader(c.body))
		require.NoError(t, err)
		if c.contentType != "" {
			req.Header.Set("Content-Type", c.contentType)
		}
		s := Signer{service: "service", region: "us-east-1"}
		key, err := validateCredentials("AKIDEXAMPLE", "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY", c.session, nil)
		require.NoError(t, err)
		require.NoError(t, s.sign(t.Context(), req, key, at))
		require.Equal(t, "AWS4-HMAC-SHA256 Credential=AKIDEXAMPLE/20150830/us-east-1/service/aws4_request, SignedHeaders="+c.covered+
			", Signature="+c.signature, req.Header.Get("Authorization"), name)
	}
}

func TestWithoutAKeyNothingIsSigned(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		id, secret, session string
		err                 error
		is                  func(error) bool
	}{
		{err: errors.New("canary"), is: notifyq.IsUnavailable},
		{err: notifyq.Misconfigured(errors.New("canary")), is: notifyq.IsMisconfigured},
		{id: "canary", is: notifyq.IsMisconfigured},
		{id: "can\nary", secret: "canary", is: notifyq.IsMisconfigured},
		{id: "canary", secret: "canary", session: "canary canary", is: notifyq.IsMisconfigured},
	} {
		s := NewSigner("ses", "eu-central-1", func(context.Context) (string, string, string, error) { return c.id, c.secret, c.session, c.err }, nil)
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "https://example.amazonaws.com/", strings.NewReader(""))
		require.NoError(t, err)
		err = s.Sign(t.Context(), req)
		require.True(t, c.is(err), "%v", err)
		require.EqualError(t, err, "cannot retrieve valid AWS credentials")
		require.Empty(t, req.Header)
	}
}

func TestEndpointFollowsThePartition(t *testing.T) {
	t.Parallel()
	for region, domain := range map[string]string{
		"us-east-1": "amazonaws.com", "us-gov-west-1": "amazonaws.com", "eusc-de-east-1": "amazonaws.eu", "cn-north-1": "amazonaws.com.cn",
		"us-iso-east-1": "c2s.ic.gov", "xx-future-1": "amazonaws.com",
	} {
		require.Equal(t, "https://email."+region+"."+domain, SES.URL(region))
	}
}
