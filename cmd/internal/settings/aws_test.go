package settings

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/cloudtest"
)

func init() { cloudtest.Isolate() }

func TestEndpointForAllAWSServicesNeedsOurOwnSetting(t *testing.T) {
	t.Setenv("AWS_ENDPOINT_URL_SESV2", "")
	const (
		ses      = "CHANNELS=EMAIL PROVIDER_EMAIL=ses SES_REGION=eu-central-1 SES_FROM=a@shop.example"
		labelled = "CHANNELS=EMAIL PROVIDER_EMAIL=eu_ses EU_SES_REGION=eu-central-1 EU_SES_FROM=a@shop.example"
	)

	require.Contains(t, said(RoleWorker, ses), "SES_URL: is required because AWS_ENDPOINT_URL ")
	require.Contains(t, said(RoleWorker, labelled), "EU_SES_URL: is required because AWS_ENDPOINT_URL ")
	require.NotContains(t, said(RoleWorker, ses+" SES_URL=https://vpce.example"), "AWS_ENDPOINT_URL")
	require.NotContains(t, said(RoleAPI, ses), "AWS_ENDPOINT_URL")
}

func TestAWSBrokerUsesTheProxySettings(t *testing.T) {
	t.Parallel()
	const (
		sqs  = "OUTBOX_BROKER_URL=sqs://eu-central-1/123456789012/events "
		nats = "OUTBOX_BROKER_URL=nats://h "
	)

	warnings := func(fields string) string {
		s, err := Load(append(strings.Fields(fields), databaseEnv), Options{Role: RoleWorker})
		require.NoError(t, err)
		return strings.Join(s.Warnings, "\n")
	}

	require.Contains(t, warnings(sqs+"HTTPS_PROXY=http://proxy.example"), "set PROVIDER_PROXY_URL")
	require.Empty(t, warnings(nats+"HTTPS_PROXY=http://proxy.example"))
	require.Empty(t, warnings(sqs+"HTTPS_PROXY=http://proxy.example PROVIDER_PROXY_URL=http://proxy.example PROVIDER_NO_PROXY=h"))
}
