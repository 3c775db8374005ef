package category

import (
	"context"
	"errors"
	"time"

	"github.com/notifyq/notifyq/internal/policy/optout"
	"github.com/notifyq/notifyq/internal/policy/presend"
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
func needsLink(j *presend.Job) bool {
	return j.Resolved == nil || (j.Resolved.UnsubscribeURL == "" && j.DigestWindow == 0)
}

// unsubscribeURL returns the job's link.
func (c *Check) unsubscribeURL(ctx context.Context, j *presend.Job) (string, error) {
	if !needsLink(j) {
		return j.Resolved.UnsubscribeURL, nil
	}

	key := c.linkKey.Load()
	if key == nil || time.Since(key.readAt) > presend.MaxAge {
		secret, err := c.Store.Secret(ctx, c.Pool)
		if err != nil {
			return "", err
		}

		if key == nil {
			if err := c.Store.MarkLinkSecret(ctx, c.Pool, &secret); err != nil {
				return "", err
			}
		}

		key = &linkKey{Key: optout.NewKey(secret), secret: secret, readAt: time.Now()}
		c.linkKey.Store(key)
	}

	token := key.Seal(optout.Token{
		JobID:       j.ID,
		AddressHash: key.secret.Hash(c.Canonical(j.Channel, j.Recipient)),
		Channel:     j.Channel,
		Category:    j.Category,
		Tenant:      j.Tenant,
	})
	return c.UnsubscribeURL + "/" + token, nil
}

// LinkCheck holds a mail that links to the unsubscribe placeholder, until it gets a link. It must run after
// Categories, which attaches the link.
type LinkCheck struct {
	Categories *Check
	HasCC      func(channel string, payload []byte) bool

	// SendsLinksAsIs is false for a channel whose provider may be a gateway.
	SendsLinksAsIs func(channel string) bool
}

// Applies implements presend.Check. A login code must not wait for a footer, and a job without a category would wait forever.
// If the application uses no links, its gateway may fill in the placeholder, and one item must not hold its whole digest.
func (c LinkCheck) Applies(job *store.Claimed) bool {
	urgent := job.Sensitive || job.Priority == store.HighPriority
	if urgent || job.Category == "" || !optout.MayHavePlaceholder(job.Payload) {
		return false
	}
	return c.Categories.UnsubscribeURL != "" || (job.DigestSize == 0 && c.SendsLinksAsIs(job.Channel))
}

// Decide implements presend.Check. It judges only the final payload, because the Prepare hook may replace the placeholder.
func (c LinkCheck) Decide(ctx context.Context, _ time.Time, jobs []*presend.Job) error {
	var held []*presend.Job
	for _, j := range jobs {
		if j.UnsubscribeURL == "" && !j.Essential && !j.Unprepared && c.needsPlaceholderFilled(j) {
			held = append(held, j)
		}
	}

	if held == nil {
		return nil
	}

	policies, err := c.Categories.matchPolicies(ctx, held)
	if err != nil {
		return err
	}

	for _, j := range held {
		revision := revisionOf(policies[Key(j.Tenant, j.Category)].policy)
		wait := Wait{Reason: WaitLink, Tenant: j.Tenant, Category: j.Category, revision: revision}
		j.Verdict = presend.Verdict{Action: presend.Wait, Reason: wait.encode(), Delay: unusableFor}
	}

	c.Categories.used.Store(true)
	c.Categories.Logger.Warn("job.link_missing", "jobId", held[0].ID, "category", held[0].Category, "jobs", len(held))
	return nil
}

// needsPlaceholderFilled is false for a mail with a cc, which no policy gives a link.
func (c LinkCheck) needsPlaceholderFilled(j *presend.Job) bool {
	return optout.NeedsLink(j.Payload) && !c.HasCC(j.Channel, j.Payload)
}
