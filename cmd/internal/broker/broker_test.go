package broker

import (
	"fmt"
	"log/slog"
	"net"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/base/registration"
)

func TestOnlyTheWorkerLinksBrokerClients(t *testing.T) {
	t.Parallel()
	linked := func(packages ...string) string {
		out, err := exec.CommandContext(t.Context(), "go", append([]string{"list", "-deps"}, packages...)...).Output()
		require.NoError(t, err)
		return string(out)
	}

	worker := linked("../../notifyq-worker")
	others := linked("../../..", "../../notifyq", "../../notifyq-api")
	for _, client := range []string{"github.com/nats-io/", "github.com/twmb/", "github.com/rabbitmq/", "notifyq/publishers/aws"} {
		assert.Contains(t, worker, client)
		assert.NotContains(t, others, client)
	}
}

func TestInvalidURLGetsARuleWithoutItsText(t *testing.T) {
	t.Parallel()
	missing := filepath.Join(t.TempDir(), "canary")
	for address, want := range map[string]string{
		"nats://":                                              "must include a host",
		"nats://u:canary/x@127.0.0.1:1":                        "percent-encoded",
		"nats://u:1/canary@127.0.0.1:1":                        "percent-encode a password",
		"nats://u:1?canary@127.0.0.1:1":                        "percent-encoded",
		"nats://u:1#canary@127.0.0.1:1":                        "percent-encoded",
		"nats://u:1,canary@127.0.0.1:1":                        "percent-encoded",
		"nats://,":                                             "must include a host",
		"nats://u:canary@127.0.0.1:1,::1":                      "in brackets",
		"nats://127.0.0.1:65536":                               "ports from 1 to 65535",
		"nats://127.0.0.1:1?subject_prefix=a.?stream=A":        "with &",
		"nats://127.0.0.1:1/canary":                            "use ?stream=",
		"nats://127.0.0.1:1?canary=1":                          "the parameters are stream, subject_prefix",
		"nats://127.0.0.1:1?stream=":                           "exactly one value for stream",
		"nats://127.0.0.1:1?stream=canary.x":                   "parameter stream must",
		"nats://127.0.0.1:1?subject_prefix=canary.*":           "parameter subject_prefix must",
		"nats://127.0.0.1:1?credsfile=" + missing:              "parameter credsfile must name a readable file",
		"tls://127.0.0.1:1?cacertfile=" + missing:              "parameter cacertfile must name a readable file",
		"tls://127.0.0.1:1?keyfile=" + missing:                 "both certfile and keyfile",
		"tls://127.0.0.1:1?keyfile=k&certfile=" + missing:      "parameter certfile must name a PEM certificate",
		"kafka://u:canary@127.0.0.1:1":                         "sasl_mechanism must be",
		"kafka://127.0.0.1:1/canary":                           "no path",
		"sqs://canary:canary@eu-central-1/123456789012/events": "no user or password",
		"sns://eu-central-1/canary/events":                     "account ID of 12 digits",
		"amqp://u:canary@127.0.0.1:1":                          "?exchange=events",
	} {
		_, err := Open(address, nil, slog.New(slog.DiscardHandler))
		require.ErrorContains(t, err, want, address)
		assert.NotContains(t, err.Error(), "canary", address)
	}
}

func TestFailuresAreLoggedOnceForEachTopicAndInterval(t *testing.T) {
	t.Parallel()
	b := &Broker{}
	now := time.Now()
	for i := range maxLoggedTopics {
		assert.True(t, b.shouldLog(fmt.Sprint(i), now))
		assert.False(t, b.shouldLog(fmt.Sprint(i), now))
	}

	assert.False(t, b.shouldLog("one too many", now))
	assert.True(t, b.shouldLog("0", now.Add(logInterval)))
}

func FuzzParseNATS(f *testing.F) {
	f.Add("nats://u:p@a:4222,tls://b?stream=SHOP&subject_prefix=shop.")
	f.Add("nats://u:1?x@a")
	f.Add("tls://u:p@a, [::1]:4222,?stream=SHOP")
	f.Fuzz(func(t *testing.T, address string) {
		if strings.Contains(address, "file") || strings.Contains(address, "%") { // it could name any file
			return
		}

		cfg, err := parseNATS(address)
		if err != nil {
			return
		}

		again, err := parseNATS(cfg.URL)
		require.NoError(t, err)
		require.Equal(t, cfg.URL, again.URL)

		list, query, _ := strings.Cut(address, "?")
		if strings.Count(list, "://") == 1 {
			first, _, _ := strings.Cut(cfg.URL, ",")
			for server := range strings.SplitSeq(cfg.URL, ",") {
				require.Equal(t, userInfo.FindString(first), userInfo.FindString(server))
			}
		}
		require.False(t, strings.ContainsAny(cfg.URL, "?#"))
		require.NotContains(t, query, "@", "a part of the login was taken for a parameter")
	})
}

func TestBrokerRegistersItsDestinationWithoutItsLogin(t *testing.T) {
	t.Parallel()
	server, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	require.NoError(t, server.Close()) // a broker that is down

	for _, format := range []string{"nats://%s@%s?subject_prefix=%s.", "kafka://%s@%s?sasl_mechanism=plain&topic=%s", "amqp://%s@%s?exchange=%s"} {
		registered := func(login, place string) []registration.Setting {
			b, err := Open(fmt.Sprintf(format, login, server.Addr(), place), nil, slog.New(slog.DiscardHandler))
			require.NoError(t, err, format)
			defer b.Close()
			return registration.Of(b)
		}

		first := registered("ann:secret", "a")
		require.Equal(t, first, registered("bob:other", "a"), format)
		require.NotEqual(t, first, registered("ann:secret", "b"), format)
	}
}
