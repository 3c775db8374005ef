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

func TestMisspellingsGetASuggestionAndRunNothing(t *testing.T) {
	t.Parallel()
	api := newFake(t, nil)
	for line, meant := range map[string]string{
		"stauts": "status", "help stauts": "status", "hlep": "help", "user list": "users",
		"users lst": "list", "users erse canary -yes -reason r": "erase", "group cancle canary": "cancel",
		"limits sett acme -rate 5": "set", "webhooks lsit": "list", "templates chek": "check", "events redrve": "redrive",
		"list -tenat acme": "-tenant", "list --tenat=canary": "-tenant", "list -all -limit 5 -tenat canary": "-tenant",
		"explain canary -tenat acme": "-tenant", "-verison": "-version", "status -hlep": "-help",
		"send canary -text -tenat -chanel SMS": "-channel",
	} {
		got := api.run(t, strings.Fields(line)...)
		require.Equal(t, exitUsage, got.code, line)
		require.Contains(t, got.err, "; did you mean "+meant+"?\n", line)
		require.NotContains(t, got.err, "canary", line)
	}
	for _, line := range []string{"frobnicate", "users ann@example.com", "list -frobnicate", "list -limit -tenat"} {
		got := api.run(t, strings.Fields(line)...)
		require.Equal(t, exitUsage, got.code, line)
		require.NotContains(t, got.err, "did you mean", line)
		require.NotContains(t, got.err, "ann@", line)
	}
	require.Equal(t, 3, api.run(t, "check", "-warnign", "1m").code, "UNKNOWN for Nagios")
	require.Empty(t, api.requests())
}
