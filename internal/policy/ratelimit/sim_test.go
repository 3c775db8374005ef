package ratelimit

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/notifyq/notifyq/internal/store"
)

// simulation is a database, several workers and a provider, in one goroutine and in simulated time.
type simulation struct {
	limits *Limits
	table  map[uuid.UUID]store.Reservation
	jobs   []*simJob
	now    int64
	takes  time.Duration
	asks   int

	late  func() int64                // delay between the due time and the claim
	took  func() int64                // time from an admission request to the start
	after func(j *simJob) (ends bool) // an attempt's result; it may set a new due time
	batch func() int
	order func(a, b *simJob) int // of claims that are due at the same time
}

type simJob struct {
	id, key  uuid.UUID
	channel  string
	due      int64
	attempts int16
	claims   int
	late     bool
	urgent   bool
	started  int64
	slot     time.Time
	startAt  int64 // if it is claimed
	claimed  bool
	done     bool
}

func newSimulation(l *Limits) *simulation {
	return &simulation{
		limits: l, table: make(map[uuid.UUID]store.Reservation), now: timeAt(0).UnixMicro(), takes: 10 * time.Millisecond,
		late: func() int64 { return 2_000 }, took: func() int64 { return 4_000 }, after: func(*simJob) bool { return true },
		batch: func() int { return 100 },
		order: func(a, b *simJob) int { return bytes.Compare(a.id[:], b.id[:]) },
	}
}

func (s *simulation) add(n int, key uuid.UUID, channel string) {
	for range n {
		s.jobs = append(s.jobs, &simJob{id: jobID(len(s.jobs) + 1), key: key, channel: channel, due: s.now})
	}
}

// existing is what the store reads: see store's reservationsSQL.
func (s *simulation) existing(now time.Time, asks []Request) (out []store.Reservation) {
	all := slices.SortedFunc(maps.Values(s.table), func(a, b store.Reservation) int { return a.At.Compare(b.At) })
	latest := slices.Clone(all)
	slices.Reverse(latest)
	seen := make(map[uuid.UUID]bool)
	for _, a := range asks {
		if own, ok := s.table[a.JobID]; ok {
			out = append(out, own)
		}
		if seen[a.Key] {
			continue
		}
		seen[a.Key] = true
		for _, k := range s.limits.Readings(a.Key) {
			read := func(from []store.Reservation, n int, choose func(r store.Reservation) bool) {
				for _, r := range from {
					if r.Key == k.Key && (k.Channel == "" || k.Channel == r.Channel) && n > 0 && choose(r) {
						out = append(out, r)
						n--
					}
				}
			}
			first, last := now.Add(-k.Window), now.Add(k.Ahead)
			read(latest, k.Past, func(r store.Reservation) bool { return !r.Booked && r.At.After(first) && !r.At.After(last) })
			read(latest, k.Past, func(r store.Reservation) bool { return r.Booked && r.At.After(first) && !r.At.After(now) })
			read(all, k.Near, func(r store.Reservation) bool { return r.At.After(now) })
			read(all, k.Near, func(r store.Reservation) bool { return r.High && r.At.After(now) })
			read(latest, k.Last, func(r store.Reservation) bool { return r.High && r.At.After(now) })
			read(latest, k.Last, func(r store.Reservation) bool { return r.At.After(now) })
		}
	}
	return out
}

func (s *simulation) ask(jobs []*simJob) {
	asks := make([]Request, len(jobs))
	for i, j := range jobs {
		asks[i] = Request{
			JobID: j.id, Key: j.key, Channel: j.channel, CanStart: true, Unstarted: j.attempts == 1, Recount: j.late, StartsIn: s.takes,
			High: j.urgent,
		}
	}
	s.asks++
	now := time.UnixMicro(s.now)
	for i, a := range s.limits.Decide(now, s.existing(now, asks), asks) {
		j := jobs[i]
		if a.Reserve != nil {
			s.table[j.id] = *a.Reserve
		}
		if !a.Admitted {
			j.claimed, j.due = false, a.At.UnixMicro()
			j.attempts--
			continue
		}
		took := s.took()
		j.slot, j.startAt = a.At, s.now+took
		s.takes = max(10*time.Millisecond, time.Duration(took)*time.Microsecond*3/2)
	}
}

// start begins a delivery, or requests a new admission if it is too late.
func (s *simulation) start(j *simJob) {
	if !j.slot.IsZero() && time.UnixMicro(s.now).Sub(j.slot) > Slack {
		j.late = true
		s.ask([]*simJob{j})
		return
	}
	j.claimed, j.late = false, false
	if j.started == 0 {
		j.started = s.now
	}
	j.done = s.after(j)
}

// run processes every job. It returns false if that takes too long.
func (s *simulation) run(steps int) bool {
	for range steps {
		var starts *simJob
		var due *simJob
		open := false
		for _, j := range s.jobs {
			switch {
			case j.done:
				continue
			case j.claimed && (starts == nil || j.startAt < starts.startAt):
				starts = j
			case !j.claimed && (due == nil || j.due < due.due):
				due = j
			}
			open = true
		}
		if !open {
			return true
		}
		if due != nil {
			s.now = max(s.now, min(due.due, s.before(starts)))
		}
		if starts != nil && (due == nil || starts.startAt <= due.due) {
			s.now = max(s.now, starts.startAt)
			s.start(starts)
			continue
		}
		s.claim(due, starts)
	}
	return false
}

