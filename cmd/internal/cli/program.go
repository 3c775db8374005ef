// Package cli is what the binary notifyq is made of: a client of the HTTP API for whoever is told that something did not come.
//
// Each command has a file. All they print goes through screen, which lets no control character of anybody's text reach a terminal.
package cli

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/term"

	"github.com/notifyq/notifyq/internal/base/buildinfo"
)

// Program is what the binary is given.
type Program struct {
	Args           []string // without the binary's name
	Environ        []string
	Stdin          io.Reader
	Stdout, Stderr io.Writer
	Width          int  // columns of the terminal that Stdout is; 0: it is none
	Person         bool // somebody is at Stdin who can be asked

	// For tests.
	at          func() time.Time
	followEvery time.Duration
}

// Width is how many columns the terminal has that file is, or 0 if it is none.
func Width(file *os.File) int {
	const usual = 80
	fd := int(file.Fd())
	if !term.IsTerminal(fd) {
		return 0
	}
	if width, _, err := term.GetSize(fd); err == nil && width > 0 {
		return width
	}
	return usual
}

// Main does what the arguments say and returns the exit code.
func Main(p Program) int {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop) // a second signal ends the process as it would have ended without us
	return p.main(ctx)
}

func (p Program) main(ctx context.Context) int {
	s := &session{Program: p, screen: newScreen(&p)}
	common := flag.NewFlagSet("notifyq", flag.ContinueOnError)
	version := common.Bool("version", false, "")
	s.bind(common)
	args, err := parse(common, p.Args, false)
	switch {
	case errors.Is(err, flag.ErrHelp):
		s.overview()
		return exitDone
	case err != nil:
		return s.ended("notifyq", err)
	case *version:
		s.say("notifyq " + buildinfo.Version())
		return exitDone
	case len(args) == 0:
		return s.ended("notifyq", misused("what to do? It takes a command"))
	case args[0] == "help" && len(args) == 1:
		s.overview()
		return exitDone
	case args[0] == "help":
		args = []string{args[1], "-help"}
	}
	all := commands()
	i := slices.IndexFunc(all, func(c command) bool { return c.name == args[0] })
	if i < 0 {
		return s.ended("notifyq", misused("unknown command: %s", args[0]))
	}
	return s.do(ctx, &all[i], args[1:])
}

// do runs one command.
func (s *session) do(ctx context.Context, c *command, args []string) int {
	flags := flag.NewFlagSet("notifyq "+c.name, flag.ContinueOnError)
	run := c.prepare(flags)
	s.bind(flags)
	args, err := parse(flags, args, true)
	if errors.Is(err, flag.ErrHelp) {
		s.help(c, flags)
		return exitDone
	}
	if err == nil {
		err = s.connect()
	}
	if err == nil {
		err = run(s, ctx, args)
	}
	if c.ended != nil {
		return c.ended(s, err)
	}
	return s.ended(flags.Name(), err)
}

// parse reads flags, which may also stand behind what else there is: `pause SMS -reason x`.
func parse(flags *flag.FlagSet, args []string, behind bool) (others []string, err error) {
	flags.SetOutput(io.Discard) // errors are printed by ended
	flags.Usage = func() {}
	var literal []string
	if i := slices.Index(args, "--"); i >= 0 && behind {
		args, literal = args[:i], args[i+1:]
	}
	for {
		if err := flags.Parse(args); err != nil {
			if errors.Is(err, flag.ErrHelp) {
				return nil, err
			}
			return nil, misused("%s", err)
		}
		if flags.NArg() == 0 || !behind {
			return append(append(others, flags.Args()...), literal...), nil
		}
		others, args = append(others, flags.Arg(0)), flags.Args()[1:]
	}
}

// session is one call of the program.
type session struct {
	Program
	*screen
	*client
	url, keyFile, form string
}

// The settings in the environment.
const (
	envURL     = "NOTIFYQ_URL"
	envKey     = "NOTIFYQ_API_KEY"
	envKeyFile = "NOTIFYQ_KEY_FILE"
	defaultURL = "http://127.0.0.1:3000"
)

// bind adds the flags that stand before a command or behind it.
func (s *session) bind(flags *flag.FlagSet) {
	flags.StringVar(&s.url, "url", s.url, "the `URL` of the API; else "+envURL+", else "+defaultURL)
	flags.StringVar(&s.keyFile, "key-file", s.keyFile, "a `file` with the API key; else "+envKey+", else the file that "+envKeyFile+" names")
	flags.StringVar(&s.form, "o", s.form, "`json` prints one object a line, as the API gives them")
}

// connect makes what the flags and the environment say.
func (s *session) connect() (err error) {
	switch s.form {
	case "", "table":
	case "json":
		s.json = true
	default:
		return misused("-o takes table or json")
	}
	s.client, err = newClient(s.url, s.keyFile, s.env)
	return err
}

// env is a variable of the environment; of a name that is there twice the last one counts.
func (p *Program) env(name string) (value string) {
	for _, setting := range p.Environ {
		if rest, ok := strings.CutPrefix(setting, name+"="); ok {
			value = rest
		}
	}
	return value
}

// ended tells an error and returns the exit code.
func (s *session) ended(name string, err error) int {
	if err == nil {
		return exitDone
	}
	s.warn(name + ": " + err.Error())
	var may *hinted
	if errors.As(err, &may) {
		for _, hint := range may.hints {
			s.warn("  - " + hint)
		}
	}
	code := codeOf(err)
	if code == exitUsage {
		s.warn("Try " + name + " -help.")
	}
	return code
}

// wait waits, and returns false if the program is to end.
func wait(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}

// Exit codes. check has its own.
const (
	exitDone      = 0
	exitFailed    = 1
	exitUsage     = 2
	exitNotFound  = 3
	exitForbidden = 4 // the state forbids it
	exitRemain    = 5 // some remain
)

// failure is an error with its exit code.
type failure struct {
	code int
	text string
}

func (f *failure) Error() string { return f.text }

// hinted is a failure that may have several causes.
type hinted struct {
	error
	hints []string // the likeliest first
}

func (h *hinted) Unwrap() error { return h.error }

func misused(format string, args ...any) error {
	return &failure{exitUsage, fmt.Sprintf(format, args...)}
}

func codeOf(err error) int {
	var known *failure
	var refused *problem
	switch {
	case errors.As(err, &known):
		return known.code
	case errors.As(err, &refused):
		return refused.exitCode()
	default:
		return exitFailed
	}
}
