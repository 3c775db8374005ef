//go:build linux

package main

import "context"

// ageSteps is the number of steps in which jobs are backdated. Workers retry them between steps.
const ageSteps = 10

// ageFor waits until a fault ends. Meanwhile it backdates pending jobs, as if f.Ages more time had passed.
func (s *system) ageFor(ctx context.Context, f fault) error {
	for range ageSteps {
		pause(ctx, f.For/ageSteps)
		if f.Ages == 0 {
			continue
		}

		if _, err := s.server.admin.Exec(ctx, `
			update notifyq.notification_queue
			   set next_attempt_at = next_attempt_at - $1::interval, first_attempt_at = first_attempt_at - $1::interval,
			       tried_since = tried_since - $1::interval, refused_at = refused_at - $1::interval
			 where status = 0`, f.Ages/ageSteps); err != nil {
			return err
		}
	}

	return nil
}
