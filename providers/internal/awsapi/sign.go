package awsapi

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"io"
	"net/http"
	"strings"
	"time"
)

const algorithm = "AWS4-HMAC-SHA256"

// signed are the headers that a signature covers, in its order. Others may change on the way.
var signed = []string{"content-type", "host", "x-amz-date", "x-amz-security-token"}

// sign is Signature Version 4 for requests without a query, to paths that need no escaping:
// https://docs.aws.amazon.com/IAM/latest/UserGuide/reference_sigv-create-signed-request.html
func (s Signer) sign(req *http.Request, id, secret, session string, now time.Time) error {
	content, err := req.GetBody()
	if err != nil {
		return errUnreadable
	}
	body, err := io.ReadAll(content)
	if err != nil {
		return errUnreadable
	}
	at := now.UTC().Format("20060102T150405Z")
	req.Header.Set("X-Amz-Date", at)
	if session != "" {
		req.Header.Set("X-Amz-Security-Token", session)
	}
	var lines strings.Builder
	var names []string
	for _, name := range signed {
		value := req.Header.Get(name)
		if name == "host" {
			value = req.Host
		}
		if value != "" {
			names = append(names, name)
			lines.WriteString(name + ":" + value + "\n")
		}
	}
	covered := strings.Join(names, ";")
	request := strings.Join([]string{req.Method, req.URL.EscapedPath(), "", lines.String(), covered, hash(string(body))}, "\n")
	scope := []string{at[:8], s.Region, s.Service, "aws4_request"}
	text := strings.Join([]string{algorithm, at, strings.Join(scope, "/"), hash(request)}, "\n")

	key := []byte("AWS4" + secret)
	for _, part := range append(scope, text) { // each key signs the next part, and the last the request
		mac := hmac.New(sha256.New, key)
		mac.Write([]byte(part))
		key = mac.Sum(nil)
	}
	req.Header.Set("Authorization", algorithm+" Credential="+id+"/"+strings.Join(scope, "/")+", SignedHeaders="+covered+", Signature="+hex.EncodeToString(key))
	return nil
}

var errUnreadable = errors.New("cannot sign the request")

func hash(s string) string {
	sum := sha256.Sum256([]byte(s))
	return hex.EncodeToString(sum[:])
}
