package users

// This file makes a notice's job an ordinary digest item if its user has chosen a frequency. The window ends at the user's next
// digest, so workers need not read the choice. Whenever that is not possible, the job is sent as if there were no choice.

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/templateaccess"
	"github.com/notifyq/notifyq/internal/base/timing"
	policy "github.com/notifyq/notifyq/internal/policy/category"
	"github.com/notifyq/notifyq/internal/policy/members"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/wire/content"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
)

// A digestTime is a parsed Via.OfferDigestAt.
type digestTime struct {
	day    time.Weekday // of a weekly digest
	minute int          // after midnight
}

func parseDigestTime(text string) (at digestTime, ok bool) {
	name, clock, hasDay := strings.Cut(text, " ")
	if !hasDay {
		name = time.Monday.String()
		clock = text
	}

	for at.day <= time.Saturday && !strings.EqualFold(name, at.day.String()) {
		at.day++
	}

	at.minute = policy.MinuteOfDay(clock)
	validDay := at.day <= time.Saturday
	validMinute := at.minute >= 0 && at.minute < policy.MinutesPerDay
	return at, validDay && validMinute
}

func (at digestTime) String() string { return at.day.String() + " " + policy.TimeOfDay(at.minute) }

// minWindow keeps an item that commits just after its hour from causing a second digest.
const minWindow = time.Minute

// next returns the first digest after t, in t's location. A date has one such time, even if the clocks change.
func (at digestTime) next(frequency Frequency, t time.Time) time.Time {
	year, month, today := t.Date()
	for date := today; ; date++ {
		weekday := time.Date(year, month, date, 0, 0, 0, 0, time.UTC).Weekday()
		due := time.Date(year, month, date, 0, at.minute, 0, 0, t.Location())
		isDigestDay := frequency != Weekly || weekday == at.day
		if due.Sub(t) >= minWindow && isDigestDay {
			return due
		}
	}
}

// zoneOf returns UTC for an empty or unknown name.
func zoneOf(name string) *time.Location { return cmp.Or(timing.Zone(name), time.UTC) }

// chosenDigests is what a notice needs to apply its users' frequencies. The zero value applies none.
type chosenDigests struct {
	timings  map[uuid.UUID]chosenTiming
	advanced time.Duration // how far notifyqtest has advanced the clock
	room     int           // how many more items fit into the tenant's backlog
	joins    map[shapeKey]bool
	quiet    []policy.Period // the category's quiet hours; read only if the notice expires
}

// loadFrequencies reads nothing unless the category offers digests, and little unless somebody has chosen one.
func (f *fanOut) loadFrequencies(ctx context.Context) error {
	offers := slices.ContainsFunc(f.category.Via, func(via Via) bool { return via.OfferDigestAt != "" })
	urgent := f.essential || f.notice.Sensitive || f.notice.Priority == notifyq.PriorityHigh
	if !offers || urgent || len(f.toNotify) == 0 {
		return nil
	}

	var users columns
	contacts := 0
	for _, user := range f.toNotify {
		users.add(f.client.tenant, user.ref.String())
		contacts += len(user.contacts)
	}

	timings, err := f.client.loadTimings(ctx, f.unit, f.notice.Category, users)
	if err != nil {
		return err
	}

	// Keep only the users who have chosen a digest.
	maps.DeleteFunc(timings, func(_ uuid.UUID, t chosenTiming) bool {
		return !slices.ContainsFunc(f.category.Via, func(via Via) bool {
			return t.frequency(f.notice.Category, via.Channel) != Immediately
		})
	})
	if len(timings) == 0 {
		return nil
	}

	_, advanced, err := f.client.core.Store.Advanced(ctx, f.unit)
	if err != nil {
		return err
	}

	room, err := f.roomForItems(ctx, contacts)
	if err != nil {
		return err
	}

	f.digests = chosenDigests{
		timings:  timings,
		advanced: advanced,
		room:     room,
		joins:    map[shapeKey]bool{},
	}
	return nil
}

// roomForItems keeps half of a tenant's backlog for the jobs that do not wait for days, such as login codes.
func (f *fanOut) roomForItems(ctx context.Context, wanted int) (int, error) {
	if f.client.tenant == "" {
		return math.MaxInt, nil
	}

	limits, err := f.client.core.Store.TenantLimits(ctx, f.unit, f.client.tenant)
	if err != nil {
		return 0, err
	}
	if limits.Backlog == 0 {
		return math.MaxInt, nil
	}

	needed := min(limits.Backlog/2+wanted, limits.Backlog)
	found, err := f.client.core.Store.SchedulingLimits(ctx, f.unit, []string{f.client.tenant}, needed)
	if err != nil {
		return 0, err
	}

	backlog := found[f.client.tenant]
	if backlog == nil {
		return math.MaxInt, nil
	}

	keptFree := (limits.Backlog - backlog.Reserve + 1) / 2
	return backlog.Room - backlog.Reserve - keptFree, nil
}

