package notifyq

import (
	"github.com/google/uuid"
)

// waitingFallbackCause explains a fallback that is not due yet.
func waitingFallbackCause(job *Job) Cause {
	c := Cause{Code: CauseFallback, Text: "The job is the fallback for job " + job.FallbackFor.String() + ". It is sent if that job fails"}
	if deadline := job.NextAttemptAt; deadline.Sub(job.UpdatedAt) < Horizon && !deadline.Equal(job.ExpiresAt) {
		c.Text, c.Until = c.Text+" or is still pending at "+clock(deadline), deadline
	}
	c.Text += "."
	return c
}

// withFallback adds the other job of a pair to the cause of a finished job.
func withFallback(job *Job, c Cause) Cause {
	switch {
	case job.FallbackID != uuid.Nil && job.FallbackStarted:
		c.Text += " Its fallback, job " + job.FallbackID.String() + ", has taken its place."
		c.Do = "Check the fallback's status."
	case job.FallbackFor != uuid.Nil && job.Reason == ReasonFallbackUnused:
		c.Text += " It was the fallback for job " + job.FallbackFor.String() + ", which was sent, may have been sent, or was cancelled."
	}
	return c
}
