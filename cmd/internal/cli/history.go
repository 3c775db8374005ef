package cli

import (
	"cmp"
	"context"
	"flag"
	"strings"
	"time"
)

func historyCommand() command {
	return command{
		name: "history", args: "ID|ADDRESS|KEY", summary: "show a job's audit log, events and reports",
		more:    "If several jobs match, the latest is shown.",
		example: "notifyq history ann@example.com",
		prepare: func(*flag.FlagSet) run { return (*session).history },
	}
}

func (s *session) history(ctx context.Context, args []string) error {
	given, err := one(args, "job ID, recipient or idempotency key")
	if err != nil {
		return err
	}
	f, err := s.find(ctx, given)
	if err != nil {
		return err
	}
	var history struct {
		Events     []event
		Operations []struct {
			At                    time.Time
			Action, Actor, Reason string
		}
		Reports []struct {
			At                                    time.Time
			Kind, Provider, Address, Code, Detail string
		}
	}
	raw, err := s.get(ctx, "/notifications/"+f.job.ID+"/history", &history)
	switch {
	case err != nil:
		return explainMissingRoute(err)
	case s.json:
		return s.object(raw)
	}
	s.println("Job " + f.job.ID + " has " + count(len(history.Operations), "operator action") + " and " + count(len(history.Events), "event") + ".")
	for _, o := range history.Operations {
		s.println(s.clock(o.At) + ": " + o.Action + by(o.Actor, o.Reason))
	}
	for _, e := range history.Events {
		state := "pending" + lastError(e.LastError)
		switch {
		case !e.PublishedAt.IsZero():
			state = "published"
		case !e.ParkedAt.IsZero():
			state = "parked" + lastError(e.LastError)
		}
		s.println(s.clock(e.CreatedAt) + ": " + e.Topic + " event " + e.ID + " is " + state)
	}
	for _, r := range history.Reports {
		line := s.clock(r.At) + ": " + r.Provider + " reported " + r.Kind + " for " + cmp.Or(r.Address, "an erased recipient")
		s.println(line + by("", strings.TrimSpace(r.Code+" "+r.Detail)))
	}
	s.others(&f)
	return nil
}
