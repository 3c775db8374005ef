package aws

import (
	"cmp"
	"encoding/json"
	"encoding/xml"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/lazyregexp"
	"github.com/notifyq/notifyq/internal/cloud/awsauth"
)

const (
	credentialsRemedy = "check AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_SESSION_TOKEN, or the profile or role"
	throttlingProblem = "AWS throttles the requests; raise the quota, or turn on high throughput for FIFO"
)

// refusal is an answer with any status but 200. It has none of AWS's text, which can quote the message or name the caller.
type refusal struct {
	status int
	code   string // empty if the answer is not from AWS
	cause  cause
	skew   time.Duration // the error in the signature's time, if that may be the cause
}

func (r *refusal) Error() string {
	return strings.TrimSpace(fmt.Sprintf("status %d %s", r.status, r.code))
}

var codeForm = lazyregexp.New(`^[A-Za-z][A-Za-z.]{0,63}$`)

// errorCode reads the formats of both services, because SQS's front end can answer in XML too.
func errorCode(header http.Header, body []byte) string {
	var answer struct {
		Type string `json:"__type" xml:"-"`
		Code string `json:"-"      xml:"Error>Code"`
	}
	if err := json.Unmarshal(body, &answer); err != nil {
		_ = xml.Unmarshal(body, &answer) // a web page has no code
	}

	// The forms are Code, namespace#Code, Code:URL and Code;Sender.
	code := cmp.Or(answer.Type, answer.Code, header.Get("X-Amzn-Errortype"), header.Get("X-Amzn-Query-Error"))
	code, _, _ = strings.Cut(code, ":")
	code, _, _ = strings.Cut(code, ";")
	code = code[strings.LastIndex(code, "#")+1:]

	if !codeForm.MatchString(code) {
		return ""
	}
	return code
}

type cause int

const (
	causeOther cause = iota
	causeCredentials
	causeThrottling
	causeStall // throttling that lasts, and must not pause other queues or topics
	causeMissing
	causeDenied
	causeEncryption
	causeContent
	causeParameter // SNS's code for both a bad message and a bad ARN
	causeServer
)

// causeOf follows the errors of SendMessage and Publish, and the common errors, in the API references. SQS has two names for most.
func causeOf(status int, code string) cause {
	if awsauth.IsBadCredentials(code) {
		return causeCredentials
	}

	switch strings.TrimSuffix(code, "Exception") {
	case "InvalidSecurity", "InvalidAccessKeyId", "IncompleteSignature", "MissingAuthenticationToken":
		return causeCredentials
	case "RequestThrottled", "Throttled", "Throttling", "RequestLimitExceeded", "TooManyRequests",
		"KmsThrottled", "KMS.Throttling", "KMSThrottling":
		return causeThrottling
	case "QueueDoesNotExist", "AWS.SimpleQueueService.NonExistentQueue", "InvalidAddress", "NotFound":
		return causeMissing
	case "AccessDenied", "AuthorizationError", "NotAuthorized":
		return causeDenied
	case "InvalidMessageContents", "InvalidParameterValue", "ParameterValueInvalid":
		return causeContent
	case "InvalidParameter":
		return causeParameter
	}

	switch {
	case strings.HasPrefix(strings.ToUpper(code), "KMS"):
		return causeEncryption
	case status == http.StatusRequestEntityTooLarge:
		return causeContent
	case status == http.StatusTooManyRequests:
		return causeThrottling
	case status < 300 || status >= 500:
		return causeServer
	default:
		return causeOther
	}
}

// refusalWith returns nil unless err is a refusal with this cause.
func refusalWith(err error, c cause) *refusal {
	if refused, ok := errors.AsType[*refusal](err); ok && refused.cause == c {
		return refused
	}
	return nil
}

// explain names the queue or topic in a request's error. It classifies a refusal, and adds the remedy.
func (s *service) explain(target string, err error) error {
	if err == nil {
		return nil
	}

	err = fmt.Errorf("aws: %s %q: %w", s.noun, target, err)
	refused, ok := errors.AsType[*refusal](err)
	if !ok {
		return err
	}
	because := func(text string) error { return fmt.Errorf("%w: %s", err, text) }

	switch refused.cause {
	case causeCredentials:
		return notifyq.Unavailable(because(refused.credentialsProblem()))
	case causeThrottling:
		return notifyq.Unavailable(because(throttlingProblem))
	case causeStall:
		return notifyq.Rejected(because(throttlingProblem))
	case causeMissing:
		return notifyq.Rejected(because("it does not exist; create it, or check the URL's region, account and name"))
	case causeDenied:
		return notifyq.Rejected(because("access is denied; allow " + s.action + " on it"))
	case causeEncryption:
		return notifyq.Rejected(because("its KMS key is unusable; enable it, and allow kms:GenerateDataKey and kms:Decrypt"))
	case causeContent:
		const text = "the message is too large or invalid; check the attribute MaximumMessageSize, and the limit of any proxy"
		return notifyq.Permanent(notifyq.Rejected(because(text)))
	case causeParameter:
		return notifyq.Rejected(because("a parameter is invalid; check that the URL's region is that of its endpoint, and the message's size"))
	case causeServer:
		return err // the message may have been stored
	default:
		return notifyq.Rejected(because(refused.otherProblem()))
	}
}

func (r *refusal) credentialsProblem() string {
	if r.skew != 0 {
		const format = "the signature's time was wrong by %v, so the next request uses AWS's time; check the local clock"
		return fmt.Sprintf(format, r.skew.Abs().Round(time.Second))
	}
	return "the credentials are invalid or expired; " + credentialsRemedy
}

func (r *refusal) otherProblem() string {
	switch {
	case r.status < 400:
		return "a redirect is not followed; check the URL's endpoint and any proxy"
	case r.code == "":
		return "the answer is not from AWS; check the URL's endpoint and any proxy"
	default:
		return "AWS refused the request"
	}
}
