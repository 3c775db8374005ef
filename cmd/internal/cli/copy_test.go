package cli

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestOnlyAReleaseSucceedsWithoutACopy(t *testing.T) {
	t.Parallel()
	const refusal = `{"status":409,"code":"not_a_copy","detail":"The database is not a copy."}`
	api := newFake(t, map[string]string{"POST /copy/release": refusal, "POST /copy/cancel": refusal})

	released := api.run(t, "copy", "release", "-yes", "-reason", "switchover")
	require.Zero(t, released.code)
	require.Contains(t, released.out, "Nothing was held.")
	require.JSONEq(t, `{"released":false,"nothingHeld":true}`, api.run(t, "copy", "release", "-yes", "-reason", "switchover", "-o", "json").out)

	require.Equal(t, 4, api.run(t, "copy", "cancel", "-yes", "-reason", "staging").code)
}
