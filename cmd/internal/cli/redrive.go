package cli

import (
	"context"
	"flag"
	"fmt"
	"net/url"
	"time"
)

func redriveCommand() command {
	return command{
		name: "redrive", args: "[ID…]", does: "have failed or dead-lettered jobs delivered again",
		more: "Give ids, or flags that choose many. Many are counted first, and redriven at the API, which goes on without you:\n" +
			"see notifyq redrives. Expired and erased jobs are left out.",
		example: `notifyq redrive -status DEAD_LETTERED -since 2h -per-second 20 -dry-run`,
		prepare: func(flags *flag.FlagSet) run {
			var r redriveRequest
			var since, until string
			flags.StringVar(&r.Status, "status", "", "only of this `status`: DEAD_LETTERED, as it is without, or FAILED")
			flags.StringVar(&r.Channel, "channel", "", "only of this `channel`")
			flags.StringVar(&r.Recipient, "recipient", "", "only to this `address`")
			flags.StringVar(&since, "since", "", "only what ended since this `time`: 2h is two hours ago; or 2026-01-02T03:00:00Z")
			flags.StringVar(&until, "until", "", "only what ended before this `time`")
			flags.StringVar(&r.Error, "error", "", "only with this last `error`, as notifyq failures shows it")
			flags.Float64Var(&r.PerSecond, "per-second", 0, "this `number`, which the provider stands; 0 is all at once")
			flags.BoolVar(&r.DryRun, "dry-run", false, "only count them")
			yes := flags.Bool("yes", false, "don't ask before many")
			reason := bindReason(flags)
			return func(s *session, ctx context.Context, args []string) (err error) {
				many := false
				flags.Visit(func(f *flag.Flag) {
					switch f.Name {
					case "status", "channel", "recipient", "since", "until", "error", "per-second":
						many = true
					}
				})
				switch {
				case r.DryRun && !many && len(args) > 0:
					return misused("-dry-run counts what flags choose, such as -status FAILED. An id is one job, and needs no count")
				case many && len(args) > 0:
					return misused("give ids, or flags that choose many, not both")
				case !many && !r.DryRun && len(args) == 0:
					return misused("which? Give ids, or flags that choose many, such as -status DEAD_LETTERED")
				case len(args) > 0:
					return s.redriveEach(ctx, args, reason)
				}
				if r.Since, err = s.moment("-since", since); err != nil {
					return err
				}
				if r.Until, err = s.moment("-until", until); err != nil {
					return err
				}
				return s.redriveMany(ctx, &r, reason, *yes)
			}
		},
	}
}

// redriveEach redrives by id, one after the other, and goes on past those that can't be.
func (s *session) redriveEach(ctx context.Context, ids []string, reason *string) error {
	for _, id := range ids {
		if whole, ok := word(id); ok && !isID(id) {
			return misused("redrive takes ids of jobs, and %s is none. Find it: notifyq explain %s", id, whole)
		}
	}
	if err := s.needReason(ctx, reason); err != nil {
		return err
	}
	failed := 0
	for _, id := range ids {
		var after job
		raw, err := s.post(ctx, "/notifications/"+url.PathEscape(id)+"/retry", because{*reason}, &after)
		switch {
		case err != nil && len(ids) == 1:
			return err
		case err != nil:
			failed++
			s.warn(id + ": " + err.Error())
		case s.json:
			if err := s.object(raw); err != nil {
				return err
			}
		default:
			s.say(id + " is " + after.Status + " again. See what becomes of it: notifyq explain " + id)
		}
	}
	if failed > 0 {
		return &failure{exitRemain, fmt.Sprintf("%d of %d were not redriven", failed, len(ids))}
	}
	return nil
}

// moment reads a time, or how long ago it was.
func (s *screen) moment(name, text string) (string, error) {
	if text == "" {
		return "", nil
	}
	if ago, err := time.ParseDuration(text); err == nil && ago >= 0 {
		return s.now().Add(-ago).UTC().Format(time.RFC3339), nil
	}
	if t, err := time.Parse(time.RFC3339, text); err == nil {
		return t.UTC().Format(time.RFC3339Nano), nil
	}
	return "", misused("%s takes how long ago, such as 90m or 2h, or a time such as 2026-01-02T03:00:00Z", name)
}

// redriveRequest is the body of POST /redrives.
type redriveRequest struct {
	Status    string  `json:"status,omitempty"`
	Channel   string  `json:"channel,omitempty"`
	Recipient string  `json:"recipient,omitempty"`
	Since     string  `json:"since,omitempty"`
	Until     string  `json:"until,omitempty"`
	Error     string  `json:"error,omitempty"`
	PerSecond float64 `json:"perSecond,omitempty"`
	Reason    string  `json:"reason,omitempty"`
	DryRun    bool    `json:"dryRun,omitempty"`
}

// otherwise tells whoever chose no job of those that ended with the other status.
func (s *session) otherwise(ctx context.Context, r redriveRequest) {
	if r.Status = map[string]string{"DEAD_LETTERED": "FAILED", "FAILED": "DEAD_LETTERED"}[r.Status]; r.Status == "" {
		return
	}
	var counted redrive
	if _, err := s.post(ctx, "/redrives", r, &counted); err == nil && counted.Total > 0 {
		s.warn("But " + counted.total() + " " + r.Status + " would be: take -status " + r.Status)
	}
}

func (s *session) redriveMany(ctx context.Context, r *redriveRequest, reason *string, yes bool) error {
	if r.Status == "" {
		r.Status = "DEAD_LETTERED"
	}
	count := *r
	count.DryRun = true
	var counted redrive
	raw, err := s.post(ctx, "/redrives", count, &counted)
	switch {
	case isOlder(err) && !r.DryRun && r.Channel == "" && r.Until == "" && r.Error == "":
		return s.redriveInPieces(ctx, r, reason, yes)
	case err != nil:
		return needs(err)
	case r.DryRun && s.json:
		return s.object(raw)
	case r.DryRun:
		s.say(counted.total() + " " + r.Status + " would be redriven.")
	case counted.Total == 0:
		s.warn("There is none to redrive.")
	}
	if counted.Total == 0 {
		s.otherwise(ctx, count)
	}
	if counted.Total == 0 || r.DryRun {
		return nil
	}
	if err := s.needReason(ctx, reason); err != nil {
		return err
	}
	if counted.Total > 1 && !yes {
		if err := s.confirm(ctx, "Redrive "+counted.total()+" "+r.Status+"?"); err != nil {
			return err
		}
	}
	r.Reason = *reason
	var started redrive
	raw, err = s.post(ctx, "/redrives", r, &started)
	switch {
	case err != nil && (ctx.Err() != nil || isTemporary(err)):
		return fmt.Errorf("%w. It may have begun all the same: see notifyq redrives", err)
	case err != nil:
		return err
	}
	return s.follow(ctx, &started, raw)
}
