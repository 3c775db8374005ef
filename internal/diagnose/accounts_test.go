package diagnose

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store"
)

func TestTenantGetsAdviceOnlyForItsOwnAccountAndItsLookup(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		provider, cause, text string
		advice                Advice
	}{
		"own account":    {store.TenantAccount, "misconfigured", `"acme" on its own account because`, checkOwnAccount},
		"lookup":         {"", store.CodeLookupFailed, "because its account cannot be looked up", checkLookUp},
		"static account": {"acme-smtp", "misconfigured", "on provider acme-smtp", contactOperator},
		"only provider":  {"", "misconfigured", "configuration error", contactOperator},
	} {
		holds := []store.HoldRow{{
			Scope:    store.Scope{Kind: store.ScopeTenant, Tenant: "acme"},
			Channel:  "SMS",
			Provider: c.provider,
			Cause:    c.cause,
			Open:     true,
		}}

		job := dueJob()
		job.ForTenant = true
		job.Holds = holds
		cause := job.explain()[0]
		require.Contains(t, cause.Text, c.text, name)
		require.Equal(t, c.advice, cause.Advice, name)

		queue := healthyQueue()
		queue.tenant = new("acme")
		queue.holds = holds
		problem := queue.report().Problems[0]
		require.Contains(t, problem.Text, c.text, name)
		require.Equal(t, c.advice, problem.Advice, name)
	}
}

func TestFailedLookupIsNotBlamedOnTheAccount(t *testing.T) {
	t.Parallel()
	state := dueJob()
	state.Job.Provider = store.TenantAccount // from an earlier call
	require.Contains(t, state.cause(CauseRetry).Text, usesOwnAccount)

	state.Job.ErrorCode = store.CodeLookupFailed
	require.NotContains(t, state.cause(CauseRetry).Text, usesOwnAccount)
	require.Equal(t, checkLookUp, state.cause(CauseRetry).Advice)
}
