package app

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/cmd/internal/typo"
	"github.com/notifyq/notifyq/internal/base/apikey"
	"github.com/notifyq/notifyq/internal/server/auth"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/store/schema"
)

// keysTimeout limits a keys subcommand's wait for the database.
const keysTimeout = 30 * time.Second

// keyArgs holds the arguments of a keys subcommand.
type keyArgs struct {
	name           string
	tenant         string
	scopes         []string
	expires, grace time.Duration // 0 means no expiry and no grace period, respectively
	json           bool
}

// keyCommand is a keys subcommand.
type keyCommand struct {
	help     string
	unnamed  bool // it takes no NAME
	ofRole   bool // NAME is a database role
	required []string
	flags    func(f *flag.FlagSet, a *keyArgs)
	run      func(k *keyTool, ctx context.Context, a *keyArgs) error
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
			f.Func("expires", "", lasting(&a.expires, "1m", "3650d"))
		},
	},
	"list": {
		help:    listHelp,
		unnamed: true,
		run:     (*keyTool).list,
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
			f.Func("grace", "", lasting(&a.grace, "0", "90d"))
		},
	},
	"grant":  {help: grantHelp, ofRole: true, run: (*keyTool).grant, flags: func(*flag.FlagSet, *keyArgs) {}},
	"revoke": {help: revokeHelp, run: (*keyTool).revoke, flags: func(*flag.FlagSet, *keyArgs) {}},
}

// lasting parses a duration, which may be given in days.
func lasting(into *time.Duration, least, most string) func(text string) error {
	return func(text string) error {
		d, err := parseLasting(text)
		shortest, _ := parseLasting(least)
		longest, _ := parseLasting(most)
		if err != nil || d < shortest || d > longest {
			return fmt.Errorf("must be a duration from %s to %s, such as 90d, 12h or 30m", least, most)
		}

		*into = d
		return nil
	}
}

func parseLasting(text string) (time.Duration, error) {
	if days, ok := strings.CutSuffix(text, "d"); ok {
		n, err := strconv.ParseUint(days, 10, 16)
		return time.Duration(n) * day, err
	}
	return time.ParseDuration(text)
}

// keys is the subcommand.
func (p Process) keys(ctx context.Context, args []string) int {
	what := ""
	if len(args) > 0 {
		what = args[0]
	}

	command, known := keyCommands[what]
	switch {
	case known:
	case what == "help" || strings.TrimLeft(what, "-") == "help" || what == "-h":
		_, _ = io.WriteString(p.Stdout, keysHelp)
		return exitOK
	default:
		hint := typo.Hint(what, slices.Sorted(maps.Keys(keyCommands))...)
		return p.misusedKeys("", errors.New("expected keys create, list, rotate, revoke or grant"+hint))
	}

	a := &keyArgs{}
	switch err := command.parse(a, args[1:]); {
	case errors.Is(err, flag.ErrHelp):
		_, _ = io.WriteString(p.Stdout, command.help)
		return exitOK
	case err != nil:
		return p.misusedKeys(what+" ", err)
	}

	return p.changeKeys(ctx, what, command, a)
}

func (p Process) misusedKeys(what string, err error) int {
	_, _ = fmt.Fprintf(p.Stderr, "%s: %s\nTry %[1]s keys %[3]s-help.\n", p.name(), err, what)
	return exitSettings
}

// parse accepts flags before and after the name.
func (c *keyCommand) parse(a *keyArgs, args []string) error {
	flags := flag.NewFlagSet("", flag.ContinueOnError)
	flags.SetOutput(io.Discard) // the caller prints errors
	c.flags(flags, a)
	var names []string

	for {
		if err := flags.Parse(args); err != nil {
			return fmt.Errorf("%w%s", err, typo.FlagHint(flags, args))
		}
		if flags.NArg() == 0 {
			break
		}
		names, args = append(names, flags.Arg(0)), flags.Args()[1:]
	}

	given := map[string]bool{}
	flags.Visit(func(f *flag.Flag) { given[f.Name] = true })

	switch {
	case c.unnamed && len(names) > 0:
		return errors.New("this command takes no name")
	case c.unnamed:
		return nil
	case len(names) != 1:
		return errors.New("NAME: exactly one is required")
	}

	a.name = names[0]
	if err := apikey.CheckName(a.name); err != nil && !c.ofRole {
		return fmt.Errorf("NAME: %w", err)
	}

	for _, name := range c.required {
		if !given[name] {
			return fmt.Errorf("-%s: is required", name)
		}
	}

	if slices.Contains(a.scopes, string(auth.ScopeTenants)) && a.tenant != "*" {
		return errors.New("-scopes: tenants requires -tenant '*'")
	}
	return nil
}

// errNoSuchKey maps to exitNotFound.
var errNoSuchKey = errors.New("no API key has this name")

// changeKeys connects to the database and runs the command.
func (p Process) changeKeys(ctx context.Context, what string, command keyCommand, a *keyArgs) int {
	s, ok := p.load(settings.Options{Only: settings.PartDatabase})
	if !ok {
		return exitSettings
	}

	ctx, cancel := context.WithTimeout(ctx, keysTimeout)
	defer cancel()

	s.DatabasePoolMax = 1
	pool, err := openPool(ctx, s, p.name())
	if err != nil {
		return p.ended(err)
	}
	defer closePools(pool)

	version, err := schema.Installed(ctx, pool, s.DatabaseSchema)
	if err == nil && version < schema.Version {
		err = &schema.Error{Problem: schema.Outdated, Schema: s.DatabaseSchema, Found: version}
	}
	if err == nil {
		err = command.run(&keyTool{p, pool, store.NewAPIKeys(s.DatabaseSchema), store.New(s.DatabaseSchema, store.Guards{})}, ctx, a)
	}

	if err == nil {
		return exitOK
	}

	_, _ = fmt.Fprintf(p.Stderr, "%s: keys %s: %s\n", p.name(), what, explainKeys(err))
	if errors.Is(err, errNoSuchKey) {
		return exitNotFound
	}
	return exitFailed
}
