package httpapi_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/server/standalone"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/templates"
)

func TestTheResponseToSchedulingHasATemplatesWarning(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	mail := `{{define "subject"}}Hi{{end}}<a href="{{print .Data.url "?to=" .Data.to}}">Open</a>`
	set, err := templates.New(templates.Config{FS: fstest.MapFS{"t/email.tmpl": {Data: []byte(mail)}}})
	require.NoError(t, err)

	db := dbtest.New(t)
	cfg := dbtest.WithMargins(notifyq.ClientConfig{Schema: db.Schema})
	set.Attach(&cfg)
	client, err := notifyq.NewClient(db.Pool, cfg)
	require.NoError(t, err)
	s := serveOn(t, db, func(c *standalone.Config) { c.Client = client })

	for want, data := range map[string]string{
		`.Data.to is not encoded`: `{"url":"https://example.com","to":"ann+shop"}`,
		`^$`:                      `{"url":"https://example.com","to":"ann"}`,
	} {
		job := fmt.Sprintf(`{"idempotencyKey":%q,"channel":"EMAIL","recipient":"ann@example.com",`+
			`"payload":{"$notifyqTemplate":{"name":"t","data":%s}}}`, want, data)

		for _, request := range []struct {
			path   string
			body   string
			status int
		}{
			{"/notifications", job, http.StatusCreated},
			{"/notifications", job, http.StatusOK},
			{"/notifications/batch", `{"notifications":[` + job + `]}`, http.StatusOK},
		} {
			answer := s.post(t, request.path, request.body)
			require.Equal(t, request.status, answer.status, answer.body)

			var response struct{ Warning string }
			require.NoError(t, json.Unmarshal([]byte(answer.body), &response))
			require.Regexp(t, want, response.Warning, request.path)
		}
	}
}
