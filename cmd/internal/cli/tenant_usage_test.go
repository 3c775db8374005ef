package cli

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestUsageCommandReadsEveryPageOfAMonth(t *testing.T) {
	t.Parallel()
	api := newFake(t, map[string]string{"GET /usage": `{"items":[{"day":"2028-02-01","tenant":"acme","channel":"SMS","sent":1250}],"nextCursor":"c"}`}).
		then("GET /usage", `{"items":[{"day":"2028-02-29","tenant":"bolt","channel":"SMS","sent":1}]}`)
	require.Regexp(t, `(?s)acme +SMS +1,250.*bolt`, api.run(t, "usage", "-month", "2028-02").out)
	require.Len(t, api.requests(), 2)
	require.Equal(t, "cursor=c&from=2028-02-01&to=2028-02-29", api.query)
	require.Contains(t, api.run(t, "usage", "-month", "May").err, "-month must be")
	require.Contains(t, api.run(t, "usage", "-month", "2028-02", "-to", "2028-02-03").err, "cannot be combined")
}
