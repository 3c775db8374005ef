package cli

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"net/url"
	"strconv"

	"github.com/notifyq/notifyq/internal/wire/api"
)

func eventsCommand() command {
	return command{
		name:    "events",
		args:    "[redrive [ID…]]",
		summary: "list or redrive parked events",
		details: "Without arguments, lists the first 50 parked events. redrive takes event IDs, filters or -all. For the events of a\n" +
			"disabled endpoint, use notifyq enable instead.",
		example: `notifyq events redrive -endpoint default -per-second 20 -yes -reason "endpoint fixed"`,
		access:  "access to all tenants with the scope read, or operate to redrive",
		prepare: func(flags *flag.FlagSet) runFunc {
			var req api.RetryEvents
			flags.StringVar(&req.Endpoint, "endpoint", "", "filter by webhook endpoint `name`")
			flags.StringVar(&req.ParkedReason, "parked-reason", "",
				"redrive only events parked for this `reason`: exhausted, refused or disabled")
			bindTime(flags, &req.Since, "since",
				"redrive only events parked since this `time`: 2h for two hours ago, or 2026-01-02T03:00:00Z")
			flags.Float64Var(&req.PerSecond, "per-second", 0, "maximum `number` of events to redrive per second; 0 means no limit")
			all := flags.Bool("all", false, "list or redrive all matching events")
			yes := flags.Bool("yes", false, "skip the confirmation prompt")
			reason := bindReason(flags)

			return func(s *session, ctx context.Context, args []string) error {
				bulk := *all || req != api.RetryEvents{}
				hasIDs := len(args) > 1
				switch {
				case len(args) == 0 && req != api.RetryEvents{Endpoint: req.Endpoint}:
					return usageError("-parked-reason, -since and -per-second apply only to notifyq events redrive")
				case len(args) == 0:
					return s.listEvents(ctx, req.Endpoint, *all)
				case args[0] != "redrive":
					return usageError("unknown action %s: expected redrive", args[0])
				case bulk == hasIDs:
					return usageError("pass either event IDs, or filters or -all")
				}

				if err := s.resolveTime("-since", &req.Since); err != nil {
					return err
				}

				if err := s.requireReason(ctx, reason); err != nil {
					return err
				}

				req.Reason = *reason
				if hasIDs {
					return s.redriveEachEvent(ctx, args[1:], req.Reason)
				}

				return s.redriveEvents(ctx, req, *yes)
			}
		},
	}
}

func (s *session) listEvents(ctx context.Context, endpoint string, all bool) error {
	query := url.Values{}
	if endpoint != "" {
		query.Set("endpoint", endpoint)
	}
	if all {
		query.Set("limit", strconv.Itoa(maxPage))
	}

	var found []json.RawMessage
	for {
		var page items[json.RawMessage]
		if _, err := s.get(ctx, "/events/parked?"+query.Encode(), &page); err != nil {
			return explainMissingRoute(err)
		}

		found = append(found, page.Items...)
		query.Set("cursor", page.NextCursor)

		if page.NextCursor == "" || !all {
			break
		}
	}

	header := []column{
		{name: "ID"},
		{name: "PARKED"},
		{name: "TOPIC", dropOrder: 1},
		{name: "ENDPOINT", minWidth: 8},
		{name: "REASON", dropOrder: 2},
		{name: "ERROR", minWidth: 16},
	}
	err := printItems(s, found, "No events are parked.", header, func(e *api.ParkedEvent) []string {
		return []string{e.ID, s.ago(e.ParkedAt.Time), e.Topic, string(e.Endpoint), e.ParkedReason, string(e.LastError)}
	})

	if query.Get("cursor") != "" {
		s.warn("More events may be parked. Add -all to list them.")
	}
	return err
}

// redriveEachEvent redrives the events one by one, and continues after errors.
func (s *session) redriveEachEvent(ctx context.Context, ids []string, reason string) error {
	for _, id := range ids {
		if !isID(id) {
			return usageError("%s is not an event ID. To find the ID: notifyq events", id)
		}
	}

	failed := 0
	for _, id := range ids {
		raw, err := s.post(ctx, "/events/"+id+"/retry", api.Reason{Reason: reason}, &api.EventRetried{})
		if err != nil {
			if len(ids) == 1 {
				return err
			}

			failed++
			s.warn(id + ": " + err.Error())
			continue
		}

		if err := s.printResult(raw, "Event "+id+" is pending again."); err != nil {
			return err
		}
	}

	if failed > 0 {
		return &exitError{code: exitRemain, text: fmt.Sprintf("%d of %d events could not be redriven", failed, len(ids))}
	}
	return nil
}

// redriveEvents redrives all matching events and reports the result.
func (s *session) redriveEvents(ctx context.Context, req api.RetryEvents, yes bool) error {
	if !yes {
		if err := s.confirm(ctx, "Redrive all matching parked events?"); err != nil {
			return err
		}
	}

	done, remaining, err := s.redriveEventBatches(ctx, req)
	if err != nil {
		if done > 0 {
			return &exitError{code: exitRemain, text: countNoun(done, "event") + " redriven before an error: " + err.Error()}
		}
		return explainMissingRoute(err)
	}

	if !s.json {
		s.println(countNoun(done, "event") + " redriven.")
	}

	if remaining > 0 {
		return &exitError{code: exitRemain, text: countNoun(remaining, "event") + " still parked: see notifyq events"}
	}
	return nil
}

// redriveEventBatches stops after as many events as matched at first, because events that fail are parked again. With an
// error, done counts the earlier batches.
func (s *session) redriveEventBatches(ctx context.Context, req api.RetryEvents) (done, remaining int, err error) {
	const batchSize = 1000

	var batch api.EventsRetried
	total := batchSize // until the first response gives the real number
	for done < total {
		req.Limit = min(batchSize, total-done)
		raw, err := s.post(ctx, "/events/retry", req, &batch)
		if err != nil {
			return done, 0, err
		}
		if err := s.printResult(raw); err != nil {
			return done, 0, err
		}

		if batch.Retried == 0 {
			break
		}
		if done == 0 {
			total = batch.Retried + batch.Remaining
		}
		done += batch.Retried
	}

	return done, batch.Remaining, nil
}
