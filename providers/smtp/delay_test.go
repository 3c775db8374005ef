package smtp

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func FuzzStatedDelay(f *testing.F) {
	now := time.Date(2026, 1, 5, 12, 0, 0, 0, time.UTC)
	for text, want := range map[string]time.Duration{
		"try again in 15 seconds.":                       15 * time.Second,
		"Please WAIT 5 Minutes":                          5 * time.Minute,
		"retry after 1.5h":                               90 * time.Minute,
		"Greylisted for 300 s":                           5 * time.Minute,
		"try again after Mon, 05 Jan 2026 12:10:00 UTC":  10 * time.Minute,
		"try again after Mon, 05 Jan 2026 11:00:00 UTC":  0,
		"retry in " + strings.Repeat("9", 400) + " days": 24 * time.Hour,
		"limited to 100 messages in 60 minutes":          0,
		"try again in 2 months":                          0,
	} {
		require.Equal(f, want, statedDelay(text, now), text)
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		delay := statedDelay(text, now)
		require.True(t, delay >= 0 && delay <= 24*time.Hour, delay)
	})
}

func TestRefusalCarriesCodeAndDelay(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		step, reply, code string
		delay             time.Duration
	}{
		{".", probation, "554", 341 * time.Second},
		{"AUTH", "535 5.7.0" + probation[3:], "5.7.0", 341 * time.Second},
		{"MAIL", "422 try again in 15 seconds.", "422", 15 * time.Second},
		{"RCPT", "550 5.1.1 unknown", "5.1.1", 0},
	} {
		replies := map[string]string{"EHLO": "250-script\r\n250 AUTH PLAIN", "AUTH": "235 ok"}
		replies[c.step] = c.reply
		cfg := (&script{replies: replies}).start(t).config()
		cfg.Username, cfg.Password = testUser, testPassword
		_, err := newProvider(t, cfg).Deliver(t.Context(), delivery(t))
		delay, _ := notifyq.RetryDelay(err)
		require.Equal(t, c.delay, delay, c.reply)
		require.Equal(t, c.code, notifyq.CodeOf(err))
	}
}
