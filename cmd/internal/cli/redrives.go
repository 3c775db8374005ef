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

// redrive is a bulk redrive, which runs on the server.
type redrive struct {
	ID, State, Failure, Reason string
	Status, Channel, StartedBy string
	Total, Done                int  // Done counts requeued jobs
	More                       bool // Total is a lower bound
	StartedAt, EndedAt         time.Time
}

func redrivesCommand() command {
	return command{
		name: "redrives", args: "[follow|pause|resume|cancel ID]", summary: "list or control bulk redrives",
		more: "A bulk redrive requeues jobs at a set rate. Workers then deliver them, and some may fail again. follow only shows\n" +
			"progress: Ctrl-C leaves the redrive running. Use cancel to stop it.",
		example: "notifyq redrives",
		prepare: func(flags *flag.FlagSet) run {
			reason := bindReason(flags)
			return func(s *session, ctx context.Context, args []string) error {
				switch {
				case len(args) == 0:
					return s.redrives(ctx)
				case len(args) != 2:
					return usageError("expected follow, pause, resume or cancel, and a redrive ID")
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
					raw, err := s.post(ctx, path+"/"+args[0], reasonBody{*reason}, &r)
					if err == nil && s.json {
						return s.object(raw)
					}
					if err == nil {
						s.println(r.progress())
					}
					return err
				default:
					return usageError("unknown action %s: expected follow, pause, resume or cancel", args[0])
				}
			}
		},
	}
}

func (s *session) redrives(ctx context.Context) error {
	var known items[json.RawMessage]
	if _, err := s.get(ctx, "/redrives", &known); err != nil {
		return explainMissingRoute(err)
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
		s.table([]column{{name: "ID"}, {name: "STATE"}, {name: "REQUEUED"}, {name: "TOTAL"}, {name: "STARTED", dropOrder: 2}, {name: "BY", minWidth: 6}, {name: "REASON", minWidth: 8, dropOrder: 1}}, rows)
		s.warn(queuedAgain)
	case len(known.Items) == 0:
		s.warn("No redrives found.")
	}
	return nil
}

const queuedAgain = "Requeued jobs may fail again. To watch the results: notifyq tail -status SENT,FAILED,DEAD_LETTERED"

func (r *redrive) progress() string {
	return fmt.Sprintf("Redrive %s (%s): %s of %s jobs requeued", r.ID, r.State, number(r.Done), r.total())
}

// total formats the number of matching jobs, which is a lower bound if the API stopped counting early.
func (r *redrive) total() string {
	if r.More {
		return "more than " + number(r.Total)
	}
	return number(r.Total)
}

// jobs formats the total with a status, as in "39 FAILED jobs".
func (r *redrive) jobs(status string) string {
	if r.Total == 1 {
		return r.total() + " " + status + " job"
	}
	return r.total() + " " + status + " jobs"
}

// The polling interval of follow, and the number of consecutive temporary errors that it tolerates.
const (
	followEvery  = time.Second
	followMisses = 30
)

// follow shows a redrive's progress until it stops running.
func (s *session) follow(ctx context.Context, r *redrive, raw json.RawMessage) error {
	for misses := 0; r.State == "running"; {
		s.showProgress(r.progress())
		if !wait(ctx, cmp.Or(s.followEvery, followEvery)) {
			s.showProgress("")
			return &failure{exitRemain, fmt.Sprintf("the redrive continues on the server (%s of %s so far). To follow it: notifyq redrives follow %s. To stop it: notifyq redrives cancel %[3]s",
				number(r.Done), r.total(), r.ID)}
		}
		var now redrive
		text, err := s.get(ctx, "/redrives/"+url.PathEscape(r.ID), &now)
		switch {
		case err == nil:
			*r, raw, misses = now, text, 0
		case ctx.Err() == nil && (!isTemporary(err) || misses == followMisses):
			s.showProgress("")
			return err
		default:
			misses++
		}
	}
	s.showProgress("")
	if s.json {
		if err := s.object(raw); err != nil {
			return err
		}
	} else {
		s.println(r.progress())
	}
	switch r.State {
	case "done":
		return nil
	case "paused":
		return &failure{exitRemain, "the redrive is paused. To continue: notifyq redrives resume " + r.ID}
	case "failed":
		return &failure{exitRemain, "the redrive failed: " + r.Failure + ". To continue: notifyq redrives resume " + r.ID}
	default:
		return &failure{exitRemain, "some jobs remain: start a new redrive with the same filters"}
	}
}

// batchSpan sizes a batch: it holds as many jobs as the requested rate allows in this time.
const batchSpan = 10 * time.Second

// redriveInBatches falls back to POST /notifications/retry for an API that has no /redrives.
func (s *session) redriveInBatches(ctx context.Context, r *redriveRequest, reason *string, yes bool) error {
	if err := s.needReason(ctx, reason); err != nil {
		return err
	}
	if !yes {
		if err := s.confirm(ctx, "Redrive all matching "+r.Status+" jobs? This API version cannot count them first."); err != nil {
			return err
		}
	}
	body := struct {
		*redriveRequest
		Limit int `json:"limit"`
	}{r, maxPage}
	r.Reason = *reason
	if r.PerSecond > 0 {
		body.Limit = max(1, min(maxPage, int(r.PerSecond*batchSpan.Seconds())))
	}
	done, total := 0, 0
	for {
		var step struct{ Retried, Remaining int }
		if _, err := s.post(ctx, "/notifications/retry", body, &step); err != nil {
			s.showProgress("")
			s.warn(count(done, "job") + " redriven.")
			return err
		}
		if done += step.Retried; total == 0 {
			total = done + step.Remaining
		}
		// Jobs that fail again match the filter again, so stop at the initial total.
		if step.Remaining == 0 || step.Retried == 0 || done >= total {
			s.showProgress("")
			return s.redriven(done, step.Remaining)
		}
		s.showProgress(number(done) + " of " + number(total))
		delay := time.Duration(0)
		if r.PerSecond > 0 {
			delay = time.Duration(float64(step.Retried) / r.PerSecond * float64(time.Second))
		}
		if !wait(ctx, delay) {
			s.showProgress("")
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
		s.println(count(done, "job") + " redriven.")
	}
	if remaining > 0 {
		return &failure{exitRemain, count(remaining, "job") + " remaining: run the same command to continue"}
	}
	return nil
}
