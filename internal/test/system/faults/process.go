//go:build linux

package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/notifyq/notifyq/internal/test/faultproxy"
)

// process is one of the binaries, across restarts, with its own proxy to the database.
type process struct {
	name    string
	path    string
	environ []string
	link    *faultproxy.Proxy
	history *history
	journal *journal

	mu       sync.Mutex // serializes faults
	life     atomic.Pointer[life]
	problems []string // failures that no fault explains
}

// life is one execution of a process, from start to exit.
type life struct {
	cmd    *exec.Cmd
	stderr bytes.Buffer
	exited chan struct{}

	mu      sync.Mutex
	address string
}

const (
	startPatience = 60 * time.Second
	stopPatience  = 60 * time.Second
)

// start launches the process and waits until it listens.
func (p *process) start(ctx context.Context) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.begin(ctx)
}

func (p *process) begin(ctx context.Context) error {
	l := &life{cmd: exec.CommandContext(context.WithoutCancel(ctx), p.path), exited: make(chan struct{})}
	l.cmd.Env = p.environ
	l.cmd.Stderr = &l.stderr

	// Ctrl-C reaches only this process, which then stops its children. They are killed if it dies for any reason.
	l.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	stdout, err := l.cmd.StdoutPipe()
	if err != nil {
		return err
	}

	started := make(chan error, 1)
	go l.run(stdout, p.journal, started)

	if err := <-started; err != nil {
		return err
	}

	p.life.Store(l)
	deadline := time.After(startPatience)
	for l.base() == "" {
		select {
		case <-l.exited:
			return fmt.Errorf("%s exited during startup: %v: %s", p.name, l.cmd.ProcessState, l.stderr.String())
		case <-deadline:
			return errors.New(p.name + " did not start")
		case <-time.After(5 * time.Millisecond):
		}
	}

	p.history.started(p.name)
	return nil
}

// run locks its OS thread, because Linux sends Pdeathsig when the parent thread exits, not the parent process.
func (l *life) run(stdout io.Reader, log io.Writer, started chan<- error) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	defer close(l.exited)

	err := l.cmd.Start()
	started <- err
	if err != nil {
		return
	}

	lines := bufio.NewScanner(stdout)
	lines.Buffer(nil, 1<<20)

	for lines.Scan() {
		_, _ = log.Write(append(lines.Bytes(), '\n'))
		var line struct{ Msg, Address string }
		if l.base() == "" && json.Unmarshal(lines.Bytes(), &line) == nil && line.Msg == "process.started" {
			l.mu.Lock()
			l.address = line.Address
			l.mu.Unlock()
		}
	}

	_ = l.cmd.Wait()
}

// base returns the base URL, or "" until the process listens.
func (l *life) base() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.address == "" {
		return ""
	}
	return "http://" + l.address
}

// base returns the base URL of the current execution.
func (p *process) base() string {
	if l := p.life.Load(); l != nil {
		return l.base()
	}
	return ""
}

// kill sends SIGKILL and restarts the process after a delay.
func (p *process) kill(ctx context.Context, after time.Duration) error {
	p.mu.Lock()
	defer p.mu.Unlock()

	l := p.present()
	_ = l.cmd.Process.Kill()
	<-l.exited
	p.history.forget(p.name)
	p.judge(l)
	pause(ctx, after)
	return p.begin(ctx)
}

// present returns the current execution. It first records an unexpected exit, which the next fault would otherwise hide.
func (p *process) present() *life {
	l := p.life.Load()
	select {
	case <-l.exited:
		p.problems = append(p.problems, fmt.Sprintf("%s exited unexpectedly with %v: %s", p.name, l.cmd.ProcessState, l.stderr.String()))
	default:
	}
	return l
}

// freeze suspends the process for the duration.
func (p *process) freeze(ctx context.Context, duration time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	l := p.present()
	_ = l.cmd.Process.Signal(syscall.SIGSTOP)
	pause(ctx, duration)
	_ = l.cmd.Process.Signal(syscall.SIGCONT)
}

// restart shuts the process down gracefully and starts it again after a delay.
func (p *process) restart(ctx context.Context, after time.Duration) error {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.end() != 0 {
		p.history.forget(p.name)
	}

	pause(ctx, after)
	return p.begin(ctx)
}

// stop shuts the process down for the last time. No fault is active by then, so it must exit cleanly.
func (p *process) stop() {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.life.Load() == nil {
		return
	}

	if code := p.end(); code != 0 {
		p.problems = append(p.problems, fmt.Sprintf("%s exited with status %d although no fault was injected", p.name, code))
	}
}

// abandon kills the process if it is still running.
func (p *process) abandon() {
	l := p.life.Load()
	if l == nil {
		return
	}

	_ = l.cmd.Process.Kill()
	<-l.exited
	_ = p.journal.file.Close()
}

// end sends SIGTERM, records any undocumented kind of exit, and returns the exit code.
func (p *process) end() int {
	l := p.present()
	_ = l.cmd.Process.Signal(syscall.SIGTERM)
	select {
	case <-l.exited:
		p.judge(l)
	case <-time.After(stopPatience):
		p.problems = append(p.problems, p.name+" did not exit after SIGTERM")
		_ = l.cmd.Process.Kill()
		<-l.exited
	}

	return l.cmd.ProcessState.ExitCode()
}

// judge records an unexpected exit code or stderr output. 0 is a clean drain, 1 a drain that ran out of time or had no database,
// and -1 a kill. A panic exits with 2 and writes to stderr, as a data race does.
func (p *process) judge(l *life) {
	code := l.cmd.ProcessState.ExitCode()
	text := l.stderr.String()
	if code > 1 || (code != 1 && text != "") || strings.Contains(text, "DATA RACE") {
		p.problems = append(p.problems, fmt.Sprintf("%s exited with %v: %s", p.name, l.cmd.ProcessState, text))
	}
}

// pause waits for d or until ctx ends.
func pause(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}
