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

const vonageRetryPeriod = 24 * time.Hour

// Vonage's error codes that concern the recipient's number.
const (
	vonageInactiveNumber = "3"
	vonageBarredByUser   = "4"
	vonageOptedOut       = "9"
)

type vonage struct{ secrets []string }

func newVonage(secrets []string) (source, error) {
	if err := checkSecrets(secrets); err != nil {
		return source{}, err
	}

	v := vonage{secrets: secrets}
	return source{
		channel:  notifyq.ChannelSMS,
		maxBytes: maxFormBytes,
		allowGET: true,
		parse:    v.parse,
	}, nil
}

// vonageFields reads a query, a form or a JSON object; an account setting chooses among them.
func vonageFields(r *request) (url.Values, error) {
	body := trimBody(r.body)
	if !bytes.HasPrefix(body, []byte("{")) {
		return decodeForm(cmp.Or(string(body), r.query))
	}

	object, err := decode[map[string]scalar](body)
	if err != nil {
		return nil, err
	}

	fields := url.Values{}
	for name, value := range object {
		fields.Set(name, string(value))
	}
	return fields, nil
}

// verify infers the account's signature method from the signature's length.
func (v vonage) verify(fields url.Values) bool {
	signature, err := hex.DecodeString(fields.Get("sig"))
	if err != nil {
		return false
	}

	var algorithm func() hash.Hash
	switch len(signature) {
	case md5.Size:
		algorithm = md5.New
	case sha1.Size:
		algorithm = sha1.New
	case sha256.Size:
		algorithm = sha256.New
	case sha512.Size:
		algorithm = sha512.New
	default:
		return false
	}

	signed := vonageSignedText(fields)
	if validHMAC(algorithm, v.secrets, signed, signature) {
		return true
	}

	// The default method, "MD5 hash", is not an HMAC.
	return slices.ContainsFunc(v.secrets, func(secret string) bool {
		sum := md5.Sum([]byte(signed + secret))
		return hmac.Equal(sum[:], signature)
	})
}

func vonageSignedText(fields url.Values) string {
	escape := strings.NewReplacer("&", "_", "=", "_")

	var signed strings.Builder
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		if name != "sig" {
			signed.WriteString("&" + escape.Replace(name) + "=" + escape.Replace(fields.Get(name)))
		}
	}
	return signed.String()
}

func (v vonage) parse(_ context.Context, r *request) ([]notifyq.Report, error) {
	fields, err := vonageFields(r)
	if err != nil {
		return nil, err
	}

	switch {
	case len(fields) == 0 && len(r.body) == 0: // Vonage checks that a new webhook URL returns 200
		return nil, nil
	case !fields.Has("sig"):
		return nil, unauthorized("the request is not signed; ask Vonage to enable signed webhooks")
	case !v.verify(fields):
		return nil, errSignature
	case fields.Get("messageId") == "":
		return nil, invalid("messageId", "is required")
	}

	if err := r.checkAge(fields.Get("timestamp"), vonageRetryPeriod); err != nil {
		return nil, err
	}

	return vonageReports(fields), nil
}

func vonageReports(fields url.Values) []notifyq.Report {
	// msisdn is the handset in both directions.
	number := phoneNumber(fields.Get("msisdn"))
	status := fields.Get("status")
	report := notifyq.Report{EventID: fields.Get("messageId"), At: eventTime(fields.Get("message-timestamp"))}

	if status == "" { // an inbound message
		report.Kind = replyKind(fields.Get("text"))
		return reportsFor(report, number)
	}

	report.JobID = jobID(fields.Get("client-ref"))
	report.ProviderID = report.EventID
	switch status {
	case "accepted":
		report.Kind = notifyq.ReportAccepted
	case "buffered":
		report.Kind = notifyq.ReportDelayed
	case "delivered":
		report.Kind = notifyq.ReportDelivered
	case "expired", "failed":
		report.Kind = notifyq.ReportSoftBounced
		report.Code = fields.Get("err-code")
	case "rejected":
		report.Kind = notifyq.ReportDropped
		report.Code = fields.Get("err-code")
	}

	switch report.Code {
	case vonageInactiveNumber, vonageBarredByUser:
		report.Kind = notifyq.ReportBounced
		report.SuppressFor = deadNumberPeriod
	case vonageOptedOut:
		return withStop(report, number)
	}

	return reportsFor(report, number)
}
