//go:build !linux

package main

import (
	"fmt"
	"os"
)

// Processes are frozen, and looked into, in Linux's way.
func main() {
	fmt.Fprintln(os.Stderr, "faults: runs on Linux only")
	os.Exit(1)
}
