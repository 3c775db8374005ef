//go:build linux

package main

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"
)

// kind is a type of fault.
type kind string

const (
	workerKilled  kind = "worker killed"
	workerFrozen  kind = "worker frozen"
	workerStopped kind = "worker stopped"
	rogueStopped  kind = "library worker stopped"
	apiKilled     kind = "api killed"
	apiFrozen     kind = "api frozen"
	apiStopped    kind = "api stopped"

	databaseRestarted   kind = "database restarted"
	databaseCrashed     kind = "database crashed"
	databaseStopped     kind = "database stopped for a while"
	backendsFrozen      kind = "backends frozen"
	backendsTerminated  kind = "backends terminated"
	backendKilled       kind = "backend killed"
	databaseFailedOver  kind = "database failed over" // simulated on a single server
	databaseFull        kind = "disk full"
	databaseSlow        kind = "database slow"
	connectionsExceeded kind = "connections exhausted"

	linkDelayed   kind = "network delayed"
	linkDark      kind = "network stalled"
	linkRefused   kind = "connections refused"
	linkCut       kind = "connections cut"
	answersCut    kind = "commit responses dropped"
	providerMoody kind = "provider"
	providerIll   kind = "provider incident"
	receiverMoody kind = "receiver"
)

// Faults that involve a standby. They are optional, because a standby slows every commit.
const (
	primaryKilled   kind = "primary killed, standby promoted"
	primaryVanished kind = "primary's host vanished, standby promoted"
	primaryDemoted  kind = "primary demoted, standby promoted"
	standbyAway     kind = "standby temporarily unavailable"
	standbyLeft     kind = "standby disconnected, then promoted"
)

func pairKinds() []kind {
	return []kind{standbyLeft, primaryVanished, primaryDemoted, primaryKilled, standbyAway}
}

// weights returns the relative frequency of each kind.
func weights() []weighted {
	return []weighted{
		{workerKilled, 5},
		{workerFrozen, 3},
		{workerStopped, 3},
		{rogueStopped, 1},
		{apiKilled, 2},
		{apiFrozen, 1},
		{apiStopped, 1},
		{databaseRestarted, 2},
		{databaseCrashed, 2},
		{databaseStopped, 1},
		{backendsFrozen, 2},
		{backendsTerminated, 3},
		{backendKilled, 1},
		{connectionsExceeded, 2},
		{databaseFailedOver, 2},
		{databaseFull, 2},
		{databaseSlow, 2},
		{linkDelayed, 2},
		{linkDark, 2},
		{linkRefused, 2},
		{linkCut, 3},
		{answersCut, 5},
		{providerMoody, 5},
		{providerIll, 3},
		{receiverMoody, 4},
	}
}

type weighted struct {
	kind   kind
	weight int
}

// fault is one entry of a plan.
type fault struct {
	At    time.Duration // since the work began
	Kind  kind
	Who   int           // selects the affected process
	For   time.Duration // duration, if the kind has one
	Count int           // number of affected connections or commits, if the kind has one
	Mood  mood          // of the provider or the receiver
	Day   day           // of the provider
	Ages  time.Duration // see config.Ages
}

func (f fault) String() string {
	text := fmt.Sprintf("%7.1fs %s (%d) for %v", f.At.Seconds(), f.Kind, f.Who, f.For.Round(time.Millisecond))
	if f.Mood != "" {
		text += ": " + string(f.Mood)
	}
	if f.Day != "" {
		text += ": " + f.Day.meaning()
	}
	return text
}

// makePlan spreads n faults over a period. It is deterministic.
func makePlan(seed uint64, n int, over time.Duration) []fault {
	random := rand.New(rand.NewPCG(seed, 1))
	kinds := shuffledKinds(random, n)
	plan := make([]fault, n)
	for i := range plan {
		plan[i] = fault{
			At:    time.Duration(random.Int64N(int64(over) + 1)),
			Kind:  kinds[i],
			Who:   random.IntN(1 << 16),
			For:   200*time.Millisecond + time.Duration(random.ExpFloat64()*float64(1500*time.Millisecond)),
			Count: 1 + random.IntN(20),
		}

		// Some faults must outlast a lease, but longer ones would turn the run into one outage.
		plan[i].For = min(plan[i].For, longestFault)
		switch plan[i].Kind {
		case providerMoody:
			plan[i].Mood = providerMoods()[random.IntN(len(providerMoods()))]
		case providerIll:
			plan[i].Day = outages()[random.IntN(len(outages()))].day
		case receiverMoody:
			plan[i].Mood = receiverMoods()[random.IntN(len(receiverMoods()))]
		default:
		}
	}

	slices.SortStableFunc(plan, func(a, b fault) int { return int(a.At - b.At) })
	return plan
}

// makeFailovers spreads n standby faults evenly over a period, because each needs time to create a new standby. The kinds
// rotate, starting with one that the seed selects.
func makeFailovers(seed uint64, n int, over time.Duration) []fault {
	random := rand.New(rand.NewPCG(seed, 2))
	kinds := pairKinds()
	first := random.IntN(len(kinds))
	plan := make([]fault, n)

	for i := range plan {
		plan[i] = fault{
			At:   over * time.Duration(2*i+1) / time.Duration(2*n+1),
			Kind: kinds[(first+i)%len(kinds)],
			For:  shortestAbsence + time.Duration(random.Int64N(int64(longestFault-shortestAbsence))),
		}
	}
	return plan
}

// shortestAbsence is long enough for callers to time out and retry while the standby is unavailable.
const shortestAbsence = 2 * hastyTimeout

// longestFault outlasts a lease.
const longestFault = lease + 2*time.Second

// shuffledKinds draws kinds by weight without replacement, so that a long plan has all of them.
func shuffledKinds(random *rand.Rand, n int) []kind {
	var deck, kinds []kind
	for _, w := range weights() {
		deck = append(deck, slices.Repeat([]kind{w.kind}, w.weight)...)
	}

	for len(kinds) < n {
		random.Shuffle(len(deck), func(i, j int) { deck[i], deck[j] = deck[j], deck[i] })
		kinds = append(kinds, deck...)
	}
	return kinds[:n]
}