func (s *simulation) before(starts *simJob) int64 {
	if starts == nil {
		return 1 << 62
	}
	return starts.startAt
}

// claim takes a batch of due jobs after a delay, unless a start comes first.
func (s *simulation) claim(due, starts *simJob) {
	at := max(s.now, due.due+s.late())
	if starts != nil && starts.startAt < at {
		s.now = max(s.now, starts.startAt)
		s.start(starts)
		return
	}
	s.now = at
	var batch []*simJob
	for _, j := range s.jobs {
		if !j.done && !j.claimed && j.due <= s.now {
			batch = append(batch, j)
		}
	}
	slices.SortFunc(batch, func(a, b *simJob) int {
		return cmp.Or(cmp.Compare(a.due, b.due), s.order(a, b))
	})
	batch = batch[:min(s.batch(), len(batch))]
	for _, j := range batch {
		j.claimed = true
		j.claims++
		j.attempts++
	}
	s.ask(batch)
}

// shortest returns, for each rule, the shortest span of max+1 first attempts to one recipient.
func (s *simulation) shortest(r rule) time.Duration {
	times := make(map[uuid.UUID][]int64)
	for _, j := range s.jobs {
		if j.started > 0 && r.counts(j.channel) {
			times[j.key] = append(times[j.key], j.started)
		}
	}
	shortest := int64(1) << 62
	for _, starts := range times {
		slices.Sort(starts)
		for i := 0; i+r.max < len(starts); i++ {
			shortest = min(shortest, starts[i+r.max]-starts[i])
		}
	}
	return time.Duration(min(shortest, 1<<50)) * time.Microsecond
}

// Provider calls stay within every limit despite late claims and starts, retries, released claims and slow admissions,
// with several windows, channels, recipients and priorities.
func TestRateLimitStartsRespectEveryWindow(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		var configured []Limit
		for range rapid.IntRange(1, 2).Draw(t, "limits") {
			most := rapid.IntRange(1, 3).Draw(t, "max")
			configured = append(configured, Limit{
				Max: most, Reserve: rapid.IntRange(0, most-1).Draw(t, "reserve"),
				Window:  time.Duration(rapid.IntRange(1, 5).Draw(t, "window")) * time.Second,
				Channel: rapid.SampledFrom([]string{"", "", "A"}).Draw(t, "channel"),
			})
		}
		s := newSimulation(New(configured))
		ms := func(name string, choices ...int64) func() int64 {
			return func() int64 { return 1000 * rapid.SampledFrom(choices).Draw(t, name) }
		}
		s.late = ms("late", 0, 0, 2, 2, 15, 25, 35, 60, 300, 2_000, 9_000)
		s.took = ms("took", 0, 3, 3, 3, 20, 39, 40, 60, 150)
		s.batch = func() int { return rapid.IntRange(1, 10).Draw(t, "batch") }
		s.after = func(j *simJob) bool {
			switch rapid.IntRange(0, 5).Draw(t, "outcome") {
			case 0: // a retry, at once, soon, or after every window
				j.due = s.now + 1000*rapid.SampledFrom([]int64{0, 1_500, 4_000, 7_000}).Draw(t, "delay")
				return j.attempts > 4
			default:
				return true
			}
		}
		for i := range rapid.IntRange(1, 2).Draw(t, "recipients") {
			s.add(rapid.IntRange(1, 20).Draw(t, "jobs"), jobID(1000+i), rapid.SampledFrom([]string{"A", "B"}).Draw(t, "channel"))
		}
		for _, j := range s.jobs {
			if j.urgent = rapid.IntRange(0, 3).Draw(t, "priority") == 3; j.urgent {
				j.due += 1000 * rapid.Int64Range(0, 20_000).Draw(t, "due")
			}
		}
		if !s.run(5_000) {
			t.Fatalf("it does not come to an end")
		}
		for i, r := range s.limits.rules {
			if got := s.shortest(r); got < configured[i].Window-providerSlack {
				t.Fatalf("%+v: max+1 deliveries in %v", configured[i], got)
			}
			// A delivery may reach the provider up to providerSlack later, and the windows must allow for that.
			if got := s.shortest(r); got < configured[i].Window+providerSlack-time.Microsecond {
				t.Fatalf("%+v: max+1 deliveries in %v, with the way to the provider still to go", configured[i], got)
			}
		}
		s.jobs = slices.DeleteFunc(s.jobs, func(j *simJob) bool { return j.urgent })
		for i, r := range seenBy(false, s.limits.rules) {
			if got := s.shortest(r); got < configured[i].Window {
				t.Fatalf("%+v: ordinary jobs used the reserve within %v", configured[i], got)
			}
		}
	})
}

