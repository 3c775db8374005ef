package scenarios

import (
	"context"
	"errors"
	"slices"

	"github.com/notifyq/notifyq"
)

// ownAccount is the provider of the calls to a tenant's own account. A changed account is still the same provider.
const ownAccount = "account"

var errLookup = errors.New("the lookup failed")

// addAccounts lets the tenants of some scripts connect, change and remove their mail accounts at any point.
func (g *generator) addAccounts() {
	if g.IntN(3) > 0 {
		return
	}

	for version := range 2 + g.IntN(4) {
		g.insertAfter(0, g.accountChange(g.pick(tenants...), version+3))
	}

	if g.IntN(2) == 0 {
		fault := newStep("%s", g.pick(
			"fail-lookup tenant="+g.pick(tenants...),
			"provider provider="+ownAccount+" answer="+g.pick("unavailable", "misconfigured", "timeout"),
		))
		if fault.verb == "fail-lookup" && len(g.script)%2 == 0 {
			fault = newStep("%v typed-nil", fault)
		}
		g.insertAfter(g.insertAfter(0, fault), inverse(fault))
	}

	// Few random requests are retried across a change, so two are added.
	tenant := g.pick(tenants...)
	firstRun := slices.IndexFunc(g.script, func(s step) bool { return s.verb == "run" || s.verb == "crash" })
	g.script = slices.Insert(g.script, firstRun+1, g.accountChange(tenant, 2))

	mail := "to=" + g.pick(people...) + " channel=EMAIL tenant=" + tenant
	g.script = slices.Insert(g.script, 1,
		newStep("connect tenant=%s version=1", tenant),
		newStep("send key=a1 %s answers=unavailable,%s", mail, g.answers()),
		newStep("send key=a2 %s answers=%s%s", mail, g.pick("http500", "gateway", "timeout"), g.maybe("fallback=SMS")),
	)
	g.script[0] = newStep("%v accounts", g.script[0])
}

func (g *generator) accountChange(tenant string, version int) step {
	connect := newStep("connect tenant=%s version=%d", tenant, version)
	if g.IntN(2) == 0 {
		return inverse(connect)
	}
	return connect
}

// insertAfter inserts s anywhere between a step and the purge, which must stay last. It returns the index of s.
func (g *generator) insertAfter(index int, s step) int {
	end := slices.IndexFunc(g.script, func(s step) bool { return s.verb == "purge" })
	if end < 0 {
		end = len(g.script)
	}

	at := index + 1 + g.IntN(end-index)
	g.script = slices.Insert(g.script, at, s)
	return at
}

// account returns the step that connected a tenant's current account, or the zero step.
func (s settings) account(tenant string) step { return s.find("connect tenant=%s", tenant) }

func (s settings) failsLookup(tenant string) bool {
	return s.find("fail-lookup tenant=%s", tenant).exists()
}

func (f *fleet) lookUp(_ context.Context, tenant string) (notifyq.Provider, error) {
	now := f.current()
	if now.find("fail-lookup tenant=%s", tenant).has("typed-nil") {
		return (*fakeProvider)(nil), nil
	}
	if now.failsLookup(tenant) {
		return nil, errLookup
	}

	account := now.account(tenant)
	if !account.exists() {
		return nil, nil
	}
	return fakeProvider{fleet: f, name: ownAccount, account: account}, nil
}

// Mail goes through an account that its tenant had during the run. It goes through a shared provider only if the tenant had none,
// or if that provider may already have accepted it.
func mailUsesItsTenantsAccount(l *ledger, fail failFunc) {
	for _, c := range l.calls {
		if c.Channel != notifyq.ChannelEmail || !l.setup.has("accounts") {
			continue
		}

		// For a shared provider, both accounts are the zero step.
		isCurrent := l.runs[c.start.run].sometimes(func(s settings) bool {
			return !s.failsLookup(c.Tenant) && s.account(c.Tenant).String() == c.account.String()
		})
		if !isCurrent && !l.mayBePinnedToShared(c) {
			fail("%v used the account %q, which is not its tenant's", c, c.account)
		}
	}
}

func (l *ledger) mayBePinnedToShared(c *call) bool {
	if c.provider == ownAccount || l.setup.has("allow-duplicates") {
		return false
	}

	return l.lostClaim(c.job) || c.job.called(func(earlier *call) bool {
		return earlier.start.seq < c.start.seq && earlier.provider == c.provider && earlier.unknown()
	})
}

// lostAccount reports whether a job may have ended because the account that may have sent it was removed.
func (l *ledger) lostAccount(j *job) bool {
	if !l.setup.has("accounts") || l.setup.has("allow-duplicates") {
		return false
	}

	pinned := l.lostClaim(j) || j.called(func(c *call) bool { return c.provider == ownAccount && c.unknown() })
	return pinned && l.runs[l.runAt(j.endedAt())].sometimes(func(s settings) bool { return !s.account(j.Tenant).exists() })
}

// usedTwoAccounts reports whether the job was called before and after its tenant changed the account.
func (j *job) usedTwoAccounts() bool {
	calls := filter(j.calls, func(c *call) bool { return c.provider == ownAccount })
	return slices.ContainsFunc(calls, func(c *call) bool { return c.account.String() != calls[0].account.String() })
}

func (j *job) usedAccountAndSharedProvider() bool {
	calls := filter(j.calls, func(c *call) bool { return c.provider == ownAccount })
	return len(calls) > 0 && len(calls) < len(j.calls)
}
