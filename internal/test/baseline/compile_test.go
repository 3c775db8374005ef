package baseline

import (
	"os"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"
)

const goMod = "module " + module + "\n\ngo 1.27.0\n"

// Each kind of shown code calls a method of its own. The checkouts in the test have no internal packages.
var withExamples = &Release{Version: "1.2.0", Files: map[string]string{
	"go.mod":    goMod,
	"README.md": "```go\nclient.InSnippet(\n\t1,\n)\n```",

	"internal/test/exampledb/db.go": `package exampledb
import ("` + module + `"; "` + module + `/internal/store")
func Open() (*notifyq.Client, store.Store) { return store.Open() }`,

	"internal/test/docs/readme_test.go": `package docs_test
import "` + module + `"
func _(client *notifyq.Client) {
	client.InSnippet(
		1,
	)
	client.OnlyInTests()
}`,

	"example_test.go": `package notifyq_test
import "` + module + `/internal/test/exampledb"
func run() { client, _ := exampledb.Open(); client.ThroughHelper() }`,

	"client_test.go": `package notifyq_test
import "` + module + `"
func ExampleClient() {
	new(notifyq.Client).InFunction()
}
func test() { new(notifyq.Client).OnlyInTests() }`,

	"examples/orm/go.mod": "module " + module + "/examples/orm\n\ngo 1.27.0\n",
	"examples/orm/main.go": `package main
import "` + module + `/users"
func main() { users.InNestedModule() }`,
}}

func TestExamplesCompileOnlyWithTheNamesThatTheyUse(t *testing.T) {
	t.Parallel()
	const client = `package notifyq
type Client struct{}
func (*Client) InSnippet(int) {}
func (*Client) ThroughHelper() {}
func (*Client) InFunction() {}`
	const users = "package users\nfunc InNestedModule() {}"

	// failing returns the places of the errors.
	failing := func(files map[string]string) (places []string) {
		checkout := fstest.MapFS{"go.mod": {Data: []byte(goMod)}}
		for name, text := range files {
			checkout[name] = &fstest.MapFile{Data: []byte(text)}
		}
		root := t.TempDir()
		require.NoError(t, os.CopyFS(root, checkout))

		faults, err := withExamples.CompileExamples(t.Context(), root)
		require.NoError(t, err)
		for _, fault := range faults {
			place, _, _ := strings.Cut(fault, ": ")
			places = append(places, place)
		}
		return places
	}

	require.Empty(t, failing(map[string]string{"client.go": client, "users/users.go": users}))

	require.Equal(t,
		[]string{"client_test.go:4", "example_test.go:3", "examples/orm/main.go:3", "internal/test/docs/readme_test.go:4"},
		failing(map[string]string{"client.go": "package notifyq\ntype Client struct{}", "users/users.go": "package users"}))

	require.Equal(t, []string{"examples/orm/main.go:2"}, failing(map[string]string{"client.go": client}), "a package is gone")
}
