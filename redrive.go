package notifyq

import (
	"context"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/operate/redrives"
	"github.com/notifyq/notifyq/notifyqtype"
)

// Redrive requeues a failed or dead-lettered job for immediate delivery, with the same delivery key and a reset attempt
// count. LastError is kept until the next attempt. A job that does not qualify is returned with [ErrNotRedrivable].
//
// If a provider has refused the job's address as dead, every kind of redrive also removes that [Suppression].
func (c *Client) Redrive(ctx context.Context, id uuid.UUID, op Operation) (job Job, err error) {
	return redrives.One(ctx, c.base(), id, op)
}

// RedriveParams selects jobs for [Client.RedriveMany]. See [notifyqtype.RedriveParams].
type RedriveParams = notifyqtype.RedriveParams

// Redriven is the result of a bulk redrive. See [notifyqtype.Redriven].
type Redriven = notifyqtype.Redriven

// RedriveMany redrives up to 1,000 failed or dead-lettered jobs, oldest first. Concurrent calls never redrive the same
// job twice. For larger backlogs, see [Client.StartRedrive].
//
// Under a short statement timeout, the work is split into several transactions. If a later one fails, RedriveMany
// returns the partial result without an error.
func (c *Client) RedriveMany(ctx context.Context, p RedriveParams) (Redriven, error) {
	return redrives.Many(ctx, c.base(), p)
}

// StartRedriveParams selects jobs for [Client.StartRedrive]. See [notifyqtype.StartRedriveParams].
type StartRedriveParams = notifyqtype.StartRedriveParams

// Redrive is a background task that redrives any number of jobs. See [notifyqtype.Redrive].
type Redrive = notifyqtype.Redrive

// RedriveState is the state of a background redrive. See [notifyqtype.RedriveState].
type RedriveState = notifyqtype.RedriveState

// Redrive states. See [notifyqtype.RedriveState].
const (
	RedriveCounted   = notifyqtype.RedriveCounted
	RedriveRunning   = notifyqtype.RedriveRunning
	RedrivePaused    = notifyqtype.RedrivePaused
	RedriveFailed    = notifyqtype.RedriveFailed
	RedriveDone      = notifyqtype.RedriveDone
	RedriveCancelled = notifyqtype.RedriveCancelled
)

// StartRedrive counts the jobs that match p and starts a background redrive, which workers carry out. Use
// [Client.GetRedrive] to follow its progress.
//
// A redrive with PerSecond waits while its requeued jobs are not being claimed. It keeps its rate after a pause, quiet hours, an
// open circuit or a worker outage, whereas the jobs of [Client.RedriveMany] are then due together. Jobs that are less than two
// seconds late, or about to expire, are not delayed again.
func (c *Client) StartRedrive(ctx context.Context, p StartRedriveParams) (Redrive, error) {
	return redrives.Start(ctx, c.base(), p)
}

// GetRedrive returns the redrive with the given ID, or [ErrNotFound]. A tenant-scoped client sees only redrives started
// by clients of the same tenant.
func (c *Client) GetRedrive(ctx context.Context, id uuid.UUID) (r Redrive, err error) {
	return redrives.Get(ctx, c.base(), id)
}

// Redrives returns up to 1,000 redrives, newest first. It lists those that [Client.GetRedrive] can see.
func (c *Client) Redrives(ctx context.Context) ([]Redrive, error) {
	return redrives.List(ctx, c.base())
}

// PauseRedrive pauses a redrive until [Client.ResumeRedrive] is called. Jobs that are already requeued are still
// delivered. A paused or failed redrive is returned unchanged. A finished redrive is returned with [ErrRedriveOver].
func (c *Client) PauseRedrive(ctx context.Context, id uuid.UUID, op Operation) (Redrive, error) {
	return redrives.Change(ctx, c.base(), id, RedrivePaused, op, RedriveRunning)
}

// ResumeRedrive resumes a paused or failed redrive. A running redrive is returned unchanged. A finished redrive is
// returned with [ErrRedriveOver].
func (c *Client) ResumeRedrive(ctx context.Context, id uuid.UUID, op Operation) (Redrive, error) {
	return redrives.Change(ctx, c.base(), id, RedriveRunning, op, RedrivePaused, RedriveFailed)
}

// CancelRedrive stops a redrive permanently. Jobs that are already requeued stay in the queue. A cancelled redrive is
// returned unchanged. A completed redrive is returned with [ErrRedriveOver].
func (c *Client) CancelRedrive(ctx context.Context, id uuid.UUID, op Operation) (Redrive, error) {
	return redrives.Change(ctx, c.base(), id, RedriveCancelled, op, RedriveRunning, RedrivePaused, RedriveFailed)
}
