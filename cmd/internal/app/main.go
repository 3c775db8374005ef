package app

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"os/signal"
	"slices"
	"strings"
	"syscall"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/internal/base/timing"
)

// Exit codes.
const (
	exitOK       = 0
	exitFailed   = 1
	exitSettings = 2
	exitNotFound = 3
)

// Process holds a binary's arguments, environment and output streams.
type Process struct {
	Role    settings.Role
	Args    []string // without the binary's name
	Environ []string
	Stdout  io.Writer
	Stderr  io.Writer

	// Dev runs the whole system in one process. Nil: the binary has no -dev.
	Dev func(ctx context.Context, d Development) error

	// OpenBroker is set only in notifyq-worker, so that the other binaries link no broker's client.
	OpenBroker OpenBroker
}

// Development is the input to -dev. The settings have no DATABASE_URL unless the user set one.
type Development struct {
	Settings settings.Settings
	Stdout   io.Writer
	Stderr   io.Writer
	Margins  timing.Margins // zero except in tests
}

// name returns the binary's name.
func (p Process) name() string { return p.Role.Binary() }

// Main runs the command and returns its exit code.
func Main(p Process) int {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop) // a second signal terminates the process immediately
	return p.main(ctx)
}

func (p Process) main(ctx context.Context) int {
	flags := flag.NewFlagSet(p.name(), flag.ContinueOnError)
	flags.SetOutput(io.Discard) // errors are printed here

	var version, dev bool
	flags.BoolVar(&version, "version", false, "")
	if p.Dev != nil {
		flags.BoolVar(&dev, "dev", false, "")
	}

	err := flags.Parse(p.Args)
	if errors.Is(err, flag.ErrHelp) {
		p.usage(p.Stdout)
		return exitOK
	}
	if err != nil {
		return p.usageError(err.Error())
	}

	switch {
	case version:
		_, _ = fmt.Fprintln(p.Stdout, p.name(), Version())
		return exitOK
	case flags.Arg(0) == "":
		return p.run(ctx, dev)
	case dev:
		return p.usageError("-dev takes no command")
	default:
		return p.runCommand(ctx, flags)
	}
}

// runCommand runs the command that follows the flags, and returns its exit code.
func (p Process) runCommand(ctx context.Context, flags *flag.FlagSet) int {
	command := flags.Arg(0)
	switch {
	case command == "migrate" && flags.Arg(1) == "sql":
		return p.migrateSQL(flags.Args()[2:]) //nolint:contextcheck // it only renders embedded files
	case command == "migrate" && slices.Contains([]string{"-h", "-help", "--help"}, flags.Arg(flags.NArg()-1)):
		p.usage(p.Stdout)
		return exitOK
	case command == "migrate" && flags.NArg() == 2:
		return p.migrate(ctx, flags.Arg(1))
	case command == "keys" && p.Role == settings.RoleAPI:
		return p.runKeys(ctx, flags.Args()[1:])
	case command == "send-test" && p.Role == settings.RoleWorker:
		return p.sendTest(ctx, flags.Args()[1:])
	case command == "healthcheck" && flags.NArg() <= 2:
		return p.healthcheck(ctx, flags.Arg(1))
	case command == "help" && flags.NArg() == 1:
		p.usage(p.Stdout)
		return exitOK
	case command == "help" && flags.NArg() == 2 && flags.Arg(1) == "settings":
		settingsHelp(p.Stdout)
		return exitOK
	default:
		return p.usageError("unknown command: " + strings.Join(flags.Args(), " "))
	}
}

// usageError prints a usage error and returns its exit code.
func (p Process) usageError(what string) int {
	_, _ = fmt.Fprintf(p.Stderr, "%s: %s\nTry %s -help.\n", p.name(), what, p.name())
	return exitSettings
}

// loadSettings reads the settings and prints any problems, one per line.
func (p Process) loadSettings(o settings.Options) (settings.Settings, bool) {
	o.Role = p.Role
	s, err := settings.Load(p.Environ, o)
	if err != nil {
		p.printLines(err)
		return settings.Settings{}, false
	}
	return s, true
}

