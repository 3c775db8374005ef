package ratelimit

import (
	"encoding/binary"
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

func TestRateLimitAppliesByChannel(t *testing.T) {
	t.Parallel()
	require.Nil(t, New(nil))
	sms := New([]Limit{{Max: 1, Window: time.Second, Channel: "SMS"}})
	require.True(t, sms.Applies("SMS"))
	require.False(t, sms.Applies("EMAIL"))
	all := New([]Limit{{Max: 1, Window: time.Second, Channel: "SMS"}, {Max: 1, Window: time.Second}})
	require.True(t, all.Applies("EMAIL"))
}

func TestRateLimitKeyDistinguishesTenantsAndRecipients(t *testing.T) {
	t.Parallel()
	l := New([]Limit{{Max: 1, Window: time.Second}})
	keys := make(map[uuid.UUID]string)
	for _, who := range [][2]string{{"", "ab"}, {"a", "b"}, {"ab", ""}, {"b", "a"}, {"a", "B"}, {"a", "b "}} {
		key := l.Key(who[0], who[1])
		require.Equal(t, key, l.Key(who[0], who[1]))
		require.Empty(t, keys[key])
		keys[key] = who[0] + "/" + who[1]
	}
}

// recipient holds reservations, with times in milliseconds from zero.
type recipient struct {
	t      testing.TB
	limits *Limits
	key    uuid.UUID
	table  []store.Reservation
}

func newRecipient(t testing.TB, configured ...Limit) *recipient {
	return &recipient{t: t, limits: New(configured), key: uuid.Max}
}

func timeAt(ms int) time.Time { return time.UnixMilli(1_700_000_000_000 + int64(ms)) }

// jobID is the id of the nth job.
func jobID(n int) uuid.UUID {
	var id uuid.UUID
	binary.BigEndian.PutUint64(id[8:], uint64(n))
	return id
}

func (r *recipient) admitted(job int, channel string, at int) *recipient {
	r.table = append(r.table, store.Reservation{JobID: jobID(job), Key: r.key, Channel: channel, At: timeAt(at)})
	return r
}

func (r *recipient) booked(job int, channel string, at int) *recipient {
	r.admitted(job, channel, at)
	r.table[len(r.table)-1].Booked = true
	return r
}

// askOf returns the request of a job that is ready to start.
func askOf(job int, channel string) Request {
	return Request{JobID: jobID(job), Key: uuid.Max, Channel: channel, CanStart: true, StartsIn: 10 * time.Millisecond}
}

func (r *recipient) ask(now int, asks ...Request) (decisions []string) {
	for _, a := range r.limits.Decide(timeAt(now), r.table, asks) {
		decisions = append(decisions, inWords(a))
	}
	return decisions
}

// inWords describes a decision: its result, its time and what it writes.
func inWords(a Decision) string {
	ms := func(t time.Time) int64 { return t.Sub(timeAt(0)).Milliseconds() }
	written := "writes nothing"
	if a.Reserve != nil {
		written = fmt.Sprintf("admits at %d", ms(a.Reserve.At))
		if a.Reserve.Booked {
			written = fmt.Sprintf("books %d", ms(a.Reserve.At))
		}
	}
	switch {
	case !a.Admitted:
		return fmt.Sprintf("back until %d, %s", ms(a.At), written)
	case a.At.IsZero():
		return "goes at any time, " + written
	default:
		return fmt.Sprintf("goes for %d, %s", ms(a.At), written)
	}
}

func TestRateLimitDecide(t *testing.T) {
	t.Parallel()
	const w = 10_050 // a window of 10 s with its slack
	two := Limit{Max: 2, Window: 10 * time.Second}
	with := func(a Request, change func(a *Request)) Request {
		change(&a)
		return a
	}
	unstarted := func(a *Request) { a.Unstarted = true }
	recount := func(a *Request) { a.Recount = true }
	waiting := func(a *Request) { a.CanStart = false }
	for name, tc := range map[string]struct {
		of   *recipient
		now  int
		asks []Request
		want []string
	}{
		"the first ones go, the next books": {
			newRecipient(t, two), 0,
			[]Request{askOf(1, "A"), askOf(2, "A"), askOf(3, "A"), askOf(4, "A"), askOf(5, "A")},
			[]string{
				"goes for 0, admits at 0", "goes for 0, admits at 0", "back until 10050, books 10050",
				"back until 10050, books 10050", "back until 20100, books 20100",
			},
		},
		"the window slides": {
			newRecipient(t, two).admitted(1, "A", 0).admitted(2, "A", 9_900), 10_051,
			[]Request{askOf(3, "A"), askOf(4, "A")},
			[]string{"goes for 10051, admits at 10051", "back until 19950, books 19950"},
		},
		"just before its end a window still counts": {
			newRecipient(t, two).admitted(1, "A", 0).admitted(2, "A", 0), w - 1,
			[]Request{askOf(3, "A")},
			[]string{"back until 10050, books 10050"},
		},
		"a retry keeps its slot, however full the window": {
			newRecipient(t, two).admitted(1, "A", 0).admitted(2, "A", 0).admitted(3, "A", 1), w - 1,
			[]Request{askOf(1, "A")},
			[]string{"goes at any time, writes nothing"},
		},
		"a retry after the window is counted again": {
			newRecipient(t, two).admitted(1, "A", 0).admitted(2, "A", 9_000).admitted(3, "A", 9_000), w,
			[]Request{askOf(1, "A")},
			[]string{"back until 19050, books 19050"},
		},
		"an admission that led to no delivery moves": {
			newRecipient(t, two).admitted(1, "A", 0).admitted(2, "A", 0), 5_000,
			[]Request{with(askOf(1, "A"), unstarted)},
			[]string{"goes for 5000, admits at 5000"},
		},
		"one that may have led to a delivery moves too, whatever is booked": {
			newRecipient(t, two).admitted(1, "A", 0).admitted(2, "A", 0).booked(3, "A", w).booked(4, "A", w), 5_000,
			[]Request{with(askOf(1, "A"), recount)},
			[]string{"goes for 5000, admits at 5000"},
		},
		"but is not given up for a booking": {
			newRecipient(t, Limit{Max: 1, Window: time.Second}, two).admitted(1, "A", 0).admitted(2, "A", 4_500), 5_000,
			[]Request{with(askOf(1, "A"), recount)},
			[]string{"back until 5550, writes nothing"},
		},
		"and waits if others have filled the window": {
			newRecipient(t, two).admitted(1, "A", 0).admitted(2, "A", w).admitted(3, "A", w), w + 5_000,
			[]Request{with(askOf(1, "A"), unstarted)},
			[]string{"back until 20100, books 20100"},
		},
		"a booking that is used in time keeps its slot": {
			newRecipient(t, two).booked(1, "A", 0).booked(2, "A", 0).booked(3, "A", w), 5,
			[]Request{askOf(1, "A"), askOf(2, "A")},
			[]string{"goes for 0, admits at 0", "goes for 0, admits at 0"},
		},
		"a late one moves, and who comes after gives way": {
			newRecipient(t, two).booked(1, "A", 0).booked(2, "A", 0).booked(3, "A", w).booked(4, "A", w), 100,
			[]Request{askOf(1, "A"), askOf(2, "A")},
			[]string{"goes for 100, admits at 100", "goes for 100, admits at 100"},
		},
		"and asks again when it is due itself": {
			newRecipient(t, two).admitted(1, "A", 100).admitted(2, "A", 100).booked(3, "A", w).booked(4, "A", w).booked(5, "A", 2*w), w + 1,
			[]Request{askOf(3, "A"), askOf(4, "A")},
			[]string{"back until 10150, books 10150", "back until 10150, books 10150"},
		},
		"a line that is late goes on in its order": {
			newRecipient(t, two).
				booked(1, "A", 0).booked(2, "A", 0).booked(3, "A", w).booked(4, "A", w).booked(5, "A", 2*w).booked(6, "A", 2*w).booked(7, "A", 3*w), 3*w - 1,
			[]Request{askOf(1, "A"), askOf(2, "A"), askOf(3, "A"), askOf(4, "A"), askOf(5, "A"), askOf(6, "A")},
			[]string{
				"goes for 30149, admits at 30149", "goes for 30149, admits at 30149",
				"back until 40199, books 40199", "back until 40199, books 40199", "back until 50249, books 50249", "back until 50249, books 50249",
			},
		},
		"a late one goes, whatever is booked from then on": {
			newRecipient(t, two).booked(8, "A", 0).booked(9, "A", 0).booked(1, "A", w).booked(2, "A", w), 100,
			[]Request{askOf(8, "A"), askOf(9, "A")},
			[]string{"goes for 100, admits at 100", "goes for 100, admits at 100"},
		},
		"so does one that could not start": {
			newRecipient(t, two).admitted(8, "A", 0).admitted(9, "A", 0).booked(1, "A", w).booked(2, "A", w), 100,
			[]Request{with(askOf(8, "A"), unstarted)},
			[]string{"goes for 100, admits at 100"},
		},
		"who is new takes the next slot that nobody booked": {
			newRecipient(t, two).admitted(1, "A", 0).admitted(2, "A", 0).booked(3, "A", w).booked(4, "A", 2*w).booked(5, "A", 2*w), 1,
			[]Request{askOf(9, "A"), askOf(10, "A")},
			[]string{"back until 10050, books 10050", "back until 30150, books 30150"},
		},
		"who is new leaves a booking that is due": {
			newRecipient(t, two).booked(1, "A", 0).booked(2, "A", 0), 5_000,
			[]Request{askOf(3, "A")},
			[]string{"back until 10050, books 10050"},
		},
		"a job that waits in memory takes no slot": {
			newRecipient(t, Limit{Max: 1, Window: 10 * time.Second}), 0,
			[]Request{with(askOf(1, "A"), waiting), askOf(2, "A")},
			[]string{"goes at any time, writes nothing", "goes for 0, admits at 0"},
		},
		"nor does one that booked": {
			newRecipient(t, two).booked(1, "A", 0), 1,
			[]Request{with(askOf(1, "A"), waiting)},
			[]string{"goes at any time, writes nothing"},
		},
		"but it books, if it can't go": {
			newRecipient(t, two).admitted(1, "A", 0).admitted(2, "A", 0), 1,
			[]Request{with(askOf(3, "A"), waiting)},
			[]string{"back until 10050, books 10050"},
		},
		"a slot at or after the expiry is not booked": {
			newRecipient(t, two).admitted(1, "A", 0).admitted(2, "A", 0), 50,
			[]Request{
				with(askOf(3, "A"), func(a *Request) { a.ExpiresIn = 10 * time.Second }),
				with(askOf(4, "A"), func(a *Request) { a.ExpiresIn = 10*time.Second + 1_000 }),
			},
			[]string{"back until 11050, writes nothing", "back until 10050, books 10050"},
		},
		"a slow database puts the slot ahead": {
			newRecipient(t, two), 0,
			[]Request{with(askOf(1, "A"), func(a *Request) { a.StartsIn = 200 * time.Millisecond })},
			[]string{"goes for 160, admits at 160"},
		},
		"by a second at most": {
			newRecipient(t, two), 0,
			[]Request{with(askOf(1, "A"), func(a *Request) { a.StartsIn = time.Minute })},
			[]string{"goes for 1000, admits at 1000"},
		},
		"a slot ahead is counted": {
			newRecipient(t, two).admitted(1, "A", 160).admitted(2, "A", 160), 10,
			[]Request{askOf(3, "A")},
			[]string{"back until 10210, books 10210"},
		},
		"an admission from before the clock was set back blocks nobody": {
			newRecipient(t, two).admitted(1, "A", 3_600_000).admitted(2, "A", 3_600_000), 0,
			[]Request{askOf(3, "A")},
			[]string{"goes for 0, admits at 0"},
		},
		"channels have their own windows": {
			newRecipient(t, Limit{Max: 1, Window: 10 * time.Second, Channel: "A"}, Limit{Max: 1, Window: 20 * time.Second, Channel: "B"}).
				admitted(1, "A", 0).admitted(2, "B", 0), 1,
			[]Request{askOf(3, "A"), askOf(4, "B")},
			[]string{"back until 10050, books 10050", "back until 20050, books 20050"},
		},
		"two windows hold together": {
			newRecipient(t, Limit{Max: 1, Window: time.Second}, two), 0,
			[]Request{askOf(1, "A"), askOf(2, "A"), askOf(3, "A"), askOf(4, "A")},
			[]string{
				"goes for 0, admits at 0", "back until 1050, books 1050", "back until 10050, books 10050", "back until 11100, books 11100",
			},
		},
		"a channel's window and the one of all": {
			newRecipient(t, Limit{Max: 1, Window: 20 * time.Second, Channel: "A"}, two), 0,
			[]Request{askOf(1, "A"), askOf(2, "A"), askOf(3, "B"), askOf(4, "B")},
			[]string{
				"goes for 0, admits at 0", "back until 20050, books 20050", "goes for 0, admits at 0", "back until 10050, books 10050",
			},
		},
		"a retry that a short window forgot, and the long one not, waits without giving that up": {
			newRecipient(t, Limit{Max: 1, Window: time.Second}, two).admitted(1, "A", 0).admitted(2, "A", 4_500), 5_000,
			[]Request{askOf(1, "A")},
			[]string{"back until 5550, writes nothing"},
		},
		"and is counted once in the long one when it goes": {
			newRecipient(t, Limit{Max: 1, Window: time.Second}, two).admitted(1, "A", 0).admitted(2, "A", 2_500), 5_000,
			[]Request{askOf(1, "A")},
			[]string{"goes for 5000, admits at 5000"},
		},
		"a lower limit holds at once": {
			newRecipient(t, two).admitted(1, "A", 0).admitted(2, "A", 0).admitted(3, "A", 0).booked(4, "A", w).booked(5, "A", w).booked(6, "A", w), w,
			[]Request{askOf(4, "A"), askOf(5, "A"), askOf(6, "A")},
			[]string{"goes for 10050, admits at 10050", "goes for 10050, admits at 10050", "back until 20100, books 20100"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			require.Equal(t, tc.want, tc.of.ask(tc.now, tc.asks...))
			slices.Reverse(tc.of.table)
			require.Equal(t, tc.want, tc.of.ask(tc.now, tc.asks...), "the order of what was read must not matter")
		})
	}
}

func TestRateLimitKeepsOtherRecipientsApart(t *testing.T) {
	t.Parallel()
	j := newRecipient(t, Limit{Max: 1, Window: time.Second}).admitted(1, "A", 0)
	other := askOf(2, "A")
	other.Key = jobID(77)
	require.Equal(t, []string{"back until 1050, books 1050", "goes for 1, admits at 1"}, j.ask(1, askOf(3, "A"), other))
	moved := askOf(1, "A") // its recipient key has changed
	moved.Key = jobID(77)
	require.Equal(t, []string{"goes for 1, admits at 1"}, j.ask(1, moved))
}

// The range after the last booking that was read must not be treated as free.
func TestRateLimitBooksAfterUnreadBookings(t *testing.T) {
	t.Parallel()
	l := New([]Limit{{Max: 1, Window: time.Second}})
	now := timeAt(0)
	s := newSimulation(l)
	s.now = now.UnixMicro()
	for i := range 2000 {
		s.table[jobID(i)] = store.Reservation{JobID: jobID(i), Key: uuid.Max, Channel: "A", At: timeAt(1050 * i), Booked: i > 0}
	}
	existing := s.existing(now, []Request{askOf(5000, "A")})
	require.Less(t, len(existing), nearRead+10)
	decisions := l.Decide(now, existing, []Request{askOf(5000, "A"), askOf(5001, "A")})
	require.Equal(t, "back until 2100000, books 2100000", inWords(decisions[0]))
	require.Equal(t, "back until 2101050, books 2101050", inWords(decisions[1]))

	delete(s.table, jobID(300)) // a gap that is read
	decisions = l.Decide(now, s.existing(now, []Request{askOf(5000, "A")}), []Request{askOf(5000, "A"), askOf(5001, "A")})
	require.Equal(t, "back until 315000, books 315000", inWords(decisions[0]))
	require.Equal(t, "back until 2100000, books 2100000", inWords(decisions[1]))
}

// smallRules have microsecond windows, so that a reference implementation can try every slot.
func smallRules(t *rapid.T) []rule {
	return rapid.SliceOfN(rapid.Custom(func(t *rapid.T) rule {
		most := rapid.IntRange(1, 4).Draw(t, "max")
		return rule{
			max: most, reserve: rapid.IntRange(0, most-1).Draw(t, "reserve"), window: int64(rapid.IntRange(2, 25).Draw(t, "window")),
			channel: rapid.SampledFrom([]string{"", "", "A", "B"}).Draw(t, "channel"),
		}
	}), 1, 2).Draw(t, "rules")
}

const smallNow = 1000

// seenBy returns the rules without reserves that a job of the given priority must satisfy.
func seenBy(high bool, rules []rule) []rule {
	seen := slices.Clone(rules)
	for i := range seen {
		if !high {
			seen[i].max -= seen[i].reserve
		}
		seen[i].reserve = 0
	}
	return seen
}

func smallTable(t *rapid.T) []store.Reservation {
	table := rapid.SliceOfN(rapid.Custom(func(t *rapid.T) store.Reservation {
		r := store.Reservation{Key: uuid.Max, Booked: rapid.Bool().Draw(t, "booked")}
		r.Channel = rapid.SampledFrom([]string{"A", "B"}).Draw(t, "channel")
		latest := smallNow + 2
		if r.Booked {
			latest = smallNow + 60
		}
		r.At = time.UnixMicro(int64(rapid.IntRange(smallNow-30, latest).Draw(t, "at")))
		return r
	}), 0, 12).Draw(t, "table")
	for i := range table {
		table[i].JobID = jobID(2 * i)
	}
	return table
}

// fullest returns the shortest span of max+1 reservations.
func fullest(r rule, table []store.Reservation) int64 {
	var times []int64
	for _, e := range table {
		if r.counts(e.Channel) {
			times = append(times, e.At.UnixMicro())
		}
	}
	slices.Sort(times)
	shortest := int64(1) << 62
	for i := 0; i+r.max < len(times); i++ {
		shortest = min(shortest, times[i+r.max]-times[i])
	}
	return shortest
}

// mayGo checks the invariant: fewer than max admissions in each window.
func mayGo(rules []rule, channel string, table []store.Reservation, now int64) bool {
	for _, r := range rules {
		n := 0
		for _, e := range table {
			if r.counts(channel) && r.counts(e.Channel) && !e.Booked && e.At.UnixMicro() > now-r.window {
				n++
			}
		}
		if r.counts(channel) && n >= r.max {
			return false
		}
	}
	return true
}

func TestRateLimitFindsTheEarliestSlot(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		limits := &Limits{smallRules(t)}
		stored := smallTable(t)
		high := rapid.Bool().Draw(t, "high")
		channel := rapid.SampledFrom([]string{"A", "B"}).Draw(t, "asks for")
		rules := seenBy(high, limits.rules)
		table := slices.DeleteFunc(slices.Clone(stored), func(r store.Reservation) bool { return high && r.Booked }) // displaced
		// The reference tries every slot. A window that was already overfull matters only if it contains the new
		// reservation.
		fits := func(at int64) bool {
			for _, r := range rules {
				if !r.counts(channel) {
					continue
				}
				times := []int64{at}
				for _, e := range table {
					if r.counts(e.Channel) {
						times = append(times, e.At.UnixMicro())
					}
				}
				slices.Sort(times)
				for i := 0; i+r.max < len(times); i++ {
					if times[i] <= at && at <= times[i+r.max] && times[i+r.max]-times[i] < r.window {
						return false
					}
				}
			}
			return true
		}
		want := int64(smallNow)
		for !fits(want) || !mayGo(rules, channel, table, want) {
			want++
		}
		ask := askOf(999, channel)
		ask.High = high
		a := limits.Decide(time.UnixMicro(smallNow), stored, []Request{ask})[0]
		if a.Reserve == nil || a.Reserve.At.UnixMicro() != want || a.Admitted != (want == smallNow) || a.Reserve.Booked == a.Admitted {
			t.Fatalf("got %+v (%+v), want %d", a, a.Reserve, want)
		}
	})
}

