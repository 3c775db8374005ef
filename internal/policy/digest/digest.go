package digest

import (
	"cmp"
	"context"
	"crypto/rand"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/policy/presend"
	"github.com/notifyq/notifyq/internal/policy/ratelimit"
	"github.com/notifyq/notifyq/internal/policy/suppression"
	"github.com/notifyq/notifyq/internal/policy/tenant"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/wire/chathook"
	"github.com/notifyq/notifyq/internal/wire/content"
)

const (
	maxItems = 1000
	maxBytes = 4 << 20 // the total size of the items' payloads
	// packAbove is the size above which a digest is loaded within the worker's memory budget.
	packAbove = 64 << 10
	// A transaction closes up to batchWindows windows. It takes more than one only up to batchItems items and maxBytes.
	batchWindows = 100
	batchItems   = 250
	// buildFor bounds how long digests delay the other jobs of a claim. Only the first batch may start later.
	buildFor   = 15 * time.Millisecond
	retryAfter = time.Second
)

// Check is the pre-send check for digest items. No item passes it.
type Check struct {
	Store    *store.Store
	Pool     *pgxpool.Pool
	Limits   *ratelimit.Limits // the worker's, or nil
	Tenants  *tenant.Limits    // may be nil
	Category presend.Check     // the preceding check, for the quiet hours of a digest's time zone; may be nil
	Wake     func()            // makes the worker claim the new digests
}

// Applies implements presend.Check.
func (Check) Applies(job *store.Claimed) bool {
	return job.DigestWindow > 0 || (job.DigestSize > 0 && job.Category != "")
}

// window is a bucket with the items that this worker has claimed.
type window struct {
	store.DigestBucket
	jobs    []*presend.Job
	quota   *ratelimit.Quota
	decided bool     // its items have their final verdicts
	zones   []string // the time zones that are known to be outside quiet hours

	closing // the result of the latest transaction
}

// Decide implements presend.Check.
func (c Check) Decide(ctx context.Context, now time.Time, jobs []*presend.Job) error {
	var items []*presend.Job
	for _, j := range jobs {
		if j.DigestWindow > 0 {
			items = append(items, j)
		}

		// Limits delay these jobs instead of dropping them: a digest that is already built, and the items of a digest
		// that the user chose, which may cover a whole week.
		if j.DigestWindow == 0 || j.DigestKey == store.ChosenDigestKey {
			j.Quota = withoutDrop(j.Quota)
		}
	}

	if len(items) == 0 {
		return nil
	}
	defer c.Wake()

	// A quota that cannot be read stops only its own items.
	items, quotaErr := c.withinTenantQuotas(ctx, items)
	closeErr := c.closeInBatches(ctx, now, items)
	return cmp.Or(quotaErr, closeErr)
}

// closeInBatches closes the items' windows until none is left or buildFor has passed.
func (c Check) closeInBatches(ctx context.Context, now time.Time, items []*presend.Job) error {
	began := time.Now()
	open := windowsOf(items)
	for len(open) > 0 {
		batch, rest := c.nextBatch(open)
		err := c.closeWindows(ctx, now, batch)
		if err != nil && len(batch) > 1 {
			err = c.closeSeparately(ctx, now, batch)
		}
		if err != nil {
			return err
		}
		if time.Since(began) > buildFor {
			break
		}

		skipped := slices.DeleteFunc(batch, func(w *window) bool { return !w.skipped })
		open = append(skipped, rest...)
	}

	return nil
}

// nextBatch takes windows that are independent: they share no item, and no limit counts two of them.
func (c Check) nextBatch(open []*window) (batch, rest []*window) {
	taken := make(map[string]bool)
	for i, w := range open {
		if len(batch) == batchWindows {
			return batch, append(rest, open[i:]...)
		}

		name := w.LockName()
		if c.isLimited(w) {
			name = w.Tenant + "\n" + store.FoldLimitKey(w.RecipientKey)
		}

		if taken[name] {
			rest = append(rest, w)
		} else {
			taken[name] = true
			batch = append(batch, w)
		}
	}

	return batch, rest
}

