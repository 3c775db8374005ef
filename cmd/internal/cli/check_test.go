package cli

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCheckPrintsOneLineForMonitoring(t *testing.T) {
	t.Parallel()
	const (
		sms = `{"channels":[{"channel":"SMS","due":7,"waitSeconds":720.5}],
			"problems":[{"code":"channel_paused","level":"warning","text":"SMS was paused: a|b.","since":"2026-01-02T03:14:00Z"}]}`
		reminded   = `{"channels":[],"problems":[],"reminders":[{"code":"key_expiring","text":"API key ann expires."}]}`
		incomplete = `{"channels":[],"problems":[{"code":"unchecked","level":"unknown","text":"A."},{"code":"circuit_open","level":"warning","text":"B."}]}`
	)
	for _, c := range []struct {
		status string
		args   []string
		code   int
		want   string
	}{
		{healthy, nil, 0, "NOTIFYQ OK - 0 channels, no problems\n"},
		{reminded, nil, 0, "NOTIFYQ OK - 0 channels, nothing is urgent; API key ann expires\n"},
		{reminded, []string{"-ignore", "key_expiring"}, 0, "NOTIFYQ OK - 0 channels, no problems\n"},
		{incomplete, nil, 3, "NOTIFYQ UNKNOWN - A; B\n"},
		{incomplete, []string{"-provider", "critical"}, 2, "NOTIFYQ CRITICAL - A; B\n"},
		{incomplete, []string{"-ignore", "jobs_failed, circuit_open"}, 3, "NOTIFYQ UNKNOWN - A\n"},
		{sms, []string{"-critical", "1m"}, 1, "NOTIFYQ WARNING - SMS was paused: a/b. Since 03:14 (12 min ago) | 'SMS wait'=720.5s;60;60;0 'SMS due'=7;;;0\n"},
		{sms, []string{"-paused", "ok"}, 0, "NOTIFYQ OK - 1 channel, no problems | 'SMS wait'=720.5s;60;600;0 'SMS due'=7;;;0\n"},
		{sms, []string{"-paused", "never"}, 3, "NOTIFYQ UNKNOWN - invalid value \"never\" for flag -paused: must be ok, warning or critical\n"},
		{`{"status":503,"code":"database_unavailable","detail":"The database is unavailable. Try again."}`, nil, 2, "NOTIFYQ CRITICAL - The database is unavailable. Try again.\n"},
		{`{"status":429,"code":"too_many_requests","detail":"Too many."}`, nil, 3, "NOTIFYQ UNKNOWN - Too many.\n"},
	} {
		got := newFake(t, map[string]string{"GET /status": c.status}).run(t, append([]string{"check"}, c.args...)...)
		require.Equal(t, output{c.want, "", c.code}, got)
	}
	api := newFake(t, nil)
	api.Close()
	got := api.run(t, "check")
	require.Equal(t, 3, got.code)
	require.Contains(t, got.out, "NOTIFYQ UNKNOWN - cannot reach the API at "+api.URL)
}
