package devdb

import (
	"os"
	"path/filepath"
	"strconv"
	"syscall"
)

// processAttributes has the kernel end the server when this process dies. Its own process group keeps Ctrl-C in a
// terminal from ending it before those who use it have drained.
func processAttributes(who *account) *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Credential: who.credential(), Pdeathsig: syscall.SIGQUIT}
}

// endLeftovers ends every process of a server that is gone: they work in its data folder.
func endLeftovers(data string) {
	links, _ := filepath.Glob("/proc/[0-9]*/cwd")
	for _, link := range links {
		pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(link)))
		if dir, err := os.Readlink(link); err == nil && dir == data && pid > 0 {
			_ = syscall.Kill(pid, syscall.SIGKILL) // or it has ended
		}
	}
}
