//go:build !race

package engine

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/test/level"
)

// simSilence is how long a silent server keeps a call, like the default timeout of SMTP.
const simSilence = 5 * time.Minute

// accountRoutes returns a route of each kind, in which the given tenants have accounts.
func accountRoutes(tenants []string) map[string]*Route {
	fixed := &Route{
		Failover: named("shared"),
		Accounts: named(tenants...),
		ForTenant: func(tenant string) string {
			if slices.Contains(tenants, tenant) {
				return tenant
			}
			return ""
		},
	}

	lookedUp := &Route{
		Failover: named("shared"),
		LookedUp: ProviderConfig{Timeout: simTimeout, Concurrency: 3},
		LookUp: func(_ context.Context, tenant string) (account *Account, err error) {
			if slices.Contains(tenants, tenant) {
				account = &Account{Timeout: simSilence, Close: func() {}}
			}
			return account, nil
		},
	}
	return map[string]*Route{"fixed": fixed, "looked up": lookedUp}
}

func tenantNames(prefix string, n int) (names []string) {
	for i := range n {
		names = append(names, prefix+strconv.Itoa(i))
	}
	return names
}

// simulateAccounts runs a test on a fleet whose calls take 200 ms, unless the tenant's name says that its account is broken.
func simulateAccounts(t *testing.T, cfg simConfig, test func(t *testing.T, s *simFleet)) {
	t.Parallel()
	if cfg.channels == nil {
		cfg.channels = []string{"EMAIL"}
	}

	synctest.Test(t, func(t *testing.T) {
		test(t, newSimFleet(t, 1, cfg, func(_ int, j *simJob) (Result, time.Duration) {
			switch {
			case strings.HasPrefix(j.Tenant, "silent"):
				return simHang, simSilence
			case strings.HasPrefix(j.Tenant, "refused"):
				return simLogin, 20 * time.Millisecond
			case strings.HasPrefix(j.Tenant, "fast"):
				return simSent, 20 * time.Millisecond
			}
			return simSent, 200 * time.Millisecond
		}))
	})
}

func ofTenant(tenant string, priority int16, jobs []*simJob) []*simJob {
	for _, j := range jobs {
		j.Tenant = tenant
		j.Priority = priority
	}
	return jobs
}

// texts schedules n jobs on the channel SMS.
func (s *simFleet) texts(at time.Duration, n int) {
	jobs := make([]*simJob, n)
	for i := range jobs {
		jobs[i] = s.newJob("SMS", "", strconv.Itoa(i), normal)
	}
	s.schedule(at, jobs...)
}

func TestSystemSilentAccountsDelayNoSharedMail(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	end := level.Size(45*time.Second, simSilence+time.Minute)
	for _, silent := range []int{1, 3, 20} {
		broken := slices.Concat(tenantNames("silent", silent), tenantNames("refused", 5))
		healthy := tenantNames("healthy", 60)
		routes := accountRoutes(slices.Concat(broken, healthy))

		for _, kind := range slices.Sorted(maps.Keys(routes)) {
			for _, channels := range [][]string{{"EMAIL"}, {"EMAIL", "SMS", "PUSH"}} {
				cfg := simConfig{workers: 1, concurrency: 10, route: routes[kind], channels: channels}
				t.Run(fmt.Sprint(silent, kind, channels), func(t *testing.T) {
					simulateAccounts(t, cfg, func(t *testing.T, s *simFleet) {
						// The first HIGH job comes after the accounts have taken their slots.
						for i, tenant := range broken {
							ofTenant(tenant, normal, s.mails(0, 30, 5))
							ofTenant(tenant, high, s.mails(time.Duration(5+i%4)*time.Second, 6, 3))
						}
						for _, tenant := range healthy {
							ofTenant(tenant, normal, s.mails(time.Second, 20, 5))
						}

						var shared []*simJob
						for priority := int16(low); priority <= high; priority++ {
							from := time.Duration(priority) * 2300 * time.Millisecond
							shared = append(shared, ofTenant("plain", priority, s.trickle(from, end, 7*time.Second, priority))...)
						}
						s.texts(10*time.Second, 3000*(len(channels)-1))

						s.run(end + 5*time.Second)
						require.Zero(t, late(shared, 2*time.Second))
					})
				})
			}
		}
	}
}

