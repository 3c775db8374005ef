package migrate

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/notifyq/notifyq/internal/base/guard"
)

// This file tells a transaction pooler from a proxy that gives each connection a backend of its own.
//
// Suppose that connection A runs a transaction on backend 10. A pooler that reuses its last backend runs B's next transaction
// there too. A pooler that rotates, or is busy, soon moves A or B to another backend. In session mode, neither happens.
//
// The probe assumes that a transaction pooler:
//   - never sends a backend's process ID in the handshake, because it must route cancel requests itself;
//   - does not keep a backend for each idle client;
//   - serves waiting clients in order.
//
// If one passes all the same, Up stops before the first migration at which it finds itself on another backend.

const (
	// probeRounds is how often each connection must find its own backend again. One round exposes an idle pooler.
	probeRounds = 10

	// checkEvery is short, so that idle_session_timeout cannot end the first connection while the second one waits.
	checkEvery = 10 * time.Millisecond

	// The first connection owns its backend if it gets minOvertakes responses while the second one waits in vain for queueWait.
	minOvertakes = 10
	queueWait    = 3 * time.Second
)

// backendSQL leaves nothing behind, because the rollback undoes SET. It is not SET LOCAL, because RDS Proxy shares backends until
// it sees a session's setting change.
const backendSQL = "begin; set statement_timeout = 0; select pg_catalog.pg_backend_pid(); rollback"

// currentBackend returns the process ID of the backend that serves the session's next transaction.
func (s *session) currentBackend(ctx context.Context) (uint32, error) {
	ctx, cancel := context.WithTimeout(ctx, backendWait)
	defer cancel()

	results, err := s.conn.PgConn().Exec(ctx, backendSQL).ReadAll()
	if err != nil {
		return 0, fmt.Errorf("identify the backend: %w", err)
	}

	for _, result := range results {
		if len(result.Rows) == 1 {
			pid, err := strconv.ParseUint(string(result.Rows[0][0]), 10, 32)
			return uint32(pid), err
		}
	}
	return 0, errors.New("identify the backend: the server returned no row")
}

// checkBackend returns ErrPooled if the session has moved to another backend.
func (s *session) checkBackend(ctx context.Context) error {
	pid, err := s.currentBackend(ctx)
	if err != nil {
		return err
	}
	if pid != s.backend {
		return ErrPooled
	}
	return nil
}

// ruleOutPooler sets s.backend. It returns ErrPooled unless that backend serves only this session.
func (s *session) ruleOutPooler(ctx context.Context) (err error) {
	s.backend, err = s.currentBackend(ctx)
	if err != nil {
		return err
	}
	if s.backend == s.conn.PgConn().PID() {
		return nil
	}

	other, err := s.connectOther(ctx)
	if err != nil {
		return err
	}
	defer other.close(ctx)

	stop := s.keepChecking(ctx)
	waitCtx, cancel := context.WithTimeout(ctx, queueWait)
	defer cancel()

	var otherErr error
	other.backend, otherErr = other.currentBackend(waitCtx)
	waitedInVain := otherErr != nil && waitCtx.Err() != nil && ctx.Err() == nil
	overtakes, err := stop()

	switch {
	case err != nil:
		return err
	case waitedInVain && overtakes >= minOvertakes: // session mode, with no backend to spare
		return nil
	case otherErr != nil:
		return undecided(ctx, otherErr)
	case other.backend == s.backend:
		return ErrPooled
	}

	return takeTurns(ctx, s, other)
}

// connectOther opens the probe's second connection.
func (s *session) connectOther(ctx context.Context) (*session, error) {
	stop := s.keepChecking(ctx)
	waitCtx, cancel := context.WithTimeout(ctx, backendWait)
	defer cancel()

	other, otherErr := connect(waitCtx, s.pool, s.opts)
	_, err := stop()

	switch {
	case otherErr != nil && err != nil:
		return nil, err
	case otherErr != nil:
		return nil, undecided(ctx, otherErr)
	case err != nil:
		other.close(ctx)
		return nil, err
	}
	return other, nil
}

// undecided returns the error of a probe whose second connection failed.
func undecided(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return fmt.Errorf("%w, or let Up open a second connection to rule out transaction pooling: %w", ErrPooled, err)
}

// takeTurns checks each session twice in a row. Otherwise, a pooler that rotates two backends would give each its own.
func takeTurns(ctx context.Context, a, b *session) error {
	for range probeRounds {
		for _, s := range []*session{a, a, b, b} {
			if err := s.checkBackend(ctx); err != nil {
				return err
			}
		}
	}
	return nil
}

// keepChecking repeats checkBackend until stop is called, which returns the number of checks that passed.
func (s *session) keepChecking(ctx context.Context) (stop func() (passed int, err error)) {
	stopCtx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})

	var passed int
	var err error
	go guard.Run(guard.Logger(s.opts.Logger), "pooler probe", func() {
		defer close(done)
		for sleep(stopCtx, checkEvery) == nil {
			if err = s.checkBackend(ctx); err != nil { // stopCtx would close the connection
				return
			}
			passed++
		}
	})

	return func() (int, error) {
		cancel()
		<-done
		return passed, err
	}
}
