package dbtest

import (
	"time"

	"github.com/notifyq/notifyq/internal/base/timing"
)

// Warnings always have a margin, because a stall of the machine would lose one that a test expects.
var margins = timing.Margins{Warning: 19 * time.Second}

// ExtendTimeouts makes the package's [Margins] outlast a pause of .ci/pause. Call it before Main.
func ExtendTimeouts() { margins.Timeout = 4 * time.Second }

// Margins returns what the package's tests add to the product's short, fixed timeouts.
func Margins() timing.Margins { return margins }

type configPointer[Config any] interface {
	*Config
	timing.HasMargins
}

// WithMargins returns the configuration of a client, a worker or a relay with the package's [Margins]. Whatever is built on such
// a client has them too, such as a console or a worker.
func WithMargins[Config any, P configPointer[Config]](cfg Config) Config {
	timing.SetMargins(P(&cfg), margins)
	return cfg
}
