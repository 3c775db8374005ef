package features

import (
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/notifyqtest"
	"github.com/notifyq/notifyq/notifyqtype"
	"github.com/notifyq/notifyq/templates"
	"github.com/notifyq/notifyq/users"
)

// becomeCopy stands for a dump and restore, after a worker has run. The system tests use the real tools.
func (f *fixture) becomeCopy() {
	f.t.Helper()
	f.backdate("update @database_origins set table_oid = table_oid + 1")
}

func TestCopyOfTheDatabaseSendsOnlyNewJobsUntilItIsReleased(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	production := f.startWorker(f.workerConfig())
	f.send(email(ann, "sent in production"))
	production.stop()
	require.ErrorIs(t, f.client.ReleaseCopy(t.Context(), byOperator), notifyq.ErrNotCopy)

	waiting := f.schedule(email(ann, "waiting in the dump"))
	f.becomeCopy()
	require.NoError(t, notifyqtest.RunDue(t.Context(), f.pool, f.workerConfig()))

	f.startWorker(f.workerConfig())
	f.send(email(bob, "new"))
	f.awaitCause(waiting, notifyqtype.CauseDatabaseCopied)
	require.Equal(t, []string{"sent in production", "new"}, f.texts())

	problem := f.awaitProblem(notifyqtype.ProblemDatabaseCopied)
	require.Equal(t, notifyq.HealthCritical, problem.Level)
	require.Equal(t, "notifyq copy release", problem.Command)

	require.NoError(t, f.client.ReleaseCopy(t.Context(), byOperator))
	require.Equal(t, 1, f.await(waiting, notifyq.StatusSent).AttemptCount)
	require.ErrorIs(t, f.client.ReleaseCopy(t.Context(), byOperator), notifyq.ErrNotCopy)
}

func TestCopyOfTheDatabaseHoldsNoticesFromSQL(t *testing.T) {
	t.Parallel()

	cases := map[string]struct {
		cancel bool
		want   []string
	}{
		"release": {want: []string{"Hello cleo", "Hello bob", "Hello ann"}},
		"cancel":  {cancel: true, want: []string{"Hello cleo", "Hello bob"}},
	}
	for name, tc := range cases {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t)
			ctx := t.Context()

			set, err := templates.New(templates.Config{FS: fstest.MapFS{
				"welcome/email.tmpl": {Data: []byte(`{{define "subject"}}Welcome{{end}}{{define "text"}}Hello {{.User.ID}}{{end}}`)},
			}})
			require.NoError(t, err)

			people, err := users.New(f.pool, f.client, users.Config{Templates: set})
			require.NoError(t, err)
			require.NoError(t, people.SetCategory(ctx, "welcome", users.Category{Via: []users.Via{{Channel: notifyq.ChannelEmail}}}))

			runDue := func() {
				cfg := f.workerConfig()
				people.Attach(&cfg)
				require.NoError(t, notifyqtest.RunDue(ctx, f.pool, cfg))
			}
			signUp := func(id string) {
				request := `{"idempotencyKey": "` + id + `", "category": "welcome", "to": ["` + id + `"],
					"newUsers": [{"id": "` + id + `", "addresses": {"EMAIL": "` + id + `@example.com"}}]}`

				var refusal *string
				require.NoError(t, f.pool.QueryRow(ctx, "select detail from "+f.schema+".notify_json($1)", request).Scan(&refusal))
				require.Nil(t, refusal)
			}

			signUp("cleo")
			runDue()
			signUp("ann")
			f.becomeCopy()
			runDue()
			signUp("bob")
			runDue()
			require.Equal(t, []string{"Hello cleo", "Hello bob"}, f.texts())

			decide := f.client.ReleaseCopy
			if tc.cancel {
				decide = f.client.CancelCopy
			}
			require.NoError(t, decide(ctx, byOperator))
			runDue()
			require.Equal(t, tc.want, f.texts())

			_, err = people.Get(ctx, "ann")
			assert.NoError(t, err, "either decision keeps the sign-up")
		})
	}
}
