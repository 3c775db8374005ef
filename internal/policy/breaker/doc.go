// Package breaker decides which of a channel's jobs to hold back while calls fail, are throttled or are slow. It does no
// I/O and reads no clock.
//
// Every job belongs to up to five scopes: its recipient, its route (tenant and destination), its destination, its tenant
// and the provider. A bad call is evidence against all of them, unless the provider states one, and a good call clears
// them all. A scope is restricted only when its evidence spans several narrower scopes. There are three restrictions:
//
//   - Failures open a circuit, and only probes pass (circuit.go, probe.go).
//   - Throttling lowers the rate (throttle.go, adaptive_rate.go).
//   - Slow calls limit the share of slots (slow.go).
//
// A worker restricts only what has failed for itself, so one misconfigured worker cannot stop the others. Workers share
// their open circuits in order to take turns at probing (fleet.go).
//
// # Workers and probes
//
// A worker tracks at most 10,000 scopes for each channel. Workers do not share lowered rates, because additive increase
// and multiplicative decrease divide a vendor's limit among them without coordination.
//
// A worker keeps its turn to probe until a call shows whether the scope works. If a pre-send check stops the chosen job,
// the next claim also takes the jobs next to it, and the best one that passes becomes the probe. A fallback that would
// cancel its primary is the last choice. A permanent error does not close a circuit, because a provider can return one
// without contacting the vendor.
package breaker
