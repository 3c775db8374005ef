//go:build !linux

package dsn

// setUserTimeout does nothing where the system has no such thing, as in libpq.
func setUserTimeout(uintptr, int) error { return nil }