// printLines prints each line of err after the binary's name.
func (p Process) printLines(err error) {
	for line := range strings.SplitSeq(err.Error(), "\n") {
		_, _ = fmt.Fprintf(p.Stderr, "%s: %s\n", p.name(), line)
	}
}

// run runs the service until it receives a signal.
func (p Process) run(ctx context.Context, dev bool) int {
	s, ok := p.loadSettings(settings.Options{Dev: dev})
	if !ok {
		return exitSettings
	}

	if dev {
		log := NewLogger(p.Stderr, s.LogLevel)
		redirectStandardLog(log)
		warnUnknown(ctx, log, s)

		if err := checkCategoriesForDev(s); err != nil {
			p.printLines(err)
			return exitSettings
		}

		err := p.Dev(ctx, Development{Settings: s, Stdout: p.Stdout, Stderr: p.Stderr})
		return p.finish(err)
	}

	log := NewLogger(p.Stdout, s.LogLevel)
	redirectStandardLog(log)
	warnUnknown(ctx, log, s)
	p.warnIgnored(ctx, log, s)
	p.warnUnchecked(ctx, log, s)

	node, err := NewNode(ctx, NodeConfig{
		Name:       p.name(),
		Settings:   s,
		Logger:     log,
		API:        p.Role == settings.RoleAPI,
		Worker:     p.Role == settings.RoleWorker,
		OpenBroker: p.OpenBroker,
	})
	if err != nil {
		p.printLines(err)
		return exitSettings
	}

	if err := node.requireKeys(ctx); err != nil {
		node.Close()
		_, _ = fmt.Fprintf(p.Stderr, "%s: %s\n", p.name(), err)
		return exitSettings
	}

	listener, err := node.Listen(ctx)
	if err != nil {
		node.Close()
		return p.finish(err)
	}

	if err := node.Run(ctx, listener); err != nil {
		log.ErrorContext(ctx, "process.failed", "name", p.name(), "error", safeErrorText(err))
		return p.finish(err)
	}

	log.InfoContext(ctx, "process.stopped", "name", p.name())
	return exitOK
}

func warnUnknown(ctx context.Context, log *slog.Logger, s settings.Settings) {
	for _, warning := range s.Warnings {
		log.WarnContext(ctx, "settings.unknown", "warning", warning)
	}
}

// warnIgnored logs the settings that belong to the other binary. They are expected in an environment that both share.
func (p Process) warnIgnored(ctx context.Context, log *slog.Logger, s settings.Settings) {
	ignored := s.IgnoredBy(p.Role, p.Environ)
	if len(ignored.Names) == 0 {
		return
	}

	level := slog.LevelWarn
	if ignored.Shared {
		level = slog.LevelInfo
	}

	log.Log(ctx, level, "settings.ignored", "warning",
		fmt.Sprintf("%s does not read %s; only %s does", p.name(), strings.Join(ignored.Names, ", "), ignored.Reader.Binary()))
}

// warnUnchecked logs the channels on which the API accepts jobs and addresses that a provider may refuse.
func (p Process) warnUnchecked(ctx context.Context, log *slog.Logger, s settings.Settings) {
	if channels := s.Unchecked(p.Environ); p.Role == settings.RoleAPI && len(channels) > 0 {
		log.WarnContext(ctx, "api.channels_unchecked", "channels", channels, "warning",
			"the API cannot validate the recipients and payloads of these channels; set PROVIDER or PROVIDER_<CHANNEL> as on the workers, "+
				"without credentials, or remove unused channels from CHANNELS")
	}
}

// finish prints err, if it is not nil, and returns the exit code.
func (p Process) finish(err error) int {
	if err == nil {
		return exitOK
	}
	_, _ = fmt.Fprintf(p.Stderr, "%s: %s\n", p.name(), safeErrorText(err))
	return exitFailed
}

// safeErrorText returns err's text, or a redacted description of a database error.
func safeErrorText(err error) string {
	if !errors.Is(err, notifyq.ErrDrainTimeout) && isDatabaseError(err) {
		return describeDatabaseError(err)
	}
	return err.Error()
}
