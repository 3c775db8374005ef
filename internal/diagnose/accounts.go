package diagnose

import (
	"context"
	"slices"
	"time"

	"github.com/notifyq/notifyq/internal/base/shell"
	"github.com/notifyq/notifyq/internal/policy/breaker"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// A tenant's own account is the provider that Route.LookUp returns. Its failures are in that tenant's report, and not in the
// operator's. A failing lookup is in both. An outage of all accounts is a warning for the operator.

var (
	checkOwnAccount = Advice{
		Do:         "Check the account's address and credentials, and that its server is responding.",
		forTenants: true,
	}
	checkLookUp = Advice{
		Do:         "The operator must fix Route.LookUp. Workers log its failures as worker.lookup_failed.",
		forTenants: true,
	}
)

const usesOwnAccount = "The tenant sends through its own account."

// accountAdvice returns the advice for a hold on a tenant's own account, or on its lookup.
func accountAdvice(provider, cause string) (Advice, bool) {
	switch {
	case cause == store.CodeLookupFailed:
		return checkLookUp, true
	case provider != store.TenantAccount:
		return Advice{}, false
	}
	return checkOwnAccount, true
}

func waitsForAccount(backlog store.Backlog, waits store.AccountWaits) bool {
	for scope := range breaker.TraitsOfPartition(backlog.Partition).Scopes {
		if waits[backlog.Channel][scope] {
			return true
		}
	}
	return false
}

// clearAccountLag zeroes the lag of the partitions that wait for their tenant's own account, except in that tenant's report.
func (r Reader) clearAccountLag(ctx context.Context, partitions []store.Backlog) error {
	mayWait := func(backlog store.Backlog) bool { return backlog.Lag > 0 && backlog.Tenant != "" }
	if r.Tenant != nil || !slices.ContainsFunc(partitions, mayWait) {
		return nil
	}

	waits, err := r.Store.AccountWaits(ctx, r.Pool, nil)
	if err != nil {
		return err
	}

	for i := range partitions {
		if waitsForAccount(partitions[i], waits) {
			partitions[i].Lag = 0
		}
	}
	return nil
}

// providersOf returns the providers that a tenant uses on a channel. One that has connected its own account uses no other.
func (r Reader) providersOf(ctx context.Context, tenant, channel string) ([]string, error) {
	providers, err := r.Store.TenantProviders(ctx, r.Pool, tenant, channel)
	if err != nil {
		return nil, err
	}
	if len(providers) > 0 && providers[0] == store.TenantAccount {
		return providers[:1], nil
	}
	if len(providers) > 0 {
		return providers, nil
	}

	// The backlog of a failing account can hide the jobs that were called.
	waits, err := r.Store.AccountWaits(ctx, r.Pool, &tenant)
	if err != nil {
		return nil, err
	}
	if len(waits[channel]) > 0 {
		return []string{store.TenantAccount}, nil
	}
	return nil, nil
}

// withAccount adds to a cause what the tenant's own account, or its lookup, has to do with it.
func (s *jobState) withAccount(cause jobCause) jobCause {
	code := cause.Code
	afterCall := code == notifyqtype.CauseRetry || code == notifyqtype.CauseFailed || code == notifyqtype.CauseDeadLettered

	switch {
	case afterCall && s.Job.ErrorCode == store.CodeLookupFailed:
		cause.advise(checkLookUp)
		return cause.withFirstSentence("The tenant's account could not be looked up.")
	case afterCall && s.Job.OnOwnAccount():
		return cause.withFirstSentence(usesOwnAccount)
	case code == notifyqtype.CauseDelivering && s.Job.Provider == store.TenantAccount && s.Now.Sub(s.LockedAt) > hungAfter:
		cause.advise(checkOwnAccount)
		return cause.withFirstSentence("The tenant's own account is not responding.")
	case (code == notifyqtype.CauseNext || code == notifyqtype.CauseBehind) && s.slowAccount:
		cause.advise(checkOwnAccount)
		return cause.withFirstSentence("The tenant's own account is slow or not responding.")
	case code == notifyqtype.CauseThrottled:
		cause.forTenants = s.widestHold(code).Provider == store.TenantAccount
	case code == notifyqtype.CauseCircuitOpen:
		hold := s.widestHold(code)
		if advice, ok := accountAdvice(hold.Provider, hold.Cause); ok {
			cause.advise(advice)
		}
	}
	return cause
}

// weighMissingAccounts compares the jobs that found no account with those that accounts sent. If they are no more, only the shared
// providers' jobs remain. The accounts' successes therefore never outweigh a shared provider's failures.
func weighMissingAccounts(result store.Results) store.Results {
	if result.NoAccount > result.SentByAccounts {
		result.Sent += result.SentByAccounts
		return result
	}

	result.Failed -= result.NoAccount
	result.Replaced -= result.NoAccountReplaced
	return result
}

// An outage needs manyAccounts that begin to fail within outageOnset. A job that is refused for good may only have a wrong
// address, so such jobs count once there are manyRefusals.
const (
	manyAccounts = 10
	outageOnset  = 15 * time.Minute
	manyRefusals = 20
)

// AccountOutage describes the accounts that began to fail together, if none is succeeding. Otherwise it is zero.
type AccountOutage struct {
	Accounts int
	Since    time.Time
	Refusing bool // it is an outage only with the jobs that were refused for good
}

func (r Reader) loadAccountOutages(ctx context.Context, channels []Channel, workers []store.KnownWorker) error {
	if !slices.ContainsFunc(workers, func(worker store.KnownWorker) bool { return worker.Hooks.Has(store.HookLookUp) }) {
		return nil
	}

	failures, err := r.Store.AccountFailures(ctx, r.Pool)
	if err != nil {
		return err
	}
	if len(failures) < manyAccounts {
		return nil
	}

	successes, err := r.Store.AccountSuccesses(ctx, r.Pool)
	if err != nil {
		return err
	}

	for i := range channels {
		channels[i].AccountOutage = accountOutage(channels[i].Name, failures, successes)
	}
	return nil
}

func accountOutage(channel string, failures, successes []store.AccountCall) AccountOutage {
	// An earlier refusal must not make an account's failure look like a fault of its own.
	withoutRefusals := slices.DeleteFunc(slices.Clone(failures), func(failure store.AccountCall) bool { return failure.Refused })
	if outage := failingTogether(channel, withoutRefusals, successes); outage.Accounts > 0 {
		return outage
	}

	outage := failingTogether(channel, failures, successes)
	if outage.Accounts == 0 {
		return AccountOutage{}
	}

	refusals := 0
	for _, failure := range failures {
		if failure.Refused && failure.Channel == channel && !failure.At.Before(outage.Since) {
			refusals++
		}
	}
	if refusals < manyRefusals {
		return AccountOutage{}
	}

	outage.Refusing = true
	return outage
}

// failingTogether finds the accounts that began to fail together after the last success of any.
func failingTogether(channel string, failures, successes []store.AccountCall) AccountOutage {
	succeededAt := map[string]time.Time{}
	for _, success := range successes {
		if success.Channel == channel {
			succeededAt[success.Tenant] = success.At
		}
	}

	failingSince := map[string]time.Time{}
	for _, failure := range failures {
		if failure.Channel == channel && failure.At.After(succeededAt[failure.Tenant]) {
			failingSince[failure.Tenant] = earliest(failingSince[failure.Tenant], failure.At)
		}
	}

	// Open connections can outlast a firewall change, so a success counts only if its account has not failed since.
	var lastSuccess time.Time
	for tenant, at := range succeededAt {
		if failingSince[tenant].IsZero() && at.After(lastSuccess) {
			lastSuccess = at
		}
	}

	// An account that was failing while another succeeded has a fault of its own.
	var starts []time.Time
	for _, since := range failingSince {
		if since.After(lastSuccess) {
			starts = append(starts, since)
		}
	}
	slices.SortFunc(starts, time.Time.Compare)

	for ; len(starts) >= manyAccounts; starts = starts[1:] {
		if starts[manyAccounts-1].Sub(starts[0]) <= outageOnset {
			return AccountOutage{Accounts: len(starts), Since: starts[0]}
		}
	}
	return AccountOutage{}
}

func (s *snapshot) accountOutageProblems() []notifyqtype.Problem {
	var problems []notifyqtype.Problem
	for i := range s.channels {
		name := s.channels[i].Name
		outage := s.channels[i].AccountOutage
		if outage.Accounts == 0 {
			continue
		}

		advice := Advice{Do: "Check the workers' firewall and DNS, and the providers that Route.LookUp returns."}
		if outage.Refusing {
			advice = Advice{
				Do:      "The accounts refuse their jobs for good. Read the errors, fix the cause and redrive the jobs.",
				Command: "notifyq list -status FAILED " + shell.Join(flagWith("channel", name)...),
			}
		}

		problems = append(problems, notifyqtype.Problem{
			Code:    notifyqtype.ProblemChannelFailing,
			Level:   notifyqtype.HealthWarning,
			Channel: notifyqtype.Channel(name),
			Count:   outage.Accounts,
			Since:   outage.Since,
			Text:    "The " + name + " accounts of " + countNoun(outage.Accounts, "tenant") + " began to fail, and no account is succeeding.",
			Do:      advice.Do,
			Command: advice.Command,
		})
	}
	return problems
}
