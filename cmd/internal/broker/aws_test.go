package broker

import (
	"bytes"
	"log/slog"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/awstest"
)

func TestAWSUsesAProfileIfTheSettingsHaveNoKey(t *testing.T) {
	isolateAWS(t)
	setAWSFile(t, "AWS_SHARED_CREDENTIALS_FILE", "[default]\naws_access_key_id="+awstest.KeyID+"\naws_secret_access_key="+awstest.Secret)

	server := awstest.Start(t, "events")
	for _, service := range []string{"sqs", "sns"} {
		b, err := Open(server.URL(service, "events"), nil, slog.New(slog.DiscardHandler))
		require.NoError(t, err)
		require.NoError(t, b.Ping(t.Context()))
		b.Close()
	}
}

func TestAWSUsesTheGivenTransport(t *testing.T) {
	isolateAWS(t)
	t.Setenv("AWS_ACCESS_KEY_ID", awstest.KeyID)
	t.Setenv("AWS_SECRET_ACCESS_KEY", awstest.Secret)

	var requests int
	transport := &http.Transport{Proxy: func(*http.Request) (*url.URL, error) {
		requests++
		return nil, nil
	}}
	defer transport.CloseIdleConnections()

	b, err := Open(awstest.Start(t, "events").URL("sqs", "events"), transport, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	defer b.Close()

	require.NoError(t, b.Ping(t.Context()))
	require.Equal(t, 1, requests)
}

func TestAWSKeyFollowsItsFile(t *testing.T) {
	isolateAWS(t)
	t.Setenv("AWS_ACCESS_KEY_ID", awstest.KeyID)

	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		key := &awsKey{log: slog.New(slog.NewTextHandler(&log, nil))}
		afterWriting := func(text string) string {
			setAWSFile(t, "AWS_SECRET_ACCESS_KEY_FILE", text)
			time.Sleep(loginInterval)

			_, secret, _, err := key.get(t.Context())
			require.NoError(t, err)
			return secret
		}

		require.Equal(t, "canary-1", afterWriting("canary-1\n"))
		require.Equal(t, "canary-1", afterWriting(""))
		require.Equal(t, "canary-1", afterWriting(""))
		require.Equal(t, "canary-2", afterWriting("canary-2"))

		require.Equal(t, 1, strings.Count(log.String(), "AWS_SECRET_ACCESS_KEY_FILE must name a readable file"))
		require.NotContains(t, log.String(), "canary")
	})
}
