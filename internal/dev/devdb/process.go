package devdb

import (
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"time"
)

// shutdown is a PostgreSQL shutdown mode.
type shutdown int

const (
	fastShutdown      shutdown = iota // close connections, flush and exit
	immediateShutdown                 // exit now and recover at the next start
)

// stopTimeout is how long to wait for a shutdown before escalating.
const stopTimeout = 10 * time.Second

// process is a started child process.
type process struct {
	cmd  *exec.Cmd
	done chan struct{}
	err  error // exit error, set once done is closed
}

// startProcess runs cmd with its output appended to a file. Linux sends the parent-death signal when the starting thread
// exits, not the process, so the goroutine stays locked to its thread until the child has exited.
func startProcess(cmd *exec.Cmd, logPath string) (*process, error) {
	log, err := os.OpenFile(logPath, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, err
	}
	defer func() { _ = log.Close() }() // the program has a copy
	cmd.Stdout = log
	cmd.Stderr = log

	p := &process{cmd: cmd, done: make(chan struct{})}
	started := make(chan error, 1)
	go func() {
		defer close(p.done)

		runtime.LockOSThread()
		defer runtime.UnlockOSThread()

		err := cmd.Start()
		started <- err
		if err != nil {
			return
		}

		p.err = cmd.Wait()
	}()

	if err := <-started; err != nil {
		<-p.done
		return nil, err
	}
	return p, nil
}

func (p *process) pid() int { return p.cmd.Process.Pid }

func (p *process) ended() bool {
	select {
	case <-p.done:
		return true
	default:
		return false
	}
}

// wait returns the program's error.
func (p *process) wait() error {
	<-p.done
	return p.err
}

// stop shuts the server down in the given mode and escalates on timeout, because the server must not be left running.
func (p *process) stop(how shutdown) error {
	if how == fastShutdown && p.tryShutdown(fastShutdown) {
		return nil
	}
	if p.tryShutdown(immediateShutdown) {
		return nil
	}

	if err := p.cmd.Process.Kill(); err != nil {
		return fmt.Errorf("kill the server: %w", err)
	}

	<-p.done
	return nil
}

// tryShutdown requests a shutdown and reports whether the server exited in time.
func (p *process) tryShutdown(how shutdown) bool {
	// An error means that the process has exited or cannot be signalled. The timeout covers both.
	_ = askToEnd(p.cmd, how)
	timeout := time.NewTimer(stopTimeout)
	defer timeout.Stop()

	select {
	case <-p.done:
		return true
	case <-timeout.C:
		return false
	}
}
