//go:build linux

package main

import (
	"context"
	"errors"
	"sync"
)

// inflictOnPair injects a fault into the primary or its standby, and leaves a working pair afterwards.
func (s *system) inflictOnPair(ctx context.Context, f fault) error {
	s.server.mu.Lock()
	defer s.server.mu.Unlock()

	end := sync.OnceFunc(s.history.begin(database, f.Kind))
	defer end()

	if f.Kind == standbyAway {
		return s.missStandby(ctx, f)
	}
	if err := errors.Join(s.losePrimary(ctx, f), s.server.promote(ctx)); err != nil {
		return err
	}

	gone := s.server.mistrust(ctx)
	for _, l := range s.links {
		l.Redirect(s.server.address())
	}

	end()
	var back sync.WaitGroup
	back.Go(func() { s.awaitComeback(ctx, f) })
	err := s.server.addStandby(ctx)
	back.Wait()
	return errors.Join(err, gone())
}

// losePrimary disables the primary, so that no server can commit.
func (s *system) losePrimary(ctx context.Context, f fault) error {
	old := s.server.db
	next := s.server.standby
	switch f.Kind {
	case primaryKilled:
		return old.Crash()
	case primaryVanished: // it keeps running, and its commits wait for a standby that is gone
		for _, l := range s.links {
			l.Vanish()
		}
		return nil
	case primaryDemoted:
		if err := s.server.demote(ctx); err != nil {
			return err
		}
		pause(ctx, f.For/4) // let clients connect to the demoted server
		return nil
	case standbyLeft:
		if err := next.Shutdown(); err != nil {
			return err
		}
		pause(ctx, f.For)
		return errors.Join(old.Crash(), next.Start(ctx))
	default:
		return errUnknown
	}
}

// missStandby stops the standby for a while, which blocks every commit.
func (s *system) missStandby(ctx context.Context, f fault) error {
	if err := s.server.standby.Shutdown(); err != nil {
		return err
	}

	pause(ctx, f.For)
	if err := s.server.standby.Start(context.WithoutCancel(ctx)); err != nil {
		return err
	}

	return s.server.seeWait(ctx)
}
