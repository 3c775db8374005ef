package dev

import (
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"testing/fstest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/dbtest"
)

func TestABrokenTemplateHoldsOnlyItsOwnMessagesUntilItIsRepaired(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	require.NoError(t, os.CopyFS(dir, fstest.MapFS{
		"mention/email.tmpl":    {Data: []byte(`{{define "subject"}}s{{end}}{{define "text"}}English{{end}}`)},
		"mention/email.de.tmpl": {Data: []byte("\n{{")},
		"mention/inbox.tmpl":    {Data: []byte(`{{define "title"}}English{{end}}`)},
		"mention/inbox.de.tmpl": {Data: []byte("\n\n{{")},
	}))

	db := dbtest.New(t)
	v := runAsTemporary(t, db, "TEMPLATES_DIR="+dir)
	v.process.shows(t, "mention/email.de.tmpl:2: ")
	require.Contains(t, v.must("GET", "", ""), "mention/inbox.de.tmpl:3: ")
	require.Contains(t, v.message(v.click("mention")), "English")

	// An inbox item is rendered at once, so its notice is refused. A mail waits, and so does a notice from SQL.
	v.must("PUT", "users/jan", `{"locale": "de", "addresses": {"EMAIL": "jan@example.org"}}`)
	const notice = `"category": "sample-mention", "template": "mention", "to": ["jan"]`
	status, refusal := v.call("POST", "notices", `{"idempotencyKey": "a", `+notice+`}`)
	require.Equal(t, http.StatusBadRequest, status, refusal)
	require.Contains(t, refusal, "mention/inbox.de.tmpl:3: ")

	job := v.jobIn(v.must("POST", "notices", `{"idempotencyKey": "b", "channels": ["EMAIL"], `+notice+`}`))
	v.await("notifications/"+job+"/explain", "template")

	_, err := db.Pool.Exec(t.Context(), "select "+db.Schema+".notify_json($1::jsonb)", `{"idempotencyKey": "c", `+notice+`}`)
	require.NoError(t, err)
	require.Eventually(t, func() bool {
		var waits bool
		query := "select exists (select from " + db.Schema + ".notice_requests where last_error like 'template:%' and outcome is null)"
		return db.Pool.QueryRow(t.Context(), query).Scan(&waits) == nil && waits
	}, patience, 20*time.Millisecond)

	for name, source := range map[string]string{
		"email.de.tmpl": `{{define "subject"}}s{{end}}{{define "text"}}Deutsch{{end}}`,
		"inbox.de.tmpl": `{{define "title"}}Deutsch{{end}}`,
	} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, "mention", name), []byte(source), 0o600))
	}
	require.Contains(t, v.message(job), "Deutsch")
	v.await("users/jan/inbox", "Deutsch")
}
