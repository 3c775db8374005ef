//go:build unix && !linux

package devdb

import "syscall"

// processAttributes gives the server its own process group, which keeps Ctrl-C from stopping it before its clients have
// drained.
func processAttributes(who *account) *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Credential: who.credential()}
}

func endLeftovers(string) {} // they are waited for
