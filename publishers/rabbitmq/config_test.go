package rabbitmq

import (
	"encoding/json"
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/rabbittest"
)

var validURLs = map[string]string{
	"amqp://u:s3cret@mq.test?exchange=events":                                        "amqp://mq.test:5672/%2F?exchange=events",
	"AMQP://u:s3cret@mq.test/?exchange=events&auth_mechanism=PLAIN":                  "amqp://mq.test:5672/%2F?exchange=events",
	"amqp://u:s3cret@mq.test/%2f?exchange=events&channel_max=2047":                   "amqp://mq.test:5672/%2F?exchange=events",
	"amqps://u:s3cret%2F%3F@[::1]/a%40b?exchange=a%26b":                              "amqps://[::1]:5671/a%40b?exchange=a%26b",
	"amqps://mq.test:1/shop?exchange=e&auth_mechanism=external&certfile=c&keyfile=k": "amqps://mq.test:1/shop?exchange=e",
}

// invalidURLs has a part of the rule that each URL breaks.
var invalidURLs = map[string]string{
	"":                                     "1 to 8,192 bytes",
	strings.Repeat("a", 8193):              "1 to 8,192 bytes",
	"mq.test:5672":                         "begin with amqp://",
	"http://u:s3cret@mq.test":              "begin with amqp://",
	" amqp://u:s3cret@mq.test":             "a space or a line break",
	"amqp://u:s3cret@mq.test?exchange=e ":  "a space or a line break",
	"amqp://u:s3cret@?exchange=e":          "exactly one host",
	"amqp://u:s3cret@::1?exchange=e":       "brackets around an IPv6",
	"amqp://u:s3cret@a,b?exchange=e":       "exactly one host",
	"amqp://u:s3cret@mq.test:0?exchange=e": "port from 1 to 65535",

	"amqp://u:s3cret%@mq.test?exchange=e":     "percent-encoded",
	"amqp://u:1/s3cret@mq.test?exchange=e":    "percent-encoded",
	"amqp://u:a@b/s3cret@mq.test?exchange=e":  "percent-encoded",
	"amqp://u:a@b#s3cret@mq.test?exchange=e":  "percent-encoded",
	"amqp://u:a@b/s3cret @mq.test?exchange=e": "percent-encoded",
	"amqp://u:a@b?s3cret@mq.test?exchange=e":  "unknown parameter",

	"amqp://mq.test?exchange=e":                               "user and password",
	"amqp://u@mq.test?exchange=e":                             "user and password",
	"amqp://u:s3cret@mq.test":                                 "name an exchange",
	"amqp://u:s3cret@mq.test?exchange=":                       "one value for exchange",
	"amqp://u:s3cret@mq.test?exchange=a&exchange=b":           "one value for exchange",
	"amqp://u:s3cret@mq.test?exchange=e&channel_max=65536":    "channel_max from 0 to 65535",
	"amqp://u:s3cret@mq.test?exchange=e&heartbeat=60s":        "heartbeat from 0 to 65535",
	"amqp://u:s3cret@mq.test?exchange=e&frame_max=1":          "frame_max from 4096",
	"amqp://u:s3cret@mq.test?exchange=e&verify=yes":           "verify_peer or verify_none",
	"amqp://u:s3cret@mq.test?exchange=e&verify=verify_peer":   "begin with amqps://",
	"amqp://u:s3cret@mq.test?exchange=e&auth_mechanism=oauth": "plain or external",
	"amqp://u:s3cret@mq.test?exchange=e&cacertfile=ca":        "begin with amqps://",
	"amqps://u:s3cret@mq.test?exchange=e&certfile=c":          "both certfile and keyfile",
	"amqps://mq.test?exchange=e&auth_mechanism=external":      "must have certfile and keyfile",

	"amqps://u:s3cret@mq.test?exchange=e&auth_mechanism=external&certfile=c&keyfile=k": "must not have a user",

	"amqp://u:s3cret@mq.test?exchange=" + strings.Repeat("a", 256):        "1 to 255 bytes",
	"amqp://u:s3cret@mq.test/" + strings.Repeat("a", 256) + "?exchange=e": "at most 255 bytes",
}

func TestConfigPrintsWithoutItsLogin(t *testing.T) {
	t.Parallel()
	for url, want := range validURLs {
		cfg := Config{URL: url}
		require.Equal(t, want, cfg.String())
		require.Equal(t, want, cfg.LogValue().String())
		require.Equal(t, want+want, fmt.Sprintf("%+v%#v", cfg, &cfg))

		encoded, err := json.Marshal(cfg)
		require.NoError(t, err)
		require.JSONEq(t, "{}", string(encoded))
	}
}

func requireInvalid(t *testing.T, err error, rule string) {
	t.Helper()
	var invalid *notifyq.InvalidError
	require.ErrorAs(t, err, &invalid, rule)
	require.Contains(t, invalid.Rule, rule)
	assertNoLogin(t, err.Error())
}

func TestInvalidURLGetsItsRule(t *testing.T) {
	t.Parallel()
	for url, rule := range invalidURLs {
		_, err := parseURL(url)
		requireInvalid(t, err, rule)
		require.Empty(t, Config{URL: url}.String())
	}
}

func TestNewChecksCertificateFiles(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	require.NoError(t, rabbittest.WriteCertificates(dir))
	url := "amqps://u:s3cret@" + listen(t, func(net.Conn) {}) + "?exchange=e&"

	for parameters, rule := range map[string]string{
		"cacertfile=DIR/missing":                         "exists and is readable",
		"cacertfile=DIR/ca.key":                          "contains a PEM certificate",
		"certfile=DIR/client.pem&keyfile=DIR/server.key": "its unencrypted key",
	} {
		_, err := New(Config{URL: url + strings.ReplaceAll(parameters, "DIR", filepath.ToSlash(dir))})
		requireInvalid(t, err, rule)
	}
}

func TestStandardParametersAreNegotiated(t *testing.T) {
	t.Parallel()
	p, _ := connect(t, newFake(t, maxChannels).url+"&heartbeat=60&connection_timeout=60000&channel_max=65535&frame_max=4096")
	<-p.dialed

	require.Equal(t, time.Minute, p.conn.client.Config.Heartbeat)
	require.EqualValues(t, 3*time.Minute, p.conn.socket.readTimeout.Load())
	require.Equal(t, 4096, p.conn.client.Config.FrameSize)
	require.Equal(t, maxChannels, p.conn.pool.size)
}

func FuzzURL(f *testing.F) {
	for url := range validURLs {
		f.Add(url)
	}
	for url := range invalidURLs {
		f.Add(url)
	}

	f.Fuzz(func(t *testing.T, url string) {
		parsed, err := parseURL(url)
		if err != nil {
			requireInvalid(t, err, "")
			return
		}

		// The printed form names the same destination, and has no login of its own.
		printed := Config{URL: url}.String()
		again, err := parseURL(strings.Replace(printed, "://", "://u:p@", 1))
		require.NoError(t, err, printed)
		require.Equal(t, "u:p", again.user+":"+again.password)
		require.Equal(t, parsed.scheme, again.scheme)
		require.Equal(t, parsed.address, again.address)
		require.Equal(t, parsed.vhost, again.vhost)
		require.Equal(t, parsed.exchange, again.exchange)
	})
}
