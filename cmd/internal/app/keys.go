package app

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/internal/base/apikey"
	"github.com/notifyq/notifyq/internal/server/auth"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/store/schema"
)

// keysTimeout limits a keys subcommand's wait for the database.
const keysTimeout = 30 * time.Second

// keyArgs holds the arguments of a keys subcommand.
type keyArgs struct {
	name    string
	tenant  string
	scopes  []string
	expires time.Duration // 0 means no expiry
	grace   time.Duration // 0 means no grace period
	reason  string
	json    bool
}

func (a *keyArgs) setReason(text string) error {
	const maxBytes = 255

	if len(text) > maxBytes || !utf8.ValidString(text) || strings.ContainsFunc(text, unicode.IsControl) {
		return errors.New("must be at most 255 bytes of UTF-8, without control characters")
	}

	a.reason = text
	return nil
}

// keyCommand is a keys subcommand.
type keyCommand struct {
	help        string
	takesNoName bool // it takes no NAME
	takesRole   bool // NAME is a database role
	required    []string
	flags       func(f *flag.FlagSet, a *keyArgs)
	run         func(k *keyTool, ctx context.Context, a *keyArgs) error
}

var keyCommands = map[string]keyCommand{
	"create": {
		help:     createHelp,
		required: []string{"tenant", "scopes"},
		run:      (*keyTool).create,
		flags: func(f *flag.FlagSet, a *keyArgs) {
			f.Func("tenant", "", func(text string) error {
				a.tenant = text
				return auth.CheckTenant(text)
			})

			f.Func("scopes", "", func(text string) (err error) {
				a.scopes, err = auth.ParseScopes(text)
				return err
			})
			f.Func("expires", "", durationFlag(&a.expires, "1m", "3650d"))
		},
	},
	"list": {
		help:        listHelp,
		takesNoName: true,
		run:         (*keyTool).list,
		flags: func(f *flag.FlagSet, a *keyArgs) {
			f.Func("o", "", func(text string) error {
				a.json = text == "json"
				if !a.json {
					return errors.New("must be json")
				}
				return nil
			})
		},
	},
	"rotate": {
		help: rotateHelp,
		run:  (*keyTool).rotate,
		flags: func(f *flag.FlagSet, a *keyArgs) {
			a.grace = day
			f.Func("grace", "", durationFlag(&a.grace, "0", "90d"))
		},
	},
	"grant":  {help: grantHelp, takesRole: true, run: (*keyTool).grant, flags: func(*flag.FlagSet, *keyArgs) {}},
	"revoke": {help: revokeHelp, run: (*keyTool).revoke, flags: func(*flag.FlagSet, *keyArgs) {}},
}

// durationFlag returns a flag parser for a duration within the given range. It may be given in days.
func durationFlag(into *time.Duration, minText, maxText string) func(text string) error {
	shortest, _ := parseDuration(minText)
	longest, _ := parseDuration(maxText)
	errInvalid := fmt.Errorf("must be a duration from %s to %s, such as 90d, 12h or 30m", minText, maxText)

	return func(text string) error {
		d, err := parseDuration(text)
		if err != nil {
			return errInvalid
		}
		if d < shortest || d > longest {
			return errInvalid
		}

		*into = d
		return nil
	}
}

func parseDuration(text string) (time.Duration, error) {
	number, inDays := strings.CutSuffix(text, "d")
	if !inDays {
		return time.ParseDuration(text)
	}

	days, err := strconv.ParseUint(number, 10, 16)
	if err != nil {
		return 0, err
	}
	return time.Duration(days) * day, nil
}

