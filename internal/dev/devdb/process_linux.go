package devdb

import (
	"os"
	"path/filepath"
	"strconv"
	"syscall"
)

// processAttributes makes the kernel stop the server when this process dies. A separate process group keeps Ctrl-C from
// stopping the server before its clients have drained.
func processAttributes(who *account) *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Credential: who.credential(), Pdeathsig: syscall.SIGQUIT}
}

// endLeftovers kills the remaining processes of a dead server, identified by their working directory.
func endLeftovers(data string) {
	links, _ := filepath.Glob("/proc/[0-9]*/cwd")
	for _, link := range links {
		pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(link)))
		if dir, err := os.Readlink(link); err == nil && dir == data && pid > 0 {
			_ = syscall.Kill(pid, syscall.SIGKILL) // it may have exited already
		}
	}
}
