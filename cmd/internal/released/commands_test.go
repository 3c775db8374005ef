package released_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/cmd/internal/app"
	"github.com/notifyq/notifyq/cmd/internal/settings"
)

// commands returns the flags and subcommands listed in the binaries' help, and runs each one.
func commands(t *testing.T) surface {
	healthy := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer healthy.Close()
	address, err := url.Parse(healthy.URL)
	require.NoError(t, err)
	found := make(surface)
	for _, role := range []settings.Role{settings.RoleAPI, settings.RoleWorker} {
		run := func(args ...string) string {
			var output strings.Builder
			p := app.Process{Role: role, Args: args, Environ: []string{"PORT=" + address.Port()}, Stdout: &output, Stderr: &output}
			if role == settings.RoleAPI {
				p.Dev = func(context.Context, app.Development) error { return nil }
			}
			app.Main(p)
			return output.String()
		}
		call := regexp.MustCompile(`(?m)^  (notifyq-\S+(?: \S+)*)  +\S`)
		for _, line := range call.FindAllStringSubmatch(run("-help"), -1) {
			for _, path := range []string{"", "/health", "/livez", "/readyz"} {
				words := strings.Fields(strings.NewReplacer("[path]", path, "-from N", "-from 11").Replace(line[1]))
				require.NotContains(t, run(words[1:]...), "Try ", "the help names what is refused: %s", line[1])
				found.add(strings.Join(words, " "))
			}
		}
	}
	return found
}
