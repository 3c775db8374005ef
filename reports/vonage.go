package reports

import (
	"bytes"
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/md5"
	"crypto/sha1"
	"crypto/sha256"
	"crypto/sha512"
	"encoding/hex"
	"hash"
	"maps"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/notifyq/notifyq"
)

type vonage struct{ secrets []string }

func newVonage(secrets []string) (source, error) {
	return source{
		channel:  notifyq.ChannelSMS,
		maxBytes: maxFormBytes,
		allowGET: true,
		parse:    vonage{secrets}.parse,
	}, checkSecrets(secrets)
}

// vonageFields reads a query, a form or a JSON object; an account setting chooses among them.
func vonageFields(r *request) (url.Values, error) {
	body := trim(r.body)
	if !bytes.HasPrefix(body, []byte("{")) {
		return decodeForm(cmp.Or(string(body), r.query))
	}

	object, err := decode[map[string]scalar](body)
	fields := url.Values{}
	for name, value := range object {
		fields.Set(name, string(value))
	}
	return fields, err
}

// verify infers the account's signature method from the signature's length.
func (v vonage) verify(fields url.Values) bool {
	var signed strings.Builder
	escape := strings.NewReplacer("&", "_", "=", "_")
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		if name != "sig" {
			signed.WriteString("&" + escape.Replace(name) + "=" + escape.Replace(fields.Get(name)))
		}
	}

	signature, err := hex.DecodeString(fields.Get("sig"))
	algorithm := map[int]func() hash.Hash{
		md5.Size:    md5.New,
		sha1.Size:   sha1.New,
		sha256.Size: sha256.New,
		sha512.Size: sha512.New,
	}[len(signature)]
	if err != nil || algorithm == nil {
		return false
	}

	return validHMAC(algorithm, v.secrets, signed.String(), signature) || slices.ContainsFunc(v.secrets, func(secret string) bool {
		sum := md5.Sum([]byte(signed.String() + secret)) // the default method, "MD5 hash"
		return hmac.Equal(sum[:], signature)
	})
}

func (v vonage) parse(_ context.Context, r *request) ([]notifyq.Report, error) {
	fields, err := vonageFields(r)
	switch {
	case err != nil:
		return nil, err
	case len(fields) == 0 && len(r.body) == 0: // Vonage checks that a new webhook URL returns 200
		return nil, nil
	case !fields.Has("sig"):
		return nil, unauthorized("the request is not signed; ask Vonage to enable signed webhooks")
	case !v.verify(fields):
		return nil, errSignature
	case fields.Get("messageId") == "":
		return nil, invalid("messageId", "is required")
	}

	if err := r.checkAge(fields.Get("timestamp"), 24*time.Hour); err != nil {
		return nil, err
	}

	return vonageReports(fields), nil
}

func vonageReports(fields url.Values) []notifyq.Report {
	// msisdn is the handset in both directions.
	number := phoneNumber(fields.Get("msisdn"))
	status := fields.Get("status")
	r := notifyq.Report{EventID: fields.Get("messageId"), At: eventTime(fields.Get("message-timestamp"))}
	if status == "" {
		r.Kind = replyKind(fields.Get("text"))
		return about(r, number)
	}

	r.JobID = jobID(fields.Get("client-ref"))
	r.ProviderID = r.EventID
	switch status {
	case "accepted":
		r.Kind = notifyq.ReportAccepted
	case "buffered":
		r.Kind = notifyq.ReportDelayed
	case "delivered":
		r.Kind = notifyq.ReportDelivered
	case "expired", "failed":
		r.Kind = notifyq.ReportSoftBounced
		r.Code = fields.Get("err-code")
	case "rejected":
		r.Kind = notifyq.ReportDropped
		r.Code = fields.Get("err-code")
	}

	switch r.Code {
	case "3", "4": // no longer active, barred by the user
		r.Kind = notifyq.ReportBounced
		r.SuppressFor = deadNumberPeriod
	case "9":
		return withStop(r, number)
	}

	return about(r, number)
}
