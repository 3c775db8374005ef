package awsauth

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/smithy-go/middleware"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"github.com/notifyq/notifyq/internal/wire/httpclient"
)

// tokenTimeout is that of the SDK's own transport, which sendWith replaces.
const tokenTimeout = 500 * time.Millisecond

// metadataToken watches the requests for an IMDSv2 token during one refresh.
//
// With a hop limit of 1, a container can connect to EC2's metadata service, but the token never reaches it. The SDK falls back to
// IMDSv1 only if that request fails before its 5 s are over. So the first request has tokenTimeout. If the service requires a token,
// the SDK asks again, and a slow service then has the rest of the time.
type metadataToken struct {
	mayFallBack atomic.Bool
	unanswered  atomic.Bool // the latest request had a connection, and timed out
}

func (t *metadataToken) addTo(stack *middleware.Stack) error {
	return stack.Build.Add(middleware.BuildMiddlewareFunc("notifyq token", t.watch), middleware.After)
}

func (t *metadataToken) watch(
	ctx context.Context, in middleware.BuildInput, next middleware.BuildHandler,
) (middleware.BuildOutput, middleware.Metadata, error) {
	req, ok := in.Request.(*smithyhttp.Request)
	if !ok || req.Header.Get("X-Aws-Ec2-Metadata-Token-Ttl-Seconds") == "" {
		return next.HandleBuild(ctx, in)
	}

	if t.mayFallBack.Swap(false) {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, tokenTimeout)
		defer cancel()
	}

	var tracker httpclient.SendTracker
	out, metadata, err := next.HandleBuild(tracker.Watch(ctx), in)
	t.unanswered.Store(err != nil && ctx.Err() != nil && tracker.Begun())
	return out, metadata, err
}

// explain adds the likely cause to the error of a refresh.
func (t *metadataToken) explain(err error) error {
	if !t.unanswered.Load() {
		return err
	}
	return fmt.Errorf("%w; the metadata service sent no IMDSv2 token; in a container on EC2, raise the instance's hop limit to 2", err)
}

// allowsIMDSv1 reads AWS_EC2_METADATA_V1_DISABLED and its setting in the profile.
func allowsIMDSv1(cfg aws.Config) bool {
	for _, source := range cfg.ConfigSources {
		setting, ok := source.(interface{ GetEC2IMDSV1FallbackDisabled() (bool, bool) })
		if !ok {
			continue
		}
		if disabled, found := setting.GetEC2IMDSV1FallbackDisabled(); found {
			return !disabled
		}
	}
	return true
}
