package aws

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/awstest"
)

func TestErrorCodesDecideTheOutcome(t *testing.T) {
	t.Parallel()
	cases := []struct {
		status             int
		codes, class, text string
	}{
		{400, "QueueDoesNotExist AWS.SimpleQueueService.NonExistentQueue", "rejected", "create it"},
		{404, "NotFound InvalidAddress", "rejected", "create it"},
		{403, "AccessDenied AccessDeniedException AuthorizationError", "rejected", "denied; allow s"},
		{400, "KmsAccessDenied KMS.DisabledException KMSNotFound", "rejected", "kms:GenerateDataKey"},
		{400, "InvalidParameter", "rejected", "region"}, // the ARN alone is refused too
		{400, "UnsupportedOperation Novel", "rejected", "AWS refused"},
		{400, "InvalidMessageContents InvalidParameterValue InvalidParameterValueException ParameterValueInvalid", "parked", "too large or invalid"},
		{413, "RequestEntityTooLarge", "parked", "too large"},
		{400, "RequestThrottled ThrottlingException Throttling KmsThrottled KMS.ThrottlingException KMSThrottling", "unavailable", "throttles"},
		{429, "Throttled Novel", "unavailable", "throttles"},
		{403, "InvalidClientTokenId UnrecognizedClientException ExpiredToken ExpiredTokenException InvalidSecurity", "unavailable", "AWS_SESSION_TOKEN"},
		{500, "InternalError InternalFailure", "unknown", "500"},
		{503, "ServiceUnavailable", "unknown", "503"},
	}

	forEachService(t, func(t *testing.T, service string) {
		server := awstest.Start(t, "events")
		p, log := connect(t, server.URL(service, "events"))
		for _, c := range cases {
			for code := range strings.FieldsSeq(c.codes) {
				server.Use(refuseAll(c.status, code))
				err := publish(t, p, newEvent())
				requireOutcome(t, err, c.class, c.text)
				require.ErrorContains(t, err, fmt.Sprintf(`"events": status %d %s`, c.status, code))
			}
		}
		assert.Equal(t, 1, strings.Count(log.String(), "aws.unavailable"))
	})
}

func TestErrorCodeHasSeveralForms(t *testing.T) {
	t.Parallel()
	assert.Equal(t, "Throttling", errorCode(nil, []byte(`{"__type":"a.b#Throttling:http://example.test/"}`)))
	assert.Equal(t, "Throttling", errorCode(http.Header{"X-Amzn-Errortype": {"Throttling:http://example.test/"}}, nil))
	assert.Equal(t, "KMS.Disabled", errorCode(http.Header{"X-Amzn-Query-Error": {"KMS.Disabled;Sender"}}, []byte("{}")))
	assert.Empty(t, errorCode(nil, []byte(`{"__type":"ann@example.test"}`)))
}

func TestOnlyAWSCanAcknowledge(t *testing.T) {
	t.Parallel()
	const page = "<html><body>canary: please sign in</body></html>"
	cases := []struct {
		status            int
		body, class, text string
	}{
		{200, page, "unknown", "no acknowledgement"},
		{200, "", "unknown", "no acknowledgement"},
		{200, `{"ok":true}`, "unknown", "no acknowledgement"},
		{200, `{"MessageId":"1"`, "unknown", "no acknowledgement"},
		{200, "<PublishResponse><PublishResult><MessageId>1</MessageId>", "unknown", "no acknowledgement"},
		{202, `{"MessageId":"1"}`, "unknown", "202"},
		{302, "", "rejected", "redirect is not followed"},
		{307, "", "rejected", "redirect is not followed"},
		{400, page, "rejected", "not from AWS"},
		{403, page, "rejected", "not from AWS"},
		{502, page, "unknown", "502"},
	}

	forEachService(t, func(t *testing.T, service string) {
		server := awstest.Start(t, "events")
		p, _ := connect(t, server.URL(service, "events"))
		for _, c := range cases {
			server.Use(func(w http.ResponseWriter, r *http.Request, _ http.Handler) {
				assert.Equal(t, "/", r.URL.Path)
				w.Header().Set("Location", "/login")
				w.WriteHeader(c.status)
				_, _ = io.WriteString(w, c.body)
			})
			requireOutcome(t, publish(t, p, newEvent()), c.class, c.text)
			requireOutcome(t, p.Ping(t.Context()), c.class, c.text)
		}
	})
}

func TestWrongChecksumIsNoAcknowledgement(t *testing.T) {
	t.Parallel()
	server := awstest.Start(t, "events")
	p, _ := connect(t, server.URL("sqs", "events"))
	for _, member := range []string{"MD5OfMessageBody", "MD5OfMessageAttributes"} {
		server.Use(func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
			_, _ = fmt.Fprintf(w, `{"MessageId":"1",%q:"d41d8cd98f00b204e9800998ecf8427e"}`, member)
		})
		requireOutcome(t, publish(t, p, newEvent()), "unknown", "checksum")
	}
}

