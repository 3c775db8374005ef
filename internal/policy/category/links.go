package category

import (
	"context"
	"errors"
	"time"

	"github.com/notifyq/notifyq/internal/policy/gate"
	"github.com/notifyq/notifyq/internal/policy/optout"
	"github.com/notifyq/notifyq/internal/store"
)

var errNoUnsubscribeURL = errors.New("the policy requires unsubscribe links: set PUBLIC_URL or WorkerConfig.UnsubscribeURL")

// linkKey is cached only briefly, because the schema may be restored with another secret while the worker runs.
type linkKey struct {
	optout.Key
	secret store.Secret
	readAt time.Time
}

// needsLink reports whether the worker must make the job's link. The Resolve hook may supply it, also for an item's digest.
func needsLink(j *gate.Job) bool {
	return j.Resolved == nil || (j.Resolved.UnsubscribeURL == "" && j.DigestWindow == 0)
}

// unsubscribeURL returns the job's link.
func (c *Check) unsubscribeURL(ctx context.Context, j *gate.Job) (string, error) {
	if !needsLink(j) {
		return j.Resolved.UnsubscribeURL, nil
	}
	key := c.linkKey.Load()
	if key == nil || time.Since(key.readAt) > gate.MaxAge {
		secret, err := c.Store.Secret(ctx, c.Pool)
		if err != nil {
			return "", err
		}
		key = &linkKey{optout.NewKey(secret), secret, time.Now()}
		c.linkKey.Store(key)
	}
	return c.UnsubscribeURL + "/" + key.Seal(optout.Token{
		JobID: j.ID, AddressHash: key.secret.Hash(c.Canonical(j.Channel, j.Recipient)),
		Channel: j.Channel, Category: j.Category, Tenant: j.Tenant,
	}), nil
}
