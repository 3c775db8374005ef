package provider

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/cmd/internal/vendors"
)

// urlRecorder is a transport that connects to nothing.
type urlRecorder struct{ url string }

func (r *urlRecorder) RoundTrip(req *http.Request) (*http.Response, error) {
	r.url = req.URL.Scheme + "://" + req.URL.Host
	return nil, io.EOF
}

func TestAWSProvidersFollowTheEndpointVariables(t *testing.T) {
	emulator := httptest.NewServer(http.NotFoundHandler())
	defer emulator.Close()

	for _, c := range []struct{ name, host, setting, variable, recipient string }{
		{"ses", "email", "SES_URL", "AWS_ENDPOINT_URL_SESV2", "ann@example.test"},
		{"sns", "sns", "SNS_URL", "AWS_ENDPOINT_URL_SNS", "+15550100"},
	} {
		t.Run(c.name, func(t *testing.T) {
			var sent urlRecorder
			vendor := vendors.Find(c.name)
			set := vendors.Values{
				"SES_REGION":            "us-east-1",
				"SNS_REGION":            "us-east-1",
				"SES_FROM":              "shop@shop.example",
				"AWS_ACCESS_KEY_ID":     "AKIDEXAMPLE",
				"AWS_SECRET_ACCESS_KEY": "s",
			}
			destination := func() string {
				p, err := vendor.New(set, vendors.Env{Transport: &sent})
				require.NoError(t, err)

				_, err = p.Deliver(t.Context(), notifyq.Delivery{Recipient: c.recipient, Payload: []byte(`{"subject":"x","text":"y"}`)})
				require.Error(t, err)
				return sent.url
			}

			t.Setenv(c.variable, emulator.URL)
			require.Equal(t, emulator.URL, destination())

			t.Setenv(c.variable, "http://canary.example")
			_, err := vendor.New(set, vendors.Env{})
			require.ErrorContains(t, err, c.variable+" must begin with https://")
			require.NotContains(t, err.Error(), "canary")

			t.Setenv(c.variable, "")
			t.Setenv("AWS_ENDPOINT_URL", emulator.URL)
			_, err = vendor.New(set, vendors.Env{})
			require.ErrorContains(t, err, "invalid "+c.name+" URL: is required because AWS_ENDPOINT_URL ")

			region := vendor.Settings[0]
			_, err = vendor.Read(region, region.Example)
			require.NoError(t, err, "the other settings are not at fault")

			set[c.setting] = "https://vpce.example"
			require.Equal(t, "https://vpce.example", destination())

			set[c.setting] = ""
			t.Setenv("AWS_ENDPOINT_URL", "")
			t.Setenv("AWS_USE_FIPS_ENDPOINT", "true")
			require.Equal(t, "https://"+c.host+"-fips.us-east-1.amazonaws.com", destination())
		})
	}
}
