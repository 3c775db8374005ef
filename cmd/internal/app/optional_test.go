package app

import (
	"bytes"
	"os"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/internal/test/level"
)

func TestBrokenTemplateStopsStartup(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	dir := t.TempDir()
	require.NoError(t, os.CopyFS(dir, fstest.MapFS{"code/sms.tmpl": {Data: []byte("\n{{.Data")}}))
	for _, role := range []settings.Role{settings.RoleAPI, settings.RoleWorker} {
		for path, want := range map[string]string{dir: "code/sms.tmpl:2", dir + "/none": "not a readable directory"} {
			var out bytes.Buffer
			environ := []string{"DATABASE_URL=postgres:///none?host=" + dir, "PROVIDER=mock", "PORT=0", "TEMPLATES_DIR=" + path}
			require.Equal(t, exitSettings, Process{Role: role, Environ: environ, Stdout: &out, Stderr: &out}.main(t.Context()))
			require.Regexp(t, "TEMPLATES_DIR: .*"+want, out.String())
		}
	}
}
