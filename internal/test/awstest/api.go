package awstest

import (
	"cmp"
	"crypto/hmac"
	"crypto/md5"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode/utf8"
)

// api is the protocol of SQS or SNS.
type api struct {
	name          string
	addressPrefix string
	maxBytes      int
	parse         func(r *http.Request, body []byte) (call, bool)
	answer        func(w http.ResponseWriter, c call)

	// Error codes.
	badSignature string
	badAddress   string
	missing      string
	badParameter string
	badText      string
}

// call is a request that publishes, or else one that reads attributes.
type call struct {
	publishes       bool
	address         string
	body            string
	attributes      map[string]attribute
	groupID         string
	deduplicationID string
}

type attribute struct{ DataType, StringValue string }

func sqs() api {
	return api{
		name:          "sqs",
		addressPrefix: "https://sqs." + Region + ".amazonaws.com/" + Account + "/",
		maxBytes:      1_048_576,
		parse:         parseJSON,
		answer:        answerJSON,
		badSignature:  "InvalidSignatureException",
		badAddress:    "QueueDoesNotExist",
		missing:       "QueueDoesNotExist",
		badParameter:  "InvalidParameterValueException",
		badText:       "InvalidMessageContents",
	}
}

func sns() api {
	return api{
		name:          "sns",
		addressPrefix: "arn:aws:sns:" + Region + ":" + Account + ":",
		maxBytes:      262_144,
		parse:         parseForm,
		answer:        answerXML,
		badSignature:  "SignatureDoesNotMatch",
		badAddress:    "InvalidParameter",
		missing:       "NotFound",
		badParameter:  "InvalidParameter",
		badText:       "InvalidParameter",
	}
}

func parseJSON(r *http.Request, body []byte) (call, bool) {
	var input struct {
		QueueUrl, MessageBody, MessageGroupId, MessageDeduplicationId string

		MessageAttributes map[string]attribute
	}
	if err := json.Unmarshal(body, &input); err != nil {
		return call{}, false
	}

	action := r.Header.Get("X-Amz-Target")
	c := call{
		publishes:       action == "AmazonSQS.SendMessage",
		address:         input.QueueUrl,
		body:            input.MessageBody,
		attributes:      input.MessageAttributes,
		groupID:         input.MessageGroupId,
		deduplicationID: input.MessageDeduplicationId,
	}

	known := c.publishes || action == "AmazonSQS.GetQueueAttributes"
	return c, known && r.Header.Get("Content-Type") == "application/x-amz-json-1.0"
}

func parseForm(r *http.Request, body []byte) (call, bool) {
	form, err := url.ParseQuery(string(body))
	if err != nil {
		return call{}, false
	}

	c := call{
		publishes:       form.Get("Action") == "Publish",
		address:         form.Get("TopicArn"),
		body:            form.Get("Message"),
		attributes:      map[string]attribute{},
		groupID:         form.Get("MessageGroupId"),
		deduplicationID: form.Get("MessageDeduplicationId"),
	}
	for n := 1; form.Has(fmt.Sprintf("MessageAttributes.entry.%d.Name", n)); n++ {
		entry := fmt.Sprintf("MessageAttributes.entry.%d.", n)
		c.attributes[form.Get(entry+"Name")] = attribute{form.Get(entry + "Value.DataType"), form.Get(entry + "Value.StringValue")}
	}

	known := c.publishes || form.Get("Action") == "GetTopicAttributes"
	return c, known && form.Get("Version") == "2010-03-31" && r.Header.Get("Content-Type") == "application/x-www-form-urlencoded"
}

func answerJSON(w http.ResponseWriter, c call) {
	if !c.publishes {
		_, _ = fmt.Fprintf(w, `{"Attributes":{"QueueArn":"arn:aws:sqs:%s:%s:queue"}}`, Region, Account)
		return
	}

	sum := md5.New()
	write := func(text string) {
		_ = binary.Write(sum, binary.BigEndian, int32(len(text)))
		_, _ = sum.Write([]byte(text))
	}
	for _, name := range slices.Sorted(maps.Keys(c.attributes)) {
		write(name)
		write(c.attributes[name].DataType)
		_, _ = sum.Write([]byte{1})
		write(c.attributes[name].StringValue)
	}

	const format = `{"MessageId":"5fea7756","MD5OfMessageBody":"%x","MD5OfMessageAttributes":"%x"}`
	_, _ = fmt.Fprintf(w, format, md5.Sum([]byte(c.body)), sum.Sum(nil))
}