func TestSystemALoneAccountLeavesTwoSlots(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	route := accountRoutes([]string{"healthy"})["fixed"]
	for name, c := range map[string]struct {
		channels []string
		want     int // slots
	}{
		"alone":                 {channels: []string{"EMAIL"}, want: 8},
		"beside a busy channel": {channels: []string{"EMAIL", "SMS"}, want: 4},
	} {
		t.Run(name, func(t *testing.T) {
			simulateAccounts(t, simConfig{workers: 1, concurrency: 10, route: route, channels: c.channels}, func(t *testing.T, s *simFleet) {
				ofTenant("healthy", normal, s.mails(0, 2000, 50))
				s.texts(0, 2000*(len(c.channels)-1))

				s.run(30 * time.Second)
				busy := s.slotTime(5*time.Second, 25*time.Second, func(j *simJob) bool { return j.Tenant == "healthy" })
				require.InDelta(t, c.want, busy.Seconds()/20, 1)
				require.Less(t, s.released, 200)
			})
		})
	}
}

// With three slots for each broken account, and a few more, the healthy ones do not wait.
func TestSystemBrokenAccountsDelayNoOtherAccount(t *testing.T) {
	level.Slow(t)
	broken := slices.Concat(tenantNames("silent", 20), tenantNames("refused", 20))
	healthy := tenantNames("healthy", 20)
	cfg := simConfig{workers: 2, concurrency: 70, route: accountRoutes(slices.Concat(broken, healthy))["looked up"]}

	simulateAccounts(t, cfg, func(t *testing.T, s *simFleet) {
		for _, tenant := range broken {
			ofTenant(tenant, normal, s.mails(0, 30, 1))
			ofTenant(tenant, high, s.mails(3*time.Second, 3, 1))
		}

		var others []*simJob
		for i, tenant := range healthy {
			priority := int16(low + i%3)
			others = append(others, ofTenant(tenant, priority, s.trickle(time.Duration(i)*time.Second, 7*time.Minute, 61*time.Second, priority))...)
		}

		s.run(7*time.Minute + 5*time.Second)
		require.Zero(t, late(others, 2*time.Second))

		logins := s.count(time.Minute, 7*time.Minute, func(j *simJob) bool { return j.Tenant == "refused0" })
		require.Less(t, logins, 30, "repeated logins can lock an account")
		require.Greater(t, logins, 10, "a corrected password must be tried")
	})
}

func TestSystemSharedMailDoesNotWaitForARoundOfAccounts(t *testing.T) {
	level.Slow(t)
	fast := tenantNames("fast", 400)
	simulateAccounts(t, simConfig{workers: 1, concurrency: 10, route: accountRoutes(fast)["looked up"]}, func(t *testing.T, s *simFleet) {
		for _, tenant := range fast {
			ofTenant(tenant, normal, s.mails(0, 10, 5))
		}
		shared := s.trickle(time.Second, 3*time.Second, 300*time.Millisecond, normal)

		s.run(4 * time.Second)
		require.Zero(t, late(shared, 400*time.Millisecond), "a call takes 200 ms, and a round a second")
	})
}

// Each slot that comes free is filled at once from the backlog, so an account's job must be claimed while none is free.
func TestSystemABacklogDelaysNoAccount(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	busy := tenantNames("busy", 12)
	for name, c := range map[string]struct {
		concurrency int
		channels    []string
		tenants     []string // with a backlog of mail
	}{
		"shared mail":     {concurrency: 10, channels: []string{"EMAIL"}, tenants: []string{"plain"}},
		"one slot":        {concurrency: 1, channels: []string{"EMAIL"}, tenants: []string{"plain"}},
		"other accounts":  {concurrency: 10, channels: []string{"EMAIL"}, tenants: busy},
		"another channel": {concurrency: 1, channels: []string{"EMAIL", "SMS"}},
	} {
		for kind, route := range accountRoutes(append(slices.Clone(busy), "own")) {
			cfg := simConfig{workers: 1, concurrency: c.concurrency, route: route, channels: c.channels}
			t.Run(name+", "+kind, func(t *testing.T) {
				simulateAccounts(t, cfg, func(t *testing.T, s *simFleet) {
					for _, tenant := range c.tenants {
						ofTenant(tenant, normal, s.mails(0, 600/len(c.tenants), 5))
					}
					s.texts(0, 100*(len(c.channels)-1))
					own := ofTenant("own", normal, s.trickle(2*time.Second, 8*time.Second, 2*time.Second, normal))

					s.run(9 * time.Second)
					require.Zero(t, late(own, 2*time.Second))
				})
			})
		}
	}
}

// Calls that hang keep their places in the batch, of which other channels reserve a part.
func TestSystemSilentAccountsLeaveRoomInTheBatch(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	silent := tenantNames("silent", 40)
	route := accountRoutes(silent)["looked up"]
	for name, cfg := range map[string]simConfig{
		"adaptive": {concurrency: 100},
		"fixed":    {concurrency: 10, batchSize: 10},
	} {
		cfg.workers = 1
		cfg.route = route
		cfg.channels = []string{"EMAIL", "SMS"}

		t.Run(name, func(t *testing.T) {
			simulateAccounts(t, cfg, func(t *testing.T, s *simFleet) {
				for _, tenant := range silent {
					ofTenant(tenant, normal, s.mails(0, 4, 2))
				}
				s.texts(5*time.Second, 200)
				shared := ofTenant("plain", normal, s.trickle(4*time.Second, 10*time.Second, time.Second, normal))

				s.run(12 * time.Second)
				require.Zero(t, late(shared, 2*time.Second))
			})
		})
	}
}

