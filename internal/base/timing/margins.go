package timing

import "time"

// Margins lengthen the fixed timeouts that a stalled test would otherwise exceed. They are zero in production.
type Margins struct {
	Warning time.Duration // is added to WarningTimeout
	Timeout time.Duration // is added to the other short timeouts
}

// MarginSlot holds the margins of a configuration, as part of its testmode.Slot. It is declared here so that dbtest need not
// import the engine.
type MarginSlot struct{ value Margins }

func (s *MarginSlot) margins() *Margins { return &s.value }

// HasMargins is a pointer to the configuration of a client, a worker or a relay.
type HasMargins interface{ margins() *Margins }

// MarginsOf returns the margins of cfg.
func MarginsOf(cfg HasMargins) Margins { return *cfg.margins() }

// SetMargins replaces the margins of cfg. A worker or a relay without any uses those of its client.
func SetMargins(cfg HasMargins, m Margins) { *cfg.margins() = m }
