package app

import "github.com/notifyq/notifyq/internal/base/buildinfo"

// Version is that of the binary.
func Version() string { return buildinfo.Version() }
