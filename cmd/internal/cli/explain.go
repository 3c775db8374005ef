package cli

import (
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
	// A term that matches no job may still match a user.
	f, jobErr := s.findIn(ctx, args, *tenant)
	if jobErr != nil && codeOf(jobErr) != exitNotFound {
		return jobErr
	}
	if f.notice != "" && len(f.others) > 0 && !s.json {
		return s.explainNotice(ctx, &f)
	}

	// Most errors about users are not fatal, because the jobs can still be explained.
	users, userErr := s.usersOf(ctx, &f)
	if f.isAmbiguous(users) {
		several := severalUsers(f.given, users)
		if jobErr != nil {
			several.error = &failure{code: exitNotFound, text: several.error.Error()}
		}
		return several
	}

	if len(users) == 1 && userErr == nil {
		var profile person.Profile
		profile, userErr = s.profile(ctx, users[0], explainedNotices)
		if userErr == nil && f.isAbout(&profile) {
			if err := s.explainUser(ctx, &f, &profile); err != nil {
				return err
			}
			if jobErr != nil { // scripts rely on the exit code
				return &failure{code: exitNotFound, text: "a user matches " + f.given + ", but no job does"}
			}
			return nil
		}
	}

	mayHaveUser := f.job == nil || f.job.User != ""
	switch {
	case isTemporary(userErr):
		return userErr
	case hasStatus(userErr, http.StatusForbidden) && mayHaveUser:
		s.warn("Warning: only jobs were searched, so a notice that skipped its channels is not shown. " + userErr.Error())
	case userErr == nil && !s.json:
		for _, u := range users {
			defer s.println("A user also matches: notifyq users show " + u.arguments())
		}
	}

	if jobErr != nil {
		return jobErr
	}
	return s.explainJob(ctx, &f)
}

// isAmbiguous reports whether the caller must select one of several matching users.
func (f *found) isAmbiguous(users []userKey) bool {
	if len(users) < 2 {
		return false
	}
	if f.job == nil {
		return true
	}
	return users[0].ID == f.given && f.job.IdempotencyKey != f.given
}

// usersOf returns the users that the search term names. The jobs show those that are not stored, or that the key cannot read,
// so it can return users with an error.
func (s *session) usersOf(ctx context.Context, f *found) ([]userKey, error) {
	if f.given == "" { // it is a job's ID
		return nil, nil
	}

	users, err := s.matchUsers(ctx, f.given, &f.tenant)
	if f.job == nil {
		return users, err
	}

	for _, j := range f.jobs() {
		u := userKey{Tenant: j.Tenant, ID: string(j.User)}
		if u.ID == f.given && !slices.Contains(users, u) {
			users = append(users, u)
		}
	}
	return users, err
}

// isAbout reports whether a user's notices answer the question better than the latest matching job.
func (f *found) isAbout(p *person.Profile) bool {
	if f.job == nil {
		return true
	}
	if f.job.IdempotencyKey == f.given || len(p.Notices) == 0 {
		return false
	}
	if f.job.belongsTo(p) {
		return true
	}

	// The job is not this user's, so only a newer notice is a better answer.
	horizon := time.Now().Add(time.Minute) // a scheduled item has its due time, and clocks differ
	return slices.ContainsFunc(p.Notices, func(n person.NoticeRecord) bool {
		return n.At.After(f.job.CreatedAt.Time) && n.At.Before(horizon)
	})
}

func (j *job) belongsTo(p *person.Profile) bool {
	return string(j.User) == p.User.ID && j.Tenant == p.User.Tenant
}

// explainUser prints a user's profile, and points to the latest matching job that is not theirs.
func (s *session) explainUser(ctx context.Context, f *found, p *person.Profile) error {
	if s.json {
		return s.explainUserJSON(ctx, f, p)
	}

	s.printProfile(p)
	if f.job == nil {
		return nil
	}

	for _, j := range f.jobs() {
		if !j.belongsTo(p) {
			s.println("")
			s.println("Jobs without this user also match. The latest is " + j.shownStatus() + ": notifyq explain " + j.ID)
			break
		}
	}
	return nil
}