func TestMissingTargetFailsAlone(t *testing.T) {
	t.Parallel()
	forEachService(t, func(t *testing.T, service string) {
		server := awstest.Start(t, "events")
		p, _ := connect(t, server.URL(service, "events", "topic=order.*:orders"))
		requireOutcome(t, p.Ping(t.Context()), "rejected", `"orders"`)
		requireOutcome(t, publish(t, p, newEvent()), "rejected", `"orders"`)

		other := newEvent()
		other.Topic = "cart.filled"
		require.NoError(t, publish(t, p, other))

		server.Create("orders", 0)
		require.NoError(t, p.Ping(t.Context()))
		require.NoError(t, publish(t, p, newEvent()))
		require.Len(t, server.Messages(), 2)
	})
}

func TestPingNeedsNoPermission(t *testing.T) {
	t.Parallel()
	server := awstest.Start(t, "events")
	server.Use(refuseAll(http.StatusForbidden, "AuthorizationError"))
	p, _ := connect(t, server.URL("sns", "events"))
	require.NoError(t, p.Ping(t.Context()))
}

func TestOutageIsUnavailable(t *testing.T) {
	t.Parallel()
	server := awstest.Start(t, "events")
	server.Stop()
	p, log := connect(t, server.URL("sqs", "events"))
	requireOutcome(t, p.Ping(t.Context()), "unavailable", "no connection")
	requireOutcome(t, publish(t, p, newEvent()), "unavailable", "no connection")
	assert.Regexp(t, "aws.unavailable.*no connection", log.String())

	server.Restart()
	p.Close()
	requireOutcome(t, publish(t, p, newEvent()), "unavailable", "closed")

	untrusted := httptest.NewTLSServer(http.NotFoundHandler())
	defer untrusted.Close()
	p, _ = connect(t, queue+"?endpoint="+untrusted.URL)
	requireOutcome(t, publish(t, p, newEvent()), "unavailable", "unknown authority")

	p, _ = open(t, Config{
		URL:         server.URL("sqs", "events"),
		Credentials: func(context.Context) (string, string, string, error) { return "", "", "", errors.New("canary") },
	})
	requireOutcome(t, publish(t, p, newEvent()), "unavailable", "AWS_ACCESS_KEY_ID")
}

func TestWrongClockCostsOneAttempt(t *testing.T) {
	t.Parallel()
	forEachService(t, func(t *testing.T, service string) {
		server := awstest.Start(t, "events")
		p, _ := connect(t, server.URL(service, "events"))
		for _, skew := range []time.Duration{time.Hour, -time.Hour, 0} {
			server.SetSkew(skew)
			requireOutcome(t, publish(t, p, newEvent()), "unavailable", "clock")
			require.NoError(t, publish(t, p, newEvent()))
		}
	})
}

func TestDefaultChainReplacesRefusedCredentials(t *testing.T) {
	file := filepath.Join(t.TempDir(), "credentials")
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", file)
	write := func(secret string) {
		profile := "[default]\naws_access_key_id=" + awstest.KeyID + "\naws_secret_access_key=" + secret + "\naws_session_token=canary\n"
		require.NoError(t, os.WriteFile(file, []byte(profile), 0o600))
	}

	server := awstest.Start(t, "events")
	p, _ := open(t, Config{URL: server.URL("sqs", "events")})
	requireOutcome(t, publish(t, p, newEvent()), "unavailable", "no AWS credentials")

	write("canary-expired")
	requireOutcome(t, publish(t, p, newEvent()), "unavailable", "invalid or expired")

	write(awstest.Secret)
	require.NoError(t, publish(t, p, newEvent()))
}

// holdUntil answers no request before count are waiting.
func holdUntil(count int) awstest.Middleware {
	var arrived atomic.Int64
	all := make(chan struct{})
	return func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if arrived.Add(1) == int64(count) {
			close(all)
		}

		select {
		case <-all:
			next.ServeHTTP(w, r)
		case <-time.After(patience):
		}
	}
}

// relayConcurrency is the default of RelayConfig.Concurrency.
const relayConcurrency = 500

func TestConnectionsAreReusedAtARelaysConcurrency(t *testing.T) {
	t.Parallel()
	server := awstest.Start(t, "events")
	p, _ := connect(t, server.URL("sqs", "events"))
	for range 3 {
		server.Use(holdUntil(relayConcurrency))

		var sending sync.WaitGroup
		for range relayConcurrency {
			sending.Go(func() { assert.NoError(t, publish(t, p, newEvent())) })
		}
		sending.Wait()
	}

	// On a stalled machine, net/http gives up some connections. The providers' pool of 100 would open 1,300.
	assert.Less(t, server.Connections(), 2*relayConcurrency)
}
