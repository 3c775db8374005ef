package dsn

import "syscall"

// setUserTimeout sets TCP_USER_TIMEOUT, which package syscall defines only on some architectures.
func setUserTimeout(fd uintptr, millis int) error {
	const tcpUserTimeout = 0x12
	return syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, tcpUserTimeout, millis)
}
