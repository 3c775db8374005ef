package cli

import (
	"context"
	"flag"
	"fmt"
	"strconv"
	"strings"
	"time"
)

func redriveCommand() command {
	return command{
		name: "redrive", args: "[ID…]", summary: "requeue failed or dead-lettered jobs",
		more: "Pass job IDs, or filters for a bulk redrive. A bulk redrive counts the jobs first and then runs on the server, even\n" +
			"if this command exits; see notifyq redrives. Expired and erased jobs are skipped.",
		example: `notifyq redrive -status DEAD_LETTERED -since 2h -per-second 20 -dry-run`,
		prepare: func(flags *flag.FlagSet) run {
			var r redriveRequest
			flags.StringVar(&r.Status, "status", "", "filter by `status`: DEAD_LETTERED (the default) or FAILED")
			flags.StringVar(&r.Channel, "channel", "", "filter by `channel`")
			flags.StringVar(&r.Recipient, "recipient", "", "filter by recipient `address`")
			flags.StringVar(&r.Since, "since", "", "only jobs that finished since this `time`: 2h for two hours ago, or 2026-01-02T03:00:00Z")
			flags.StringVar(&r.Until, "until", "", "only jobs that finished before this `time`")
			flags.StringVar(&r.Error, "error", "", "filter by last `error`, as shown by notifyq failures")
			flags.StringVar(&r.ErrorContains, "error-contains", "", "filter by `text` within the error, or by error code")
			flags.StringVar(&r.Tenant, "tenant", "", "filter by `tenant`")
			flags.StringVar(&r.CreatedSince, "created-since", "", "only jobs created since this `time`, as in notifyq list -since")
			flags.StringVar(&r.CreatedUntil, "created-until", "", "only jobs created before this `time`")
			flags.Float64Var(&r.PerSecond, "per-second", 0, "maximum `number` of jobs to redrive per second; 0 means no limit")
			flags.BoolVar(&r.DryRun, "dry-run", false, "count the matching jobs without redriving them")
			yes := flags.Bool("yes", false, "skip the confirmation prompt")
			reason := bindReason(flags)
			return func(s *session, ctx context.Context, args []string) (err error) {
				many := false
				flags.Visit(func(f *flag.Flag) {
					switch f.Name {
					case "status", "channel", "recipient", "since", "until", "error", "per-second", "error-contains", "tenant", "created-since", "created-until":
						many = true
					}
				})
				switch {
				case r.DryRun && !many && len(args) > 0:
					return usageError("-dry-run works with filters such as -status FAILED, not with job IDs")
				case many && len(args) > 0:
					return usageError("pass job IDs or filters, not both")
				case !many && !r.DryRun && len(args) == 0:
					return usageError("expected job IDs or a filter such as -status DEAD_LETTERED")
				case len(args) > 0:
					return s.changeEach(ctx, args, reason, jobAction{"retry", "redriven", func(j *job) string {
						return j.ID + " is " + j.Status + " again. To check on it: notifyq explain " + j.ID
					}})
				}
				if err := rejectEmpty(flags, "error-contains", "tenant", "created-since", "created-until"); err != nil {
					return err
				}
				for name, text := range map[string]*string{"-since": &r.Since, "-until": &r.Until, "-created-since": &r.CreatedSince, "-created-until": &r.CreatedUntil} {
					if *text, err = s.moment(name, *text); err != nil {
						return err
					}
				}
				return s.redriveMany(ctx, &r, reason, *yes)
			}
		},
	}
}

// moment parses an RFC 3339 time, or a duration before now.
func (s *screen) moment(name, text string) (string, error) {
	if text == "" {
		return "", nil
	}
	if days, err := strconv.ParseUint(strings.TrimSuffix(text, "d"), 10, 16); err == nil && strings.HasSuffix(text, "d") {
		text = fmt.Sprint(24*days, "h")
	}
	if ago, err := time.ParseDuration(text); err == nil && ago >= 0 {
		return s.now().Add(-ago).UTC().Format(time.RFC3339), nil
	}
	if t, err := time.Parse(time.RFC3339, text); err == nil {
		return t.UTC().Format(time.RFC3339Nano), nil
	}
	return "", usageError("%s must be a duration such as 90m, 2h or 7d, or a time such as 2026-01-02T03:00:00Z", name)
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

	Tenant        string `json:"tenant,omitempty"`
	ErrorContains string `json:"errorContains,omitempty"`
	CreatedSince  string `json:"createdSince,omitempty"`
	CreatedUntil  string `json:"createdUntil,omitempty"`
}

// suggestStatus prints a hint if the filters would match jobs in the other redrivable status.
func (s *session) suggestStatus(ctx context.Context, r redriveRequest) {
	if r.Status = map[string]string{"DEAD_LETTERED": "FAILED", "FAILED": "DEAD_LETTERED"}[r.Status]; r.Status == "" {
		return
	}
	var counted redrive
	if _, err := s.post(ctx, "/redrives", r, &counted); err == nil && counted.Total > 0 {
		s.warn("With -status " + r.Status + ", the filters match " + counted.jobs(r.Status) + ".")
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
	case isOlder(err) && !r.DryRun && r.Channel+r.Until+r.Error+r.Tenant+r.ErrorContains+r.CreatedSince+r.CreatedUntil == "":
		return s.redriveInBatches(ctx, r, reason, yes)
	case err != nil:
		return explainMissingRoute(err)
	case r.DryRun && s.json:
		return s.object(raw)
	case r.DryRun:
		s.println(counted.jobs(r.Status) + " would be redriven.")
	case counted.Total == 0:
		s.warn("No matching jobs to redrive.")
	}
	if counted.Total == 0 {
		s.suggestStatus(ctx, count)
	}
	if counted.Total == 0 || r.DryRun {
		return nil
	}
	if err := s.needReason(ctx, reason); err != nil {
		return err
	}
	if counted.Total > 1 && !yes {
		if err := s.confirm(ctx, "Redrive "+counted.jobs(r.Status)+"?"); err != nil {
			return err
		}
	}
	r.Reason = *reason
	var started redrive
	raw, err = s.post(ctx, "/redrives", r, &started)
	switch {
	case err != nil && (ctx.Err() != nil || isTemporary(err)):
		return fmt.Errorf("%w. The redrive may still have started: see notifyq redrives", err)
	case err != nil:
		return err
	}
	return s.follow(ctx, &started, raw)
}
