package cli

import (
	"context"
	"flag"
	"fmt"
	"strings"
)

// command is what stands behind the program's name.
type command struct {
	name, args string
	does       string // in a line
	more       string // for its own help
	example    string
	prepare    func(*flag.FlagSet) run
	// ended tells how it ended, and returns the exit code. Nil: as all do.
	ended func(*session, error) int
}

type run func(s *session, ctx context.Context, args []string) error

func commands() []command {
	return []command{
		statusCommand(), explainCommand(), showCommand(), listCommand(), failuresCommand(), tailCommand(),
		redriveCommand(), redrivesCommand(), pauseCommand(), resumeCommand(), enableCommand(), workersCommand(), checkCommand(),
	}
}

// overview is the help for all.
func (s *session) overview() {
	s.say("notifyq tells what is wrong with notifications, and mends it, through the API of notifyq-api.")
	s.say("")
	s.say("Usage: notifyq COMMAND [flags]")
	s.say("")
	var names []string
	for _, c := range commands() {
		names = append(names, c.name, c.does)
	}
	s.facts(names...)
	s.print(`
A customer says that nothing came:
  notifyq explain ann@example.com

Words:
  FAILED           the provider refused it for good, or it expired
  DEAD_LETTERED    it was given up: no attempt was left, or nobody knows whether it was sent
  redrive          deliver again what ended as one of these two
  idempotency key  the name that the service gave a notification, such as order-17
  receiver         a server of yours that is told how each notification ended

Settings, in the environment:
  NOTIFYQ_URL       where the API is; http://127.0.0.1:3000 unless set. Or -url
  NOTIFYQ_API_KEY   one of the API's keys; none if it has none
  NOTIFYQ_KEY_FILE  a file with the key instead. Or -key-file
  NO_COLOR          no colours

-o json prints one object a line, with the members of the API. -version prints the version.

Exit codes:
  0  done
  1  failed: no answer, a refused key
  2  wrong use
  3  there is no such job or channel
  4  the job's state forbids it
  5  some jobs remain
`)
	s.say("notifyq COMMAND -help has the flags of each, and an example.")
}

// help is that of a command.
func (s *session) help(c *command, flags *flag.FlagSet) {
	s.say(strings.TrimSpace("Usage: notifyq "+c.name+" "+c.args) + " [flags]")
	s.print("\n" + sentenceOf(c.does) + "\n")
	if c.more != "" {
		s.print(c.more + "\n")
	}
	s.print("\nExample:\n  " + c.example + "\n\nFlags:\n")
	var names []string
	flags.VisitAll(func(f *flag.Flag) {
		value, usage := flag.UnquoteUsage(f)
		if f.DefValue != "" && f.DefValue != "false" && f.DefValue != "0" {
			usage += " (" + f.DefValue + ")"
		}
		names = append(names, strings.TrimSpace("-"+f.Name+" "+value), usage)
	})
	s.facts(names...)
}

func sentenceOf(does string) string { return strings.ToUpper(does[:1]) + does[1:] + "." }

// print is for text of our own, of several lines.
func (s *screen) print(text string) { _, _ = fmt.Fprint(s.out, text) }
