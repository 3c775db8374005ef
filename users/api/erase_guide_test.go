package api_test

import (
	"errors"
	"log/slog"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/notifyqtest"
)

// This file follows "Send a last message before erasing" in docs/guides/personal-data.md.

const (
	deleter    = "acme:schedule+read+operate"
	lastNotice = `{"idempotencyKey": "account-deleted", "category": "account-deleted", "to": ["` + ann + `"]}`
)

func (s *server) declareLastMail() {
	s.t.Helper()
	s.ok(root, "PUT /policies/account-deleted", `{"essential": true, "expireAfterSeconds": 86400}`)
	s.ok(root, "PUT /categories/account-deleted", `{"via": [{"channel": "EMAIL"}]}`)
}

// finishDeletion makes the guide's requests, and reports whether the user is gone.
func (s *server) finishDeletion() bool {
	s.t.Helper()
	if len(parse[struct{ Jobs []string }](s.t, s.ok(deleter, "POST /notices", lastNotice)).Jobs) > 0 {
		return false
	}

	type job struct{ Status string }
	page := parse[struct{ Items []job }](s.t, s.ok(deleter, "GET /notifications?user="+ann+"&category=account-deleted", ""))
	if slices.ContainsFunc(page.Items, func(j job) bool { return j.Status == "PENDING" || j.Status == "PROCESSING" }) {
		return false
	}

	erased := s.ok(deleter, "POST /users/"+ann+"/erase", `{"reason": "account deleted"}`)
	require.NotContains(s.t, erased, "essential")
	return parse[struct{ InFlight int }](s.t, erased).InFlight == 0
}

func TestALastMailIsSentAndLeavesNothing(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	for name, answer := range map[string]error{"sent": nil, "failed": notifyq.Permanent(errors.New("ann@example.com was refused"))} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := serve(t)
			s.declareLastMail()
			require.False(t, s.finishDeletion())
			require.False(t, s.finishDeletion(), "the mail still waits")

			provider := &notifyqtest.Provider{Answer: func(notifyq.Delivery) (notifyq.Receipt, error) { return notifyq.Receipt{}, answer }}
			worker := notifyq.WorkerConfig{
				Schema:       s.db.Schema,
				Logger:       slog.New(slog.DiscardHandler),
				RecordEvents: true,
				Providers:    map[notifyq.Channel]notifyq.ProviderConfig{notifyq.ChannelEmail: {Provider: provider}},
			}
			s.people.Attach(&worker)
			require.NoError(t, notifyqtest.RunDue(t.Context(), s.db.Pool, worker))
			require.Len(t, provider.To("ann@example.com"), 1)

			require.True(t, s.finishDeletion())
			require.True(t, s.finishDeletion(), "the caller crashed before it deleted its row")
			for _, text := range []string{ann, "ann@example.com"} {
				tables, err := s.db.TablesWith(t.Context(), text)
				require.NoError(t, err)
				require.Empty(t, tables, text)
			}
		})
	}
}

func TestAnErasureWarnsIfItCancelsAnEssentialJob(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	for request, body := range map[string]string{
		"POST /users/" + ann + "/erase": `{}`,
		"POST /recipients/erase":        `{"recipient": "ann@example.com"}`,
	} {
		s := serve(t)
		s.declareLastMail()
		s.ok(deleter, "POST /notices", lastNotice)
		require.Contains(t, parse[struct{ Warning string }](t, s.ok(deleter, request, body)).Warning, "cancelled an essential job", request)
	}
}
