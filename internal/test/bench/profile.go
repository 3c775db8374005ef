package main

import (
	"bytes"
	"os"
	"path/filepath"
	"regexp"
	"runtime/pprof"
)

// cpuProfile receives this process's profile. It is nil without -cpuprofile.
var cpuProfile *bytes.Buffer

// startProfile marks the start of a task's timed part.
func startProfile() {
	if cpuProfile != nil {
		_ = pprof.StartCPUProfile(cpuProfile) // fails only if the profile has already started
	}
}

func stopProfile() { pprof.StopCPUProfile() }

// profiled runs a task, and writes the profile of its timed part to path unless that is empty.
func profiled(path string, run func() (figures, error)) (figures, error) {
	if path == "" {
		return run()
	}

	cpuProfile = new(bytes.Buffer)
	f, err := run()
	stopProfile()
	if err != nil {
		return f, err
	}
	if cpuProfile.Len() == 0 { // the http task times another process
		return f, nil
	}

	return f, os.WriteFile(path, cpuProfile.Bytes(), 0o644)
}

func profilePath(dir string, m measurement, c contender) string {
	return filepath.Join(dir, regexp.MustCompile(`\W+`).ReplaceAllString(m.name+" "+c.name, "-")+".pprof")
}
