package cli

import (
	"flag"
	"os"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/server/standalone"
	"github.com/notifyq/notifyq/users"
)

// surface maps the names in one interface to whether the parity table must list them.
type surface map[string]bool

// goSurface requires the methods that write to the audit log.
func goSurface() surface {
	names := surface{}
	for method := range reflect.TypeFor[*notifyq.Client]().Methods() {
		last := method.Type.In(method.Type.NumIn() - 1)
		audited := last == reflect.TypeFor[notifyq.Operation]()
		if !audited && last.Kind() == reflect.Struct {
			_, audited = last.FieldByName("Operation")
		}
		names[method.Name] = audited
	}
	for _, handle := range []reflect.Type{reflect.TypeFor[notifyq.Group](), reflect.TypeFor[notifyq.Policies](), reflect.TypeFor[notifyq.Suppressions](), reflect.TypeFor[notifyq.Limits](), reflect.TypeFor[notifyq.WebhookEndpoints]()} {
		for method := range handle.Methods() {
			names[handle.Name()+"."+method.Name] = false
		}
	}
	for method := range reflect.TypeFor[*users.Client]().Methods() {
		names["users.Client."+method.Name] = false
	}
	return names
}

func httpSurface(t *testing.T) surface {
	patterns, err := standalone.Patterns()
	require.NoError(t, err)
	names, operation := surface{}, regexp.MustCompile(` /(notifications|recipients|redrives|groups|channels|events|webhook-endpoints)`)
	for _, pattern := range patterns {
		names[pattern] = operation.MatchString(pattern)
	}
	return names
}

// cliSurface includes each command with each of its actions and flags.
func cliSurface() surface {
	names := surface{}
	for _, c := range commands() {
		for _, action := range append(regexp.MustCompile(`[a-z]+`).FindAllString(c.args, -1), "") {
			name := strings.TrimSpace(c.name + " " + action)
			names[name] = action == ""
			flagsOf(&c).VisitAll(func(f *flag.Flag) { names[name+" -"+f.Name] = false })
		}
	}
	return names
}

// consoleSurface requires the forms. It reads the source, because the console does not export its routes.
func consoleSurface(t *testing.T) surface {
	source, err := os.ReadFile("../../../console/console.go")
	require.NoError(t, err)
	names := surface{}
	for _, route := range regexp.MustCompile(`"(GET|POST) (\S+)": +(\w+)`).FindAllStringSubmatch(string(source), -1) {
		if path := strings.TrimSuffix(route[2], "{$}"); route[3] != "redirectUp" {
			names[path] = names[path] || route[1] == "POST"
		}
	}
	return names
}

func TestEveryOperationExistsInEveryInterface(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../../docs/reference/operations.md")
	require.NoError(t, err)
	rows := regexp.MustCompile(`(?m)^\| .*`).FindAllString(string(page), -1)[1:]
	for column, names := range []surface{goSurface(), httpSurface(t), cliSurface(), consoleSurface(t)} {
		for _, row := range rows {
			for name := range strings.SplitSeq(strings.Split(row, "|")[column+2], ",") {
				_, exists := names[strings.Trim(name, " `")]
				assert.True(t, exists, "%q does not exist: %s", name, row)
			}
		}
		for name, required := range names {
			assert.True(t, !required || strings.Contains(string(page), "`"+name+"`"), "operations.md lacks %s", name)
		}
	}
}
