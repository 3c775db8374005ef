package console

import (
	"context"
	"net/http"
	"regexp"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
)

// maxRedrives limits the list of redrives.
const maxRedrives = 50

var errNoRedrive = &pageError{
	status: http.StatusNotFound,
	title:  "Redrive not found",
	Do:     "Check the ID. The redrive may belong to another tenant.",
}

// redrive adds template methods to a bulk redrive.
type redrive struct{ notifyq.Redrive }

// serveRedrives serves the most recent bulk redrives.
func (s *site) serveRedrives(req *request) error {
	found, err := req.client.Redrives(req.ctx())
	if err != nil {
		return err
	}

	found = found[:min(len(found), maxRedrives)]
	shown := make([]redrive, len(found))
	for i := range found {
		shown[i] = redrive{found[i]}
	}

	req.render(http.StatusOK, "redrives", "Bulk redrives", shown)
	return nil
}

// serveRedrive serves the progress of one bulk redrive.
func (s *site) serveRedrive(req *request) error {
	id, err := uuid.Parse(req.r.PathValue("id"))
	if err != nil {
		return errNoRedrive
	}

	r, err := req.client.GetRedrive(req.ctx(), id)
	if err != nil {
		return replaceNotFound(err, errNoRedrive)
	}

	req.render(http.StatusOK, "redrive", "Redrive of "+redrive{r}.Chosen(), redrive{r})
	return nil
}

func (s *site) pauseRedrive(req *request) error {
	return changeRedrive(req, req.client.PauseRedrive, "Redrive paused.")
}

func (s *site) resumeRedrive(req *request) error {
	return changeRedrive(req, req.client.ResumeRedrive, "Redrive resumed.")
}

func (s *site) cancelRedrive(req *request) error {
	return changeRedrive(req, req.client.CancelRedrive, "Redrive cancelled. Jobs that were already requeued stay in the queue.")
}

func changeRedrive(
	req *request,
	change func(ctx context.Context, id uuid.UUID, op notifyq.Operation) (notifyq.Redrive, error),
	notice string,
) error {
	op, err := req.operation()
	if err != nil {
		return err
	}

	id, err := uuid.Parse(req.r.PathValue("id"))
	if err != nil {
		return errNoRedrive
	}

	if _, err := change(req.ctx(), id, op); err != nil {
		return replaceNotFound(err, errNoRedrive)
	}

	return req.done("redrives/"+id.String(), notice)
}

// Chosen formats the number of matching jobs.
func (r redrive) Chosen() string {
	if r.More {
		return "more than " + countNoun(r.Total, "job")
	}
	return countNoun(r.Total, "job")
}

// Class returns the CSS class of the state badge.
func (r redrive) Class() string {
	switch r.State {
	case notifyq.RedriveDone:
		return "good"
	case notifyq.RedriveRunning:
		return "open"
	case notifyq.RedrivePaused:
		return "warn"
	case notifyq.RedriveFailed:
		return "bad"
	default:
		return "off"
	}
}

// Of returns the maximum of the progress bar. Done can exceed Total.
func (r redrive) Of() int { return max(r.Total, r.Done, 1) }

// Takes estimates the remaining time. It returns "" if the redrive has finished or has no rate limit.
func (r redrive) Takes() string {
	left := r.Total - r.Done
	if r.PerSecond == 0 || left <= 0 || !r.EndedAt.IsZero() {
		return ""
	}

	seconds := min(float64(left)/r.PerSecond, maxSeconds)
	return formatSpan(time.Duration(seconds * float64(time.Second)))
}

// maxSeconds fits into a time.Duration.
const maxSeconds = 9e9

var jobIDPattern = regexp.MustCompile(`[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}`)

// StoppedAt returns the ID of the job that caused the redrive to fail.
func (r redrive) StoppedAt() string { return jobIDPattern.FindString(r.Failure) }
