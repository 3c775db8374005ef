package templates

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/content"
	"github.com/notifyq/notifyq/internal/wire/size"
)

// checkResult is the result of rendering a job at scheduling, without its kept members.
type checkResult struct {
	rendered   members
	needsLink  bool        // the job or its digest prints the unsubscribe link unconditionally
	listsItems bool        // its own file reads .Items
	tooLong    error       // it does not fit its channel
	lengths    map[int]int // of its variables, if it was shortened
	warning    string      // of a likely mistake, such as an unencoded value in a link
}

// checkNotification renders a job at scheduling. Like a worker, it uses an empty brand if a template fails with the tenant's.
func (l *library) checkNotification(n notifyq.Notification, payload parsedPayload, options itemOptions) (checkResult, error) {
	inFile := l.brandFile.For(n.Tenant) // Config.Brand could wait for a second connection
	j := job{
		library:      l,
		channel:      n.Channel,
		userID:       n.User,
		zone:         n.TimeZone,
		sensitive:    n.Sensitive,
		untranslated: options.untranslated,
		fileSite:     inFile.URL,
	}

	branded := j
	branded.findBrand = fixedBrand(inFile)
	result, err := branded.check(n, payload, options, "")

	// In {{.Brand.URL}}/settings, the function may supply what the file lacks.
	if branded.hasRelativeLink() && l.hasBrandFunc && inFile.URL == "" {
		inFile.URL = unknownSite
		j.findBrand = fixedBrand(inFile)
		return j.check(n, payload, options, "")
	}

	if err == nil || !branded.usedBrand || branded.hasRelativeLink() { // a worker would not drop the brand for a link
		return result, err
	}

	result, unbrandedErr := j.check(n, payload, options, "An empty brand is used, because of "+err.Error()+".")
	if unbrandedErr != nil {
		return checkResult{}, err
	}
	return result, nil
}

// check also tries what only the worker will know: a link, and other items. A given warning is cached with the result.
func (j *job) check(n notifyq.Notification, payload parsedPayload, options itemOptions, warning string) (checkResult, error) {
	f, err := j.find(payload.name, n.Channel, payload.locale)
	if err != nil {
		return checkResult{}, err
	}

	now := time.Now().Truncate(time.Minute)
	payload.user.ID = cmp.Or(payload.user.ID, n.User)
	key := newCacheKey(&n, &payload, f, options.policyZone, now)
	result, ok := j.cache.get(key, payload.user, n.TimeZone)
	if ok {
		return result, nil
	}

	result.warning = warning
	j.policyZone = func() string { return options.policyZone }
	v := j.newView(payload, now)

	// The other items of the digest are not known yet, so the job is joined with itself.
	var items []notifyq.DigestItem
	if n.Digest != nil {
		item := notifyq.DigestItem{ScheduledAt: now, Payload: n.Payload}
		items = []notifyq.DigestItem{item, item}
	}

	alone, digest, err := j.dryRun(f, v, payload.kept, items, &result)
	if err != nil {
		return checkResult{}, err
	}

	result.rendered = alone
	result.needsLink = j.usedLink && (alone.printsNoLink() || digest.printsNoLink())
	if result.needsLink && strings.EqualFold(string(n.Channel), "INBOX") {
		return checkResult{}, fmt.Errorf("%s: prints .UnsubscribeURL, which an inbox item does not have", f.path)
	}

	// The first run had no unsubscribe link. Run the branches that need one too.
	if j.usedLink {
		j.link = sampleLink
		if _, _, err := j.dryRun(f, v, payload.kept, items, &result); err != nil {
			return checkResult{}, err
		}
	}

	result.warning = strings.TrimSpace(result.warning + " " + strings.Join(j.queryWarnings(), " "))

	if !n.Sensitive {
		j.cache.put(key.withUsed(j.usedUser, payload.user, j.usedZone, n.TimeZone), result)
	}
	return result, nil
}

// dryRun renders a job alone, and as a digest if there are items. It updates the result's listsItems, lengths and tooLong.
func (j *job) dryRun(f *file, v *view, kept members, items []notifyq.DigestItem, result *checkResult) (alone, digest members, err error) {
	j.cachedLengths = result.lengths // the search would take most of the caller's transaction
	j.usedItems = false
	alone, excess, err := j.renderToFit(f, v, kept, allSteps)
	if err != nil {
		return nil, nil, err
	}

	result.listsItems = j.usedItems
	if j.chosenLengths != nil {
		result.lengths = j.chosenLengths
	}

	if len(items) > 0 {
		j.probing = true
		digest, err = j.renderDigest("", items)
		j.probing = false
		if err != nil && !isMistake(err) { // the digest will wait for its own file's repair
			return nil, nil, err
		}
	}

	if err := j.refusal(); err != nil {
		return nil, nil, err
	}
	if result.tooLong == nil {
		result.tooLong = j.tooLongError(f, cmp.Or(excess, j.cutSubject))
	}
	return alone, digest, nil
}

