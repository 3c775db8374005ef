package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"net/url"
	"time"
)

// redrive is one of many jobs, which the API works on.
type redrive struct {
	ID, State, Failure, Reason string
	Status, Channel, StartedBy string
	Total, Done                int  // Done went back to the queue
	More                       bool // than Total
	StartedAt, EndedAt         time.Time
}

func redrivesCommand() command {
	return command{
		name: "redrives", args: "[follow|pause|resume|cancel ID]", does: "list the redrives of many jobs, or change one",
		more: "A redrive sends jobs back to the queue, at a pace. Workers deliver them from there, and some may fail again. follow only\n" +
			"watches: Ctrl-C does not stop the redrive, cancel does.",
		example: "notifyq redrives",
		prepare: func(flags *flag.FlagSet) run {
			reason := bindReason(flags)
			return func(s *session, ctx context.Context, args []string) error {
				switch {
				case len(args) == 0:
					return s.redrives(ctx)
				case len(args) != 2:
					return misused("give follow, pause, resume or cancel, and the id of a redrive")
				}
				path := "/redrives/" + url.PathEscape(args[1])
				var r redrive
				switch args[0] {
				case "follow":
					raw, err := s.get(ctx, path, &r)
					if err != nil {
						return err
					}
					return s.follow(ctx, &r, raw)
				case "pause", "resume", "cancel":
					if err := s.needReason(ctx, reason); err != nil {
						return err
					}
					raw, err := s.post(ctx, path+"/"+args[0], because{*reason}, &r)
					if err == nil && s.json {
						return s.object(raw)
					}
					if err == nil {
						s.say(r.progress())
					}
					return err
				default:
					return misused("a redrive can be followed, paused, resumed and cancelled, and not: %s", args[0])
				}
			}
		},
	}
}

func (s *session) redrives(ctx context.Context) error {
	var known items[json.RawMessage]
	if _, err := s.get(ctx, "/redrives", &known); err != nil {
		return needs(err)
	}
	var rows [][]string
	for _, raw := range known.Items {
		if s.json {
			if err := s.object(raw); err != nil {
				return err
			}
			continue
		}
		var r redrive
		if err := json.Unmarshal(raw, &r); err != nil {
			return err
		}
		rows = append(rows, []string{r.ID, r.State, number(r.Done), r.total(), s.ago(r.StartedAt), r.StartedBy, r.Reason})
	}
	switch {
	case rows != nil:
		s.table([]column{{name: "ID"}, {name: "STATE"}, {name: "QUEUED"}, {name: "OF"}, {name: "BEGUN", spare: 2}, {name: "BY", least: 6}, {name: "REASON", least: 8, spare: 1}}, rows)
		s.warn(queuedAgain)
	case len(known.Items) == 0:
		s.warn("There is none.")
	}
	return nil
}

// queuedAgain is what people should know of a redrive's numbers.
const queuedAgain = "QUEUED went back to the queue. That is not sent yet, and may fail again: notifyq tail -status SENT,FAILED,DEAD_LETTERED"

func (r *redrive) progress() string {
	return fmt.Sprintf("Redrive %s is %s: %s of %s went back to the queue", r.ID, r.State, number(r.Done), r.total())
}

// total is how many jobs it is about. The API counts for a moment only.
func (r *redrive) total() string {
	if r.More {
		return "more than " + number(r.Total)
	}
	return number(r.Total)
}

// Following a redrive: how often it is asked for, and how many answers in a row may be missing.
const (
	followEvery  = time.Second
	followMisses = 30
)

// follow tells how far a redrive is until it ends. It does not depend on whoever follows it.
func (s *session) follow(ctx context.Context, r *redrive, raw json.RawMessage) error {
	for misses := 0; r.State == "running"; {
		s.passing(r.progress())
		if !wait(ctx, cmp.Or(s.followEvery, followEvery)) {
			s.passing("")
			return &failure{exitRemain, fmt.Sprintf("the API goes on with it, %s of %s so far. Follow it: notifyq redrives follow %s. Stop it: notifyq redrives cancel %[3]s",
				number(r.Done), r.total(), r.ID)}
		}
		var now redrive
		text, err := s.get(ctx, "/redrives/"+url.PathEscape(r.ID), &now)
		switch {
		case err == nil:
			*r, raw, misses = now, text, 0
		case ctx.Err() == nil && (!isTemporary(err) || misses == followMisses):
			s.passing("")
			return err
		default:
			misses++
		}
	}
	s.passing("")
	if s.json {
		if err := s.object(raw); err != nil {
			return err
		}
	} else {
		s.say(r.progress())
	}
	switch r.State {
	case "done":
		return nil
	case "paused":
		return &failure{exitRemain, "some remain. Go on: notifyq redrives resume " + r.ID}
	case "failed":
		return &failure{exitRemain, "it ended too early: " + r.Failure + ". Go on: notifyq redrives resume " + r.ID}
	default:
		return &failure{exitRemain, "some remain: redrive them with the same flags"}
	}
}

// piece is how long the jobs of one request keep the provider busy, at the pace that was asked for.
const piece = 10 * time.Second

// redriveInPieces does with POST /notifications/retry what an API without redrives can.
func (s *session) redriveInPieces(ctx context.Context, r *redriveRequest, reason *string, yes bool) error {
	if err := s.needReason(ctx, reason); err != nil {
		return err
	}
	if !yes {
		if err := s.confirm(ctx, "Redrive all "+r.Status+" that you chose? This API can't count them first."); err != nil {
			return err
		}
	}
	body := struct {
		*redriveRequest
		Limit int `json:"limit"`
	}{r, maxPage}
	r.Reason = *reason
	if r.PerSecond > 0 {
		body.Limit = max(1, min(maxPage, int(r.PerSecond*piece.Seconds())))
	}
	done, total := 0, 0
	for {
		var step struct{ Retried, Remaining int }
		if _, err := s.post(ctx, "/notifications/retry", body, &step); err != nil {
			s.passing("")
			s.warn(number(done) + " were redriven.")
			return err
		}
		if done += step.Retried; total == 0 {
			total = done + step.Remaining
		}
		// What fails again meanwhile is found again. So it ends at the number that it began with.
		if step.Remaining == 0 || step.Retried == 0 || done >= total {
			s.passing("")
			return s.redriven(done, step.Remaining)
		}
		s.passing(number(done) + " of " + number(total))
		pace := time.Duration(0)
		if r.PerSecond > 0 {
			pace = time.Duration(float64(step.Retried) / r.PerSecond * float64(time.Second))
		}
		if !wait(ctx, pace) {
			s.passing("")
			return s.redriven(done, step.Remaining)
		}
	}
}

func (s *session) redriven(done, remaining int) error {
	if s.json {
		if err := s.object(fmt.Appendf(nil, `{"retried":%d,"remaining":%d}`, done, remaining)); err != nil {
			return err
		}
	} else {
		s.say(number(done) + " were redriven.")
	}
	if remaining > 0 {
		return &failure{exitRemain, number(remaining) + " remain: go on with the same command"}
	}
	return nil
}
