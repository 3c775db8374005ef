package starter_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/starter"
)

// contents returns the text of each file, and "" for each directory.
func contents(t *testing.T, fsys fs.FS) map[string]string {
	t.Helper()
	found := map[string]string{}
	require.NoError(t, fs.WalkDir(fsys, ".", func(name string, _ fs.DirEntry, err error) error {
		data, _ := fs.ReadFile(fsys, name)
		found[name] = string(data)
		return err
	}))
	return found
}

func TestWriteKeepsOtherFiles(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	others := fstest.MapFS{
		"messages.de.json": {Data: []byte("{}")},
		".old/email.tmpl":  {Data: []byte("hidden")},
		"welcome/notes.md": {Data: []byte("mine")},
	}
	require.NoError(t, os.CopyFS(dir, others))

	_, err := starter.Write(dir)
	require.NoError(t, err)

	got := contents(t, os.DirFS(dir))
	require.Subset(t, got, contents(t, starter.FS))
	require.Subset(t, got, contents(t, others))
}

func TestRefusedWriteChangesNothing(t *testing.T) {
	t.Parallel()
	for existing, want := range map[string]string{
		"mail/layout.tmpl":          "already has templates, such as layout.tmpl",
		"mail/billing/due/SMS.TMPL": "already has templates, such as billing/due/SMS.TMPL",
		"mail/notifyq-brand.json":   "notifyq-brand.json already exists",
		"mail/welcome/sample.json":  "sample.json already exists", // the last file
		"mail/mention":              "mention is not a directory",
		"mail":                      "mail is not a directory",
	} {
		dir := t.TempDir()
		before := fstest.MapFS{existing: {Data: []byte("mine")}}
		require.NoError(t, os.CopyFS(dir, before))

		_, err := starter.Write(filepath.Join(dir, "mail"))
		require.ErrorContains(t, err, want)
		require.Equal(t, contents(t, before), contents(t, os.DirFS(dir)), existing)
	}
}

func TestWriteFindsLinkedTemplates(t *testing.T) {
	t.Parallel()
	shared := t.TempDir()
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(shared, "email.tmpl"), nil, 0o600))
	require.NoError(t, os.Symlink(shared, filepath.Join(dir, "invoice")))

	_, err := starter.Write(dir)
	require.ErrorContains(t, err, "such as invoice/email.tmpl")
}

func TestExamplesHaveTheCurrentFiles(t *testing.T) {
	t.Parallel()
	want := contents(t, starter.FS)
	for dir, names := range map[string][]string{
		"../../examples/tracker/templates": {"layout.tmpl"},
		"../test/docs/tutorial/templates":  {"layout.tmpl", "mention/email.tmpl", "mention/inbox.tmpl"},
	} {
		got := contents(t, os.DirFS(dir))
		for _, name := range names {
			require.Equal(t, want[name], got[name], "copy the starter's %s to %s", name, dir)
		}
	}
}
