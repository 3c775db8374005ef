// Package released_test compares commands, settings, routes, JSON formats, log events and metrics with those of the
// latest release. See testdata/released/README.md.
package released_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/baseline"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

func TestMain(m *testing.M) { dbtest.Main(m) }

const (
	root   = "../../.."
	folder = root + "/testdata/released" // holds the lists of the release
)

// writeVariable makes the test write the lists, for a new release, instead of comparing with them.
const writeVariable = "NOTIFYQ_WRITE_RELEASED"

func TestCompatibleWithLatestRelease(t *testing.T) {
	t.Parallel()
	release, err := baseline.Latest(t.Context(), root)
	if errors.Is(err, baseline.ErrNoCommit) {
		t.Skip(err)
	}
	require.NoError(t, err)

	for name, taken := range map[string]func(*testing.T) surface{
		"cli": cliFlags, "commands": commands, "events": events, "http": routes, "metrics": metricNames, "settings": settingNames,
		"archive": archiveMembers, "cli-json": cliOutput, "openapi": openAPINames,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			today, file := taken(t), filepath.Join(folder, name+".txt")
			if os.Getenv(writeVariable) != "" {
				require.NoError(t, os.WriteFile(file, []byte(today.String()), 0o644))
				return
			}
			text, err := os.ReadFile(file)
			require.NoError(t, err)
			require.NoError(t, release.Compare(os.DirFS(root), name, parse(string(text)).brokenBy(today)))
		})
	}
}
