package cli

import (
	"cmp"
	"context"
	"flag"
	"slices"
	"strings"
	"time"
)

func tailCommand() command {
	return command{
		name: "tail", summary: "print jobs as they fail, until interrupted",
		more: "Prints the latest ten jobs, then polls for more. Each poll reads jobs by creation time, newest first, so a job that\n" +
			"finishes late can be missed if 200 or more newer jobs have the same status.",
		example: "notifyq tail -status FAILED,DEAD_LETTERED,SENT",
		prepare: func(flags *flag.FlagSet) run {
			statuses := flags.String("status", "FAILED,DEAD_LETTERED", "comma-separated final `statuses` to follow")
			channel := flags.String("channel", "", "filter by `channel`")
			every := flags.Duration("every", 2*time.Second, "polling `interval`")
			return func(s *session, ctx context.Context, args []string) error {
				if len(args) > 0 || *every < 100*time.Millisecond {
					return usageError("tail takes no arguments, and -every must be at least 100ms")
				}
				t := tail{session: s, known: map[string]time.Time{}}
				for status := range strings.SplitSeq(*statuses, ",") {
					t.filters = append(t.filters, filter{Status: strings.TrimSpace(status), Channel: *channel, Limit: tailWindow})
				}
				return t.run(ctx, *every)
			}
		},
	}
}

// tail tracks the jobs that it has already seen.
type tail struct {
	*session
	filters []filter
	known   map[string]time.Time // finish time by job ID
	begin   time.Time            // jobs that finished earlier are ignored
}

// The number of jobs read per status and poll, and the number printed at startup.
const (
	tailWindow = 200
	tailFirst  = 10
)

func (t *tail) run(ctx context.Context, every time.Duration) error {
	first := true
	for {
		fresh, err := t.poll(ctx)
		switch {
		case ctx.Err() != nil:
			return nil // interrupted
		case err != nil && (first || !isTemporary(err)):
			return err
		case err != nil:
			t.warn(err.Error())
		}
		if first && len(fresh) > 0 {
			t.begin = fresh[len(fresh)-1].endedAt()
			fresh = fresh[max(0, len(fresh)-tailFirst):]
		}
		for i := range fresh {
			if err := t.printJob(&fresh[i]); err != nil {
				return err
			}
		}
		if first {
			t.warn("Waiting for more jobs. Press Ctrl-C to stop.")
		}
		first = false
		if !wait(ctx, every) {
			return nil
		}
	}
}

// poll returns newly finished jobs, oldest first.
func (t *tail) poll(ctx context.Context) (fresh []job, err error) {
	for _, f := range t.filters {
		looked := 0
		_, err := t.search(ctx, f, 0, func(j *job) bool {
			looked++
			ended := j.endedAt()
			isNew := !t.known[j.ID].Equal(ended) && !ended.Before(t.begin)
			if isNew {
				fresh = append(fresh, *j)
			}
			return looked < tailWindow || (isNew && !t.begin.IsZero())
		})
		if err != nil {
			return nil, err
		}
	}
	for i := range fresh {
		t.known[fresh[i].ID] = fresh[i].endedAt()
	}
	slices.SortStableFunc(fresh, func(a, b job) int {
		return cmp.Or(a.endedAt().Compare(b.endedAt()), strings.Compare(a.ID, b.ID))
	})
	return fresh, nil
}

func (t *tail) printJob(j *job) error {
	if t.json {
		return t.object(j.raw)
	}
	line := " " + j.Channel + " " + j.ID + " " + j.Recipient
	if why := cmp.Or(j.LastError, j.Reason); why != "" && j.Status != "SENT" {
		line += ": " + why
	}
	at := j.endedAt().In(t.now().Location()).Format("15:04:05 ")
	line = plain(line)
	if t.width > 0 {
		line = cut(line, t.width-len(at)-len(j.Status))
	}
	t.headline(colourOf(j.Status), at+j.Status, line)
	return nil
}