// runKeys runs the keys command and returns its exit code.
func (p Process) runKeys(ctx context.Context, args []string) int {
	var action string
	if len(args) > 0 {
		action = args[0]
	}

	if strings.TrimLeft(action, "-") == "help" || action == "-h" {
		_, _ = io.WriteString(p.Stdout, keysHelp)
		return exitOK
	}

	command, ok := keyCommands[action]
	if !ok {
		return p.keysUsageError("", errors.New("expected keys create, list, rotate, revoke or grant"))
	}

	var parsed keyArgs
	err := command.parse(&parsed, args[1:])
	if errors.Is(err, flag.ErrHelp) {
		_, _ = io.WriteString(p.Stdout, command.help)
		return exitOK
	}
	if err != nil {
		return p.keysUsageError(action+" ", err)
	}

	return p.runKeyCommand(ctx, action, command, &parsed)
}

func (p Process) keysUsageError(what string, err error) int {
	_, _ = fmt.Fprintf(p.Stderr, "%s: %s\nTry %[1]s keys %[3]s-help.\n", p.name(), err, what)
	return exitSettings
}

// parse accepts flags before and after the name.
func (c *keyCommand) parse(opts *keyArgs, args []string) error {
	flags := flag.NewFlagSet("", flag.ContinueOnError)
	flags.SetOutput(io.Discard) // the caller prints errors
	c.flags(flags, opts)
	if !c.takesNoName { // a command with a name changes something
		flags.Func("reason", "", opts.setReason)
	}

	var names []string
	for {
		if err := flags.Parse(args); err != nil {
			return err
		}
		if flags.NArg() == 0 {
			break
		}

		names = append(names, flags.Arg(0))
		args = flags.Args()[1:]
	}

	switch {
	case c.takesNoName && len(names) > 0:
		return errors.New("this command takes no name")
	case c.takesNoName:
		return nil
	case len(names) != 1:
		return errors.New("NAME: exactly one is required")
	}

	opts.name = names[0]
	if !c.takesRole {
		if err := apikey.CheckName(opts.name); err != nil {
			return fmt.Errorf("NAME: %w", err)
		}
	}

	given := map[string]bool{}
	flags.Visit(func(f *flag.Flag) { given[f.Name] = true })
	for _, name := range c.required {
		if !given[name] {
			return fmt.Errorf("-%s: is required", name)
		}
	}

	if slices.Contains(opts.scopes, string(auth.ScopeTenants)) && opts.tenant != "*" {
		return errors.New("-scopes: tenants requires -tenant '*'")
	}
	return nil
}

// errNoSuchKey maps to exitNotFound.
var errNoSuchKey = errors.New("no API key has this name")

// runKeyCommand connects to the database and runs the command.
func (p Process) runKeyCommand(ctx context.Context, action string, command keyCommand, opts *keyArgs) int {
	s, ok := p.loadSettings(settings.Options{Only: settings.PartDatabase})
	if !ok {
		return exitSettings
	}

	ctx, cancel := context.WithTimeout(ctx, keysTimeout)
	defer cancel()

	pool, err := openPool(ctx, primaryURL(s), 1, p.name(), slog.New(slog.NewTextHandler(p.Stderr, nil)))
	if err != nil {
		return p.finish(err)
	}
	defer closePools(pool)

	version, err := schema.Installed(ctx, pool, s.DatabaseSchema)
	if err != nil {
		return p.reportKeysError(action, err)
	}
	if version < schema.Version {
		return p.reportKeysError(action, &schema.Error{Problem: schema.Outdated, Schema: s.DatabaseSchema, Found: version})
	}

	tool := &keyTool{
		process: p,
		pool:    pool,
		table:   store.NewAPIKeys(s.DatabaseSchema),
		queue:   store.New(s.DatabaseSchema, store.Guards{}),
	}
	if err := command.run(tool, ctx, opts); err != nil {
		return p.reportKeysError(action, err)
	}
	return exitOK
}

// reportKeysError prints the error of a keys subcommand and returns its exit code.
func (p Process) reportKeysError(action string, err error) int {
	_, _ = fmt.Fprintf(p.Stderr, "%s: keys %s: %s\n", p.name(), action, describeKeysError(err))
	if errors.Is(err, errNoSuchKey) {
		return exitNotFound
	}
	return exitFailed
}
