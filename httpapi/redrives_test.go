package httpapi_test

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestRedriveOverHTTP(t *testing.T) {
	t.Parallel()
	s := serve(t, nil)
	s.made(t, "1", "down@example.test", "maxAttempts", "1")
	s.made(t, "2", "down@example.test", "maxAttempts", "1")
	failed := s.made(t, "3", "invalid@example.test")
	s.deliver(t)
	failures := s.get(t, "/failures").object(t)
	require.EqualValues(t, 3, failures["lookedAt"])
	kinds := failures["items"].([]any)
	require.Len(t, kinds, 2)
	require.Equal(t, "try later", kinds[0].(map[string]any)["error"])
	require.EqualValues(t, 2, kinds[0].(map[string]any)["count"])
	require.Equal(t, failed, kinds[1].(map[string]any)["jobId"])
	require.Len(t, s.get(t, "/failures?status=FAILED").object(t)["items"], 1)

	counted := s.post(t, "/redrives", `{"dryRun":true,"error":"try later"}`).object(t)
	require.Nil(t, counted["id"])
	require.Equal(t, "counted", counted["state"])
	require.EqualValues(t, 2, counted["total"])
	require.Empty(t, s.get(t, "/redrives").object(t)["items"])

	r := s.post(t, "/redrives", `{"status":"DEAD_LETTERED","channel":"email","perSecond":0.5,"reason":"back"}`).object(t)
	require.Equal(t, "running", r["state"])
	require.Equal(t, "back", r["reason"])
	require.EqualValues(t, 0.5, r["perSecond"])
	target := "/redrives/" + r["id"].(string)
	require.Equal(t, r, s.get(t, target).object(t))
	for action, state := range map[string]string{"pause": "paused", "resume": "running"} {
		require.Equal(t, state, s.post(t, target+"/"+action, `{"reason":"why"}`).object(t)["state"])
	}
	cancelled := s.post(t, target+"/cancel", `{"reason":"enough"}`).object(t)
	require.Equal(t, "cancelled", cancelled["state"])
	require.Equal(t, "enough", cancelled["changeReason"])
	s.post(t, target+"/resume", "").requireProblem(t, http.StatusConflict, "redrive_over")

	for text, field := range map[string]string{
		"[]": "body", `{"x":1}`: "body", `{"status":"SENT"}`: "status", `{"dryRun":1}`: "dryRun", `{"dryRun":"true"}`: "dryRun",
		`{"channel":"E MAIL"}`: "channel", `{"recipient":""}`: "recipient", `{"error":""}`: "error", `{"error":" "}`: "error", `{"perSecond":-1}`: "perSecond",
		`{"until":"yesterday"}`: "until", `{"since":"2026-01-02T00:00:00Z","until":"2026-01-01T00:00:00Z"}`: "until", `{"reason":"a\nb"}`: "reason",
	} {
		s.post(t, "/redrives", text).requireFault(t, field)
	}
	s.get(t, "/redrives/x").requireFault(t, "id")
	s.get(t, "/failures?status=SENT").requireFault(t, "status")
}