// The account has its channel's only slot, and the other channel never runs out of jobs.
func TestSystemSharedMailGetsASlotOfASmallWorker(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	for kind, route := range accountRoutes([]string{"silent"}) {
		t.Run(kind, func(t *testing.T) {
			cfg := simConfig{workers: 1, concurrency: 2, route: route, channels: []string{"EMAIL", "SMS"}}
			simulateAccounts(t, cfg, func(t *testing.T, s *simFleet) {
				ofTenant("silent", normal, s.mails(0, 30, 5))
				s.texts(0, 1000)
				codes := s.trickle(3*time.Second, 30*time.Second, 4*time.Second, high)
				mails := s.trickle(5*time.Second, 30*time.Second, 4*time.Second, normal)

				s.run(35 * time.Second)
				require.Zero(t, late(codes, 2*time.Second), "codes")
				require.Zero(t, late(mails, 2*time.Second), "mails")
			})
		})
	}
}

// Lookups take 40 ms on a pool of four connections.
func TestSystemManyLookupsDoNotOverloadASmallPool(t *testing.T) {
	level.Slow(t)
	tenants := tenantNames("fast", level.Size(1000, 3000))
	simulateAccounts(t, simConfig{workers: 1, concurrency: 10, route: accountRoutes(tenants)["looked up"]}, func(t *testing.T, s *simFleet) {
		var longest time.Duration
		freeAt := make([]time.Duration, 4)
		s.lookupTime = func(string) time.Duration {
			slices.Sort(freeAt)
			freeAt[0] = max(freeAt[0], s.now()) + 40*time.Millisecond
			longest = max(longest, freeAt[0]-s.now())
			return freeAt[0] - s.now()
		}

		for i, j := range s.mails(0, len(tenants), 5) {
			j.Tenant = tenants[i]
		}
		codes := s.trickle(time.Second, 9*time.Second, time.Second, high)
		for i, j := range codes {
			j.Tenant = fmt.Sprint("plain", i)
		}

		s.run(time.Minute)
		t.Logf("the longest lookup took %v, and codes waited up to %v", longest, longestWait(codes))
		require.Less(t, longest, time.Second)
		require.Zero(t, late(codes, 2*time.Second))
		s.requireAllSent()
	})
}

func TestSystemHangingLookupsDelayOtherTenantsBriefly(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	for priority, hanging := range map[int16]int{normal: 50, high: 300} {
		t.Run(fmt.Sprint(hanging), func(t *testing.T) {
			simulateAccounts(t, simConfig{workers: 1, concurrency: 10, route: accountRoutes(nil)["looked up"]}, func(t *testing.T, s *simFleet) {
				s.lookupTime = func(tenant string) time.Duration {
					if strings.HasPrefix(tenant, "refused") {
						return time.Hour
					}
					return simRoundTrip
				}

				for _, tenant := range tenantNames("refused", hanging) {
					ofTenant(tenant, normal, s.mails(0, 2, 1))
				}
				others := s.trickle(10*time.Millisecond, 12*time.Second, 700*time.Millisecond, priority)
				for i, j := range others {
					j.Tenant = fmt.Sprint("fast", i)
				}

				s.run(15 * time.Second)
				t.Logf("others waited up to %v", longestWait(others))
				require.Zero(t, late(others, 2*time.Second))
			})
		})
	}
}

