package cli

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestStatusNamesHeldScopes(t *testing.T) {
	t.Parallel()
	const common = `"channel":"EMAIL","since":"2026-01-02T03:20:00Z","jobId":"j1"`
	api := newFake(t, map[string]string{
		"GET /status": healthy,
		"GET /holds": `{"items":[
			{` + common + `,"scope":"provider","allTenants":true,"cause":"throttled"},
			{` + common + `,"scope":"destination","allTenants":true,"destination":"a.example","circuitOpen":true,"cause":"failing"},
			{` + common + `,"scope":"destination","tenant":"acme","destination":"b.example","circuitOpen":true,"cause":"failing"},
			{` + common + `,"scope":"recipient","circuitOpen":true,"cause":"throttled"}]}`,
	})
	require.Equal(t, `OK: no problems found.

HELD BACK                                     STATE         CAUSE      FOR
all EMAIL jobs                                rate lowered  throttled  6 min
EMAIL jobs to a.example                       circuit open  failing    6 min
EMAIL jobs of tenant "acme" to b.example      circuit open  failing    6 min
EMAIL jobs without a tenant to one recipient  circuit open  throttled  6 min
`, api.run(t, "status").out)
}

func TestExplainShowsTheErrorBehindAHold(t *testing.T) {
	t.Parallel()
	api := explained(t, aJob(jobID, "PENDING"), `{"code":"circuit_open","text":"The circuit is open.","jobId":"`+otherID+`"}`)
	api.then("GET /notifications/"+otherID, aJob(otherID, "PENDING", `"lastError":"451"`))
	require.Equal(t, `PENDING: the circuit is open. Last error: "451". Delivery resumes when a probe succeeds. See also: notifyq explain `+otherID,
		api.run(t, "explain", jobID).first())
}
