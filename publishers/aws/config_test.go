package aws

import (
	"io"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/registration"
	"github.com/notifyq/notifyq/internal/test/awstest"
)

const (
	account = "eu-central-1/123456789012/"
	queue   = "sqs://" + account + "events"
)

func invalidURLs() map[string]string {
	return map[string]string{
		" ":                                  "is required",
		queue + strings.Repeat("x", 8192):    "at most 8,192 bytes",
		"https://sqs.example.test/1/canary":  "must begin with sqs:// or sns://",
		"arn:aws:sns:eu-central-1:1:canary":  "must begin with sqs:// or sns://",
		"sqs://AKID:canary/x@" + account:     "no user or password",
		"sqs://canary":                       "must name a region, an account and a queue",
		"sns://" + account:                   "must name a region, an account and a topic",
		queue + "/canary":                    "must name a region",
		"sqs://sqs.canary.test/1/events":     "region in place of a host",
		"sqs://localhost:4566/1/canary":      "the parameter endpoint",
		"sqs://eu-central-1/1234-5678/q":     "12 digits",
		queue + ".canary":                    "a queue's name of up to 80",
		queue + ".FIFO":                      "a queue's name",
		queue + "#canary":                    "a queue's name",
		queue + "&body=base64":               "a queue's name",
		"sqs://" + account + ".fifo":         "a queue's name",
		queue + strings.Repeat("x", 75):      "up to 80",
		"sns://" + account + "canary:events": "a topic's name of up to 256",

		queue + "?canary=1":                            "the parameters are topic, body, max_message_bytes, endpoint",
		queue + "?body=base64?topic=a:canary":          "separate the parameters with &",
		queue + "?body=base64;topic=a:canary":          "separate the parameters with &",
		queue + "?body=%xcanary":                       "malformed",
		queue + "?body=canary":                         "text or base64",
		queue + "?body=":                               "text or base64",
		queue + "?body=text&body=base64":               "must not be repeated",
		queue + "?max_message_bytes=1023":              "from 1024 to 1048576",
		queue + "?max_message_bytes=1048577":           "from 1024 to 1048576",
		queue + "?max_message_bytes=256KB":             "from 1024 to 1048576",
		queue + "?endpoint=canary:4566":                "https:// or http://",
		queue + "?endpoint=http://u:canary@127.0.0.1":  "without a login",
		queue + "?topic=canary":                        "the URL's path names the queue",
		queue + "?topic=a.*:canary.x":                  "a queue's name",
		queue + "?topic=a.*:arn:aws:sqs:eu-west-1:1:q": "a queue's name",
		queue + "?topic=a.*:x,b.*:canary":              "one topic or prefix",
		queue + "?topic=@forward:canary":               "one topic or prefix",
		queue + "?topic=*.paid:canary":                 "one topic or prefix",
		queue + "?topic=*:canary":                      "twice",
		queue + "?topic=a:x&topic=a:canary":            "twice",
	}
}

func TestInvalidURLGetsARuleWithoutItsText(t *testing.T) {
	t.Parallel()
	for address, want := range invalidURLs() {
		_, err := New(Config{URL: address})
		require.ErrorAs(t, err, new(*notifyq.InvalidError), address)
		assert.ErrorContains(t, err, want, address)
		assert.NotContains(t, err.Error(), "canary", address)
	}
}

func TestMostSpecificRouteWins(t *testing.T) {
	t.Parallel()
	s, err := parseURL(" SQS://" + account + "events/?topic=order.line.*:lines&topic=order.*:orders.fifo,&topic=order.viewed+:+views&topic=urn:x:*:urns\n")
	require.NoError(t, err)

	for topic, want := range map[string]string{
		"order.paid": "orders.fifo", "order.line.added": "lines", "order.viewed": "views", "order.viewed.twice": "orders.fifo",
		"urn:x:1": "urns", "order": "events", "": "events",
	} {
		assert.Equal(t, want, s.targetOf(topic), topic)
	}

	_, log := connect(t, queue+`?topic=order\..*:orders`)
	assert.Contains(t, log.String(), "is not read as a regular expression")
}

// recorder is a transport that connects to nothing.
type recorder struct{ url, authorization, body string }

func (r *recorder) RoundTrip(req *http.Request) (*http.Response, error) {
	body, _ := io.ReadAll(req.Body)
	r.url = req.URL.String()
	r.authorization = req.Header.Get("Authorization")
	r.body, _ = url.QueryUnescape(string(body))
	return nil, io.EOF
}

