package timing

import (
	"slices"
	"time"
)

// Alarm fires at each time that it is set for. It keeps only the earliest times, because polling covers the rest.
type Alarm struct {
	times []time.Time // ascending
	timer *time.Timer
}

// alarmsKept and alarmHorizon limit memory use. Times less than alarmGrain apart are merged.
const (
	alarmsKept   = 256
	alarmHorizon = time.Hour
	alarmGrain   = time.Millisecond
)

// Set adds t, unless it is zero, beyond alarmHorizon or within alarmGrain of an existing time.
func (a *Alarm) Set(t time.Time) {
	if t.IsZero() || time.Until(t) > alarmHorizon {
		return
	}

	i, found := slices.BinarySearchFunc(a.times, t, time.Time.Compare)
	nearPrevious := i > 0 && t.Sub(a.times[i-1]) < alarmGrain
	nearNext := i < len(a.times) && a.times[i].Sub(t) < alarmGrain
	if found || nearPrevious || nearNext {
		return
	}

	a.times = slices.Insert(a.times, i, t)
	a.times = a.times[:min(len(a.times), alarmsKept)]
}

// Ring returns a channel that fires at the earliest time, or nil if no time is set.
func (a *Alarm) Ring() <-chan time.Time {
	if len(a.times) == 0 {
		return nil
	}

	if a.timer == nil {
		a.timer = time.NewTimer(time.Until(a.times[0]))
	} else {
		a.timer.Reset(time.Until(a.times[0]))
	}
	return a.timer.C
}

// Rang removes the times up to now.
func (a *Alarm) Rang(now time.Time) {
	i := 0
	for i < len(a.times) && !a.times[i].After(now) {
		i++
	}
	a.times = slices.Delete(a.times, 0, i)
}
