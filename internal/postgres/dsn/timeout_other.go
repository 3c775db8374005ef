//go:build !linux

package dsn

// setUserTimeout is a no-op on systems without TCP_USER_TIMEOUT, as in libpq.
func setUserTimeout(uintptr, int) error { return nil }