func TestEndpointFollowsTheAWSVariables(t *testing.T) {
	forEachService(t, func(t *testing.T, service string) {
		address := service + "://us-east-1/123456789012/events"
		variable := "AWS_ENDPOINT_URL_" + strings.ToUpper(service)
		destination := func(url string) string {
			var sent recorder
			p, _ := open(t, Config{URL: url, Credentials: awstest.Credentials, Transport: &sent})
			require.Error(t, publish(t, p, newEvent()))
			return sent.url
		}

		t.Setenv("AWS_ENDPOINT_URL", "http://minio.example:9000")
		t.Setenv(variable, "http://emulator.example:4566/")
		require.Equal(t, "http://emulator.example:4566/", destination(address))

		t.Setenv(variable, "canary")
		_, err := New(Config{URL: address})
		require.ErrorContains(t, err, variable+" must be an https:// or http:// URL")
		require.NotContains(t, err.Error(), "canary")

		t.Setenv(variable, "")
		_, err = New(Config{URL: address})
		require.ErrorIs(t, err, notifyq.ErrInvalid)
		require.ErrorContains(t, err, "parameter endpoint is required because AWS_ENDPOINT_URL ")
		require.Equal(t, "https://vpce.example/", destination(address+"?endpoint=https://vpce.example"))

		t.Setenv("AWS_ENDPOINT_URL", "")
		t.Setenv("AWS_USE_FIPS_ENDPOINT", "true")
		t.Setenv("AWS_USE_DUALSTACK_ENDPOINT", "true")
		require.Equal(t, "https://"+service+"-fips.us-east-1.api.aws/", destination(address))
	})
}

func TestAddressesFollowThePartition(t *testing.T) {
	t.Setenv("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS", "true")
	for region, want := range map[string]struct{ partition, domain string }{
		"us-east-1":      {"aws", "amazonaws.com"},
		"cn-north-1":     {"aws-cn", "amazonaws.com.cn"},
		"us-gov-west-1":  {"aws-us-gov", "amazonaws.com"},
		"eusc-de-east-1": {"aws-eusc", "amazonaws.eu"},
		"us-isob-east-1": {"aws-iso-b", "sc2s.sgov.gov"},
	} {
		for service, address := range map[string]string{
			"sqs": "https://sqs." + region + "." + want.domain + "/123456789012/events",
			"sns": "arn:" + want.partition + ":sns:" + region + ":123456789012:events",
		} {
			var sent recorder
			p, _ := open(t, Config{URL: service + "://" + region + "/123456789012/events", Credentials: awstest.Credentials, Transport: &sent})
			require.Error(t, publish(t, p, newEvent()))

			assert.Equal(t, "https://"+service+"."+region+"."+want.domain+"/", sent.url)
			assert.Contains(t, sent.authorization, "/"+region+"/"+service+"/aws4_request")
			assert.Contains(t, sent.body, address)
		}
	}
}

func TestHealthCanTellDestinationsApart(t *testing.T) {
	t.Parallel()
	registered := func(address string) []registration.Setting {
		p, _ := connect(t, address)
		return registration.Of(p)
	}

	assert.Equal(t, registered(queue), registered(queue+"?endpoint=http://127.0.0.1:1"))
	for _, other := range []string{queue + "2", queue + "?topic=a:b", queue + "?body=base64", "sns://" + account + "events"} {
		assert.NotEqual(t, registered(queue), registered(other), other)
	}
}

func FuzzParseURL(f *testing.F) {
	f.Add(queue + ".fifo?topic=audit.*:audit&body=base64&max_message_bytes=2048&endpoint=https://[::1]:4566/sqs/")
	for address := range invalidURLs() {
		f.Add(address)
	}

	f.Fuzz(func(t *testing.T, address string) {
		s, err := parseURL(address)
		if err != nil {
			require.ErrorAs(t, err, new(*notifyq.InvalidError))
			return
		}

		_, err = http.NewRequestWithContext(t.Context(), http.MethodPost, s.endpoint+"/", nil)
		require.NoError(t, err)
		require.True(t, s.maxBytes >= 1024 && s.maxBytes <= 1<<20)
		require.NotEmpty(t, s.targetOf(address))

		for pattern, name := range s.routes {
			require.Regexp(t, `^[\w-]+(\.fifo)?$`, name)
			require.Equal(t, name, s.targetOf(pattern))
		}
	})
}
