package cli

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCheckIsALineForMonitoringSystems(t *testing.T) {
	t.Parallel()
	sms := `{"items":[{"channel":"SMS","paused":true,"pausedAt":"2026-01-02T03:14:00Z","pausedBy":"ann","reason":"a|b","workers":1,"due":7,"waitSeconds":720.5}]}`
	for _, c := range []struct {
		channels string
		args     []string
		code     int
		want     string
	}{
		{`{"items":[{"channel":"SMS","workers":1,"due":1,"waitSeconds":59.5}]}`, nil, 0, "NOTIFYQ OK - 1 channel, no problems | 'SMS wait'=59.5s;60;600;0 'SMS due'=1;;;0\n"},
		{`{"items":[{"channel":"SMS","workers":1,"due":1,"waitSeconds":60}]}`, nil, 1, "NOTIFYQ WARNING - SMS is lagging. 1 job has been due for 60 s | 'SMS wait'=60s;60;600;0 'SMS due'=1;;;0\n"},
		{`{"items":[{"channel":"SMS","workers":1,"due":1,"waitSeconds":60}]}`, []string{"-critical", "1m"}, 2, "NOTIFYQ CRITICAL - SMS is lagging. 1 job has been due for 60 s | 'SMS wait'=60s;60;60;0 'SMS due'=1;;;0\n"},
		{`{"items":[{"channel":"SMS","workers":0,"due":1,"waitSeconds":1}]}`, nil, 2, "NOTIFYQ CRITICAL - No running worker is registered for SMS. 1 job has been due for 1 s | 'SMS wait'=1s;60;600;0 'SMS due'=1;;;0\n"},
		{sms, nil, 1, "NOTIFYQ WARNING - SMS was paused at 03:14 (12 min ago) by ann: \"a/b\". 7 jobs are due, the oldest for 12 min | 'SMS wait'=720.5s;60;600;0 'SMS due'=7;;;0\n"},
		{sms, []string{"-paused", "ok"}, 0, "NOTIFYQ OK - 1 channel, no problems | 'SMS wait'=720.5s;60;600;0 'SMS due'=7;;;0\n"},
		{sms, []string{"-paused", "never"}, 3, "NOTIFYQ UNKNOWN - invalid value \"never\" for flag -paused: must be ok, warning or critical\n"},
		{`{"status":503,"code":"database_unavailable","detail":"The database is unavailable. Try again."}`, nil, 2, "NOTIFYQ CRITICAL - The database is unavailable. Try again.\n"},
		{`{"status":429,"code":"too_many_requests","detail":"Too many."}`, nil, 3, "NOTIFYQ UNKNOWN - Too many.\n"},
	} {
		got := newFake(t, map[string]string{"GET /channels": c.channels}).run(t, append([]string{"check"}, c.args...)...)
		require.Equal(t, output{c.want, "", c.code}, got)
	}
	api := newFake(t, nil)
	api.Close()
	got := api.run(t, "check")
	require.Equal(t, 3, got.code)
	require.Contains(t, got.out, "NOTIFYQ UNKNOWN - cannot reach the API at "+api.URL)
}
