package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/notifyq/notifyq/internal/server/person"
	"github.com/notifyq/notifyq/internal/wire/api"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
)

func explainCommand() command {
	return command{
		name:    "explain",
		args:    "ID|ADDRESS|KEY",
		summary: "explain why a notification has not arrived",
		more: "Takes a job ID, any spelling of a recipient, a user, an idempotency key or a provider ID. Quote it if it contains spaces.\n" +
			"The first line shows the main cause, followed by any other causes and the job's details. If several jobs match, the latest\n" +
			"is explained, and up to 100 are counted by channel and outcome.\n" +
			"\n" +
			"For a notice's key, it counts the notice's jobs by channel and outcome. -o json explains one of them.\n" +
			"\n" +
			"For a stored user, it shows the latest notices with each channel's outcome. The JSON then also has the member profile. If no\n" +
			"job matches, it has no member job, and the exit code is 3. Otherwise, if several tenants have the user's ID, the exit code\n" +
			"is 2 until you select one with -tenant.",
		example: "notifyq explain ann@example.com",
		access:  "the scope read, and users to show a stored user",
		prepare: func(flags *flag.FlagSet) run {
			tenant := bindTenantChoice(flags)
			return func(s *session, ctx context.Context, args []string) error { return s.explain(ctx, args, tenant) }
		},
	}
}

// explainedNotices is how many of a user's notices explain shows.
const explainedNotices = 3

func (s *session) explain(ctx context.Context, args []string, tenant *tenantChoice) error {
	f, noJob := s.findIn(ctx, args, *tenant)
	if noJob != nil && codeOf(noJob) != exitNotFound {
		return noJob
	}
	if f.notice != "" && len(f.others) > 0 && !s.json {
		return s.explainNotice(ctx, &f)
	}

	users, err := s.usersOf(ctx, &f)
	if len(users) > 1 && (f.job == nil || (users[0].ID == f.given && f.job.IdempotencyKey != f.given)) {
		several := severalUsers(f.given, users)
		if noJob != nil {
			several.error = &failure{exitNotFound, several.error.Error()}
		}
		return several
	}

	if len(users) == 1 && err == nil {
		var p person.Profile
		p, err = s.profile(ctx, users[0], explainedNotices)
		if err == nil && f.isAbout(&p) {
			if noJob != nil { // scripts rely on the exit code
				noJob = &failure{exitNotFound, "a user matches " + f.given + ", but no job does"}
			}
			return cmp.Or(s.explainUser(ctx, &f, &p), noJob)
		}
	}

	switch {
	case isTemporary(err):
		return err
	case hasStatus(err, http.StatusForbidden) && (f.job == nil || f.job.User != ""):
		s.warn("Warning: only jobs were searched, so a notice that skipped its channels is not shown. " + err.Error())
	case err == nil && !s.json:
		for _, u := range users {
			defer s.println("A user also matches: notifyq users show " + u.arguments())
		}
	}

	if noJob != nil {
		return noJob
	}

	return s.explainJob(ctx, &f)
}

// usersOf returns the users that the search term names. The jobs show those that are not stored, or that the key cannot read.
func (s *session) usersOf(ctx context.Context, f *found) (users []userKey, err error) {
	if f.given == "" { // it is a job's ID
		return nil, nil
	}

	users, err = s.matchUsers(ctx, f.given, &f.tenant)
	if f.job == nil {
		return users, err
	}

	for _, j := range f.jobs() {
		if u := (userKey{j.Tenant, string(j.User)}); u.ID == f.given && !slices.Contains(users, u) {
			users = append(users, u)
		}
	}
	return users, err
}

// isAbout reports whether a user's notices answer the question better than the latest matching job.
func (f *found) isAbout(p *person.Profile) bool {
	j, horizon := f.job, time.Now().Add(time.Minute) // a scheduled item has its due time, and clocks differ
	newer := func(n person.NoticeRecord) bool { return n.At.After(j.CreatedAt.Time) && n.At.Before(horizon) }
	return j == nil || (j.IdempotencyKey != f.given && len(p.Notices) > 0 &&
		((string(j.User) == p.User.ID && j.Tenant == p.User.Tenant) || slices.ContainsFunc(p.Notices, newer)))
}

// explainUser keeps the latest job's members in its JSON, because scripts read them.
func (s *session) explainUser(ctx context.Context, f *found, p *person.Profile) (err error) {
	if !s.json {
		s.printProfile(p)
		if f.job != nil {
			jobs := f.jobs()
			if i := slices.IndexFunc(jobs, func(j job) bool { return string(j.User) != p.User.ID || j.Tenant != p.User.Tenant }); i >= 0 {
				s.println("")
				s.println("Jobs without this user also match. The latest is " + jobs[i].shownStatus() + ": notifyq explain " + jobs[i].ID)
			}
		}
		return nil
	}

	raw := json.RawMessage(`{}`)
	if f.job != nil {
		raw, err = s.get(ctx, "/notifications/"+f.job.ID+"/explain", new(api.Explanation))
		if err != nil {
			return err
		}
	}

	profile, _ := json.Marshal(p) // it came from JSON
	return s.object(strictjson.WithMember(raw, "profile", profile))
}

