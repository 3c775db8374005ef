package released_test

import (
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/cmd/internal/app"
	"github.com/notifyq/notifyq/cmd/internal/cli"
	"github.com/notifyq/notifyq/cmd/internal/settings"
)

// cliFlags returns the subcommands of notifyq and of notifyq-api keys, each with the flags that its help lists.
func cliFlags(t *testing.T) surface {
	found := make(surface)
	collect := func(program, commandPattern string, run func(args []string, out *strings.Builder) int) {
		help := func(pattern string, args ...string) [][]string {
			var out strings.Builder
			require.Zero(t, run(append(args, "-help"), &out), "%s %v -help", program, args)
			text, _, _ := strings.Cut(out.String(), "\nTerms:") // the glossary looks like a list of commands
			return regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1)
		}
		for _, command := range help(commandPattern) {
			name := program + " " + command[1]
			found.add(name)
			for _, flag := range help(`(?m)^  (-[a-z-]+)`, command[1]) {
				found.add(name, flag[1])
			}
		}
	}
	collect("notifyq", `(?m)^  ([a-z]+)  +\S`, func(args []string, out *strings.Builder) int {
		return cli.Main(cli.Program{Args: args, Stdout: out, Stderr: out})
	})
	collect("notifyq-api keys", `(?m)^  notifyq-api keys ([a-z]+)`, func(args []string, out *strings.Builder) int {
		return app.Main(app.Process{Role: settings.RoleAPI, Args: append([]string{"keys"}, args...), Stdout: out, Stderr: out})
	})
	return found
}
