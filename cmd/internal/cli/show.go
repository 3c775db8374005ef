package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"flag"
	"fmt"
)

func showCommand() command {
	return command{
		name: "show", args: "ID|ADDRESS|KEY", does: "show a job and its attempts",
		more:    "Of several jobs it is the latest. With -o json the attempts are a member of the job.",
		example: "notifyq show ann@example.com",
		prepare: func(*flag.FlagSet) run { return (*session).show },
	}
}

func (s *session) show(ctx context.Context, args []string) error {
	given, err := one(args, "id, address or idempotency key")
	if err != nil {
		return err
	}
	f, err := s.find(ctx, given)
	if err != nil {
		return err
	}
	var attempts items[attempt]
	raw, err := s.get(ctx, "/notifications/"+f.job.ID+"/attempts", &attempts)
	if err != nil {
		return err
	}
	if s.json {
		var list struct{ Items json.RawMessage }
		if err := json.Unmarshal(raw, &list); err != nil {
			return err
		}
		whole := bytes.TrimSuffix(bytes.TrimSpace(f.job.raw), []byte("}"))
		return s.object(append(append(append(whole, `,"attempts":`...), list.Items...), '}'))
	}
	s.headline(colourOf(f.job.Status), f.job.Status, "")
	s.spelling(&f)
	s.jobFacts(f.job)
	if len(attempts.Items) > 0 {
		s.say("")
		s.attempts(attempts.Items)
	}
	s.others(&f)
	return nil
}

// endless is the MaxAttempts of a job that time ends, and not their number.
const endless = 1000

// jobFacts lists what is known of a job, and when exactly.
func (s *session) jobFacts(j *job) {
	due, next := "", ""
	if !j.ScheduledAt.Equal(j.CreatedAt) {
		due = s.exact(j.ScheduledAt)
	}
	if j.Status == "PENDING" && !j.NextAttemptAt.Equal(j.ScheduledAt) {
		next = s.exact(j.NextAttemptAt)
	}
	attempts := number(j.AttemptCount)
	if j.MaxAttempts < endless {
		attempts += " of " + number(j.MaxAttempts)
	}
	if j.RedriveCount > 0 {
		attempts += fmt.Sprintf(", and redriven %s, last %s", count(j.RedriveCount, "time"), s.exact(j.LastRedrivenAt))
	}
	s.facts("id", j.ID, "tenant", j.Tenant, "key", j.IdempotencyKey, "recipient", j.Recipient, "channel", j.Channel, "priority", j.Priority,
		"created", s.exact(j.CreatedAt), "due", due, "next attempt", next, "expires", s.exact(j.ExpiresAt),
		"ended", s.exact(j.endedAt()), "attempts", attempts, "last error", j.LastError, "reason", j.Reason, "provider id", j.ProviderID)
}

func (s *session) attempts(all []attempt) {
	rows := make([][]string, len(all))
	for i, a := range all {
		took := ""
		if !a.StartedAt.IsZero() && !a.EndedAt.IsZero() {
			took = fmt.Sprintf("%.1f s", a.EndedAt.Sub(a.StartedAt).Seconds())
		}
		rows[i] = []string{fmt.Sprint(i + 1), s.ago(a.EndedAt), took, a.Class, a.Error, a.Worker}
	}
	s.table([]column{{name: "ATTEMPT"}, {name: "ENDED"}, {name: "TOOK", spare: 1}, {name: "CLASS"}, {name: "ERROR", least: 20}, {name: "WORKER", spare: 2, least: 8}}, rows)
}
