package app

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
)

func archived(t *testing.T, dir string) (files []string) {
	entries, err := os.ReadDir(dir)
	require.NoError(t, err)
	for _, entry := range entries {
		text, err := os.ReadFile(filepath.Join(dir, entry.Name()))
		require.NoError(t, err)
		files = append(files, string(text))
	}
	return files
}

func TestWorkerArchivesJobsBeforeDeletingThem(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db, dir := dbtest.New(t), filepath.Join(t.TempDir(), "old jobs")
	client := newClient(t, db)
	_, err := client.Cancel(t.Context(), schedule(t, client, canaryRecipient), notifyq.Operation{})
	require.NoError(t, err)
	const oldID = "'01890000-0000-7000-8000-000000000001'"
	_, err = db.Pool.Exec(t.Context(), "update "+db.Schema+".notifications set id = "+oldID+
		"; update "+db.Schema+".notification_outcomes set finished_at = now() - interval '2 days', id = "+oldID)
	require.NoError(t, err)
	p := launch(t, settings.RoleWorker, append(fast(db), "RETENTION_DAYS=1", "ARCHIVE_DIR="+dir)...)
	until(t, "the job is deleted", func() bool {
		page, err := client.List(t.Context(), notifyq.ListParams{})
		return err == nil && len(page.Jobs) == 0
	})
	require.Zero(t, p.end())
	require.Equal(t, 1, strings.Count(strings.Join(archived(t, dir), ""), canaryPayload))
	requireNoCanary(t, p)
}

func TestArchiveStartsAFileEachDay(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	now := time.Unix(0, 0)
	jobs := make([]notifyq.ArchivedJob, 1)
	archive, err := newDirArchive(dir, func() time.Time { return now })
	require.NoError(t, err)
	for range 3 {
		require.NoError(t, archive(t.Context(), nil, jobs))
		now = now.Add(day / 2)
	}
	files := archived(t, dir)
	require.Equal(t, []string{files[1] + files[1], files[1]}, files)

	require.NoError(t, os.RemoveAll(dir))
	require.Error(t, archive(t.Context(), nil, jobs), "the jobs must be kept")
	require.NoError(t, os.WriteFile(dir, nil, 0o600))
	_, err = newDirArchive(dir, time.Now)
	require.Error(t, err)
}
