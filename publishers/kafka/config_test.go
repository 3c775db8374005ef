package kafka

import (
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/notifyq/notifyq"
)

func TestURLNamesTheBrokers(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"kafka://a":                               "kafka://a:9092",
		"KAFKAS://a:9093/":                        "kafkas://a:9093",
		"kafka://a:1,b,[::1]:3,[::1]":             "kafka://a:1,b:9092,[::1]:3,[::1]:9092",
		"kafka://a:1,,b:2, /":                     "kafka://a:1,b:2",
		" kafka://a,?topic=b,\n":                  "kafka://a:9092",
		"kafka://a:1, b:2":                        "kafka://a:1,b:2",
		"kafka://u:p@ss@a?sasl_mechanism=plain":   "kafka://a:9092",
		"kafka://kafka_1/?topic=order.*:orders":   "kafka://kafka_1:9092",
		"kafka://u:a,b@a,b?sasl_mechanism=plain&": "kafka://a:9092,b:9092",
	} {
		s, err := Config{URL: text}.parse()
		require.NoError(t, err, text)
		require.Equal(t, want, s.name)
	}
}

func TestInvalidConfigNamesTheRule(t *testing.T) {
	t.Parallel()
	id := newIdentity(t)
	other := newIdentity(t)
	const login = "kafka://u:s3cret@a"
	cases := []struct {
		cfg  Config
		rule string
	}{
		{Config{}, "is required"},
		{Config{URL: "kafka://" + strings.Repeat("a", maxURLBytes)}, "at most 8,192 bytes"},
		{Config{URL: "a:9092"}, "must begin with kafka://"},
		{Config{URL: "SASL_SSL://a:9092"}, "must begin with kafka://"},
		{Config{URL: "kafka://"}, "must include a host"},
		{Config{URL: "kafka:// ,"}, "must include a host"},
		{Config{URL: "kafka://a,:1"}, "must include a host"},
		{Config{URL: "kafka://a,kafka://b"}, "one scheme and no path"},
		{Config{URL: "kafka://a/orders"}, "one scheme and no path"},
		{Config{URL: "kafka://a:1 b:2"}, "separated by commas"},
		{Config{URL: "kafka://a;b"}, "separated by commas"},
		{Config{URL: "kafka://u:s3cret"}, "as host:port"},
		{Config{URL: "kafka://a:0"}, "ports from 1 to 65535"},
		{Config{URL: "kafka://a:65536"}, "ports from 1 to 65535"},
		{Config{URL: "kafka://u:s3cret/@a"}, "percent-encoded"},
		{Config{URL: "kafka://u:s3cret#@a"}, "percent-encoded"},
		{Config{URL: "kafka://u:s3cret%@a"}, "percent-encoded"},
		{Config{URL: "kafka://a?s3cret=1"}, "unknown parameter"},
		{Config{URL: "kafka://a?topic="}, "topic must not be empty"},
		{Config{URL: "kafka://a?keyfile=a&keyfile=b"}, "keyfile must not be repeated"},
		{Config{URL: "kafka://a?max_message_bytes=1023"}, "from 1024 to 16777216"},
		{Config{URL: "kafka://a?max_message_bytes=1MB"}, "from 1024 to 16777216"},
		{Config{URL: "kafka://a?topic=order.*"}, "must be like events or order.*:orders"},
		{Config{URL: "kafka://a?topic=a,b:c"}, "one topic or prefix"},
		{Config{URL: "kafka://a?topic=*.paid:c"}, "one topic or prefix"},
		{Config{URL: "kafka://a?topic=%40notifyq:c"}, "one topic or prefix"},
		{Config{URL: "kafka://a?topic=b&topic=*:c"}, "the same events twice"},
		{Config{URL: "kafka://a?topic=b", Topic: func(notifyq.Event) string { return "c" }}, "must not be combined"},
		{Config{URL: login}, "sasl_mechanism must be plain"},
		{Config{URL: login + "?sasl_mechanism=gssapi"}, "sasl_mechanism must be plain"},
		{Config{URL: login + "?sasl_mechanism=gssapi"}, "Config.SASL"},
		{Config{URL: "kafka://a?sasl_mechanism=oauthbearer"}, "Config.SASL"},
		{Config{URL: "kafka://a?sasl_mechanism=aws_msk_iam"}, "Config.SASL"},
		{Config{URL: "kafka://a?sasl_mechanism=aws_msk_iam", SASL: plain.Auth{}.AsMechanism()}, "must not be combined"},
		{Config{URL: "kafka://a?sasl_mechanism=plain"}, "both a user and a password"},
		{Config{URL: "kafka://s3cret@a?sasl_mechanism=plain"}, "both a user and a password"},
		{Config{URL: login, SASL: plain.Auth{}.AsMechanism()}, "must not be combined"},
		{Config{URL: "kafka://a", TLS: &tls.Config{}}, "must begin with kafkas://"},
		{Config{URL: "kafka://a?" + id.trusted()}, "must begin with kafkas://"},
		{Config{URL: "kafkas://a?" + id.trusted(), TLS: &tls.Config{}}, "must not be combined"},
		{Config{URL: "kafkas://a?cacertfile=" + url.QueryEscape(id.certFile+"s3cret")}, "readable file: no such file"},
		{Config{URL: "kafkas://a?cacertfile=" + url.QueryEscape(id.keyFile)}, "PEM certificates"},
		{Config{URL: "kafkas://a?certfile=a"}, "both certfile and keyfile"},
		{Config{URL: "kafkas://a?" + identity{certFile: id.certFile, keyFile: other.keyFile}.presented()}, "its unencrypted key"},
	}

	for _, c := range cases {
		_, err := New(c.cfg)
		var invalid *notifyq.InvalidError
		require.ErrorAs(t, err, &invalid, c.cfg.URL)
		require.Contains(t, invalid.Rule, c.rule, c.cfg.URL)
		require.NotContains(t, err.Error(), "s3cret")
	}
}

