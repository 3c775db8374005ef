package cli

import (
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/stretchr/testify/require"

	testlevel "github.com/notifyq/notifyq/internal/test/level"
)

func TestSuppressionsAreAddedListedAndRemoved(t *testing.T) {
	t.Parallel()
	l := newLive(t)
	l.ok(t, "suppressions", "add", "Ann@example.com", "-channel", "email", "-type", "unsubscribe", "-reason", "r")
	l.ok(t, "suppressions", "add", "bob@example.com", "-channel", "EMAIL", "-type", "bounce", "-reason", "r")
	require.NotContains(t, l.ok(t, "suppressions", "list", "BOB@example.com"), "ann@")
	for _, args := range [][]string{{"add", "a@b.c"}, {"remove"}, {"remove", "-since", "1h"}, {"remove", "", "-since", "1h", "-type", "bounce"}} {
		require.Equal(t, exitUsage, l.run(t, append([]string{"suppressions", "-yes", "-reason", "r"}, args...)...).code, args)
	}
	require.Contains(t, l.ok(t, "suppressions", "remove", "-since", "2020-01-01T00:00:00Z", "-type", "bounce", "-yes", "-reason", "r"), "1 suppression removed")
	require.Contains(t, l.ok(t, "suppressions"), "ann@example.com")
	untyped := l.run(t, "suppressions", "remove", "ann@example.com", "-reason", "r")
	require.Equal(t, exitUsage, untyped.code)
	require.Regexp(t, "type is required.*: unsubscribe", untyped.err)
	l.ok(t, "suppressions", "remove", "ann@example.com", "-type", "unsubscribe", "-reason", "r")
	require.Equal(t, exitNotFound, l.run(t, "suppressions", "remove", "ann@example.com", "-reason", "r").code)
}

func TestSuppressionsImportAndExport(t *testing.T) {
	testlevel.Slow(t)
	t.Parallel()
	l, path := newLive(t), filepath.Join(t.TempDir(), "list.csv")
	require.NoError(t, os.WriteFile(path, []byte("Phone\n020 7946 0123\n"), 0o600))
	require.Contains(t, l.run(t, "suppressions", "import", path, "-type", "stop", "-reason", "r").err, "-all-tenants or -no-tenant")
	require.Contains(t, l.run(t, "suppressions", "import", path, "-no-tenant", "-reason", "r").err, "line 2 address must start with +")
	require.Contains(t, l.ok(t, "suppressions", "import", path, "-country", "gb", "-type", "stop", "-no-tenant", "-dry-run"), "Nothing was stored.\nThe import would suppress 1 row.")
	require.Contains(t, l.ok(t, "suppressions", "import", path, "-country", "GB", "-type", "stop", "-all-tenants", "-reason", "r"), "added 1")
	require.Equal(t, exitUsage, l.run(t, "suppressions", "remove", "+442079460123", "-dry-run", "-reason", "r").code)
	require.Contains(t, l.ok(t, "suppressions", "export"), "'+442079460123,SMS,stop,,,yes,")

	l.ok(t, "suppressions", "export", path)
	require.Error(t, replaceFile(path, io.MultiReader(strings.NewReader("partial"), iotest.ErrReader(io.ErrUnexpectedEOF))))
	require.Contains(t, l.ok(t, "suppressions", "import", path, "-reason", "r"), "Read 1 row and added 0")
}

func TestSuppressionsNameTheFlagThatAnActionDoesNotTake(t *testing.T) {
	t.Parallel()
	l := newLive(t)
	file := filepath.Join(t.TempDir(), "list.csv")
	require.NoError(t, os.WriteFile(file, []byte("ann@example.com\n"), 0o600))

	flags := []string{"-all-tenants", "-no-tenant", "-since=9h", "-until=2099-01-01T00:00:00Z", "-expires=2099-01-01T00:00:00Z", "-limit=5", "-country=GB", "-dry-run"}
	for _, action := range [][]string{{"add", "ann@example.com"}, {"import", file}, {"list"}, {"export"}, {"remove", "ann@example.com"}} {
		for _, given := range flags {
			l.ok(t, "suppressions", "add", "ann@example.com", "-channel=EMAIL", "-reason=r")

			args := slices.Concat([]string{"suppressions"}, action, []string{given, "-channel=EMAIL", "-type=manual", "-reason=r"})
			if action[0] == "import" && given != "-all-tenants" {
				args = append(args, "-no-tenant")
			}

			result := l.run(t, args...)
			if result.code != 0 {
				name, _, _ := strings.Cut(given, "=")
				require.Equal(t, exitUsage, result.code, result.err)
				require.Contains(t, result.err, name+" applies only to", action)
			}
		}
	}

	result := l.run(t, "suppressions", "remove", "ann@example.com", "-all-tenants", "-reason=r")
	require.Contains(t, result.err, "without -tenant, the other actions cover all tenants")
}

func TestCommandsCanNameTheDefaultTenant(t *testing.T) {
	t.Parallel()
	l := newLive(t)
	l.ok(t, "limits", "set", "acme", "-rate", "1", "-reason", "r")

	for _, line := range []string{
		"suppressions add ann@example.com -channel EMAIL",
		"group pause news",
		"group resume news",
		"group cancel news -yes",
		"cancel -group news -yes",
		"erase -user u1 -yes",
		"webhooks create crm -to https://example.test/a",
	} {
		args := append(strings.Fields(line), "-reason", "r")
		refused := l.run(t, args...)
		require.Equal(t, exitUsage, refused.code, line)
		require.Contains(t, refused.err, "-no-tenant", line)

		l.ok(t, append(args, "-no-tenant")...)
	}
}
