package cli

import (
	"flag"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/manual"
)

var update = flag.Bool("update", false, "regenerate the commands in docs/reference/cli.md")

func TestReferenceMatchesCommands(t *testing.T) {
	t.Parallel()
	var text strings.Builder
	s := &session{screen: &screen{out: &text}}
	text.WriteString("| Task | Commands |\n|---|---|\n")
	for _, task := range commandGroups() {
		var links []string
		for _, c := range task.commands {
			links = append(links, fmt.Sprintf("[`%s`](#%[1]s)", c.name))
		}
		fmt.Fprintf(&text, "| %s | %s |\n", task.title, strings.Join(links, ", "))
	}
	for _, c := range commands() {
		fmt.Fprintf(&text, "\n### %s\n\n```text\n", c.name)
		s.printHelp(&c, flagsOf(&c))
		text.WriteString("```\n")
	}
	manual.Tables{
		Page:    "../../../docs/reference/cli.md",
		Command: "go test ./cmd/internal/cli -run TestReference -update",
		Text:    text.String(),
	}.Check(t, *update)
}

func TestHelpGroupsCommandsByTask(t *testing.T) {
	t.Parallel()
	out := newFake(t, nil).run(t, "-help").out
	require.Regexp(t, `\nInvestigate:\n  status +show .*\n  explain `, out)
	require.Regexp(t, `\nTenants:\n(  .*\n)*  purge `, out)
	list, _, _ := strings.Cut(out, "\nTerms:")
	for _, c := range commands() {
		require.Equal(t, 1, strings.Count(list, "\n  "+c.name+" "), c.name)
	}
}

func TestHelpOfEveryCommandNamesItsScopes(t *testing.T) {
	t.Parallel()
	api := newFake(t, nil)
	for _, c := range commands() {
		require.Regexp(t, `\nAPI key: \S`, api.run(t, c.name, "-help").out, c.name)
	}
}

func TestMisspellingsRunNothing(t *testing.T) {
	t.Parallel()
	api := newFake(t, nil)
	for _, line := range []string{
		"stauts", "help stauts", "hlep", "user list", "users lst", "users erse canary -yes -reason r", "group cancle canary",
		"limits sett acme -rate 5", "webhooks lsit", "templates chek", "events redrve", "list -tenat acme", "list --tenat=canary",
		"list -all -limit 5 -tenat canary", "explain canary -tenat acme", "-verison", "status -hlep",
		"send canary -text -tenat -chanel SMS", "users canary@example.com", "list -limit -tenat",
	} {
		got := api.run(t, strings.Fields(line)...)
		require.Equal(t, exitUsage, got.code, line)
		require.NotContains(t, got.err, "canary", line)
	}
	require.Equal(t, 3, api.run(t, "check", "-warnign", "1m").code, "UNKNOWN for Nagios")
	require.Empty(t, api.requests())
}
