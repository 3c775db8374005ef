package awsauth

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/service/sts"

	"github.com/notifyq/notifyq/internal/base/lazyregexp"
)

// Service is an AWS service, named by the first label of its hosts.
type Service string

// The services that notifyq calls.
const (
	SES Service = "email"
	SNS Service = "sns"
	SQS Service = "sqs"
)

// sdkIDs returns the service's names in AWS's settings. Both versions of the SES API share their hosts.
func (s Service) sdkIDs() []string {
	if s == SES {
		return []string{"SESV2", "SES"}
	}
	return []string{strings.ToUpper(string(s))}
}

// URL returns the service's ordinary URL in a region, whatever AWS's settings say.
func (s Service) URL(region string) string {
	url, err := s.variant(region, false, false)
	if err != nil {
		return "https://" + string(s) + "." + region + ".amazonaws.com"
	}
	return url
}

// variant takes the partition's domain from the resolver of STS, which the credential chain links anyway.
func (s Service) variant(region string, fips, dualStack bool) (string, error) {
	params := sts.EndpointParameters{Region: &region, UseFIPS: &fips, UseDualStack: &dualStack}
	found, err := sts.NewDefaultEndpointResolverV2().ResolveEndpoint(context.Background(), params)
	if err != nil {
		return "", errors.New("the region has no endpoint for AWS_USE_FIPS_ENDPOINT or AWS_USE_DUALSTACK_ENDPOINT")
	}

	label, domain, _ := strings.Cut(found.URI.Host, ".")

	// In GovCloud, the ordinary hosts of STS, SNS and SQS are their FIPS hosts. SES has separate ones there too.
	if label == "sts-fips" || (fips && s == SES) {
		return "https://" + string(s) + "-fips." + domain, nil
	}
	return "https://" + string(s) + "." + domain, nil
}

// Endpoint returns the URL that AWS's variables and the profile select, for a caller whose own setting is empty. It does not
// connect. parse applies the caller's rules to a configured URL, and returns an error that begins with "must".
//
// An error is a rule about the caller's own setting, such as "is required because …". It never quotes a value.
func (s Service) Endpoint(region string, parse func(string) (string, error)) (string, error) {
	url, err := s.resolve(region, parse)
	if err != nil {
		return "", fmt.Errorf("is required because %w", err)
	}
	return url, nil
}

// resolve reads the variables itself. The SDK's parser fails on unrelated ones, such as the CLI's AWS_RETRY_MODE=legacy.
func (s Service) resolve(region string, parse func(string) (string, error)) (string, error) {
	profile, err := loadProfile()
	if err != nil {
		return "", err
	}

	ignoreURLs, ignoreErr := boolSetting("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS", aws.ToBool(profile.IgnoreConfiguredEndpoints))
	fips, fipsErr := boolSetting("AWS_USE_FIPS_ENDPOINT", profile.UseFIPSEndpoint == aws.FIPSEndpointStateEnabled)
	dualStack, dualStackErr := boolSetting("AWS_USE_DUALSTACK_ENDPOINT", profile.UseDualStackEndpoint == aws.DualStackEndpointStateEnabled)
	if err := cmp.Or(ignoreErr, fipsErr, dualStackErr); err != nil {
		return "", err
	}

	configured := s.configuredURL(profile)
	if ignoreURLs || configured.url == "" {
		return s.variant(region, fips, dualStack)
	}

	// A URL for all services may name an emulator, or only an object store such as MinIO. Either guess could misdirect messages.
	if configured.forAllServices {
		const format = "%s is set, and may be meant for another service; to use AWS, you can also set AWS_IGNORE_CONFIGURED_ENDPOINT_URLS=true"
		return "", fmt.Errorf(format, configured.source)
	}

	url, err := parse(configured.url)
	if err != nil {
		return "", fmt.Errorf("%s %w", configured.source, err)
	}
	return url, nil
}

// urlSetting is one of AWS's settings for an endpoint.
type urlSetting struct {
	source         string
	url            string
	forAllServices bool
}

// configuredURL returns the first setting that is not empty, in the SDK's order.
func (s Service) configuredURL(profile config.SharedConfig) urlSetting {
	const variable = "AWS_ENDPOINT_URL"

	for _, id := range s.sdkIDs() {
		if url := os.Getenv(variable + "_" + id); url != "" {
			return urlSetting{source: variable + "_" + id, url: url}
		}
	}
	if url := os.Getenv(variable); url != "" {
		return urlSetting{source: variable, url: url, forAllServices: true}
	}

	for _, id := range s.sdkIDs() {
		if url, _, _ := profile.GetServiceBaseEndpoint(context.Background(), id); url != "" {
			return urlSetting{source: "the AWS profile's endpoint_url for " + strings.ToLower(id), url: url}
		}
	}
	return urlSetting{source: "the AWS profile's endpoint_url", url: profile.BaseEndpoint, forAllServices: true}
}

// loadProfile returns an empty profile if it is missing. It does the same for an invalid one, if no endpoint setting can be lost.
// The credential chain reports both cases if it needs the profile.
func loadProfile() (config.SharedConfig, error) {
	name := cmp.Or(os.Getenv("AWS_PROFILE"), os.Getenv("AWS_DEFAULT_PROFILE"), config.DefaultSharedConfigProfile)
	configFile := cmp.Or(os.Getenv("AWS_CONFIG_FILE"), config.DefaultSharedConfigFilename())
	credentialsFile := cmp.Or(os.Getenv("AWS_SHARED_CREDENTIALS_FILE"), config.DefaultSharedCredentialsFilename())

	profile, err := config.LoadSharedConfigProfile(context.Background(), name, func(o *config.LoadSharedConfigOptions) {
		o.ConfigFiles = []string{configFile}
		o.CredentialsFiles = []string{credentialsFile}
	})
	if err == nil {
		return profile, nil
	}

	// The SDK wraps the same error for a missing source_profile.
	if missing, ok := errors.AsType[config.SharedConfigProfileNotExistError](err); ok && missing.Profile == name {
		return config.SharedConfig{}, nil
	}

	// The SDK's error may quote a value.
	if setsEndpoint(configFile) || setsEndpoint(credentialsFile) {
		return config.SharedConfig{}, errors.New("the AWS profile is invalid for the Go SDK, and its files have endpoint settings; " +
			"you can also correct the profile, for example its retry_mode or source_profile")
	}
	return config.SharedConfig{}, nil
}

var endpointSetting = lazyregexp.New(
	`(?im)^\s*(endpoint_url\s*[=:]|(use_fips_endpoint|use_dualstack_endpoint|ignore_configured_endpoint_urls)\s*[=:]\W*true)`)

// setsEndpoint reports whether any section of an AWS file has a setting that selects an endpoint. Like the SDK, it treats an
// unreadable file as empty.
func setsEndpoint(file string) bool {
	text, err := os.ReadFile(file)
	return err == nil && endpointSetting.MatchString(string(text))
}

func boolSetting(variable string, inProfile bool) (bool, error) {
	switch strings.ToLower(os.Getenv(variable)) {
	case "":
		return inProfile, nil
	case "true":
		return true, nil
	case "false":
		return false, nil
	default:
		return false, errors.New(variable + " is neither true nor false")
	}
}