// tooLongError returns the error for a message that breaks a limit, or nil if excess is nil.
func (j *job) tooLongError(f *file, excess *size.Excess) error {
	switch {
	case excess == nil:
		return nil
	case j.sensitive:
		return fmt.Errorf("%s: %s %s, and %w", f.path, excess.Field, excess.Rule, content.ErrNeverShortened)
	}
	return fmt.Errorf("%s: %s %s, and shortening its variables is not enough", f.path, excess.Field, excess.Rule)
}

// asInvalid converts a content.RenderError to the error that applications get.
func asInvalid(err error) error {
	if failed, ok := errors.AsType[*content.RenderError](err); ok {
		return &notifyq.InvalidError{Field: "Payload", Rule: failed.Error()}
	}
	return err
}

const maxCacheBytes = 4 << 20

// cacheKey covers the variables' values, not only their names, because a value can select a branch that needs another
// variable. It has the user and the zone only if the template read them.
type cacheKey struct {
	tenant       string
	file         *file
	chat         chat
	locale       string
	kept         string
	subject      string // of the payload, which a layout may print
	policyZone   string
	data         [sha256.Size]byte
	minute       int64
	isDigestItem bool
	sensitive    bool
	usedUser     bool
	usedZone     bool
	user         user
	zone         string
}

// newCacheKey returns a job's key without its user and zone.
func newCacheKey(n *notifyq.Notification, m *parsedPayload, f *file, policyZone string, now time.Time) cacheKey {
	key := cacheKey{
		tenant:       n.Tenant,
		file:         f,
		chat:         chatOf(m.kept["subscription"]),
		locale:       m.locale,
		subject:      stringOf(m.kept["subject"]),
		policyZone:   policyZone,
		minute:       now.Unix(),
		isDigestItem: n.Digest != nil,
		sensitive:    n.Sensitive,
	}
	if !n.Sensitive { // a sensitive job is never cached
		key.data = m.dataHash()
	}

	// Kept members count towards the limits, and reveal Telegram's Markdown. Each device has its own subscription, so the key
	// has only its format.
	if f.limits != unlimited || f.markup == markdown {
		format := size.OfSubscription(m.kept["subscription"])
		kept := m.kept.with(members{"subscription": quote(string(format))})
		key.kept = string(kept.encode())
	}

	return key
}

// withUsed returns k with the user and the zone, if they were used.
func (k cacheKey) withUsed(usedUser bool, u user, usedZone bool, zone string) cacheKey {
	if usedUser {
		k.usedUser = true
		k.user = u
	}
	if usedZone {
		k.usedZone = true
		k.zone = zone
	}
	return k
}

// anyUser returns the key under which users share their lengths. It is no job's key, because those have a zone only with
// usedZone.
func (k cacheKey) anyUser() cacheKey {
	k.usedUser = false
	k.usedZone = false
	k.user = user{}
	k.zone = "any"
	return k
}

// cache holds the results of checkNotification, which must not be modified.
type cache struct {
	mu      sync.Mutex
	entries map[cacheKey]checkResult
	bytes   int
}

// get returns the cached result for a user and zone. If there is none, it returns false with the lengths that fitted for
// another user.
func (c *cache) get(key cacheKey, u user, zone string) (checkResult, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()

	// Only rendering shows whether the template reads the user or the zone, so try each form of the key.
	for _, usedUser := range []bool{false, true} {
		for _, usedZone := range []bool{false, true} {
			if result, ok := c.entries[key.withUsed(usedUser, u, usedZone, zone)]; ok {
				return result, true
			}
		}
	}

	return checkResult{lengths: c.entries[key.anyUser()].lengths}, false
}

// put empties a full cache. It keeps the newest entry at any size, because the next job probably needs it.
func (c *cache) put(key cacheKey, result checkResult) {
	const entryOverhead = 512

	weight := entryOverhead + len(key.kept) + len(key.subject) + len(key.user.ID) + len(key.user.Name)
	for _, value := range result.rendered {
		weight += len(value)
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	c.bytes += weight
	if c.entries == nil || c.bytes > maxCacheBytes {
		c.entries = map[cacheKey]checkResult{}
		c.bytes = weight
	}

	c.entries[key] = result
	if result.lengths != nil {
		c.entries[key.anyUser()] = result
	}
}
