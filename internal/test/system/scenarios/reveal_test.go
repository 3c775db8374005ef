package scenarios

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/notifyq/notifyq"
)

// checkShownMessages compares what Reveal shows with what the providers got.
func (r *runner) checkShownMessages(ctx context.Context) (found []violation, err error) {
	for _, j := range r.jobs {
		shown, err := r.app.Reveal(ctx, j.ID, notifyq.Operation{Reason: "check"})
		if err != nil {
			return nil, err
		}
		if slices.ContainsFunc(j.requests, r.ccWasErased) { // a claimed job is sent with its old payload
			continue
		}
		if fault := shownFault(j, &shown); fault != "" {
			found = append(found, violation{"shown", fmt.Sprintf("%v %s, but shows %.300s with the notes %q", j, fault, shown.Message, shown.Notes)})
		}
	}
	return found, nil
}

func shownFault(j *job, shown *notifyq.Revealed) string {
	notes, accepted := strings.Join(shown.Notes, " "), filter(j.calls, (*call).acknowledged)
	switch {
	case j.Sensitive || !j.ErasedAt.IsZero() || j.Digest.Window > 0:
		if shown.Message != nil {
			return "has no message to show"
		}
	case j.Status != notifyq.StatusSent:
		if !strings.Contains(notes, "not been sent") && !strings.Contains(notes, "not recorded as sent") {
			return "was not sent"
		}
	case len(accepted) > 0 && j.Reason != notifyq.ReasonReported: // a report records no rendering
		c := accepted[len(accepted)-1]
		want := string(c.Payload)
		if c.UnsubscribeURL != "" {
			want = strings.ReplaceAll(want, c.UnsubscribeURL, "https://unsubscribe.invalid/link")
		}
		if string(shown.Message) != want || strings.Contains(notes, "changed") || strings.Contains(notes, "differed") {
			return fmt.Sprintf("was sent as %.300s", want)
		}
	}
	return ""
}