// An override replaces the default's quiet hours.
const quietPeriodsSQL = `
select coalesce(p.rules ->> 'quietHours', '[]') from @category_policies p
 where p.override = any(array[false, true]) and p.tenant = any(array['', $1::text]) and p.category = $2 and (not p.override or p.tenant = $1)
 order by p.override desc limit 1`

// loadQuietPeriods reads the category's quiet hours, if an item could expire in them. It must follow loadExpiry.
func (f *fanOut) loadQuietPeriods(ctx context.Context) error {
	neverExpires := f.expireAfter == 0 && f.notice.ExpiresAt.IsZero()
	if f.digests.timings == nil || neverExpires {
		return nil
	}

	var periods string
	args := []any{f.client.tenant, f.notice.Category}
	targets := []any{&periods}
	return f.client.query(ctx, f.unit, quietPeriodsSQL, args, targets, func() error {
		_ = json.Unmarshal([]byte(periods), &f.digests.quiet) // a malformed policy holds its jobs, but refuses none
		return nil
	})
}

// afterQuietHours returns the first time from end on at which quiet hours allow the job's digest to be sent.
func (d *chosenDigests) afterQuietHours(job *plannedJob, end time.Time) time.Time {
	var periods []policy.Period
	for _, p := range d.quiet {
		if p.Channel == "" || covers(notifyq.Channel(p.Channel), job.contact.channel) {
			p.Channel = ""
			periods = append(periods, p)
		}
	}

	if job.via.OfferQuietHours {
		own := policy.Daily(d.timings[job.user.ref].quiet)
		if both, ok := policy.Opening(append(periods, own), "", end); ok {
			return both
		}
	}

	opening, _ := policy.Opening(periods, "", end)
	return opening
}

// sendingTime is allowed for all the digests of an hour to be sent.
const sendingTime = time.Hour

// chosenWindow returns how long a job that is due at the given time waits for its user's digest, or zero if it does not.
func (f *fanOut) chosenWindow(job *plannedJob, due time.Time) time.Duration {
	user := job.user
	digests := &f.digests
	frequency := digests.timings[user.ref].frequency(f.notice.Category, job.via.Channel)
	at, offered := parseDigestTime(job.via.OfferDigestAt)
	if frequency == Immediately || !offered || !f.canJoin(job) {
		return 0
	}

	zone := zoneOf(cmp.Or(user.TimeZone, f.policyZone))
	local := due.Add(digests.advanced).In(zone)
	end := at.next(frequency, local)

	// A job that could expire before its digest is sent does not wait for it.
	expiry := user.expiresAt
	if f.expireAfter > 0 {
		expiry = due.Add(f.expireAfter)
	}

	if !expiry.IsZero() {
		untilSent := digests.afterQuietHours(job, end).Sub(local) + sendingTime
		if expiry.Sub(due) < untilSent {
			return 0
		}
	}

	if digests.room <= 0 {
		f.payloads.warn(job.contact.channel, "some jobs do not wait for their users' digests, because the tenant's backlog is half full")
		return 0
	}

	digests.room--
	return end.Sub(local)
}

// personalBytes is the most that a user's name and subscription add to a payload.
const personalBytes = 8 << 10

// canJoin reports whether the job can be an item of a digest. It tests one job for each channel and locale. If another
// job turns out not to fit, a worker sends that one alone.
func (f *fanOut) canJoin(job *plannedJob) bool {
	key := shapeKey{channel: job.contact.channel, locale: job.user.Locale}
	joins, known := f.digests.joins[key]
	if !known {
		joins = f.payloads.canJoin(&job.user.User, key.channel)
		f.digests.joins[key] = joins
	}
	return joins
}

func (p *payloadBuilder) canJoin(u *User, channel notifyq.Channel) bool {
	extra := p.extraFor(channel)
	switch {
	case extra == nil && p.templates == nil:
		return false
	case len(extra)+len(p.notice.Data)+personalBytes > notifyq.MaxPayloadBytes:
		return false
	case content.HasReference(extra), content.HasReference(p.notice.Data):
		return false
	case !members.IsEmpty(strictjson.Member(extra, "attachments")):
		return false
	}

	item := &templateaccess.Item{
		Channel:  string(channel),
		Tenant:   p.tenant,
		TimeZone: u.TimeZone,
		InDigest: true,
		Chosen:   true,
		Payload:  extra,
	}
	if p.templates == nil {
		_, err := templateaccess.RenderItem(plainTemplates(), item)
		return err == nil
	}

	item.Payload = p.unsharedPayload(extra, u)
	_, err := templateaccess.RenderItem(p.templates, item)
	return err == nil
}

func chosenDigest(window time.Duration) *notifyq.Digest {
	return &notifyq.Digest{Key: store.ChosenDigestKey, Window: window}
}
