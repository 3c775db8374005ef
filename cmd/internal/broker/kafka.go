package broker

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	neturl "net/url"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/credentials/stscreds"
	"github.com/aws/smithy-go"
	"github.com/aws/smithy-go/logging"
	"github.com/twmb/franz-go/pkg/sasl"

	"github.com/notifyq/notifyq/internal/base/lazyregexp"
	"github.com/notifyq/notifyq/publishers/kafka"
)

const (
	mskMechanism = "AWS_MSK_IAM"

	// awsTimeout is below the publisher's 10 s for an answer, so that its error names the credentials.
	awsTimeout     = 8 * time.Second
	awsRenewBefore = 5 * time.Minute
)

// These replace the SDK's errors, which can quote a secret.
var (
	errAWSConfig   = errors.New("invalid AWS configuration; check the AWS_* variables and the profile")
	errNoAWSKey    = errors.New("no AWS credentials; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or give the worker a profile or a role")
	errNoAWSRegion = errors.New("the broker's host names no AWS region; set AWS_REGION")
)

var awsHostRegion = lazyregexp.New(`\.([a-z]+(?:-[a-z]+)+-\d+)\.(?:vpce\.)?(?:amazonaws\.|api\.aws|on\.aws)`)

func openKafka(url string, log *slog.Logger) (publisher, error) {
	cfg := kafka.Config{URL: url, Logger: log}

	_, query, _ := strings.Cut(strings.TrimSpace(url), "?")
	params, _ := neturl.ParseQuery(query) // kafka.New reports a malformed URL
	if !strings.EqualFold(params.Get("sasl_mechanism"), mskMechanism) {
		return kafka.New(cfg)
	}
	if strings.Contains(url, "@") {
		return nil, errors.New("must have no user or password with aws_msk_iam, which uses the worker's AWS credentials")
	}

	cfg.SASL = newMSKLogin()
	return kafka.New(cfg)
}

// mskLogin logs in to Amazon MSK with IAM. franz-go has this mechanism too, but cannot use a profile's region.
type mskLogin struct {
	// roleSession is part of the principal, which must not change when a connection logs in again.
	roleSession string

	turn chan struct{} // guards last
	last awsIdentity
}

type awsIdentity struct {
	key    aws.Credentials
	region string
}

func newMSKLogin() *mskLogin {
	return &mskLogin{roleSession: "notifyq-" + rand.Text(), turn: make(chan struct{}, 1)}
}

func (*mskLogin) Name() string { return mskMechanism }

func (l *mskLogin) Authenticate(ctx context.Context, address string) (sasl.Session, []byte, error) {
	ctx, cancel := context.WithTimeout(ctx, awsTimeout)
	defer cancel()

	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return nil, nil, err
	}

	var region string
	if match := awsHostRegion().FindStringSubmatch(strings.ToLower(host)); match != nil {
		region = match[1]
	}

	id, err := l.identity(ctx, region)
	if err != nil {
		return nil, nil, err
	}

	payload, err := signMSKLogin(ctx, id.key, cmp.Or(region, id.region), host)
	if err != nil {
		return nil, nil, err
	}
	return mskSession{}, payload, nil
}

// identity caches only credentials that expire. Others are read for each login, because their files may be rewritten.
func (l *mskLogin) identity(ctx context.Context, hostRegion string) (awsIdentity, error) {
	select {
	case l.turn <- struct{}{}:
		defer func() { <-l.turn }()
	case <-ctx.Done():
		return awsIdentity{}, errNoAWSKey
	}

	if time.Until(l.last.key.Expires) > awsRenewBefore {
		return l.last, nil
	}

	id, err := l.loadIdentity(ctx, hostRegion)
	if err != nil && time.Now().Before(l.last.key.Expires) {
		return l.last, nil
	}
	if err != nil {
		return awsIdentity{}, err
	}

	l.last = id
	return id, nil
}

func (l *mskLogin) loadIdentity(ctx context.Context, hostRegion string) (awsIdentity, error) {
	cfg, err := config.LoadDefaultConfig(
		ctx,
		config.WithDefaultRegion(hostRegion),
		config.WithLogger(logging.Nop{}),
		config.WithAssumeRoleCredentialOptions(func(o *stscreds.AssumeRoleOptions) {
			o.RoleSessionName = cmp.Or(o.RoleSessionName, l.roleSession)
		}),
		config.WithWebIdentityRoleCredentialOptions(func(o *stscreds.WebIdentityRoleOptions) {
			o.RoleSessionName = cmp.Or(o.RoleSessionName, l.roleSession)
		}),
	)
	if err != nil {
		return awsIdentity{}, errAWSConfig
	}
	if cfg.Region == "" {
		return awsIdentity{}, errNoAWSRegion
	}

	key, err := awsKeyFromSettings()
	if err != nil {
		return awsIdentity{}, err
	}
	if key.HasKeys() {
		return awsIdentity{key: key, region: cfg.Region}, nil
	}

	key, err = cfg.Credentials.Retrieve(ctx)
	if refusal, ok := errors.AsType[smithy.APIError](err); ok {
		return awsIdentity{}, fmt.Errorf("%w (AWS answered %.64q)", errNoAWSKey, refusal.ErrorCode())
	}
	if err != nil {
		return awsIdentity{}, errNoAWSKey
	}
	return awsIdentity{key: key, region: cfg.Region}, nil
}

// signMSKLogin returns the parameters of a presigned URL as JSON, with their names in lower case.
func signMSKLogin(ctx context.Context, key aws.Credentials, region, host string) ([]byte, error) {
	request := &http.Request{
		Method: http.MethodGet,
		URL:    &neturl.URL{Scheme: "https", Host: host, Path: "/", RawQuery: "Action=kafka-cluster:Connect&X-Amz-Expires=900"},
		Header: http.Header{},
	}

	emptyBody := fmt.Sprintf("%x", sha256.Sum256(nil))
	signed, _, err := v4.NewSigner().PresignHTTP(ctx, key, request, emptyBody, "kafka-cluster", region, time.Now())
	if err != nil {
		return nil, err
	}

	_, query, _ := strings.Cut(signed, "?")
	params, err := neturl.ParseQuery(query)
	if err != nil {
		return nil, err
	}

	payload := map[string]string{"version": "2020_10_22", "host": host, "user-agent": "notifyq"}
	for name := range params {
		payload[strings.ToLower(name)] = params.Get(name)
	}
	return json.Marshal(payload)
}

// mskSession ends at the broker's first answer. A refusal has an error code, which the client checks.
type mskSession struct{}

func (mskSession) Challenge([]byte) (done bool, response []byte, err error) { return true, nil, nil }