func TestRateLimitBookingsExceedNoLimit(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		l := &Limits{smallRules(t)}
		now := time.UnixMicro(smallNow)
		var table []store.Reservation
		for round := range rapid.IntRange(1, 4).Draw(t, "rounds") {
			var asks []Request
			for i := range rapid.IntRange(1, 8).Draw(t, "asks") {
				asks = append(asks, askOf(100*round+i, rapid.SampledFrom([]string{"A", "B"}).Draw(t, "channel")))
			}
			for _, a := range l.Decide(now, table, asks) {
				if a.Reserve.At.Before(now) || a.Reserve.Booked != a.Reserve.At.After(now) || a.Admitted == a.Reserve.Booked {
					t.Fatalf("now %v: %+v %+v", now.UnixMicro(), a, a.Reserve)
				}
				table = append(table, *a.Reserve)
			}
			for _, r := range seenBy(false, l.rules) {
				if least := fullest(r, table); least < r.window {
					t.Fatalf("%+v: max+1 in %d: %+v", r, least, table)
				}
			}
			// Continue with some bookings cancelled.
			table = slices.DeleteFunc(table, func(r store.Reservation) bool { return r.Booked && rapid.IntRange(0, 4).Draw(t, "cancel") == 0 })
			now = now.Add(time.Duration(rapid.IntRange(0, 30).Draw(t, "pass")) * time.Microsecond)
			for i := range table {
				table[i].Booked = table[i].At.After(now)
			}
		}
	})
}

