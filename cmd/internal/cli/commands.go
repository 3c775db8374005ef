package cli

import (
	"context"
	"flag"
	"fmt"
	"net/url"
	"strings"
)

// command is a subcommand.
type command struct {
	name    string
	args    string
	summary string // one line
	details string // shown in the command's -help
	example string
	access  string // what the API key needs
	local   bool   // it does not use the API
	prepare func(*flag.FlagSet) runFunc

	// reportResult, if set, replaces the default error reporting and returns the exit code.
	reportResult func(*session, error) int
}

type runFunc func(s *session, ctx context.Context, args []string) error

// bindQuery registers a flag that sets the query parameter of the same name.
func bindQuery(flags *flag.FlagSet, query url.Values, name, usage string) {
	flags.Func(name, usage, func(value string) error {
		query.Set(name, value)
		return nil
	})
}

// commandGroup is a group of commands in the help and the reference.
type commandGroup struct {
	title    string
	commands []command
}

func commandGroups() []commandGroup {
	return []commandGroup{
		{"Investigate", []command{
			statusCommand(),
			explainCommand(),
			showCommand(),
			historyCommand(),
			listCommand(),
			failuresCommand(),
			tailCommand(),
			deliverabilityCommand(),
			workersCommand(),
		}},
		{"Send and control jobs", []command{
			sendCommand(),
			sendNowCommand(),
			cancelCommand(),
			redriveCommand(),
			redrivesCommand(),
			groupCommand(),
			requestsCommand(),
			pauseCommand(),
			resumeCommand(),
		}},
		{"Users and personal data", []command{
			usersCommand(),
			revealCommand(),
			eraseCommand(),
			auditCommand(),
		}},
		{"Limits and rules", []command{
			policiesCommand(),
			budgetsCommand(),
			suppressionsCommand(),
		}},
		{"Tenants", []command{
			tenantsCommand(),
			usageCommand(),
			limitsCommand(),
			sendersCommand(),
			purgeCommand(),
		}},
		{"Events and webhooks", []command{
			webhooksCommand(),
			eventsCommand(),
			enableCommand(),
		}},
		{"Set up and restore", []command{
			templatesCommand(),
			checkCommand(),
			bounceCommand(),
			replayCommand(),
			copyCommand(),
		}},
	}
}

func commands() []command {
	var all []command
	for _, t := range commandGroups() {
		all = append(all, t.commands...)
	}
	return all
}

// printOverview prints the top-level help.
func (s *session) printOverview() {
	s.println("notifyq inspects and manages a notification queue through its HTTP API.")
	s.println("")
	s.println("Usage: notifyq COMMAND [flags]")

	width := 0
	for _, cmd := range commands() {
		width = max(width, len(cmd.name))
	}

	for _, t := range commandGroups() {
		s.print("\n" + t.title + ":\n")
		for _, cmd := range t.commands {
			s.println(fmt.Sprintf("  %-*s  %s", width, cmd.name, cmd.summary))
		}
	}

	s.print(`
To find out why a notification did not arrive:
  notifyq explain ann@example.com

Terms:
  FAILED           the provider permanently rejected the job, or the job expired
  DEAD_LETTERED    the job ran out of retries, or its outcome is unknown
  IN_DIGEST        the job is sent as part of a digest; its stored status is CANCELLED
  redrive          requeue failed or dead-lettered jobs
  idempotency key  your application's unique key for a notification, such as order-17
  endpoint         a webhook endpoint that receives an event when a job finishes

Environment variables:
  NOTIFYQ_URL       API URL (default http://127.0.0.1:3000); overridden by -url
  NOTIFYQ_API_KEY   API key, if the API requires one; overridden by -key-file
  NOTIFYQ_KEY_FILE  file containing the API key, used if NOTIFYQ_API_KEY is not set
  NO_COLOR          disables coloured output

-o json prints one JSON object per line. -version prints the version.

Exit codes:
  0  success
  1  failure, such as an unreachable API or a rejected key
  2  usage error
  3  not found
  4  not allowed in the current state
  5  partly completed; some jobs or events remain
`)

	s.println("Run notifyq COMMAND -help for a command's flags and an example.")
}

// printHelp prints the help for one command.
func (s *session) printHelp(cmd *command, flags *flag.FlagSet) {
	s.println(strings.TrimSpace("Usage: notifyq "+cmd.name+" "+cmd.args) + " [flags]")
	s.print("\n" + upperFirst(cmd.summary) + ".\n")

	if cmd.details != "" {
		s.print(cmd.details + "\n")
	}

	s.print("\nAPI key: " + cmd.access + ".\n")
	s.print("\nExample:\n  " + cmd.example + "\n")

	var names []string
	flags.VisitAll(func(f *flag.Flag) {
		value, usage := flag.UnquoteUsage(f)
		if f.DefValue != "" && f.DefValue != "false" && f.DefValue != "0" {
			usage += " (default " + f.DefValue + ")"
		}
		names = append(names, strings.TrimSpace("-"+f.Name+" "+value), usage)
	})

	if names != nil {
		s.print("\nFlags:\n")
		s.printFacts(names...)
	}
}