// explainUserJSON keeps the latest job's members, because scripts read them.
func (s *session) explainUserJSON(ctx context.Context, f *found, p *person.Profile) error {
	raw := json.RawMessage(`{}`)
	if f.job != nil {
		var err error
		raw, err = s.get(ctx, "/notifications/"+f.job.ID+"/explain", new(api.Explanation))
		if err != nil {
			return err
		}
	}

	profile, _ := json.Marshal(p) // it came from JSON
	return s.printJSON(strictjson.WithMember(raw, "profile", profile))
}

func (s *session) explainJob(ctx context.Context, f *found) error {
	var e api.Explanation
	raw, err := s.get(ctx, "/notifications/"+f.job.ID+"/explain", &e)
	if err != nil {
		return explainMissingRoute(err)
	}
	if s.json {
		return s.printJSON(raw)
	}
	if len(e.Causes) == 0 {
		return fmt.Errorf("the API returned no cause for job %s", e.Job.ID)
	}

	for i := range e.Causes {
		line := s.sentence(ctx, &e.Job, &e.Causes[i])
		if i == 0 {
			status := (&job{Job: e.Job}).shownStatus()
			s.headline(colourOf(status), status, ": "+lowerFirst(line))
			s.printSpelling(f)
			continue
		}
		s.println("Also: " + line)
	}

	s.println("")
	s.printJobFacts(&job{Job: e.Job})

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
	text, advice := s.describeCause(j, c)

	// Another job's error may be the reason for the wait. It is omitted if that job cannot be read.
	if id := string(c.JobID); id != "" && id != j.ID {
		var other job
		if _, err := s.get(ctx, "/notifications/"+id, &other); err == nil && other.LastError != "" {
			text += lastError(other.LastError)
			advice = adviceAfterError(c) + " See also: notifyq explain " + id
		}
	}

	if !c.Until.IsZero() && !timeOfAPI.MatchString(c.Text) {
		text += ". Expected to clear at " + s.clock(c.Until.Time)
	}
	if !strings.HasSuffix(text, "?") {
		text += "."
	}

	return strings.TrimSpace(text + " " + advice)
}

// describeCause adds the job's details to a cause. The text has no final period.
func (s *session) describeCause(j *api.Job, c *api.Cause) (text, advice string) {
	text = s.localizeTimes(strings.TrimSuffix(c.Text, "."))
	advice = withCommand(string(c.Do), c.Command)

	switch c.Code {
	case "channel_paused", "cancelled":
		text += attribution(c.By, c.Reason)
	case "delivering", "worker_gone":
		if c.By != "" {
			text += ". Worker: " + string(c.By)
		}
	case "sent":
		if j.Warning != "" {
			text += `. Warning: "` + string(j.Warning) + `"`
		}
		if j.ProviderID != "" && j.DeliveryState == "" {
			advice = "Search the provider's logs for " + string(j.ProviderID)
		}
	case "failed", "dead_lettered":
		text += lastError(j.LastError)
	case "retry":
		text += lastError(j.LastError)
		expiresFirst := !j.ExpiresAt.IsZero() && !c.Until.Before(j.ExpiresAt.Time)
		if c.Command == "" && !expiresFirst { // the advice only refers to the last error
			advice = ""
		}
	case "provider_left_alone", "circuit_open", "throttled":
		if string(c.JobID) == j.ID && j.LastError != "" {
			text += lastError(j.LastError)
			advice = adviceAfterError(c)
		}
	case "event_waiting", "event_parked", "receiver_disabled":
		text += lastError(c.Reason)
	default:
		if c.By != "" {
			text += " (" + string(c.By) + ")"
		}
	}

	return text, advice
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

// attribution formats an actor and a reason, either of which may be empty.
func attribution(who, reason api.Text) string {
	text := ""
	if who != "" {
		text = " by " + string(who)
	}
	if reason != "" {
		text += `: "` + string(reason) + `"`
	}
	return text
}

// lowerFirst lowercases the first letter of a sentence.
func lowerFirst(sentence string) string {
	r, size := utf8.DecodeRuneInString(sentence)
	return string(unicode.ToLower(r)) + sentence[size:]
}

func upperFirst(sentence string) string {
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

// printOthers summarizes the other jobs that matched the search.
func (s *session) printOthers(f *found) {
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

	unsent := slices.IndexFunc(f.others, func(j job) bool { return j.Status != "SENT" && j.DigestID == "" })
	if unsent >= 0 && f.job.Status == "SENT" {
		s.println("Latest unsent job: notifyq explain " + f.others[unsent].ID)
	}
}
