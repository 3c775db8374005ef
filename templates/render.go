package templates

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	htmltemplate "html/template"
	"regexp"
	"strings"
	"sync"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/wire/content"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
)

const maxSubjectBytes = 1000 // as in package message

// noLink stands for the unsubscribe placeholder until rendering ends. No escaping changes it, and users cannot guess it.
var noLink = rand.Text()

// link is false in a condition if the job has no unsubscribe link. If it is printed anyway, Prepare keeps the job
// pending, unless it is essential or sensitive. Scheduling refuses only a job without a category, because the policy at
// send time decides.
type link string

func (l link) String() string { return cmp.Or(string(l), noLink) }

// printsNoLink reports whether a template printed the unsubscribe link of a job that has none.
func (m members) printsNoLink() bool {
	for _, value := range m {
		if bytes.Contains(value, []byte(noLink)) {
			return true
		}
	}
	return false
}

// withoutNoLink returns m with empty text wherever the missing link was printed.
func (m members) withoutNoLink() members {
	cleaned := make(members, len(m))
	for name, value := range m {
		cleaned[name] = bytes.ReplaceAll(value, []byte(noLink), nil)
	}
	return cleaned
}

// job is the state of rendering one notification or digest.
type job struct {
	*library
	channel notifyq.Channel
	userID  string
	zone    string
	link    link

	notes []note

	// What the templates have read.
	usedUser, usedZone, usedLink, usedItems bool
}

// view is what a template receives. It describes a notification, a digest or one of its items.
type view struct {
	Data        map[string]any
	Template    string
	Locale      string
	ScheduledAt time.Time
	// The rendered content of an item, for the template "digest".
	Subject, Text escaped
	HTML          htmltemplate.HTML

	job   *job
	user  user
	items []*view
}

func (j *job) view(m templated, scheduledAt time.Time) *view {
	v := &view{Template: m.name, Locale: cmp.Or(m.locale, j.locale), ScheduledAt: scheduledAt, job: j, user: m.user}
	if m.data != nil {
		v.Data, _ = variables(m.data).(map[string]any)
	}
	v.items = []*view{v}
	return v
}

// User returns the recipient's ID and name, from the payload. The ID defaults to the job's User.
func (v *view) User() user {
	v.job.usedUser = true
	return user{ID: cmp.Or(v.user.ID, v.job.userID), Name: v.user.Name}
}

// UnsubscribeURL returns the recipient's opt-out link.
func (v *view) UnsubscribeURL() link {
	v.job.usedLink = true
	return v.job.link
}

// Items returns a digest's items, oldest first. Any other notification is its own only item.
func (v *view) Items() []*view {
	v.job.usedItems = true
	return v.items
}

// Date formats an RFC 3339 time in the recipient's zone, or in UTC. A date without a time is the same in every zone.
func (v *view) Date(layout string, value any) (string, error) {
	t, ok := value.(time.Time)
	if !ok {
		s, _ := value.(string)
		if day, err := time.Parse(time.DateOnly, s); err == nil {
			return day.Format(layout), nil
		}
		if t, ok = parseTime(s); !ok {
			return "", problem("needs a time such as 2030-01-31T08:00:00Z, or a date such as 2030-01-31")
		}
	}
	v.job.usedZone = true
	return t.In(cmp.Or(timing.Zone(v.job.zone), time.UTC)).Format(layout), nil
}

// parseTime accepts RFC 3339, and the forms of PostgreSQL and strftime. A time without an offset would be ambiguous.
func parseTime(s string) (time.Time, bool) {
	for _, offset := range []string{"Z07:00", "Z0700", "Z07"} {
		if t, err := time.Parse("2006-01-02T15:04:05"+offset, strings.Replace(s, " ", "T", 1)); err == nil {
			return t, true
		}
	}
	return time.Time{}, false
}

func (j *job) single(payload []byte, scheduledAt time.Time) (members, error) {
	m, err := parsePayload(payload)
	if err != nil {
		return nil, err
	}
	f, err := j.find(m.name, j.channel, m.locale)
	if err != nil {
		return nil, err
	}
	rendered, err := f.render(f.parts, j.view(m, scheduledAt))
	return rendered.with(m.kept), err
}

// render runs f.parts or f.bare. It omits the parts that are empty.
func (f *file) render(parts map[string]executor, v *view) (members, error) {
	rendered, left := members{}, maxRenderedBytes
	for _, part := range partNames {
		if parts[part] == nil {
			continue
		}
		out := &output{job: v.job, part: part, file: f, left: &left}
		if err := parts[part].Execute(out, v); err != nil {
			return nil, describe(f, err)
		}
		switch s := strings.TrimSpace(string(out.text)); {
		case s == "":
		case part == "json":
			extra, err := parseExtra([]byte(s))
			if err != nil {
				return nil, fmt.Errorf(`%s: "json" %w`, f.path, err)
			}
			rendered = extra.with(rendered)
		case part == "html":
			rendered[part] = quote(finishHTML(s))
		case part == "subject":
			rendered[part] = quote(shorten(oneLine(s), maxSubjectBytes))
		case part == "title":
			rendered[part] = quote(oneLine(s))
		case part == "url" && f.push: // push services have no link of their own
			rendered["data"] = members{part: quote(s)}.encode()
		default:
			rendered[part] = quote(s)
		}
	}
	if len(rendered) == 0 {
		return nil, fmt.Errorf("%s: the rendered message is empty", f.path)
	}
	if f.markup == telegram {
		rendered = rendered.with(members{"telegram": []byte(`{"parse_mode":"HTML"}`)})
	}
	return rendered, nil
}