// inOrder fails unless jobs started in the order of their ids.
func (s *simulation) inOrder(t *testing.T) {
	t.Helper()
	for i := 1; i < len(s.jobs); i++ {
		require.LessOrEqual(t, s.jobs[i-1].started, s.jobs[i].started, "job %d before job %d", i, i-1)
	}
}

func (s *simulation) mostClaims() (most int) {
	for _, j := range s.jobs {
		most = max(most, j.claims)
	}
	return most
}

func TestRateLimitClaimsAHotJobTwice(t *testing.T) {
	t.Parallel()
	s := newSimulation(New([]Limit{{Max: 5, Window: 10 * time.Second}}))
	s.add(600, uuid.Max, "A")
	began := s.now
	require.True(t, s.run(20_000))
	require.Equal(t, 2, s.mostClaims())
	s.inOrder(t)
	last := time.Duration(s.now-began) * time.Microsecond
	require.Less(t, last, 119*(10*time.Second+windowSlack)+time.Second, "no window is left unused")
}

func TestRateLimitClaimsAHotJobOnceMoreForEachDelay(t *testing.T) {
	t.Parallel()
	for name, delay := range map[string]time.Duration{
		"a tenth of a second": 100 * time.Millisecond, "a window": 10 * time.Second, "ten windows": 100 * time.Second,
	} {
		for delays := 1; delays <= 3; delays++ {
			t.Run(fmt.Sprintf("%s, %d times", name, delays), func(t *testing.T) {
				t.Parallel()
				s := newSimulation(New([]Limit{{Max: 5, Window: 10 * time.Second}}))
				s.add(500, uuid.Max, "A")
				began := s.now
				n := 0
				s.late = func() int64 {
					if n++; n%30 == 0 && n/30 <= delays {
						return delay.Microseconds()
					}
					return 2_000
				}
				require.True(t, s.run(20_000))
				require.LessOrEqual(t, s.mostClaims(), 2+delays)
				s.inOrder(t)
				took := time.Duration(s.now-began) * time.Microsecond
				require.Less(t, took, 99*(10*time.Second+windowSlack)+time.Duration(delays)*delay+time.Second)
			})
		}
	}
}

// Workers can request admission out of ID order. That may reorder jobs, but must not leave a window unused.
func TestRateLimitLeavesNoWindowUnused(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		s := newSimulation(New([]Limit{{Max: 3, Window: 2 * time.Second}}))
		s.add(45, uuid.Max, "A")
		began := s.now
		shuffle := rapid.Permutation(s.jobs).Draw(t, "order")
		rank := make(map[*simJob]int)
		for i, j := range shuffle {
			rank[j] = i
		}
		s.order = func(a, b *simJob) int { return cmp.Compare(rank[a], rank[b]) }
		s.batch = func() int { return rapid.IntRange(1, 20).Draw(t, "batch") }
		var lost int64
		delays := 0
		s.late = func() int64 {
			late := 1000 * rapid.SampledFrom([]int64{2, 2, 2, 2, 2, 2, 2, 2, 100, 3_000}).Draw(t, "late")
			lost += late
			if late > 2_000 {
				delays++
			}
			return late
		}
		if !s.run(5_000) {
			t.Fatal("it does not come to an end")
		}
		if took, ideal := s.now-began, 14*(2*time.Second+windowSlack).Microseconds(); took > ideal+lost+500_000 {
			t.Fatalf("%d ms, with %d ms lost; ideal is %d ms", took/1000, lost/1000, ideal/1000)
		}
		total := 0
		for _, j := range s.jobs {
			total += j.claims
		}
		if total > (3+delays)*len(s.jobs) {
			t.Fatalf("%d claims of %d jobs", total, len(s.jobs))
		}
	})
}

func TestRateLimitClaimsStayBoundedAfterALongOutage(t *testing.T) {
	t.Parallel()
	s := newSimulation(New([]Limit{{Max: 5, Window: 10 * time.Second}}))
	s.add(1000, uuid.Max, "A")
	n := 0
	s.late = func() int64 {
		if n++; n == 50 {
			return (2 * time.Hour).Microseconds() // longer than the whole line
		}
		return 2_000
	}
	require.True(t, s.run(40_000))
	total := 0
	for _, j := range s.jobs {
		total += j.claims
	}
	require.LessOrEqual(t, total, 4*len(s.jobs))
}

func TestRateLimitCanBeLoweredAtRuntime(t *testing.T) {
	t.Parallel()
	s := newSimulation(New([]Limit{{Max: 5, Window: 10 * time.Second}}))
	s.add(300, uuid.Max, "A")
	var changed int64
	s.late = func() int64 {
		if s.asks == 20 && changed == 0 {
			changed = s.now
			s.limits = New([]Limit{{Max: 2, Window: 10 * time.Second}})
		}
		return 2_000
	}
	require.True(t, s.run(20_000))
	require.NotZero(t, changed)
	require.LessOrEqual(t, s.mostClaims(), 3)
	s.inOrder(t)
	s.jobs = slices.DeleteFunc(s.jobs, func(j *simJob) bool { return j.started < changed })
	require.Greater(t, len(s.jobs), 150)
	require.GreaterOrEqual(t, s.shortest(rule{max: 2}), 10*time.Second)
}
