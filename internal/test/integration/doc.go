// Package integration has the tests of notifyq that need no more of it than its users have: client, worker and relay against a
// real PostgreSQL. Those that look inside are beside what they test.
package integration