func shorten(s string, maxBytes int) string {
	if len(s) <= maxBytes {
		return s
	}
	return strings.ToValidUTF8(s[:maxBytes-len("…")], "") + "…"
}

func parseExtra(object []byte) (members, error) {
	if broken, ok := errors.AsType[*strictjson.Error](strictjson.Check(object, strictjson.Limits{})); ok {
		return nil, problem(broken.Rule)
	}
	extra := membersOf(hidePlaceholder(object))
	switch {
	case !isObject(object):
		return nil, problem("must be a JSON object")
	case content.HasReference(object) || extra[content.TemplateMember] != nil:
		return nil, problem("must not contain $contentRef or " + content.TemplateMember)
	case extra["from"] != nil || extra["subscription"] != nil: // the worker checks these before it renders
		return nil, problem("must not set from or subscription; add them to the job's payload")
	}
	return extra, nil
}

var (
	execError = regexp.MustCompile(`(?s)^template: (.*?): executing ".*?" at <(.*?)>: (.*)`)
	// valueFree matches the reasons in which text/template prints no value.
	valueFree = regexp.MustCompile(`^(can't evaluate field|wrong (type for value|number of args)|exceeded maximum template depth)`)
)

// describe rewrites an error of text/template, whose text may contain a variable's value.
func describe(f *file, err error) error {
	known, isKnown := errors.AsType[problem](err)
	found := execError.FindStringSubmatch(err.Error())
	switch {
	case known == errTooLarge:
		return fmt.Errorf("%s: %w", f.path, known)
	case isKnown && (found == nil || strings.HasPrefix(found[2], "_")): // it has its own location
		return known
	case found == nil:
		return fmt.Errorf("%s: cannot be executed", f.path)
	}
	at, reason := found[1]+": "+found[2], found[3]
	switch {
	case isKnown:
		return fmt.Errorf("%s %w", at, known)
	case strings.HasPrefix(reason, "map has no entry"), strings.HasPrefix(reason, "nil "):
		return fmt.Errorf("%s is missing", at)
	case valueFree.MatchString(reason):
		return fmt.Errorf("%s: %s", at, reason)
	}
	return fmt.Errorf("%s failed with this job's variables", at)
}

// checked is the result of rendering a job at scheduling, without its kept members.
type checked struct {
	rendered  members
	needsLink bool // the job or its digest prints the unsubscribe link unconditionally
}

// check renders a job at scheduling. It also tries what only the worker will know: a link, and other items.
func (l *library) check(n notifyq.Notification, m templated) (checked, error) {
	f, err := l.find(m.name, n.Channel, m.locale)
	if err != nil {
		return checked{}, err
	}
	now := time.Now().Truncate(time.Minute)
	m.user.ID = cmp.Or(m.user.ID, n.User)
	key := cacheKey{file: f, locale: m.locale, data: string(m.data), minute: now.Unix(), item: n.Digest != nil}
	if result, ok := l.cache.get(key, m.user, n.TimeZone); ok {
		return result, nil
	}
	j := &job{library: l, channel: n.Channel, userID: n.User, zone: n.TimeZone}
	v, item := j.view(m, now), notifyq.DigestItem{ScheduledAt: now, Payload: n.Payload}
	try := func() (alone, whole members, err error) {
		if alone, err = f.render(f.parts, v); err == nil && key.item {
			whole, err = j.digest("", []notifyq.DigestItem{item, item})
		}
		return alone, whole, err
	}
	alone, whole, err := try()
	result := checked{alone, j.usedLink && (alone.printsNoLink() || whole.printsNoLink())}
	switch {
	case err != nil:
	case result.needsLink && strings.EqualFold(string(n.Channel), "INBOX"):
		err = fmt.Errorf("%s: prints .UnsubscribeURL, which an inbox item does not have", f.path)
	case j.usedLink:
		j.link = "https://example.com/unsubscribe"
		_, _, err = try()
	}
	if err != nil {
		return checked{}, err
	}
	l.cache.put(key.and(j.usedUser, m.user, j.usedZone, n.TimeZone), result)
	return result, nil
}

const maxCacheBytes = 4 << 20

// cacheKey has the variables' values, not only their names, because a value can select a branch that needs another
// variable. It has the user and the zone only if the template read them.
type cacheKey struct {
	file               *file
	locale, data       string
	minute             int64
	item               bool
	usedUser, usedZone bool
	user               user
	zone               string
}

func (k cacheKey) and(usedUser bool, u user, usedZone bool, zone string) cacheKey {
	if usedUser {
		k.usedUser, k.user = true, u
	}
	if usedZone {
		k.usedZone, k.zone = true, zone
	}
	return k
}

// cache holds the results of check, which must not be modified.
type cache struct {
	mu      sync.Mutex
	entries map[cacheKey]checked
	bytes   int
}

func (c *cache) get(key cacheKey, u user, zone string) (checked, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, usedUser := range []bool{false, true} {
		for _, usedZone := range []bool{false, true} {
			if result, ok := c.entries[key.and(usedUser, u, usedZone, zone)]; ok {
				return result, true
			}
		}
	}
	return checked{}, false
}

// put empties a full cache. It keeps the newest entry at any size, because the next job probably needs it.
func (c *cache) put(key cacheKey, result checked) {
	size := 512 + len(key.data) + len(key.user.ID) + len(key.user.Name)
	for _, value := range result.rendered {
		size += len(value)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.bytes += size; c.entries == nil || c.bytes > maxCacheBytes {
		c.entries, c.bytes = map[cacheKey]checked{}, size
	}
	c.entries[key] = result
}
