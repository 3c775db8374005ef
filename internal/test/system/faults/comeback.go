//go:build linux

package main

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq/internal/test/faultproxy"
)

const (
	// takeover is the time within which every component must work on a new primary.
	takeover = 10 * time.Second
	// comebackPatience is how long awaitComeback waits.
	comebackPatience = time.Minute
)

// resumed records how long a component took to work on a new primary, measured from that primary's first response.
type resumed struct {
	part      string
	after     kind
	took      time.Duration
	disturbed []kind // other faults during that time
}

// part is a component that must recover, with a check that it has.
type part struct {
	name  string
	works func(ctx context.Context, since time.Time) bool
}

func (s *system) parts() []part {
	parts := []part{
		{"API requests", func(ctx context.Context, _ time.Time) bool { return s.callers.again(ctx) }},
		{"operator requests", func(ctx context.Context, _ time.Time) bool { return s.operate(ctx) }},
	}

	for _, p := range s.workers {
		parts = append(parts,
			part{p.name, func(ctx context.Context, since time.Time) bool { return p.polled(ctx, "worker", since) }},
			part{p.name + "'s relay", func(ctx context.Context, since time.Time) bool { return p.polled(ctx, "relay", since) }},
			part{p.name + "'s listener", func(ctx context.Context, _ time.Time) bool { return s.listens(ctx, p.link) }})
	}

	return append(parts, part{rogueName + "'s listener", func(ctx context.Context, _ time.Time) bool { return s.listens(ctx, s.rogue.link) }})
}

// awaitComeback waits until every component works again, and records how long each took.
func (s *system) awaitComeback(ctx context.Context, f fault) {
	since := time.Now()
	ctx, cancel := context.WithTimeout(ctx, comebackPatience)
	defer cancel()

	var all sync.WaitGroup
	var mu sync.Mutex
	var told []string
	for _, p := range s.parts() {
		all.Go(func() {
			for !p.works(ctx, since) && ctx.Err() == nil {
				pause(ctx, 50*time.Millisecond)
			}

			took := time.Since(since)
			mu.Lock()
			told = append(told, fmt.Sprintf("%s %.1f s", p.name, took.Seconds()))
			mu.Unlock()

			s.mu.Lock()
			defer s.mu.Unlock()

			s.comebacks = append(s.comebacks, resumed{p.name, f.Kind, took, s.history.during(since.Add(time.Millisecond), time.Now())})
		})
	}

	all.Wait()
	s.say("%s; recovery times: %s", f.Kind, strings.Join(told, ", "))
}

// operate pauses and resumes a channel, and reports whether both succeeded.
func (s *system) operate(ctx context.Context) bool {
	for _, call := range []string{"pause", "resume"} {
		status, _, err := s.callers.ask(ctx, http.MethodPost, "/channels/PUSH/"+call, "")
		if err != nil || status != http.StatusOK {
			return false
		}
	}
	return true
}

// polled reports whether one of the process's loops has polled the database since the given time.
func (p *process) polled(ctx context.Context, loop string, since time.Time) bool {
	asked := time.Now()
	text, err := metricsOf(ctx, p)
	if err != nil {
		return false
	}

	age, err := seconds(text, "notifyq_"+loop+"_poll_age_seconds")
	return err == nil && asked.Add(-age).After(since)
}

// listeningSQL finds LISTEN connections. The only other statement that they run is an occasional ping.
const listeningSQL = `
	select client_port from pg_stat_activity
	 where usename = $1 and (query like 'listen %' or query like '-- ping%' and state_change < now() - interval '1 second')`

// listens reports whether the process behind a proxy has a LISTEN connection to the primary.
func (s *system) listens(ctx context.Context, l *faultproxy.Proxy) bool {
	rows, err := s.server.admin.Query(ctx, listeningSQL, role)
	if err != nil {
		return false
	}
	ports, err := pgx.CollectRows(rows, pgx.RowTo[int])
	return err == nil && slices.ContainsFunc(ports, l.UsesPort)
}

// accountForComebacks checks that every component reached each new primary, unless another fault interfered. A busy
// machine excuses a late component, but not one that never reconnected.
func (s *system) accountForComebacks(r *report) {
	for _, c := range s.comebacks {
		r.worst("until "+c.part+" worked on a new primary", c.took)
		otherFault := slices.ContainsFunc(c.disturbed, func(k kind) bool { return k != machineBusy })
		switch {
		case c.took >= comebackPatience && !otherFault:
			r.violate("recovery", "%s did not reach the new primary (%s)", c.part, c.after)
		case s.cfg.Timed && c.took > takeover+lateness && len(c.disturbed) == 0:
			r.violate("recovery", "%s took %v to reach the new primary (%s)", c.part, c.took, c.after)
		}
	}
}
