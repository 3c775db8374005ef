package broker

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/kafkatest"
)

const awsSecret = "canary/secret+key"

// isolateAWS keeps the SDK away from this machine's credentials and instance metadata. Such a test cannot be parallel.
func isolateAWS(t *testing.T) {
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "AWS_") {
			t.Setenv(name, "")
		}
	}

	t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	setAWSFile(t, "AWS_CONFIG_FILE", "")
	setAWSFile(t, "AWS_SHARED_CREDENTIALS_FILE", "")
}

func setAWSFile(t *testing.T, variable, text string) {
	path := filepath.Join(t.TempDir(), "file")
	require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
	t.Setenv(variable, path)
}

// mskSignature computes Signature Version 4 without the SDK.
func mskSignature(login map[string]string, region string) string {
	query := url.Values{"Action": {"kafka-cluster:Connect"}}
	for _, name := range []string{"Algorithm", "Credential", "Date", "Expires", "Security-Token", "SignedHeaders"} {
		if value := login["x-amz-"+strings.ToLower(name)]; value != "" {
			query.Set("X-Amz-"+name, value)
		}
	}

	request := fmt.Appendf(nil, "GET\n/\n%s\nhost:%s\n\nhost\n%x", query.Encode(), login["host"], sha256.Sum256(nil))
	scope := []string{login["x-amz-date"][:8], region, "kafka-cluster", "aws4_request"}
	text := fmt.Sprintf("AWS4-HMAC-SHA256\n%s\n%s\n%x", login["x-amz-date"], strings.Join(scope, "/"), sha256.Sum256(request))

	key := []byte("AWS4" + awsSecret)
	for _, part := range append(scope, text) {
		mac := hmac.New(sha256.New, key)
		mac.Write([]byte(part))
		key = mac.Sum(nil)
	}
	return hex.EncodeToString(key)
}

// startMSK returns a cluster in eu-west-1 that checks each login's signature.
func startMSK(t *testing.T) *kafkatest.Cluster {
	cluster := kafkatest.Start(t, kfake.SeedTopics(1, "orders"))
	cluster.ControlKey(kmsg.SASLHandshake.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		assert.Equal(t, "AWS_MSK_IAM", r.(*kmsg.SASLHandshakeRequest).Mechanism)
		return r.ResponseKind(), nil, true
	})

	cluster.ControlKey(kmsg.SASLAuthenticate.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		var login map[string]string
		assert.NoError(t, json.Unmarshal(r.(*kmsg.SASLAuthenticateRequest).SASLAuthBytes, &login))
		assert.Subset(t, login, map[string]string{"version": "2020_10_22", "host": "127.0.0.1", "action": "kafka-cluster:Connect"})

		response := r.ResponseKind().(*kmsg.SASLAuthenticateResponse)
		if login["x-amz-signature"] != mskSignature(login, "eu-west-1") {
			response.ErrorCode = kerr.SaslAuthenticationFailed.Code
		}
		return response, nil, true
	})
	return cluster
}

