package cli

import (
	"context"
	"flag"
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

func explainCommand() command {
	return command{
		name: "explain", args: "ID|ADDRESS|KEY", does: "tell why a notification did not come",
		more: "Give what you have: a job's id, the customer's address or number, or the idempotency key, in quotes if it has blanks. Of\n" +
			"several jobs the latest is explained. The first line is the answer; then come other causes, and the facts.",
		example: "notifyq explain ann@example.com",
		prepare: func(*flag.FlagSet) run { return (*session).explain },
	}
}

func (s *session) explain(ctx context.Context, args []string) error {
	given, err := one(args, "id, address or idempotency key")
	if err != nil {
		return err
	}
	f, err := s.find(ctx, given)
	if err != nil {
		return err
	}
	var e explanation
	raw, err := s.get(ctx, "/notifications/"+f.job.ID+"/explain", &e)
	switch {
	case err != nil:
		return needs(err)
	case s.json:
		return s.object(raw)
	case len(e.Causes) == 0:
		return fmt.Errorf("the API gives no cause for job %s", e.Job.ID)
	}
	for i := range e.Causes {
		told := s.sentence(ctx, &e.Job, &e.Causes[i])
		if i == 0 {
			s.headline(colourOf(e.Job.Status), e.Job.Status, ": "+lower(told))
			s.spelling(&f)
			continue
		}
		s.say("Also: " + told)
	}
	s.say("")
	s.jobFacts(&e.Job)
	s.others(&f)
	return nil
}

// sentence tells a cause and what to do about it, with a command to paste where there is one.
func (s *session) sentence(ctx context.Context, j *job, c *cause) string {
	text := s.clocks(strings.TrimSuffix(strings.TrimSuffix(c.Text, "."), ": see its last error"))
	do := c.Do
	switch c.Code {
	case "channel_paused":
		text += by(c.By, c.Reason)
		if strings.HasPrefix(do, "Resume the channel") { // a tenant is told something else
			do = resuming(j.Channel, c.Reason)
		}
		return text + ". " + do
	case "cancelled":
		text += by(c.By, c.Reason)
	case "delivering", "worker_gone":
		if c.By != "" {
			text = strings.Replace(text, "A worker", "The worker "+c.By, 1)
		}
	case "sent":
		if j.ProviderID != "" {
			do = "Look it up there: " + j.ProviderID
		}
	case "failed", "dead_lettered", "retry":
		text += lastError(j.LastError)
		if do == "See its last error." {
			do = ""
		}
		if strings.Contains(strings.ToLower(do), "redrive it") {
			do = strings.TrimSuffix(do, ".") + ": notifyq redrive " + j.ID
		}
	case "provider_left_alone":
		if c.JobID == j.ID && j.LastError != "" {
			text, do = text+lastError(j.LastError), keyOrStatus
		}
	case "event_waiting", "event_parked", "receiver_disabled":
		text += lastError(c.Reason)
		if name, ok := word(c.By); ok && c.Code != "event_waiting" && !strings.HasPrefix(do, "Mend") {
			do = "When its receiver is well, this sends what that has missed: notifyq enable " + name
		}
	default:
		if c.By != "" {
			text += " (" + c.By + ")"
		}
	}
	if c.JobID != "" && c.JobID != j.ID {
		var other job
		if _, err := s.get(ctx, "/notifications/"+c.JobID, &other); err == nil && other.LastError != "" {
			text, do = text+lastError(other.LastError), keyOrStatus+" See also: notifyq explain "+c.JobID
		}
	}
	if !c.Until.IsZero() && !timeOfAPI.MatchString(c.Text) {
		text += ". Until " + s.clock(c.Until)
	}
	return strings.TrimSpace(text + ". " + do)
}

// keyOrStatus is what to do about a provider whose error has been told.
const keyOrStatus = "If that is about a key or the account, mend it; else see the provider's own status."

func lastError(text string) string {
	if text == "" {
		return ""
	}
	return `. Its last error: "` + text + `"`
}

// by tells who did something, and why.
func by(who, reason string) string {
	text := ""
	if who != "" {
		text = " by " + who
	}
	if reason != "" {
		text += `: "` + reason + `"`
	}
	return text
}

// lower is a sentence as it stands behind a colon.
func lower(sentence string) string {
	r, size := utf8.DecodeRuneInString(sentence)
	return string(unicode.ToLower(r)) + sentence[size:]
}

// others says how many more jobs somebody may mean.
func (s *session) others(f *found) {
	if len(f.others) == 0 {
		return
	}
	byStatus := map[string]int{}
	for i := range f.others {
		byStatus[f.others[i].Status]++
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
	flag, value := "-recipient", f.by.Recipient
	if f.by.IdempotencyKey != "" {
		flag, value = "-key", f.by.IdempotencyKey
	}
	line := "It is the latest of " + total + ". Those before it: " + strings.Join(parts, ", ")
	if value, ok := word(value); ok {
		line += ". See them: notifyq list " + flag + " " + value
	}
	s.say("")
	s.say(line)
	if i := slices.IndexFunc(f.others, func(j job) bool { return j.Status != "SENT" }); i >= 0 && f.job.Status == "SENT" {
		s.say("The latest that was not sent: notifyq explain " + f.others[i].ID)
	}
}