// The tenant's server asks for a delay of 50 minutes, until the tenant replaces it.
func TestSystemAHighJobProbesAPausedAccount(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	switched := level.Size(6*time.Minute, 40*time.Minute)

	pause := simQuota
	pause.RetryAfter = 3000 * time.Second
	deferral := simDeferred
	deferral.RetryAfter = pause.RetryAfter
	greylisted := deferral
	greylisted.Scope = store.ScopeRecipient

	for name, c := range map[string]struct {
		route       string
		answer      Result
		mails       int
		codes       int
		codesAt     time.Duration
		fewAttempts bool
		expires     bool
		probed      bool
	}{
		"later codes":    {route: "looked up", answer: pause, mails: 60, codes: 5, codesAt: 90 * time.Second, probed: true},
		"refused code":   {route: "looked up", answer: pause, codes: 1, probed: true},
		"few attempts":   {route: "looked up", answer: pause, codes: 1, fewAttempts: true, probed: true},
		"no scope":       {route: "looked up", answer: deferral, codes: 1, probed: true},
		"many, no scope": {route: "looked up", answer: deferral, codes: 20, probed: true},
		"throttled":      {route: "looked up", answer: simBusy, codes: 20, probed: true},
		"expiring":       {route: "looked up", answer: deferral, codes: 1, fewAttempts: true, expires: true, probed: true},
		"many expiring":  {route: "looked up", answer: deferral, codes: 20, fewAttempts: true, expires: true, probed: true},
		"few, no scope":  {route: "looked up", answer: deferral, codes: 20, fewAttempts: true, probed: true},
		"greylisted":     {route: "looked up", answer: greylisted, codes: 1},
		"no code":        {route: "looked up", answer: pause, mails: 60},
		"fixed account":  {route: "fixed", answer: pause, mails: 60, codes: 5},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := simConfig{workers: 3, route: accountRoutes([]string{"acme"})[c.route]}
			simulateWith(t, cfg, failsUntil(switched, c.answer), func(t *testing.T, s *simFleet) {
				ofTenant("acme", normal, s.mails(2*time.Second, c.mails, 5))
				codes := ofTenant("acme", high, s.mails(2*time.Second+c.codesAt, c.codes, 5))
				for _, j := range codes {
					if c.fewAttempts {
						j.MaxAttempts = 2
					}
					if c.expires {
						j.expires = time.Now().Add(switched + 4*time.Minute)
					}
				}

				s.run(switched + 130*time.Second)
				require.Zero(t, s.count(time.Minute, switched, func(j *simJob) bool { return j.Priority < high }))

				probes := s.count(3*time.Minute, switched, anyJob)
				if !c.probed {
					require.Zero(t, probes)
					return
				}

				require.InDelta(t, switched.Minutes()-3, probes, 1)
				require.Zero(t, late(codes, switched+70*time.Second-c.codesAt))
			})
		})
	}
}

// The account defers only some recipients, and its replies do not say so.
func TestSystemDeferredCodesDoNotPauseAWorkingAccount(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	end := level.Size(140*time.Second, 10*time.Minute)

	deferral := simDeferred
	deferral.RetryAfter = 3000 * time.Second

	for _, priority := range []int16{normal, high} {
		for _, codes := range []int{3, 20} {
			t.Run(fmt.Sprint(priority, codes), func(t *testing.T) {
				var deferred []*simJob
				answer := func(_ int, j *simJob) (Result, time.Duration) {
					if slices.Contains(deferred, j) {
						return deferral, simRoundTrip
					}
					return simSent, simRoundTrip
				}

				synctest.Test(t, func(t *testing.T) {
					route := accountRoutes([]string{"acme"})["looked up"]
					cfg := simConfig{workers: 2, concurrency: 10, channels: []string{"EMAIL"}, route: route}
					s := newSimFleet(t, 1, cfg, answer)
					deferred = ofTenant("acme", high, s.mails(2*time.Second, codes, 5))
					others := ofTenant("acme", priority, s.trickle(130*time.Second, end, 200*time.Second, priority))

					s.run(end + 5*time.Second)
					t.Logf("%d calls, and others waited up to %v", len(s.calls), longestWait(others))
					require.Zero(t, late(others, 5*time.Second))
				})
			})
		}
	}
}

// The server asks for five minutes each time, and accepts the job just before its last attempt would be due.
func TestSystemProbesDoNotUseUpADeferredJobsAttempts(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	for name, scope := range map[string]store.ScopeKind{"no scope": 0, "recipient": store.ScopeRecipient} {
		deferral := simDeferred
		deferral.Scope = scope
		deferral.RetryAfter = 5 * time.Minute

		for _, c := range []struct {
			attempts int16
			until    time.Duration
			sent     bool
		}{
			{attempts: 1, until: time.Minute},
			{attempts: 2, until: 290 * time.Second, sent: true},
			{attempts: 3, until: 590 * time.Second, sent: true},
			{attempts: 5, until: 1190 * time.Second, sent: true},
			{attempts: 3, until: 20 * time.Minute},
		} {
			t.Run(fmt.Sprintf("%s, %d attempts, %v", name, c.attempts, c.until), func(t *testing.T) {
				cfg := simConfig{workers: 2, route: accountRoutes([]string{"acme"})["looked up"]}
				simulateWith(t, cfg, failsUntil(c.until, deferral), func(t *testing.T, s *simFleet) {
					code := ofTenant("acme", high, s.mails(2*time.Second, 1, 1))[0]
					code.MaxAttempts = c.attempts

					s.run(c.until + 70*time.Second)
					if !c.sent {
						require.Equal(t, "exhausted", code.ended)
						return
					}
					s.requireAllSent()
				})
			})
		}
	}
}
