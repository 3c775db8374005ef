package cli

import (
	"context"
	"flag"
	"fmt"
	"strings"
)

// command is a subcommand.
type command struct {
	name, args string
	summary    string // one line
	more       string // shown in the command's -help
	example    string
	local      bool // it does not use the API
	prepare    func(*flag.FlagSet) run
	// ended, if set, replaces the default error reporting and returns the exit code.
	ended func(*session, error) int
}

type run func(s *session, ctx context.Context, args []string) error

func commands() []command {
	return []command{
		statusCommand(), explainCommand(), showCommand(), listCommand(), failuresCommand(), deliverabilityCommand(), tailCommand(),
		cancelCommand(), sendNowCommand(), revealCommand(), eraseCommand(), purgeCommand(), groupCommand(),
		usersCommand(), tenantsCommand(), auditCommand(), replayCommand(),
		redriveCommand(), redrivesCommand(), pauseCommand(), resumeCommand(), enableCommand(), workersCommand(), checkCommand(),
		sendCommand(), historyCommand(), eventsCommand(), webhooksCommand(), bounceCommand(), usageCommand(), policiesCommand(), limitsCommand(), sendersCommand(), suppressionsCommand(),
		budgetsCommand(), templatesCommand(),
	}
}

// overview prints the top-level help.
func (s *session) overview() {
	s.println("notifyq inspects and manages a notification queue through its HTTP API.")
	s.println("")
	s.println("Usage: notifyq COMMAND [flags]")
	s.println("")
	var names []string
	for _, c := range commands() {
		names = append(names, c.name, c.summary)
	}
	s.facts(names...)
	s.print(`
To find out why a notification did not arrive:
  notifyq explain ann@example.com

Terms:
  FAILED           the provider permanently rejected the job, or the job expired
  DEAD_LETTERED    the job ran out of retries, or its outcome is unknown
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

// help prints the help for one command.
func (s *session) help(c *command, flags *flag.FlagSet) {
	s.println(strings.TrimSpace("Usage: notifyq "+c.name+" "+c.args) + " [flags]")
	s.print("\n" + sentenceOf(c.summary) + "\n")
	if c.more != "" {
		s.print(c.more + "\n")
	}
	s.print("\nExample:\n  " + c.example + "\n\nFlags:\n")
	var names []string
	flags.VisitAll(func(f *flag.Flag) {
		value, usage := flag.UnquoteUsage(f)
		if f.DefValue != "" && f.DefValue != "false" && f.DefValue != "0" {
			usage += " (default " + f.DefValue + ")"
		}
		names = append(names, strings.TrimSpace("-"+f.Name+" "+value), usage)
	})
	s.facts(names...)
}

func sentenceOf(summary string) string { return strings.ToUpper(summary[:1]) + summary[1:] + "." }

// print writes text without escaping it. Use it only for constants.
func (s *screen) print(text string) { _, _ = fmt.Fprint(s.out, text) }