func answerXML(w http.ResponseWriter, c call) {
	action := "GetTopicAttributes"
	result := "<Attributes></Attributes>"
	if c.publishes {
		action = "Publish"
		result = "<MessageId>567910cd</MessageId>"
	}

	const format = `<%[1]sResponse xmlns="http://sns.amazonaws.com/doc/2010-03-31/"><%[1]sResult>%s</%[1]sResult></%[1]sResponse>`
	_, _ = fmt.Fprintf(w, format, action, result)
}

// Refuse answers with an error in the format of r's service. Its text stands for one that quotes the message.
func Refuse(w http.ResponseWriter, r *http.Request, status int, code string) {
	w.WriteHeader(status)
	if r.Header.Get("X-Amz-Target") != "" {
		_, _ = fmt.Fprintf(w, `{"__type":"com.amazonaws.sqs#%s","message":"canary"}`, code)
		return
	}
	_, _ = fmt.Fprintf(w, `<ErrorResponse><Error><Type>Sender</Type><Code>%s</Code><Message>canary</Message></Error></ErrorResponse>`, code)
}

var (
	allowedText = regexp.MustCompile(`^[\t\n\r\x{20}-\x{D7FF}\x{E000}-\x{FFFD}\x{10000}-\x{10FFFF}]+$`)
	allowedID   = regexp.MustCompile(`^[!-~]{1,128}$`)
	badName     = regexp.MustCompile(`[^\w.-]|^\.|\.$|\.\.|^(?i:aws|amazon)\.`)
)

// check returns an error code, or "". It also refuses what SNS would accept, but could not deliver to a queue.
func (a api) check(c call, target string, maxBytes int) string {
	size := len(c.body)
	for name, attribute := range c.attributes {
		size += len(name) + len(attribute.DataType) + len(attribute.StringValue)
		if name == "" || len(name) > 256 || badName.MatchString(name) || attribute.DataType != "String" || !isAllowed(attribute.StringValue) {
			return a.badParameter
		}
	}

	isFIFO := strings.HasSuffix(target, ".fifo")
	switch {
	case size > cmp.Or(maxBytes, a.maxBytes), len(c.attributes) > 10:
		return a.badParameter
	case isFIFO && !allowedID.MatchString(c.groupID), isFIFO && !allowedID.MatchString(c.deduplicationID):
		return a.badParameter
	case !isFIFO && c.deduplicationID != "":
		return a.badParameter
	case !isAllowed(c.body):
		return a.badText
	default:
		return ""
	}
}

func isAllowed(text string) bool { return utf8.ValidString(text) && allowedText.MatchString(text) }

// isSigned verifies Signature Version 4, which must cover the host, the content's type and all headers that begin with x-amz-.
func isSigned(r *http.Request, body []byte, service string, now time.Time) bool {
	timestamp := r.Header.Get("X-Amz-Date")
	signedAt, err := time.Parse("20060102T150405Z", timestamp)
	if err != nil {
		return false
	}
	if now.Sub(signedAt).Abs() > 5*time.Minute {
		return false
	}

	covered := map[string]string{"host": r.Host}
	for name := range r.Header {
		if lower := strings.ToLower(name); lower == "content-type" || strings.HasPrefix(lower, "x-amz-") {
			covered[lower] = r.Header.Get(name)
		}
	}

	names := slices.Sorted(maps.Keys(covered))
	canonical := fmt.Appendf(nil, "%s\n%s\n\n", r.Method, r.URL.EscapedPath())
	for _, name := range names {
		canonical = fmt.Appendf(canonical, "%s:%s\n", name, covered[name])
	}
	canonical = fmt.Appendf(canonical, "\n%s\n%x", strings.Join(names, ";"), sha256.Sum256(body))

	scope := []string{timestamp[:8], Region, service, "aws4_request"}
	toSign := fmt.Sprintf("AWS4-HMAC-SHA256\n%s\n%s\n%x", timestamp, strings.Join(scope, "/"), sha256.Sum256(canonical))
	signature := []byte("AWS4" + Secret)
	for _, part := range append(scope, toSign) {
		mac := hmac.New(sha256.New, signature)
		_, _ = mac.Write([]byte(part))
		signature = mac.Sum(nil)
	}

	const format = "AWS4-HMAC-SHA256 Credential=%s/%s, SignedHeaders=%s, Signature=%x"
	return r.Header.Get("Authorization") == fmt.Sprintf(format, KeyID, strings.Join(scope, "/"), strings.Join(names, ";"), signature)
}
