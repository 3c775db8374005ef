package migrate

import (
	"context"
	"time"
)

// ShortenWaits must be called before any test starts.
func ShortenWaits() { lockPause, progressEvery = 50*time.Millisecond, 100*time.Millisecond }

// LockKey is for tests that hold the schema's lock.
func LockKey(schemaName string) int64 { return lockKey(schemaName) }

// CitusStatements are those that make the schema notifyq there.
func CitusStatements(ctx context.Context) (statements []string, err error) {
	all, err := migrations(ctx, "notifyq")
	for _, m := range all {
		for _, s := range stepsOf(m) {
			statements = append(statements, forCitus(s.sql)...)
		}
	}
	return statements, err
}
