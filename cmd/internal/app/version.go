package app

import "github.com/notifyq/notifyq/internal/base/buildinfo"

// Version returns the binary's version.
func Version() string { return buildinfo.Version() }
