package cli

import (
	"context"
	"flag"
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/notifyq/notifyq/internal/wire/api"
)

func explainCommand() command {
	return command{
		name: "explain", args: "ID|ADDRESS|KEY", summary: "explain why a notification has not arrived",
		more: "Takes a job ID, recipient, user, idempotency key or provider ID; quote it if it contains spaces. If several jobs match, the\n" +
			"latest is used. The first line shows the main cause, followed by any other causes and the job's details.",
		example: "notifyq explain ann@example.com",
		prepare: func(*flag.FlagSet) run { return (*session).explain },
	}
}

func (s *session) explain(ctx context.Context, args []string) error {
	f, err := s.find(ctx, args)
	if err != nil {
		return err
	}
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
			s.headline(colourOf(outcome(&e.Job)), outcome(&e.Job), ": "+lower(line))
			s.spelling(&f)
			continue
		}
		s.println("Also: " + line)
	}
	s.println("")
	s.jobFacts(&job{Job: e.Job})
	s.others(&f)
	return nil
}

// sentence formats a cause and its advice, adding a command where one applies.
func (s *session) sentence(ctx context.Context, j *api.Job, c *api.Cause) string {
	text := s.clocks(strings.TrimSuffix(strings.TrimSuffix(c.Text, "."), ": see its last error"))
	do := withCommand(string(c.Do), c.Command)
	switch c.Code {
	case "channel_paused", "cancelled":
		text += by(c.By, c.Reason)
	case "delivering", "worker_gone":
		if c.By != "" {
			text = strings.Replace(text, "A worker", "Worker "+string(c.By), 1)
		}
	case "sent":
		if j.Warning != "" {
			text += `. Warning: "` + string(j.Warning) + `"`
		}
		if j.ProviderID != "" && j.DeliveryState == "" {
			do = "Search the provider's logs for " + string(j.ProviderID)
		}
	case "failed", "dead_lettered", "retry":
		text += lastError(j.LastError)
		if do == "See its last error." {
			do = ""
		}
	case "provider_left_alone", "circuit_open", "throttled":
		if string(c.JobID) == j.ID && j.LastError != "" {
			text, do = text+lastError(j.LastError), adviceAfterError(c)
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
			text, do = text+lastError(other.LastError), adviceAfterError(c)+" See also: notifyq explain "+id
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

// others summarizes the other jobs that matched the search.
func (s *session) others(f *found) {
	if len(f.others) == 0 {
		return
	}
	byStatus := map[string]int{}
	for i := range f.others {
		byStatus[outcome(&f.others[i].Job)]++
	}
	var parts []string
	for status, n := range byStatus {
		parts = append(parts, number(n)+" "+status)
	}
	slices.Sort(parts)
	total := number(len(f.others) + 1)
	if f.more {
		total = "more than " + total
	}
	line := "This is the latest of " + total + " matching jobs. Earlier jobs: " + strings.Join(parts, ", ")
	if value, ok := shellQuote(f.given); ok {
		line += ". To list them: notifyq list -search " + value
	}
	s.println("")
	s.println(line)
	if i := slices.IndexFunc(f.others, func(j job) bool { return j.Status != "SENT" }); i >= 0 && f.job.Status == "SENT" {
		s.println("Latest unsent job: notifyq explain " + f.others[i].ID)
	}
}
