package aws

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/lazyregexp"
	"github.com/notifyq/notifyq/internal/base/topics"
	"github.com/notifyq/notifyq/internal/cloud/awsauth"
	"github.com/notifyq/notifyq/internal/wire/baseurl"
)

// Config configures a Publisher. Only URL is required.
type Config struct {
	// URL names the service, the region, the account and the default queue or topic, in at most 8,192 bytes.
	//
	//	sqs://eu-central-1/123456789012/events.fifo?topic=audit.*:audit
	//	sns://eu-central-1/123456789012/events
	//
	// Any parameter other than these is an error:
	//
	//	topic              another queue or SNS topic of the account for some events, as in topic=audit.*:audit
	//	body               base64 encodes every body, which makes it a third larger; the default is text
	//	max_message_bytes  the limit of a body and its attributes, 1,024 to 1,048,576; by default 1,048,576 on SQS and 262,144 on SNS
	//	endpoint           the URL of another server, such as a VPC endpoint or an emulator
	//
	// The parameter topic can be repeated, and the most specific match wins.
	//
	// Without endpoint, AWS_ENDPOINT_URL_SQS or AWS_ENDPOINT_URL_SNS, AWS_USE_FIPS_ENDPOINT and AWS_USE_DUALSTACK_ENDPOINT select
	// the server. endpoint is required if only AWS_ENDPOINT_URL is set. See
	// https://github.com/notifyq/notifyq/blob/main/docs/providers/ses.md#endpoints.
	URL string `json:"-"`

	// Credentials is called for every request, so it can return temporary credentials. session is empty for long-term
	// credentials. The default is the AWS SDK's credential chain: environment variables, profiles and IAM roles.
	Credentials func(context.Context) (id, secret, session string, err error) `json:"-"`

	// Transport replaces the default HTTP transport, for example to use a proxy. It should keep as many idle connections as
	// RelayConfig.Concurrency.
	Transport http.RoundTripper `json:"-"`

	// Logger receives the cause of an outage, and warnings about settings. The default is slog.Default().
	Logger *slog.Logger `json:"-"`
}

const (
	maxURLBytes = 8192

	// The range of the attribute MaximumMessageSize of a queue or topic.
	leastMessageLimit = 1 << 10
	mostMessageLimit  = 1 << 20

	fifoSuffix = ".fifo"
)

var (
	accountForm = lazyregexp.New(`^[0-9]{12}$`)
	nameForm    = lazyregexp.New(`^[A-Za-z0-9_-]+(\.fifo)?$`)
)

// settings is a parsed Config.URL.
type settings struct {
	service *service
	region  string
	account string

	// routes maps patterns, such as order.paid or order.*, to queues or topics. It always has the pattern *.
	routes map[string]string

	endpoint string
	base64   bool
	maxBytes int
}

// parseURL returns errors that never quote the URL, into which someone may have put a key.
func parseURL(text string) (*settings, error) {
	text = strings.TrimSpace(text)
	if text == "" {
		return nil, invalid("is required")
	}
	if len(text) > maxURLBytes {
		return nil, invalid("must be at most 8,192 bytes")
	}

	address, query, _ := strings.Cut(text, "?")
	s, err := parseAddress(address)
	if err != nil {
		return nil, err
	}

	const malformed = "is malformed; separate the parameters with &, and percent-encode special characters"
	params, err := url.ParseQuery(query)
	if err != nil {
		return nil, invalid(malformed)
	}
	if strings.ContainsAny(query, "?#") {
		return nil, invalid(malformed)
	}

	if err := s.setParams(params); err != nil {
		return nil, err
	}
	if s.endpoint != "" {
		return s, nil
	}

	s.endpoint, err = awsauth.Service(s.service.name).Endpoint(s.region, parseEndpoint)
	if err != nil {
		return nil, invalid("parameter endpoint " + err.Error())
	}
	return s, nil
}

func parseEndpoint(text string) (string, error) {
	endpoint, err := baseurl.Parse(text)
	if err != nil {
		return "", fmt.Errorf("must be an https:// or http:// URL of at most %d bytes, without a login or a query", baseurl.MaxBytes)
	}
	return endpoint, nil
}