// For any request and state, an admission never exceeds a limit, only HIGH jobs use a reserve, a booking is never in the
// past, and a job that cannot start takes no slot.
func TestRateLimitAdmitsOnlyWithinLimits(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		rules, table := smallRules(t), smallTable(t)
		var asks []Request
		for i := range table {
			if rapid.Bool().Draw(t, "asks") {
				asks = append(asks, askOf(2*i, table[i].Channel))
			}
		}
		for i := range rapid.IntRange(0, 4).Draw(t, "new ones") {
			asks = append(asks, askOf(2*i+1, rapid.SampledFrom([]string{"A", "B"}).Draw(t, "channel")))
		}
		asks = rapid.Permutation(asks).Draw(t, "order")
		high := rapid.IntRange(0, len(asks)).Draw(t, "high ones") // they come first, as in Decide
		for i := range asks {
			asks[i].High = i < high
			asks[i].CanStart = rapid.Bool().Draw(t, "can start")
			asks[i].Unstarted = rapid.Bool().Draw(t, "unstarted")
			asks[i].Recount = rapid.Bool().Draw(t, "recount")
			asks[i].ExpiresIn = time.Duration(rapid.IntRange(0, 60).Draw(t, "expires")) * time.Microsecond
		}
		reserved := make(map[uuid.UUID]store.Reservation)
		for _, r := range table {
			reserved[r.JobID] = r
		}
		for i, a := range (&Limits{rules}).Decide(time.UnixMicro(smallNow), slices.Concat(table, table), asks) {
			ask := asks[i]
			own, has := reserved[ask.JobID]
			keeps := has && !own.Booked && !ask.Unstarted
			switch {
			case a.Admitted && a.Reserve == nil && ask.CanStart && (!keeps || ask.Recount):
				t.Fatalf("%+v goes uncounted", ask)
			case a.Admitted && a.Reserve != nil:
				delete(reserved, ask.JobID)
				if !mayGo(seenBy(ask.High, rules), ask.Channel, slices.Collect(maps.Values(reserved)), smallNow) {
					t.Fatalf("%+v goes into a full window", ask)
				}
				if at := a.Reserve.At.UnixMicro(); !ask.CanStart || a.Reserve.Booked || (at != smallNow && at != own.At.UnixMicro()) || !a.At.Equal(a.Reserve.At) {
					t.Fatalf("%+v: %+v", ask, a.Reserve)
				}
			case !a.Admitted && a.Reserve != nil:
				if keeps && slices.ContainsFunc(rules, func(r rule) bool { return r.counts(own.Channel) && own.At.UnixMicro() > smallNow-r.window }) {
					t.Fatalf("%+v booked, and its delivery is forgotten", ask)
				}
				if !a.Reserve.Booked || a.Reserve.At.UnixMicro() <= smallNow || !a.At.Equal(a.Reserve.At) {
					t.Fatalf("%+v: %+v", ask, a.Reserve)
				}
				if ask.ExpiresIn > 0 && a.At.UnixMicro() >= smallNow+ask.ExpiresIn.Microseconds() {
					t.Fatalf("%+v booked %v", ask, a.At.UnixMicro())
				}
			case !a.Admitted && a.At.UnixMicro() <= smallNow:
				t.Fatalf("%+v is back until %d", ask, a.At.UnixMicro())
			}
			if a.Reserve != nil {
				reserved[ask.JobID] = *a.Reserve
			}
		}
	})
}
