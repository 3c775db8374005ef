//go:build unix

package e2e_test

import (
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

// A worker is frozen mid-delivery until its lease expires. When it resumes, it cancels its call, and another worker
// delivers.
func TestSystemFrozenWorkerCancelsLostDeliveries(t *testing.T) {
	begin(t)
	gateway := newGateway(t)
	s := assemble(t, 0, gateway.settings()...)
	c := s.as(shop)
	frozen := s.worker("JOB_VISIBILITY_TIMEOUT_SECONDS=2")
	gateway.hold("ann")
	ann := c.schedule("ann")
	gateway.awaits("ann", 1)
	signal := func(sig syscall.Signal) { require.NoError(t, frozen.cmd.Process.Signal(sig)) }
	signal(syscall.SIGSTOP)
	defer signal(syscall.SIGCONT) // a frozen process cannot shut down
	s.worker()
	gateway.awaits("ann", 2)
	require.Zero(t, frozen.logged("job.cut_off", ann.ID))

	signal(syscall.SIGCONT)
	until(t, "the late call ends", func() bool { return frozen.logged("job.cut_off", ann.ID) == 1 })
	until(t, "its result is ignored", func() bool { return frozen.logged("job.claim_lost", ann.ID) == 1 })
	gateway.release("ann")
	require.Equal(t, 2, c.ends(ann.ID, "SENT").AttemptCount)
	require.Len(t, gateway.seen("ann"), 2)
}
