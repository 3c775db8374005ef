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
		name: "tail", does: "follow what fails, a line each, until Ctrl-C",
		more: "It begins with the latest ten. It asks POST /notifications/search for each status again and again, where the newest jobs come\n" +
			"first, and reads on until it meets one that it knows. So a job that fails long after it was made shows only as long as fewer\n" +
			"than 200 younger ones have the same status.",
		example: "notifyq tail -status FAILED,DEAD_LETTERED,SENT",
		prepare: func(flags *flag.FlagSet) run {
			statuses := flags.String("status", "FAILED,DEAD_LETTERED", "`statuses` to follow, of those in which jobs end")
			channel := flags.String("channel", "", "only of this `channel`")
			every := flags.Duration("every", 2*time.Second, "how `often` to ask")
			return func(s *session, ctx context.Context, args []string) error {
				if len(args) > 0 || *every < 100*time.Millisecond {
					return misused("tail takes flags only, and -every 100ms or more")
				}
				t := tail{session: s, known: map[string]time.Time{}}
				for status := range strings.SplitSeq(*statuses, ",") {
					t.filters = append(t.filters, filter{Status: strings.TrimSpace(status), Channel: *channel, Limit: tailLook})
				}
				return t.run(ctx, *every)
			}
		},
	}
}

// tail is what has been printed, or was there before.
type tail struct {
	*session
	filters []filter
	known   map[string]time.Time // ids, and when the job ended
	begin   time.Time            // what ended before is old, whenever it comes into sight
}

// Of each status.
const (
	tailLook  = 200
	tailFirst = 10
)

func (t *tail) run(ctx context.Context, every time.Duration) error {
	first := true
	for {
		fresh, err := t.look(ctx)
		switch {
		case ctx.Err() != nil:
			return nil // it was told to stop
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
			if err := t.tell(&fresh[i]); err != nil {
				return err
			}
		}
		if first {
			t.warn("From here on as it happens, until Ctrl-C.")
		}
		first = false
		if !wait(ctx, every) {
			return nil
		}
	}
}

// look returns what is new, the oldest first.
func (t *tail) look(ctx context.Context) (fresh []job, err error) {
	for _, f := range t.filters {
		looked := 0
		_, err := t.search(ctx, f, 0, func(j *job) bool {
			looked++
			ended := j.endedAt()
			isNew := !t.known[j.ID].Equal(ended) && !ended.Before(t.begin)
			if isNew {
				fresh = append(fresh, *j)
			}
			return looked < tailLook || (isNew && !t.begin.IsZero())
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

func (t *tail) tell(j *job) error {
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