func parseAddress(address string) (*settings, error) {
	scheme, path, _ := strings.Cut(address, "://")

	var api *service
	switch strings.ToLower(scheme) {
	case "sqs":
		api = newSQS()
	case "sns":
		api = newSNS()
	default:
		return nil, invalid("must begin with sqs:// or sns://, as in sqs://eu-central-1/123456789012/events")
	}

	example := ", as in " + api.name + "://eu-central-1/123456789012/events"
	parts := strings.Split(strings.TrimSuffix(path, "/"), "/")
	switch {
	case strings.Contains(path, "@"):
		return nil, invalid("must have no user or password; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or use a profile or a role")
	case len(parts) != 3:
		return nil, invalid("must name a region, an account and a " + api.noun + example)
	case !awsauth.IsRegion(parts[0]):
		return nil, invalid("must have a region in place of a host" + example + "; the parameter endpoint selects another server")
	case !accountForm.MatchString(parts[1]):
		return nil, invalid("must have an account ID of 12 digits" + example)
	case !api.isName(parts[2]):
		return nil, invalid("must end in " + api.nameRule())
	}

	return &settings{
		service:  api,
		region:   parts[0],
		account:  parts[1],
		routes:   map[string]string{"*": parts[2]},
		maxBytes: api.defaultMaxBytes,
	}, nil
}

func (s *settings) setParams(params url.Values) error {
	known := []string{"topic", "body", "max_message_bytes", "endpoint"}
	for name, values := range params {
		if !slices.Contains(known, name) {
			return invalid("has an unknown parameter; the parameters are " + strings.Join(known, ", "))
		}
		if len(values) > 1 && name != "topic" {
			return invalid("parameter " + name + " must not be repeated")
		}
	}

	for _, name := range known {
		for _, value := range params[name] {
			if rule := s.setParam(name, value); rule != "" {
				return invalid("parameter " + name + " " + rule)
			}
		}
	}
	return nil
}

// setParam returns the rule that value breaks, or "".
func (s *settings) setParam(name, value string) string {
	switch name {
	case "topic":
		return s.addRoute(value)

	case "body":
		if value != "text" && value != "base64" {
			return "must be text or base64"
		}
		s.base64 = value == "base64"

	case "max_message_bytes":
		limit, _ := strconv.Atoi(value) // an error leaves it out of range
		if limit < leastMessageLimit || limit > mostMessageLimit {
			return "must be a number from 1024 to 1048576"
		}
		s.maxBytes = limit

	case "endpoint":
		endpoint, err := parseEndpoint(value)
		if err != nil {
			return err.Error()
		}
		s.endpoint = endpoint
	}
	return ""
}

// addRoute reads a value such as "audit.*:audit". It returns the rule that value breaks, or "".
func (s *settings) addRoute(value string) string {
	value = strings.Trim(value, ", ")
	colon := strings.LastIndex(value, ":")
	if colon < 0 {
		return "must be like audit.*:audit; the URL's path names the " + s.service.noun + " for all other events"
	}

	pattern := strings.TrimSpace(value[:colon])
	name := strings.TrimSpace(value[colon+1:])
	switch {
	case strings.Contains(pattern, ":arn:") || !s.service.isName(name):
		return "must end in " + s.service.nameRule() + ", as in audit.*:audit"
	case !isPattern(pattern):
		return "must have one topic or prefix before the colon, as in audit.*:audit; repeat the parameter for more"
	case s.routes[pattern] != "":
		return "must not map the same events twice; the URL's path stands for *"
	}

	s.routes[pattern] = name
	return ""
}

// isPattern accepts one item of a relay's filter. It refuses @notifyq and @application, because an Event does not name its writer.
func isPattern(pattern string) bool {
	if pattern == "" || pattern[0] == '@' || strings.ContainsAny(pattern, ", \r\n") {
		return false
	}

	_, err := topics.Parse(pattern)
	return err == nil
}

// targetOf returns the name of the queue or SNS topic for an event's topic.
func (s *settings) targetOf(topic string) string {
	if name, ok := s.routes[topic]; ok {
		return name
	}

	longest := "*"
	for pattern := range s.routes {
		prefix, isPrefix := strings.CutSuffix(pattern, "*")
		if isPrefix && len(pattern) > len(longest) && strings.HasPrefix(topic, prefix) {
			longest = pattern
		}
	}
	return s.routes[longest]
}

// warnOfMistakes logs the patterns that seem to be regular expressions.
func (s *settings) warnOfMistakes(log *slog.Logger) {
	for pattern := range s.routes {
		filter, _ := topics.Parse(pattern) // isPattern has checked it
		for _, mistake := range filter.Mistakes() {
			log.Warn("operation.warning", "action", "check topics", "warning", "The AWS URL's topic: "+mistake)
		}
	}
}

func invalid(rule string) error { return &notifyq.InvalidError{Field: "aws URL", Rule: rule} }
