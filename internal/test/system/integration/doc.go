// Package integration tests the client, worker and relay through the public API against a real PostgreSQL server. Tests
// of internals are in the packages they cover.
package integration
