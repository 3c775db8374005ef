//go:build linux

package main

import (
	"context"
	"errors"
	"syscall"
	"time"

	"github.com/notifyq/notifyq/internal/test/faultproxy"
)

var errUnknown = errors.New("unknown fault")

// inflict injects a fault and undoes it after its duration.
func (s *system) inflict(ctx context.Context, f fault) error {
	worker := s.workers[f.Who%len(s.workers)]
	switch f.Kind {
	case workerKilled:
		defer s.history.begin(worker.name, f.Kind)()
		return worker.kill(ctx, f.For/4)
	case workerFrozen:
		defer s.history.begin(worker.name, f.Kind)()
		worker.freeze(ctx, f.For)
	case workerStopped:
		defer s.history.begin(worker.name, f.Kind)()
		return worker.restart(ctx, f.For/4)
	case rogueStopped:
		defer s.history.begin(rogueName, f.Kind)()
		return s.rogue.restart(ctx, f.For/4)
	case apiKilled, apiFrozen, apiStopped:
		return s.inflictOnAPI(ctx, f)
	case primaryKilled, primaryVanished, primaryDemoted, standbyAway, standbyLeft:
		return s.inflictOnPair(ctx, f)
	case linkDelayed, linkDark, linkRefused, linkCut, answersCut:
		s.inflictOnLink(ctx, f, s.links[f.Who%len(s.links)])
	case providerMoody:
		defer s.history.begin(provider, f.Kind)() // workers may open the circuit
		defer s.gateway.temper.take(f.Mood)()
		pause(ctx, f.For)
	case providerIll:
		defer s.history.begin(provider, f.Kind)()

		if f.Day == failingOver {
			return s.failPrimary(ctx, f)
		}
		if f.Day == shut {
			return s.gateway.door.shutFor(ctx, f.For)
		}
		defer s.gateway.calendar.begin(f.Day)()

		return s.ageFor(ctx, f)
	case receiverMoody:
		defer s.receiver.temper.take(f.Mood)()
		pause(ctx, f.For)
	default:
		return s.inflictOnDatabase(ctx, f)
	}

	return nil
}

func (s *system) inflictOnAPI(ctx context.Context, f fault) error {
	defer s.history.begin(s.api.name, f.Kind)()

	switch f.Kind {
	case apiKilled:
		return s.api.kill(ctx, f.For/4)
	case apiStopped:
		return s.api.restart(ctx, f.For/4)
	default:
		s.api.freeze(ctx, f.For)
		return nil
	}
}

func (s *system) inflictOnDatabase(ctx context.Context, f fault) error {
	s.server.mu.Lock()
	defer s.server.mu.Unlock()
	defer s.history.begin(database, f.Kind)()

	switch f.Kind {
	case databaseRestarted:
		return s.server.restart(ctx, s.server.db.Shutdown, 0)
	case databaseCrashed:
		return s.server.restart(ctx, s.server.db.Crash, 0)
	case databaseStopped:
		return s.server.restart(ctx, s.server.db.Shutdown, f.For)
	case databaseFailedOver:
		return s.server.failOver(ctx, f.For)
	case databaseFull:
		return s.server.fill(ctx, f.For)
	case databaseSlow:
		return s.server.throttle(ctx, f.For)
	case backendsFrozen:
		pids, err := s.server.signal(ctx, syscall.SIGSTOP, f)
		pause(ctx, f.For)
		signalAll(pids, syscall.SIGCONT)
		return err
	case backendsTerminated:
		_, err := s.server.signal(ctx, syscall.SIGTERM, f)
		return err
	case backendKilled:
		return s.server.killBackend(ctx, f)
	case connectionsExceeded:
		return s.server.exceed(ctx, f)
	default:
		return errUnknown
	}
}

func (s *system) inflictOnLink(ctx context.Context, f fault, l *faultproxy.Proxy) {
	defer s.history.begin(s.ownerOf(l), f.Kind)()

	switch f.Kind {
	case linkDelayed:
		defer l.Delay(time.Duration(f.Count) * 10 * time.Millisecond)()
	case linkDark:
		defer l.Stall()()
	case linkRefused:
		defer l.Refuse()()
	case answersCut:
		l.DropCommits(f.Count, "")
	default:
		l.Cut()
		return
	}

	pause(ctx, f.For)
}

func (s *system) ownerOf(l *faultproxy.Proxy) string {
	for _, p := range s.processes() {
		if p.link == l {
			return p.name
		}
	}
	return rogueName
}
