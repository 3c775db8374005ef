package awsauth

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestEndpointFollowsAWSSettings(t *testing.T) {
	const (
		fips      = "AWS_USE_FIPS_ENDPOINT=true "
		dualStack = "AWS_USE_DUALSTACK_ENDPOINT=TRUE "
		forAll    = "AWS_ENDPOINT_URL=http://canary "
		services  = "services = local\n[services local]\nsesv2 =\n  endpoint_url = https://profile"
		invalid   = "retry_mode = canary\n"
		unparsed  = "the AWS profile is invalid"
		ordinary  = "https://email.us-east-1.amazonaws.com"
	)

	for name, c := range map[string]struct{ variables, profile, url, refusal string }{
		"nothing":                  {url: ordinary},
		"FIPS":                     {variables: fips, url: "https://email-fips.us-east-1.amazonaws.com"},
		"dual-stack":               {variables: dualStack, url: "https://email.us-east-1.api.aws"},
		"both":                     {variables: fips + dualStack, url: "https://email-fips.us-east-1.api.aws"},
		"the service":              {variables: fips + forAll + "AWS_ENDPOINT_URL_SESV2=https://v2 AWS_ENDPOINT_URL_SES=https://v1", url: "https://v2"},
		"its first version":        {variables: "AWS_ENDPOINT_URL_SES=https://v1", url: "https://v1"},
		"another service":          {variables: "AWS_ENDPOINT_URL_S3=http://minio", url: ordinary},
		"all services":             {variables: fips + forAll, profile: services, refusal: "AWS_ENDPOINT_URL is set"},
		"ignored":                  {variables: forAll + "AWS_IGNORE_CONFIGURED_ENDPOINT_URLS=true", url: ordinary},
		"a typo":                   {variables: "AWS_USE_FIPS_ENDPOINT=canary", refusal: "AWS_USE_FIPS_ENDPOINT is neither"},
		"unrelated mistakes":       {variables: fips + "AWS_RETRY_MODE=legacy AWS_PROFILE=missing", url: "https://email-fips.us-east-1.amazonaws.com"},
		"FIPS in the profile":      {profile: "use_fips_endpoint = true", url: "https://email-fips.us-east-1.amazonaws.com"},
		"a variable overrides it":  {variables: "AWS_USE_FIPS_ENDPOINT=false", profile: "use_fips_endpoint = true", url: ordinary},
		"the profile's service":    {profile: "endpoint_url = http://canary\n" + services, url: "https://profile"},
		"the profile's single URL": {profile: "endpoint_url = http://canary", refusal: "the AWS profile's endpoint_url is set"},

		"invalid, with a URL":         {profile: invalid + "endpoint_url = http://canary", refusal: unparsed},
		"invalid, with a service":     {profile: invalid + services, refusal: unparsed},
		"invalid, with FIPS":          {profile: invalid + "use_fips_endpoint = true", refusal: unparsed},
		"invalid, with dual-stack":    {profile: invalid + "USE_DUALSTACK_ENDPOINT=True", refusal: unparsed},
		"invalid, ignoring URLs":      {profile: invalid + "ignore_configured_endpoint_urls = true", refusal: unparsed},
		"a missing source profile":    {profile: "role_arn = canary\nsource_profile = canary\nuse_fips_endpoint = true", refusal: unparsed},
		"invalid, with no endpoint":   {profile: invalid + "use_fips_endpoint = false\n# endpoint_url = http://canary", url: ordinary},
		"missing, beside another one": {variables: "AWS_PROFILE=missing", profile: "endpoint_url = http://canary", url: ordinary},
	} {
		t.Run(name, func(t *testing.T) {
			file := filepath.Join(t.TempDir(), "config")
			require.NoError(t, os.WriteFile(file, []byte("[default]\n"+c.profile), 0o600))
			t.Setenv("AWS_CONFIG_FILE", file)
			t.Setenv("AWS_ENDPOINT_URL", "")
			t.Setenv("AWS_ENDPOINT_URL_SESV2", "")
			for entry := range strings.FieldsSeq(c.variables) {
				variable, value, _ := strings.Cut(entry, "=")
				t.Setenv(variable, value)
			}

			url, err := SES.Endpoint("us-east-1", func(url string) (string, error) { return url, nil })
			if c.refusal != "" {
				require.ErrorContains(t, err, "is required because "+c.refusal)
				require.NotContains(t, err.Error(), "canary")
				return
			}

			require.NoError(t, err)
			require.Equal(t, c.url, url)
		})
	}
}
