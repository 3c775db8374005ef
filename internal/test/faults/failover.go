//go:build linux

package main

import (
	"context"
	"errors"
	"sync"
)

// inflictOnPair breaks the primary or its standby. Afterwards there is a pair again.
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

// losePrimary leaves nobody who takes commits.
func (s *system) losePrimary(ctx context.Context, f fault) error {
	old, next := s.server.db, s.server.standby
	switch f.Kind {
	case primaryKilled:
		return old.Crash()
	case primaryVanished: // it goes on for itself, and its commits wait for a standby that has left
		for _, l := range s.links {
			l.Vanish()
		}
		return nil
	case primaryDemoted:
		if err := s.server.demote(ctx); err != nil {
			return err
		}
		pause(ctx, f.For/4) // in which clients connect to it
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

// missStandby lets every commit hang for a while.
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
