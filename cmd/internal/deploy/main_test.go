// Package deploy_test checks the deployment files and the reference pages against the code.
package deploy_test

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"

	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

func TestMain(m *testing.M) { dbtest.Main(m) }

// pathOf converts a path relative to the repository root.
func pathOf(name string) string { return filepath.Join("..", "..", "..", filepath.FromSlash(name)) }

// read returns the contents of a repository file.
func read(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(pathOf(name))
	require.NoError(t, err)
	return string(text)
}

// decode parses YAML and rejects unknown and duplicate keys.
func decode[T any](t *testing.T, text string) (out T) {
	t.Helper()
	d := yaml.NewDecoder(strings.NewReader(text))
	d.KnownFields(true)
	require.NoError(t, d.Decode(&out))
	return out
}

// goSettings are the Go runtime's environment variables.
var goSettings = []string{"GOMEMLIMIT", "GOMAXPROCS"}

// load parses an environment as a binary does, and fails on unknown variables.
func load(t *testing.T, role settings.Role, env map[string]string) settings.Settings {
	t.Helper()
	known := append(settingNames(t), "PROVIDER_SMS_ALLOWED_RECIPIENTS") // the help has only the pattern of a channel's settings
	environ := make([]string, 0, len(env))
	for name, value := range env {
		require.True(t, slices.Contains(known, name) || slices.Contains(goSettings, name), "there is no setting %s", name)
		environ = append(environ, name+"="+value)
	}
	s, err := settings.Load(environ, settings.Options{Role: role})
	require.NoError(t, err)
	require.Empty(t, s.Warnings)
	require.Empty(t, s.IgnoredBy(role, environ).Names)
	require.Empty(t, s.Unchecked(environ))
	return s
}

func settingNames(t *testing.T) (names []string) {
	t.Helper()
	var help strings.Builder
	settings.Help(&help)
	for _, found := range regexp.MustCompile(`(?m)^ {2}([A-Z][A-Z_]+) `).FindAllStringSubmatch(help.String(), -1) {
		names = append(names, found[1])
	}
	require.Greater(t, len(names), 30)
	return names
}

// roleOf returns the binary that command runs, and whether it runs a subcommand.
func roleOf(t *testing.T, command []string) (role settings.Role, once bool) {
	t.Helper()
	require.NotEmpty(t, command)
	switch command[0] {
	case "/notifyq-api":
		role = settings.RoleAPI
	case "/notifyq-worker":
		role = settings.RoleWorker
	default:
		t.Fatalf("%s is not in the image", command[0])
	}
	if len(command) > 1 {
		require.Equal(t, []string{"migrate", "up"}, command[1:])
	}
	return role, len(command) > 1
}
