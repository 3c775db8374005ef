//go:build !system

package integration

import "flag"

// The default tier checks a few seeded sequences, and the system tier rapid's usual hundred. Flags still override both.
func init() {
	_ = flag.Set("rapid.checks", "20")
	_ = flag.Set("rapid.seed", "1")
}
