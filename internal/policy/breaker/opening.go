package breaker

import "time"

// Opening is how calls come back after a doubt: each that succeeds lets one more be on its way, and a second at most doubles them, so
// that somebody who has just come back is not flooded. Its zero value holds nothing back.
type Opening struct {
	atOnce int // how many there may be; 0: as many as ever
	limit  int // by the end of this second
	second time.Time
}

// Begin opens for one call beside those that are still on their way from before.
func (o *Opening) Begin(others int, now time.Time) {
	*o = Opening{atOnce: others + 1, limit: 2 * (others + 1), second: now}
}

// Succeeded notes a call that ended well. There may be most at best.
func (o *Opening) Succeeded(now time.Time, most int) {
	if o.atOnce == 0 {
		return
	}
	if now.Sub(o.second) >= time.Second {
		o.limit, o.second = 2*o.atOnce, now
	}
	if o.atOnce = min(o.atOnce+1, o.limit); o.atOnce >= most {
		*o = Opening{}
	}
}

// AtOnce is how many calls there may be, or 0 for as many as ever.
func (o *Opening) AtOnce() int { return o.atOnce }

// Allows tells whether there may be one more beside the active ones.
func (o *Opening) Allows(active int) bool { return o.atOnce == 0 || active < o.atOnce }
