package settings

import (
	"flag"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/notifyq/notifyq/cmd/internal/vendors"
	"github.com/notifyq/notifyq/internal/test/manual"
)

var update = flag.Bool("update", false, "regenerate the tables in docs/reference/settings.md")

func TestReferenceMatchesSettings(t *testing.T) {
	t.Parallel()
	manual.Tables{
		Page:    "../../../docs/reference/settings.md",
		Command: "go test ./cmd/internal/settings -run TestReference -update",
		Text:    referenceTables(),
	}.Check(t, *update)
}

func referenceTables() string {
	var text strings.Builder
	group := ""
	for _, row := range allRows() {
		if row.group != group {
			group = row.group
			fmt.Fprintf(&text, "\n%s\n\n| Variable | Default | Read by | Description | Values |\n|---|---|---|---|---|\n", heading(group))
		}
		fallback := " "
		if row.defaultText != "" {
			fallback = " `" + row.defaultText + "` "
		}
		values := markCode(row.form)
		if example, ok := strings.CutPrefix(row.form, "such as "); ok {
			values = "such as `" + example + "`"
		}
		fmt.Fprintf(&text, "| `%s` |%s| %s | %s | %s |\n", row.name, fallback, row.readers(), markCode(row.description()), values)
	}
	return text.String()
}

func heading(group string) string {
	name, ok := strings.CutPrefix(group, groupOf(""))
	if !ok {
		return "## " + group
	}
	if v := vendors.Find(name); v != nil {
		return fmt.Sprintf("### %s\n\nServes the `%s` channel. See the [provider's page](../providers/%[1]s.md).", name, v.Channel)
	}
	return "### " + name
}

// code matches variable names, URLs, patterns and commands.
var code = regexp.MustCompile(`[A-Z]+(_[A-Z]+|_<[A-Z]+>)+|\S+://\S+|\S+…|\[\S+|-\._\S+|-dev\b|migrate up|notifyq-(api keys|api|worker)`)

func markCode(text string) string { return code.ReplaceAllString(text, "`$0`") }