// closeSeparately finds the window that made a batch fail, for example because an item is locked. Only that window is
// delayed, so it is not in the next batch.
func (c Check) closeSeparately(ctx context.Context, now time.Time, batch []*window) error {
	for _, w := range batch {
		if w.decided {
			continue
		}
		if err := c.closeWindows(ctx, now, []*window{w}); err != nil {
			return err
		}
	}
	return nil
}

// windowsOf groups items by bucket. It makes them all wait, in case no time is left for their digests.
func windowsOf(items []*presend.Job) []*window {
	type key struct {
		store.DigestBucket
		endpoint string
	}

	byKey := make(map[key]*window)
	var windows []*window
	for _, j := range items {
		k := key{DigestBucket: bucketOfJob(j.Claimed), endpoint: endpointOf(j.Payload)}
		w := byKey[k]
		if w == nil {
			w = &window{DigestBucket: k.DigestBucket, quota: j.Quota}
			w.Item = j.ID
			byKey[k] = w
			windows = append(windows, w)
		}

		w.jobs = append(w.jobs, j)
		w.zones = append(w.zones, j.TimeZone)
		j.Verdict = presend.Verdict{Action: presend.Wait, Reason: store.WaitsForDigest}
	}

	return windows
}

func bucketOfJob(j *store.Claimed) store.DigestBucket {
	return store.DigestBucket{
		Tenant:       j.Tenant,
		User:         j.User,
		Channel:      j.Channel,
		Recipient:    j.Recipient,
		RecipientKey: j.RecipientKey,
		Category:     j.Category,
		Key:          j.DigestKey,
	}
}

// endpointOf returns the browser or the chat webhook that a payload names, or "".
func endpointOf(payload []byte) string {
	if !suppression.MayHaveAddresses(payload) {
		return ""
	}
	return cmp.Or(suppression.Endpoint(payload), chathook.URL(membersOf(payload)["subscription"]))
}

// setPayload renders a digest's payload, and packs it if it is large.
func setPayload(job *store.NewJob, bucket store.DigestBucket, items []store.DigestItem) error {
	rendered, err := render(bucket, items)
	if err != nil {
		return err
	}

	job.Payload = rendered
	if len(rendered) <= packAbove {
		return nil
	}

	parsed, err := content.Parse(rendered)
	if err != nil {
		return err
	}

	var packer content.Packer
	job.Packed = packer.Pack(bucket.Tenant, parsed)
	return nil
}

const keyPrefix = "digest:"

// newJob derives a digest's attributes from its items, which are sorted oldest first.
func newJob(bucket store.DigestBucket, items []store.DigestItem) store.NewJob {
	newest := &items[len(items)-1]
	job := store.NewJob{
		Options: store.Options{
			Group:      newest.Group,
			Category:   bucket.Category,
			DigestKey:  bucket.Key,
			DigestSize: len(items),
			User:       bucket.User,
		},
		Tenant:        bucket.Tenant,
		Channel:       bucket.Channel,
		Recipient:     newest.Recipient,
		RecipientKey:  bucket.RecipientKey,
		TraceContext:  newest.TraceContext,
		ExpiresAt:     newest.ExpiresAt,
		Key:           keyPrefix + rand.Text(),
		Fingerprint:   []byte("digest"), // no request matches it
		LimitsChecked: true,             // its items were checked, and it does not add to the backlog
	}

	for i := range items {
		item := &items[i]
		job.Priority = max(job.Priority, item.Priority)
		job.MaxAttempts = max(job.MaxAttempts, item.MaxAttempts)
		job.Park = job.Park || item.Park
		job.TimeZone = cmp.Or(item.TimeZone, job.TimeZone)
		job.Templated = job.Templated || item.Templated

		if item.Group != job.Group {
			job.Group = ""
		}

		// The digest expires with its last item, or never if any item has no expiry.
		livesLonger := item.ExpiresAt.IsZero() || item.ExpiresAt.After(job.ExpiresAt)
		if !job.ExpiresAt.IsZero() && livesLonger {
			job.ExpiresAt = item.ExpiresAt
		}
	}

	return job
}
