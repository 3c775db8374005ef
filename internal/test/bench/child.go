package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"os/exec"
	"syscall"
	"time"
)

// task describes the work of a child process. Separate processes keep one contender's heap, goroutines and
// connections out of another's figures.
type task struct {
	Do  string // a key of children
	DSN string

	Jobs         int           `json:",omitempty"`
	PayloadBytes int           `json:",omitempty"` // 0: a short payload
	Tenant       string        `json:",omitempty"` // the owner of all jobs
	Tenants      int           `json:",omitempty"` // if set, jobs are spread evenly over this many tenants
	TenantLimits bool          `json:",omitempty"` // the tenants have limits that are never reached
	Apart        bool          `json:",omitempty"` // the worker does not share the client, as in another process
	Wake         bool          `json:",omitempty"` // call Wake after each commit
	Idle         time.Duration `json:",omitempty"` // the pause before the first job
	Limited      bool          `json:",omitempty"` // apply a per-recipient rate limit; recipients are distinct
	Gated        bool          `json:",omitempty"` // jobs have a group and a category
	CategoryMax  int           `json:",omitempty"` // the category's hourly limit per recipient; 0: none
	Suppressions int           `json:",omitempty"` // entries on the suppression list
	Held         bool          `json:",omitempty"` // another transaction holds a snapshot open during the run
	Secure       bool          `json:",omitempty"` // SMTP uses STARTTLS and AUTH
	Cancel       bool          `json:",omitempty"` // cancel the group instead of pausing it
	Workers      int           `json:",omitempty"` // processes that share the work
	Clients      int           `json:",omitempty"` // goroutines or connections
	PerSecond    float64       `json:",omitempty"` // jobs scheduled per second
	Lasting      time.Duration `json:",omitempty"`
	Finished     int           `json:",omitempty"` // preexisting finished jobs
	Tomorrow     int           `json:",omitempty"` // jobs that are due tomorrow
	Folder       string        `json:",omitempty"` // where graphile-worker is installed
	Binary       string        `json:",omitempty"` // notifyq-api

	// Worker settings. 0 selects the high-throughput value.
	Concurrency int `json:",omitempty"`
	BatchSize   int `json:",omitempty"`
	// Untuned uses the adaptive batch size, or River's default fetch settings. Delivering is the duration of each delivery.
	Untuned    bool          `json:",omitempty"`
	Delivering time.Duration `json:",omitempty"`

	build string // the binary that runs the task; empty: this one
}

// figures holds results by name. The name includes the unit.
type figures map[string]float64

// childArg, as the only argument, makes this program a child: it reads a task from its standard input, and writes figures
// to its standard output.
const childArg = "child"

// children maps task names to their implementations.
func children() map[string]func(context.Context, task) (figures, error) {
	all := map[string]func(context.Context, task) (figures, error){
		"notifyq drain":       drainNotifyq,
		"notifyq worker":      workNotifyq,
		"notifyq past":        makePast,
		"notifyq schedule":    scheduleNotifyq,
		"notifyq latency":     latencyNotifyq,
		"notifyq sustained":   sustainedNotifyq,
		"notifyq idle":        idleNotifyq,
		"notifyq smtp":        smtpNotifyq,
		"plain smtp":          smtpPlain,
		"notifyq http":        loadHTTP,
		"notifyq costs":       costsNotifyq,
		"notifyq lists":       measureLists,
		"notifyq erase":       measureErasures,
		"notifyq reports":     measureReports,
		"notifyq campaign":    measureCampaign,
		"notifyq group":       measureStoppedGroup,
		"notifyq paused":      measurePausedTenant,
		"notifyq webhooks":    measureWebhooks,
		"notifyq digests":     measureDigests,
		"notifyq waiters":     measureWaiters,
		"notifyq contents":    measureReferences,
		"river drain":         drainRiver,
		"river schedule":      scheduleRiver,
		"river latency":       latencyRiver,
		"graphile drain":      drainGraphile,
		"floor drain":         drainFloor,
		"notifyq commit":      commitNotifyq,
		"river commit":        commitRiver,
		"interleaved enqueue": enqueueInterleaved,
	}
	maps.Copy(all, userTasks())
	return all
}

// child is a process that runs a task.
type child struct {
	task   task
	cmd    *exec.Cmd
	output bytes.Buffer
	said   bytes.Buffer // standard error
}

func startChild(ctx context.Context, t task) (*child, error) {
	program := t.build
	if program == "" {
		self, err := os.Executable()
		if err != nil {
			return nil, err
		}
		program = self
	}
	input, err := json.Marshal(t)
	if err != nil {
		return nil, err
	}
	c := &child{task: t, cmd: exec.CommandContext(ctx, program, childArg)}
	c.cmd.Stdin, c.cmd.Stdout, c.cmd.Stderr = bytes.NewReader(input), &c.output, &c.said
	c.cmd.Cancel = func() error { return c.cmd.Process.Signal(syscall.SIGTERM) }
	c.cmd.WaitDelay = 15 * time.Second
	return c, c.cmd.Start()
}

// wait returns the child's figures. If the child fails, the error includes the end of its standard error.
func (c *child) wait(ctx context.Context) (figures, error) {
	if err := c.cmd.Wait(); err != nil {
		return nil, errors.Join(ctx.Err(), fmt.Errorf("%s: %w\n%s", c.task.Do, err, tail(c.said.Bytes())))
	}
	_, _ = os.Stderr.Write(c.said.Bytes())
	f, err := readFigures(c.output.Bytes())
	if err != nil {
		return nil, fmt.Errorf("%s: %w", c.task.Do, err)
	}
	return f, nil
}

func readFigures(output []byte) (figures, error) {
	var f figures
	if err := json.Unmarshal(output, &f); err != nil {
		return nil, fmt.Errorf("no figures: %w; output: %q", err, tail(output))
	}
	return f, nil
}

// tail returns the end of a program's output, for error messages.
func tail(text []byte) []byte {
	const limit = 2 << 10
	return bytes.TrimSpace(text[max(0, len(text)-limit):])
}

func runChild(ctx context.Context, t task) (figures, error) {
	c, err := startChild(ctx, t)
	if err != nil {
		return nil, err
	}
	return c.wait(ctx)
}

// beChild is the child's entry point; see childArg.
func beChild(ctx context.Context) error {
	slog.SetLogLoggerLevel(slog.LevelError) // clients log each operator action, and warn about the limits of tenants without jobs
	var t task
	decoder := json.NewDecoder(os.Stdin)
	decoder.DisallowUnknownFields() // an older build must not silently run a different workload
	if err := decoder.Decode(&t); err != nil {
		return err
	}
	do, ok := children()[t.Do]
	if !ok {
		return fmt.Errorf("no task %q", t.Do)
	}
	f, err := do(ctx, t)
	if err != nil {
		return err
	}
	return json.NewEncoder(os.Stdout).Encode(f)
}