func TestMSKPublishesOnceItHasAWSCredentials(t *testing.T) {
	isolateAWS(t)
	cluster := startMSK(t)
	p, err := openKafka(cluster.URL()+"?sasl_mechanism=aws_msk_iam", slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	defer p.Close()
	require.ErrorContains(t, p.Ping(t.Context()), "set AWS_REGION")

	t.Setenv("AWS_REGION", "eu-west-1")
	_, err = p.Start(t.Context(), notifyq.Event{Topic: "invoices"})
	require.ErrorContains(t, err, "cannot log in: no AWS credentials; set AWS_ACCESS_KEY_ID")
	require.True(t, notifyq.IsUnavailable(err))

	t.Setenv("AWS_ACCESS_KEY_ID", "AKIDEXAMPLE")
	setAWSFile(t, "AWS_SECRET_ACCESS_KEY_FILE", "wrong")
	require.ErrorContains(t, p.Ping(t.Context()), "kafka-cluster:Connect")

	setAWSFile(t, "AWS_SECRET_ACCESS_KEY_FILE", awsSecret+"\n")
	sent, err := p.Start(t.Context(), notifyq.Event{ID: uuid.New(), Topic: "orders", Body: []byte("{}")})
	require.NoError(t, err)
	require.NoError(t, sent.Wait(t.Context()))
	require.Len(t, cluster.Records("orders"), 1)
}

func TestMSKRefusesALoginInTheURL(t *testing.T) {
	t.Parallel()
	_, err := openKafka("kafkas://u:canary@127.0.0.1:1?sasl_mechanism=AWS_MSK_IAM", slog.New(slog.DiscardHandler))
	require.ErrorContains(t, err, "must have no user or password")
}

// signedLogin does not connect to host.
func signedLogin(t *testing.T, l *mskLogin, host string) map[string]string {
	_, payload, err := l.Authenticate(t.Context(), host+":9098")
	require.NoError(t, err)

	var login map[string]string
	require.NoError(t, json.Unmarshal(payload, &login))
	return login
}

func TestMSKSignsForTheBrokersRegion(t *testing.T) {
	isolateAWS(t)
	t.Setenv("AWS_ACCESS_KEY_ID", "AKIDEXAMPLE")
	t.Setenv("AWS_SECRET_ACCESS_KEY", awsSecret)
	t.Setenv("AWS_SESSION_TOKEN", "token/+=")
	t.Setenv("AWS_DEFAULT_REGION", "eu-west-1")

	for host, region := range map[string]string{
		"b-1.my-shop-1.x.c2.kafka.us-gov-west-1.amazonaws.com": "us-gov-west-1",
		"boot-x.c1.kafka-serverless.US-EAST-2.amazonaws.com.":  "us-east-2",
		"b-1.shop.x.c2.kafka.cn-north-1.amazonaws.com.cn":      "cn-north-1",
		"kafka.my-shop-1.example.test":                         "eu-west-1",
	} {
		login := signedLogin(t, newMSKLogin(), host)
		require.Equal(t, mskSignature(login, region), login["x-amz-signature"], host)
		require.Equal(t, "token/+=", login["x-amz-security-token"])
	}
}

func TestMSKRenewsARoleAsTheSamePrincipal(t *testing.T) {
	const answer = `<AssumeRoleWithWebIdentityResponse><AssumeRoleWithWebIdentityResult><Credentials>
		<AccessKeyId>ASIAEXAMPLE</AccessKeyId><SecretAccessKey>key</SecretAccessKey>
		<SessionToken>token-%d</SessionToken><Expiration>%s</Expiration>
		</Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>`

	// The first credentials are about to expire, and the first renewal fails.
	sessions := make(chan string, 10)
	sts := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		sessions <- r.FormValue("RoleSessionName")
		switch n := len(sessions); n {
		case 1:
			fmt.Fprintf(w, answer, n, time.Now().Add(4*time.Minute).UTC().Format(time.RFC3339))
		case 2:
			w.WriteHeader(http.StatusForbidden)
		default:
			fmt.Fprintf(w, answer, n, time.Now().Add(time.Hour).UTC().Format(time.RFC3339))
		}
	}))
	defer sts.Close()

	isolateAWS(t)
	t.Setenv("AWS_ENDPOINT_URL_STS", sts.URL) // the credential chain ignores AWS_ENDPOINT_URL
	t.Setenv("AWS_ROLE_ARN", "arn:aws:iam::123456789012:role/relay")
	setAWSFile(t, "AWS_WEB_IDENTITY_TOKEN_FILE", "identity")

	l := newMSKLogin()
	for _, want := range []string{"token-1", "token-1", "token-3", "token-3"} {
		require.Equal(t, want, signedLogin(t, l, "b-1.kafka.eu-west-1.amazonaws.com")["x-amz-security-token"])
	}

	first := <-sessions
	require.Equal(t, first, <-sessions)
}
