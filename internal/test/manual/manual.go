// Package manual keeps the generated tables of the manual equal to the code that they describe.
package manual

import (
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const (
	begin = "<!-- Begin generated tables: "
	end   = "<!-- End generated tables -->\n"
)

// Tables is the part of a page that a command generates. The page marks it with two comments:
//
//	<!-- Begin generated tables: COMMAND -->
//	<!-- End generated tables -->
type Tables struct {
	Page    string // the page's path
	Command string // the command that updates the page; it tells the parts of one page apart
	Text    string
}

// Check fails the test if the page has other text between the markers. With update, it rewrites the page instead.
func (g Tables) Check(t *testing.T, update bool) {
	t.Helper()
	page, err := os.ReadFile(g.Page)
	require.NoError(t, err)
	marker := begin + g.Command + " -->\n"
	head, rest, _ := strings.Cut(string(page), marker)
	current, tail, found := strings.Cut(rest, end)
	require.True(t, found, "%s must contain these markers:\n%s%s", g.Page, marker, end)
	wanted := "\n" + strings.TrimSpace(g.Text) + "\n\n"
	if update {
		require.NoError(t, os.WriteFile(g.Page, []byte(head+marker+wanted+end+tail), 0o600))
		return
	}

	require.Equal(t, wanted, current, "run: %s", g.Command)
}