func (s *session) explainJob(ctx context.Context, f *found) error {
	var e api.Explanation
	raw, err := s.get(ctx, "/notifications/"+f.job.ID+"/explain", &e)
	switch {
	case err != nil:
		return explainMissingRoute(err)
	case s.json:
		return s.object(raw)
	case len(e.Causes) == 0:
		return fmt.Errorf("the API returned no cause for job %s", e.Job.ID)
	}

	for i := range e.Causes {
		line := s.sentence(ctx, &e.Job, &e.Causes[i])
		if i == 0 {
			status := (&job{Job: e.Job}).shownStatus()
			s.headline(colourOf(status), status, ": "+lower(line))
			s.spelling(f)
			continue
		}
		s.println("Also: " + line)
	}

	s.println("")
	s.jobFacts(&job{Job: e.Job})

	if len(f.others) == 0 {
		return nil
	}

	rows, err := s.summarize(ctx, f.jobs())
	if err != nil {
		return err
	}

	s.println("")
	s.println(f.position() + f.listing())
	s.printSummary(rows, "")
	return nil
}

// sentence formats a cause and its advice, adding a command where one applies.
func (s *session) sentence(ctx context.Context, j *api.Job, c *api.Cause) string {
	text := s.clocks(strings.TrimSuffix(c.Text, "."))
	do := withCommand(string(c.Do), c.Command)
	switch c.Code {
	case "channel_paused", "cancelled":
		text += by(c.By, c.Reason)
	case "delivering", "worker_gone":
		if c.By != "" {
			text += ". Worker: " + string(c.By)
		}
	case "sent":
		if j.Warning != "" {
			text += `. Warning: "` + string(j.Warning) + `"`
		}
		if j.ProviderID != "" && j.DeliveryState == "" {
			do = "Search the provider's logs for " + string(j.ProviderID)
		}
	case "failed", "dead_lettered":
		text += lastError(j.LastError)
	case "retry":
		text += lastError(j.LastError)
		expiresFirst := !j.ExpiresAt.IsZero() && !c.Until.Before(j.ExpiresAt.Time)
		if c.Command == "" && !expiresFirst { // the advice only refers to the last error
			do = ""
		}
	case "provider_left_alone", "circuit_open", "throttled":
		if string(c.JobID) == j.ID && j.LastError != "" {
			text = text + lastError(j.LastError)
			do = adviceAfterError(c)
		}
	case "event_waiting", "event_parked", "receiver_disabled":
		text += lastError(c.Reason)
	default:
		if c.By != "" {
			text += " (" + string(c.By) + ")"
		}
	}

	if id := string(c.JobID); id != "" && id != j.ID {
		var other job
		if _, err := s.get(ctx, "/notifications/"+id, &other); err == nil && other.LastError != "" {
			text = text + lastError(other.LastError)
			do = adviceAfterError(c) + " See also: notifyq explain " + id
		}
	}

	if !c.Until.IsZero() && !timeOfAPI.MatchString(c.Text) {
		text += ". Expected to clear at " + s.clock(c.Until.Time)
	}
	if !strings.HasSuffix(text, "?") {
		text += "."
	}

	return strings.TrimSpace(text + " " + do)
}

const providerAdvice = "Check your provider credentials and account, then the provider's status page."

// adviceAfterError returns the advice that follows the error behind a hold.
func adviceAfterError(c *api.Cause) string {
	switch c.Code {
	case "provider_left_alone":
		return providerAdvice
	case "circuit_open":
		return "Delivery resumes when a probe succeeds."
	}
	return string(c.Do)
}

func lastError(text api.Text) string {
	if text == "" {
		return ""
	}
	return `. Last error: "` + string(text) + `"`
}

// by formats an actor and a reason, either of which may be empty.
func by(who, reason api.Text) string {
	text := ""
	if who != "" {
		text = " by " + string(who)
	}
	if reason != "" {
		text += `: "` + string(reason) + `"`
	}
	return text
}

// lower lowercases the first letter of a sentence.
func lower(sentence string) string {
	r, size := utf8.DecodeRuneInString(sentence)
	return string(unicode.ToLower(r)) + sentence[size:]
}

func upper(sentence string) string {
	r, size := utf8.DecodeRuneInString(sentence)
	return string(unicode.ToUpper(r)) + sentence[size:]
}

// position says how many jobs matched the search.
func (f *found) position() string {
	total := number(len(f.others) + 1)
	if f.more {
		return "This is the latest of the " + total + " matching jobs that were read, and there may be more"
	}
	return "This is the latest of " + total + " matching jobs"
}

// listing returns a further sentence with the command that lists the matches, or "".
func (f *found) listing() string {
	if f.notice != "" && f.more { // list would stop at maxByPrefix too
		return ""
	}
	if value, ok := shellQuote(f.given); ok {
		return ". To list them: notifyq list -search " + value
	}
	return ""
}

// others summarizes the other jobs that matched the search.
func (s *session) others(f *found) {
	if len(f.others) == 0 {
		return
	}

	byStatus := map[string]int{}
	for i := range f.others {
		byStatus[f.others[i].shownStatus()]++
	}

	var parts []string
	for status, n := range byStatus {
		parts = append(parts, number(n)+" "+status)
	}

	slices.Sort(parts)
	s.println("")
	s.println(f.position() + ". Earlier jobs: " + strings.Join(parts, ", ") + f.listing())

	if i := slices.IndexFunc(f.others, func(j job) bool { return j.Status != "SENT" && j.DigestID == "" }); i >= 0 && f.job.Status == "SENT" {
		s.println("Latest unsent job: notifyq explain " + f.others[i].ID)
	}
}
