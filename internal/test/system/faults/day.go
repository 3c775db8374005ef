//go:build linux

package main

import (
	"errors"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/notifyq/notifyq"
)

// day is a provider incident.
type day string

const (
	restarting  day = "restart"
	shut        day = "refuse"
	sluggish    day = "slow"
	spent       day = "quota"
	throttling  day = "throttle"
	lockedOut   day = "login"
	flapping    day = "flap"
	mixed       day = "mixed"
	failingOver day = "failover"
	booking     day = "booking"
)

// days lists all incidents.
func days() []dayMeaning {
	return append(outages(),
		dayMeaning{mixed, "refuses a tenant, defers a domain and hangs for another, during a campaign"},
		dayMeaning{failingOver, "has a secondary; refuses connections, then credentials, then accepts with 500, while workers are killed"},
		dayMeaning{booking, "is unreliable during replacements, digests and fallbacks, while workers and the database fail"})
}

// outages lists the incidents that affect every job, whatever the workload.
func outages() []dayMeaning {
	return []dayMeaning{
		{restarting, "responds with 503"},
		{shut, "refuses connections"},
		{sluggish, "responds slowly, and every fourth call times out"},
		{spent, "responds with 403 (quota exhausted)"},
		{throttling, "responds with 429 above 50 calls per second"},
		{lockedOut, "responds with 401 (invalid credentials)"},
		{flapping, "alternates between up and down every 3 seconds"},
	}
}

type dayMeaning struct {
	day  day
	what string
}

func (d day) meaning() string {
	for _, known := range days() {
		if known.day == d {
			return known.what
		}
	}
	return string(d)
}

const (
	// allowance is the number of calls accepted per second while the provider throttles.
	allowance = 50
	// flapEvery is how long a flapping provider stays up, and how long it stays down.
	flapEvery = 3 * time.Second
)

// calendar tracks the active provider incidents and decides how they affect each call.
type calendar struct {
	mu      sync.Mutex
	current []today
	second  int64 // the current throttling window, in Unix seconds
	taken   int   // calls in that window
}

type today struct {
	day   day
	since time.Time
}

// begin starts an incident that lasts until the returned function is called.
func (c *calendar) begin(d day) (end func()) {
	c.mu.Lock()
	defer c.mu.Unlock()

	t := today{d, time.Now()}
	c.current = append(c.current, t)
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		i := slices.Index(c.current, t)
		c.current = slices.Delete(c.current, i, i+1)
	}
}

// treatment is the provider's behavior for one call, with the HTTP status if it is turnedAway.
type treatment struct {
	mood   mood
	status int
}

// treat returns the treatment that the active incidents give a call, or the zero value if none affects it.
func (c *calendar) treat(now time.Time, wish, draw uint64) treatment {
	c.mu.Lock()
	defer c.mu.Unlock()

	for _, t := range c.current {
		switch {
		case t.day == restarting, t.day == flapping && now.Sub(t.since)/flapEvery%2 == 0:
			return treatment{turnedAway, http.StatusServiceUnavailable}
		case t.day == mixed:
			return trafficOf(int(wish)).treatment()
		case t.day == booking && bookingMood(draw) != "":
			return treatment{mood: bookingMood(draw)}
		case t.day == spent:
			return treatment{turnedAway, http.StatusForbidden}
		case t.day == lockedOut:
			return treatment{turnedAway, http.StatusUnauthorized}
		case t.day == throttling && !c.allows(now):
			return treatment{turnedAway, http.StatusTooManyRequests}
		case t.day == sluggish && draw>>30%4 == 0:
			return treatment{mood: late}
		case t.day == sluggish:
			return treatment{mood: slow}
		}
	}

	return treatment{}
}

func (c *calendar) allows(now time.Time) bool {
	if second := now.Unix(); second != c.second {
		c.second = second
		c.taken = 0
	}
	c.taken++
	return c.taken <= allowance
}

// ending returns the result of a rejected call.
func (t treatment) ending() ending {
	if t.status == http.StatusForbidden || t.status == http.StatusUnauthorized {
		return blamedOnce
	}
	return failedOnce
}

// err returns the error that a library provider would return for the status.
func (t treatment) err() error {
	err := errors.New(http.StatusText(t.status))
	switch {
	case t.ending() == blamedOnce:
		return notifyq.Misconfigured(err)
	case t.status == http.StatusTooManyRequests:
		return notifyq.SlowDown(err, time.Second)
	default:
		return err
	}
}

// parseDays parses the value of -day.
func parseDays(text string) (chosen []day, err error) {
	var all []day
	for _, d := range days() {
		all = append(all, d.day)
	}

	if text == "all" {
		return all, nil
	}

	for name := range strings.SplitSeq(text, ",") {
		if !slices.Contains(all, day(name)) {
			return nil, errors.New("must be all or a comma-separated list of the names in -help")
		}
		chosen = append(chosen, day(name))
	}
	return chosen, nil
}
