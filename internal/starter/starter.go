// Package starter has the files that "notifyq templates init" writes: a layout, a brand and three templates.
//
// Applications own their copies, so a change here reaches only new ones.
package starter

import (
	"embed"
	"io/fs"
)

//go:embed templates
var files embed.FS

// FS is the templates directory.
var FS, _ = fs.Sub(files, "templates") // it fails only for an invalid path
