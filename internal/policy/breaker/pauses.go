package breaker

import "time"

// Pauses are the waits between the probes of an open circuit. They double from First to Max.
type Pauses struct{ First, Max time.Duration }

// Usual is the default for providers and endpoints. It detects the end of an outage within 30 s.
var Usual = Pauses{First: 5 * time.Second, Max: 25 * time.Second}

// After returns the pause that follows n earlier ones. random, in [0, 1), shortens it by up to a fifth.
func (p Pauses) After(n int, random float64) time.Duration {
	d := min(p.First<<min(n, 16), p.Max)
	return d - time.Duration(random*float64(d)/5)
}
