package vendorsdk

import (
	"os"
	"strconv"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/sesv2"
	"github.com/aws/aws-sdk-go-v2/service/sns"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/cloud/awsauth"
	"github.com/notifyq/notifyq/internal/test/cloudtest"
)

// The tests compare the real hosts. Their transports never connect to them.
func init() {
	cloudtest.Isolate()
	_ = os.Setenv("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS", "true")
}

func TestAWSEndpointsMatchTheResolversOfTheSDK(t *testing.T) {
	regions := []string{
		"us-east-1", "eu-central-1", "us-gov-west-1", "us-gov-east-1", "cn-north-1", "eusc-de-east-1", "us-iso-east-1", "us-isob-east-1",
	}

	for _, variant := range []struct{ fips, dualStack bool }{{false, false}, {true, false}, {false, true}, {true, true}} {
		t.Setenv("AWS_USE_FIPS_ENDPOINT", strconv.FormatBool(variant.fips))
		t.Setenv("AWS_USE_DUALSTACK_ENDPOINT", strconv.FormatBool(variant.dualStack))

		for _, region := range regions {
			email, err := sesv2.NewDefaultEndpointResolverV2().ResolveEndpoint(t.Context(),
				sesv2.EndpointParameters{Region: &region, UseFIPS: &variant.fips, UseDualStack: &variant.dualStack})
			require.NoError(t, err)
			topics, err := sns.NewDefaultEndpointResolverV2().ResolveEndpoint(t.Context(),
				sns.EndpointParameters{Region: &region, UseFIPS: &variant.fips, UseDualStack: &variant.dualStack})
			require.NoError(t, err)
			queues, err := sqs.NewDefaultEndpointResolverV2().ResolveEndpoint(t.Context(),
				sqs.EndpointParameters{Region: &region, UseFIPS: &variant.fips, UseDualStack: &variant.dualStack})
			require.NoError(t, err)

			for service, want := range map[awsauth.Service]string{
				awsauth.SES: email.URI.String(),
				awsauth.SNS: topics.URI.String(),
				awsauth.SQS: queues.URI.String(),
			} {
				got, err := service.Endpoint(region, nil)
				require.NoError(t, err)
				assert.Equal(t, want, got, "%+v", variant)
			}
		}
	}
}
