package relay

import (
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store"
)

// crowd runs a relay's planning of claims in virtual time. Each endpoint has at most one due delivery.
type crowd struct {
	simulation
	relay   *Relay
	sentAt  map[string]time.Time
	maxHeld int // bytes
}

func newCrowd() *crowd {
	c := &crowd{sentAt: map[string]time.Time{}}
	c.now = time.Now()
	c.relay = New(Config{Logger: slog.New(slog.DiscardHandler), Concurrency: 2000, Tenants: true, Random: rand.Float64})
	c.tick()
	return c
}

func (c *crowd) arrive(name string, size int) {
	c.relay.claimer.lanes.add([]store.DueEndpoint{{ID: name, Due: c.now, FoundAt: c.now, Size: size}}, time.Time{})
}

// tick makes a claim. Only the endpoint named "other" answers, and the rest time out.
func (c *crowd) tick() {
	c.in(100*time.Millisecond, c.tick)

	flight, claimer := c.relay.inFlight, c.relay.claimer
	flight.requestClaim()
	room, _ := flight.room(c.now, flight.size)
	if room.events == 0 {
		return
	}

	plan := claimer.planLanes(room, c.now)
	var events []*Event
	for _, part := range plan.parts {
		size := claimer.lanes.byID[part.Endpoint].Size
		e := &Event{size: size, arrivedAt: c.now, grant: plan.grants[part.Endpoint]}
		e.ClaimedAt = c.now
		events = append(events, e)
		c.sentAt[part.Endpoint] = c.now
		delete(claimer.lanes.byID, part.Endpoint)

		takes := 30 * time.Second
		if part.Endpoint == "other" {
			takes = 10 * time.Millisecond
		}
		c.in(takes, func() {
			flight.markOutcomeKnown(e)
			flight.remove([]*Event{e})
		})
	}

	claimer.lanes.queue = slices.DeleteFunc(claimer.lanes.queue, func(l *lane) bool { return claimer.lanes.byID[l.ID] == nil })
	flight.add(events, true)
	c.maxHeld = max(c.maxHeld, flight.bytes)
}

func TestSilentEndpointsDoNotDelayAnotherTenant(t *testing.T) {
	t.Parallel()
	const small, large = 100, 250_000
	for _, test := range []struct{ silent, theirSize, ownSize int }{
		{300, large, small}, {300, large, large}, {2000, large, small}, {2000, large, large}, {2500, small, small}, {2500, small, large},
	} {
		c := newCrowd()
		for i := range test.silent {
			c.arrive(fmt.Sprint(i), test.theirSize)
		}

		for range 30 {
			c.runFor(330 * time.Millisecond)
			c.arrive("other", test.ownSize)
			arrived := c.now
			c.runFor(reserveWindow + 100*time.Millisecond)
			require.False(t, c.sentAt["other"].Before(arrived), "%+v", test)
		}

		require.LessOrEqual(t, c.maxHeld, maxBodyBytes, "%+v", test)
	}
}

// The relay has used none of the endpoints, and one search finds the other tenant's delivery together with a crowd.
func TestDeliveryBesideANewCrowdWaitsLessThanASecond(t *testing.T) {
	t.Parallel()
	const large = 250_000
	for _, earlier := range []int{0, 300, 2000} {
		for _, offset := range []time.Duration{-time.Millisecond, time.Millisecond} {
			c := newCrowd()
			for i := range earlier {
				c.arrive(fmt.Sprint("earlier", i), large)
			}
			c.runFor(3 * time.Second)

			found := []store.DueEndpoint{{ID: "other", Due: c.now.Add(offset), Size: large}}
			for i := range 600 {
				found = append(found, store.DueEndpoint{ID: fmt.Sprint(i), Due: c.now, Size: large})
			}
			found[0], found[400] = found[400], found[0] // a search returns them in any order

			c.runFor(10 * time.Millisecond)
			for i := range found {
				found[i].FoundAt = c.now
			}
			c.relay.claimer.lanes.add(found, time.Time{})
			c.runFor(900 * time.Millisecond)

			require.Contains(t, c.sentAt, "other", "%d earlier endpoints, due %v after the crowd", earlier, offset)
		}
	}
}

