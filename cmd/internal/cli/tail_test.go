package cli

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestTailPrintsEachFailureOnce(t *testing.T) {
	t.Parallel()
	failed := func(id, at string) string {
		return aJob(id, "FAILED", `"lastError":"550 no"`, `"failedAt":"2026-01-02T`+at+`Z"`)
	}
	a, b, c := failed("a", "03:01:00"), failed("b", "03:02:00"), failed("c", "03:03:00")
	api := newFake(t, map[string]string{"POST /notifications/search": page(b, a)})
	for _, response := range []string{
		page(c, b, a), `{"status":503,"code":"x","detail":"The database is unavailable."}`,
		page(b, failed("a", "03:04:00"), failed("old", "02:00:00")), // a was redriven and failed again, which moved an old job onto the page
		page(b),
	} {
		api.then("POST /notifications/search", response)
	}
	ctx, stop := context.WithCancel(t.Context())
	api.last = stop
	s, out := api.session(t)
	follow := tail{session: s, known: map[string]time.Time{}, filters: []filter{{Status: "FAILED"}}}
	require.NoError(t, follow.run(ctx, time.Microsecond), "Ctrl-C is how it ends")
	require.Equal(t, `03:01:00 FAILED SMS a ann@example.com: 550 no
03:02:00 FAILED SMS b ann@example.com: 550 no
Waiting for more jobs. Press Ctrl-C to stop.
03:03:00 FAILED SMS c ann@example.com: 550 no
The database is unavailable.
03:04:00 FAILED SMS a ann@example.com: 550 no
`, out.String())
}
