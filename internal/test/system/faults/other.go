//go:build !linux

package main

import (
	"fmt"
	"os"
)

// main fails, because the harness freezes and inspects processes in Linux-specific ways.
func main() {
	fmt.Fprintln(os.Stderr, "faults: runs on Linux only")
	os.Exit(1)
}