func TestHealthyEndpointsThatGoSilentDoNotDelayAnotherTenant(t *testing.T) {
	t.Parallel()
	c := newCrowd()
	arriveHealthy := func(name string) {
		ep := c.relay.endpoints.add(Endpoint{Name: name, Concurrency: 10}, store.Endpoint{})
		ep.recordResult(&Event{startedAt: c.now}, Result{Class: Accepted}, c.now)
		c.arrive(name, 250_000)
	}

	for i := range 300 {
		arriveHealthy(fmt.Sprint(i))
	}
	c.runFor(3 * time.Second)

	arriveHealthy("other")
	c.runFor(900 * time.Millisecond)
	require.Contains(t, c.sentAt, "other")
}

func TestGrantServesOneLaneWithLargeBodiesInAClaim(t *testing.T) {
	t.Parallel()
	of := func(name string, size int) candidate {
		return candidate{lane: &lane{}, part: store.DeliveryLane{Endpoint: name, Limit: 1}, large: size}
	}

	var plan claimPlan
	grants := [grantKinds]budget{otherGrant: {slots: 6, bytes: grantBytes}}
	plan.grant([]candidate{of("medium", 10_000), of("large", 250_000)}, reserve{grants: grants}, 500)
	require.Equal(t, []store.DeliveryLane{{Endpoint: "medium", Limit: 1, Bytes: grantBytes}}, plan.parts)
}

func TestGrantTakesNoBytesFromTheSharedPart(t *testing.T) {
	t.Parallel()
	const large = 250_000
	of := func(name string) candidate {
		return candidate{lane: &lane{}, part: store.DeliveryLane{Endpoint: name, Limit: 1}, large: large}
	}

	var plan claimPlan
	left := plan.share([]candidate{of("first"), of("second")}, budget{slots: 10, bytes: large})
	plan.grant(left, reserve{grants: [grantKinds]budget{otherGrant: {slots: 6, bytes: grantBytes}}}, 500)

	want := []store.DeliveryLane{{Endpoint: "first", Limit: 1, Bytes: 2 * large}, {Endpoint: "second", Limit: 1, Bytes: grantBytes}}
	require.Equal(t, want, plan.parts)
}

func TestSilentEndpointsAllGetTheirTurn(t *testing.T) {
	t.Parallel()
	c := newCrowd()
	for i := range 300 {
		c.arrive(fmt.Sprint(i), 250_000)
	}

	c.runFor(65 * time.Second)
	require.Equal(t, 300, len(c.sentAt))
}

func TestEndpointThatFailedQuicklyDoesNotWaitForSilentOnes(t *testing.T) {
	t.Parallel()
	c := newCrowd()
	for i := range 2000 {
		c.arrive(fmt.Sprint(i), 250_000)
	}
	c.runFor(2 * time.Second)

	ep := c.relay.endpoints.add(Endpoint{Name: "other"}, store.Endpoint{})
	ep.recordResult(&Event{startedAt: c.now.Add(-10 * time.Millisecond)}, Result{Class: Rejected, Status: 500}, c.now)
	c.arrive("other", 250_000)
	c.runFor(reserveWindow)
	require.Contains(t, c.sentAt, "other")
}

func TestTestsDoNotTakeTheReserve(t *testing.T) {
	t.Parallel()
	claimer := newCrowd().relay.claimer // it has no database to claim from
	claimer.lanes.tested = []string{"silent"}

	tests, err := claimer.claimTests(t.Context(), claimRoom{events: reservedSlots(2000)})
	require.NoError(t, err)
	require.Empty(t, tests)
}

func TestResponsiveEndpointDoesNotWaitForTheGrantOfOthers(t *testing.T) {
	t.Parallel()
	of := func(name string, responsive bool) candidate {
		return candidate{lane: &lane{}, part: store.DeliveryLane{Endpoint: name, Limit: 10}, large: 250_000, responsive: responsive}
	}

	var plan claimPlan
	grants := [grantKinds]budget{responsiveGrant: {slots: 7, bytes: grantBytes}, otherGrant: {slots: 6, bytes: -1}}
	plan.grant([]candidate{of("unknown", false), of("known", true)}, reserve{grants: grants}, 500)
	require.Equal(t, []store.DeliveryLane{{Endpoint: "known", Limit: 4, Bytes: grantBytes}}, plan.parts)
}
