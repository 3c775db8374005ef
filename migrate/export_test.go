package migrate

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
)

// QuickUp is Up with short waits between tries and between progress messages.
func QuickUp(ctx context.Context, pool *pgxpool.Pool, opts Options) (Result, error) {
	valid, err := opts.withDefaults()
	if err != nil {
		return Result{}, err
	}

	valid.lockPause = 50 * time.Millisecond
	valid.progressEvery = 100 * time.Millisecond
	return up(ctx, pool, valid)
}

// LastInferred is the last version that has no comment.
const LastInferred = lastInferred

// DefinedFunctions returns the signatures of the functions that the migrations after a version define, once for each definition.
func DefinedFunctions(ctx context.Context, after int) ([]string, error) {
	all, err := loadMigrations(ctx, "notifyq")
	if err != nil {
		return nil, err
	}

	var signatures []string
	for _, migration := range all[after:] {
		for _, o := range parseObjects(migration.UpSQL) {
			if o.kind == "function" {
				signatures = append(signatures, o.signature())
			}
		}
	}
	return signatures, nil
}

// UpWithScript is schema.Install with options and a result.
var UpWithScript = upWithScript

// LockKey is for tests that hold the schema's lock.
func LockKey(schemaName string) int64 { return lockKey(schemaName) }

// UpToOnCitus creates a schema as the release with the given version did on Citus.
func UpToOnCitus(ctx context.Context, pool *pgxpool.Pool, name string, version int32) error {
	opts, err := Options{Schema: name}.withDefaults()
	if err != nil {
		return err
	}

	s, err := connect(ctx, pool, opts)
	if err != nil {
		return err
	}
	defer s.close(ctx)

	if err := s.begin(ctx); err != nil {
		return err
	}
	if err := s.lockForMigrations(ctx); err != nil {
		return err
	}
	if err := s.applyMigrations(ctx, 0, int(version)); err != nil {
		return err
	}
	return execEach(ctx, s.conn, []string{fmt.Sprintf(inPLpgSQL, name), "commit"})
}

// CitusStatements returns the statements that create the notifyq schema on Citus.
func CitusStatements(ctx context.Context) (statements []string, err error) {
	all, err := loadMigrations(ctx, "notifyq")
	for _, m := range all {
		for _, s := range stepsOf(m) {
			statements = append(statements, forCitus(s.sql)...)
		}
	}
	return statements, err
}
