package features

import (
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/templates"
	"github.com/notifyq/notifyq/users"
)

func TestSQLSignsAUserUpAndWelcomesHer(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	set, err := templates.New(templates.Config{FS: fstest.MapFS{
		"welcome/email.tmpl": {Data: []byte(`{{define "subject"}}Welcome{{end}}{{define "text"}}Hello {{.User.Name}}{{end}}`)},
		"welcome/inbox.tmpl": {Data: []byte(`{{define "title"}}Welcome{{end}}`)},
	}})
	require.NoError(t, err)

	people, err := users.New(f.pool, f.client, users.Config{Templates: set})
	require.NoError(t, err)

	welcome := users.Category{Via: []users.Via{{Channel: users.Inbox}, {Channel: notifyq.ChannelEmail}}}
	require.NoError(t, people.SetCategory(t.Context(), "welcome", welcome))

	const request = `{"idempotencyKey": "welcome-ann", "category": "welcome", "to": ["ann"],
		"newUsers": [{"id": "ann", "name": "Ann", "addresses": {"EMAIL": "ann@example.com"}}]}`

	var refusal *string
	require.NoError(t, f.pool.QueryRow(t.Context(), "select detail from "+f.schema+".notify_json($1)", request).Scan(&refusal))
	require.Nil(t, refusal)

	cfg := f.workerConfig()
	people.Attach(&cfg)
	f.startWorker(cfg)
	f.eventually(func(c *assert.CollectT) { assert.Equal(c, []string{"Hello Ann"}, f.texts()) })

	inbox, err := people.Inbox(t.Context(), "ann", users.InboxParams{})
	require.NoError(t, err)
	require.Equal(t, 1, inbox.Unread)
}
