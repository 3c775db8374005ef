package diagnose

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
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
		require.Equal(t, c.advice.Do, cause.Do, name)
		require.Empty(t, cause.Command, name)

		queue := healthyQueue()
		queue.tenant = new("acme")
		queue.holds = holds
		problem := queue.report().Problems[0]
		require.Contains(t, problem.Text, c.text, name)
		require.Equal(t, c.advice.Do, problem.Do, name)
		require.Empty(t, problem.Command, name)
	}
}

func TestTenantGetsAdviceOnThrottlingOnlyForItsOwnAccount(t *testing.T) {
	t.Parallel()
	for provider, want := range map[string]string{store.TenantAccount: rateRecovers, "": contactOperator.Do} {
		job := dueJob()
		job.ForTenant = true
		job.Holds = []store.HoldRow{{Scope: store.Scope{Kind: store.ScopeTenant, Tenant: "acme"}, Channel: "SMS", Provider: provider}}

		cause := job.explain()[0]
		require.Equal(t, notifyqtype.CauseThrottled, cause.Code)
		require.Equal(t, want, cause.Do, provider)
	}
}

func TestTextOfAdviceDoesNotDecideWhatATenantSees(t *testing.T) {
	t.Parallel()
	for forTenants, want := range map[bool]string{true: checkOwnAccount.Do, false: contactOperator.Do} {
		advice := Advice{Do: checkOwnAccount.Do, forTenants: forTenants}

		cause := jobCause{Cause: notifyqtype.Cause{Code: notifyqtype.CauseNext}}
		cause.advise(advice)
		require.Equal(t, want, causesForTenant([]jobCause{cause})[0].Do)

		problem := queueProblem{Problem: notifyqtype.Problem{Code: notifyqtype.ProblemJobsHeld}}
		problem.advise(advice)
		require.Equal(t, want, problemsForTenant([]queueProblem{problem})[0].Do)
	}
}

func TestFailedLookupIsNotBlamedOnTheAccount(t *testing.T) {
	t.Parallel()
	state := dueJob()
	state.Job.Provider = store.TenantAccount // from an earlier call
	require.Contains(t, state.cause(notifyqtype.CauseRetry).Text, usesOwnAccount)

	state.Job.ErrorCode = store.CodeLookupFailed
	require.NotContains(t, state.cause(notifyqtype.CauseRetry).Text, usesOwnAccount)
	cause := state.cause(notifyqtype.CauseRetry)
	require.Equal(t, checkLookUp, Advice{Do: cause.Do, Command: cause.Command, forTenants: cause.forTenants})
}

func TestAccountsThatRefuseEveryJobAreAnOutage(t *testing.T) {
	t.Parallel()
	start := time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)
	calls := func(accounts, each int, after time.Duration, refused bool) []store.AccountCall {
		var all []store.AccountCall
		for i := range accounts * each {
			all = append(all, store.AccountCall{Channel: "EMAIL", Tenant: fmt.Sprint(i % accounts), At: start.Add(after), Refused: refused})
		}
		return all
	}
	success := []store.AccountCall{{Channel: "EMAIL", Tenant: "other", At: start.Add(time.Minute)}}

	for name, c := range map[string]struct {
		failures, successes []store.AccountCall
		want                int
	}{
		"many accounts":            {calls(40, 1, 0, true), nil, 40},
		"repeated refusals":        {calls(10, 2, 0, true), nil, 10},
		"a few wrong addresses":    {calls(19, 1, 0, true), nil, 0},
		"a few tenants' bad lists": {calls(9, 100, 0, true), nil, 0},
		"another account succeeds": {calls(40, 5, 0, true), success, 0},
		"an outage after refusals": {slices.Concat(calls(10, 1, 0, true), calls(10, 1, time.Hour, false)), success, 10},
	} {
		require.Equal(t, c.want, accountOutage("EMAIL", c.failures, c.successes).Accounts, name)
		require.Zero(t, accountOutage("SMS", c.failures, c.successes), name)
	}
}
