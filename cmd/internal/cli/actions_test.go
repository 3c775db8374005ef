package cli

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestBulkCancelCountsAllPagesAndKeepsTheCutoff(t *testing.T) {
	t.Parallel()
	const route = "POST /notifications/cancel"
	api := newFake(t, nil).then(route, `{"count":2,"until":"first","nextCursor":"c"}`).then(route, `{"count":1,"until":"second"}`).then(route, `{"count":3}`)
	got := api.interactive(t, "y\n", "cancel", "-tenant", "shop", "-reason", "mistake")
	require.Contains(t, got.err, "Cancel 3 pending jobs?")
	require.Equal(t, "3 jobs cancelled.", got.first())
	require.Equal(t, []string{
		route + ` {"tenant":"shop","dryRun":true}`,
		route + ` {"tenant":"shop","cursor":"c","dryRun":true}`,
		route + ` {"tenant":"shop","until":"first","reason":"mistake"}`,
	}, api.requests())
}

func TestUnconfirmedOrUnclearCommandsChangeNothing(t *testing.T) {
	t.Parallel()
	api := newFake(t, map[string]string{"POST /notifications/cancel": `{"count":1}`, "POST /recipients/erase": `{"erased":1}`})
	for _, args := range [][]string{
		{"cancel", "-yes"},
		{"cancel", "-channel", "SMS"},
		{"cancel", "-channel", "SMS", "-tenant", "", "-yes"},
		{"cancel", jobID, "-dry-run"},
		{"cancel", "-since", "soon", "-yes"},
		{"erase", "ann@example.com"},
		{"erase", "ann@example.com", "-tenant", "", "-yes"},
		{"redrive", "-tenant", "", "-yes"},
		{"send-now"},
		{"reveal", "ann@example.com"},
	} {
		require.Equal(t, exitUsage, api.run(t, append(args, "-reason", "x")...).code, args)
	}
	for _, request := range api.requests() {
		require.Contains(t, request, `"dryRun":true`)
	}
}

func TestEraseReportsJobsInFlight(t *testing.T) {
	t.Parallel()
	api := newFake(t, map[string]string{"POST /recipients/erase": `{"erased":2,"cancelled":1,"inFlight":1}`})
	got := api.interactive(t, "request 17\ny\n", "erase", "ann@example.com")
	require.Equal(t, "2 jobs erased, including 1 pending job.", got.first())
	require.Equal(t, exitRemain, got.code)
}

func TestKeyPrefixDoesNotIdentifyAJob(t *testing.T) {
	t.Parallel()
	const search = "POST /notifications/search"
	api := newFake(t, nil).then(search, page(aJob(jobID, "SENT", `"idempotencyKey":"order-17"`))).then(search, page())
	require.Equal(t, exitNotFound, api.run(t, "show", "order-1").code)
	require.Contains(t, api.requests()[1], `"providerId":"order-1"`)
}