func TestPrintingOmitsTheLogin(t *testing.T) {
	t.Parallel()
	cfg := Config{URL: "kafka://u:s3cret@a?sasl_mechanism=plain"}
	encoded, err := json.Marshal(cfg)
	require.NoError(t, err)
	require.Equal(t, "{}", string(encoded))

	for _, text := range []string{
		fmt.Sprintf("%+v", cfg),
		fmt.Sprintf("%#v", &cfg),
		slog.AnyValue(cfg).Resolve().String(),
		fmt.Sprintf("%+v", newPublisher(t, cfg)),
	} {
		require.Equal(t, "kafka://a:9092", text)
	}
}

func TestNetworkErrorsOmitAddresses(t *testing.T) {
	t.Parallel()
	lookup := &net.OpError{Op: "dial", Err: &net.DNSError{Name: "s3cret", Err: "no such host"}}
	refused := &net.OpError{Op: "dial", Addr: &net.UnixAddr{Name: "s3cret"}, Err: errors.New("connection refused")}

	const prefix = "kafka: no broker answers; check the URL's scheme, hosts and ports, and that Kafka is running: "
	require.EqualError(t, new(settings).connectionError(lookup), prefix+"lookup: no such host")
	require.EqualError(t, new(settings).connectionError(refused), prefix+"dial: connection refused")
}

func TestMostSpecificMappingWins(t *testing.T) {
	t.Parallel()
	m, err := parseMapping([]string{"order.line.*:lines", " events", "order.*:orders, ", "order.viewed : views", "urn:x:*:urns"})
	require.NoError(t, err)

	for topic, want := range map[string]string{
		"order.paid":       "orders",
		"order.line.added": "lines",
		"order.viewed":     "views",
		"order.viewed.2":   "orders",
		"order":            "events",
		"urn:x:1":          "urns",
	} {
		require.Equal(t, want, m.topicOf(notifyq.Event{Topic: topic}), topic)
	}
}

// FuzzURL checks that an accepted URL's name has its brokers and nothing else, and that errors do not quote the URL.
func FuzzURL(f *testing.F) {
	for _, seed := range []string{
		"kafka://a",
		"kafkas://u:s3cret@a:1,[::1]:2/?sasl_mechanism=plain&topic=order.*:orders&topic=b&max_message_bytes=2048",
		"kafka://u:s3cret/@a",
		"kafka://a?s3cret",
		"kafka://a?topic=s3cret*x:b",
		"kafka://[fe80::1%25eth0]",
		"kafka://a%25b",
	} {
		f.Add(seed)
	}

	f.Fuzz(func(t *testing.T, text string) {
		a, err := parseAddress(text)
		if err == nil {
			again, err := parseAddress(a.String())
			require.NoError(t, err)
			require.Equal(t, a.brokers, again.brokers)
			require.Nil(t, again.user)
			require.Empty(t, again.params)

			if a.params.Has("cacertfile") || a.params.Has("certfile") {
				return // parse would read them
			}
		}

		s, err := Config{URL: text}.parse()
		if err != nil {
			var invalid *notifyq.InvalidError
			require.ErrorAs(t, err, &invalid)
			require.NotContains(t, err.Error(), "s3cret")
			return
		}

		for _, topic := range s.mapping.targets() {
			require.True(t, isTopicName(topic))
		}
	})
}

func TestMappingWithARegularExpressionGetsAWarning(t *testing.T) {
	t.Parallel()
	for pattern, warns := range map[string]bool{`order\..*`: true, "order.*": false} {
		var logged strings.Builder
		p, err := New(Config{URL: "kafka://127.0.0.1:1?topic=" + pattern + ":orders", Logger: slog.New(slog.NewTextHandler(&logged, nil))})
		require.NoError(t, err)
		p.Close()

		require.Equal(t, warns, strings.Contains(logged.String(), "is not read as a regular expression"), pattern)
	}
}
