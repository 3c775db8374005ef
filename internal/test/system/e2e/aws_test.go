package e2e_test

import (
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/awstest"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

func TestSystemAWSBrokerFollowsTheProxyAndTheEndpointVariables(t *testing.T) {
	begin(t)
	cloud := awstest.Start(t, "events")
	address, query, _ := strings.Cut(cloud.URL("sqs", "events"), "?")
	params, err := url.ParseQuery(query)
	require.NoError(t, err)
	endpoint, err := url.Parse(params.Get("endpoint"))
	require.NoError(t, err)

	var proxied atomic.Int64
	forwarder := httputil.NewSingleHostReverseProxy(endpoint)
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.Header.Get("X-Amz-Target"), "SendMessage") {
			proxied.Add(1)
		}
		forwarder.ServeHTTP(w, r)
	}))
	t.Cleanup(proxy.Close)

	s := withoutAPI(t, dbtest.New(t))
	s.environ = append(s.environ, "AWS_ACCESS_KEY_ID="+awstest.KeyID, "AWS_SECRET_ACCESS_KEY="+awstest.Secret,
		"OUTBOX_BROKER_URL="+address, "AWS_ENDPOINT_URL_SQS="+endpoint.String(), "PROVIDER_PROXY_URL="+proxy.URL)

	worker := s.worker()
	s.publish("order.paid", 3)
	s.awaitPublished(3)
	require.EqualValues(t, 3, proxied.Load())
	worker.stopping()
	require.Zero(t, worker.code())

	s.worker("PROVIDER_NO_PROXY=" + endpoint.Hostname())
	s.publish("order.paid", 1)
	s.awaitPublished(4)
	require.EqualValues(t, 3, proxied.Load())

	worker = launch(t, "notifyq-worker", append(s.environ, "AWS_ENDPOINT_URL_SQS="))
	require.NotZero(t, worker.code())
	require.Contains(t, worker.log()+worker.stderr.String(), "OUTBOX_BROKER_URL: parameter endpoint is required because AWS_ENDPOINT_URL ")
}
