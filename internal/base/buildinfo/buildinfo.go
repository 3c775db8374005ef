// Package buildinfo reports the notifyq version that a program was built with.
package buildinfo

import (
	"runtime/debug"
	"sync"
)

const module = "github.com/notifyq/notifyq"

// version is set by the linker, for builds without a checkout: see the Dockerfile.
var version string

// Version returns the version set by the linker, the module version or the commit, in that order of preference.
var Version = sync.OnceValue(func() string {
	if version != "" {
		return version
	}

	info, ok := debug.ReadBuildInfo()
	if !ok {
		return "unknown"
	}

	return versionOf(info)
})

func versionOf(info *debug.BuildInfo) string {
	if info.Main.Path != module {
		for _, dep := range info.Deps {
			if dep.Path == module {
				return orDevel(dep.Version)
			}
		}
	}

	if v := orDevel(info.Main.Version); v != "devel" {
		return v
	}

	const shortHashLength = 12

	revision := ""
	modified := ""
	for _, s := range info.Settings {
		switch {
		case s.Key == "vcs.revision":
			revision = s.Value[:min(len(s.Value), shortHashLength)]
		case s.Key == "vcs.modified" && s.Value == "true":
			modified = "+changes"
		}
	}

	if revision == "" {
		return "devel"
	}
	return revision + modified
}

func orDevel(v string) string {
	if v == "" || v == "(devel)" {
		return "devel"
	}
	return v
}
