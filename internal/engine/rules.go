package engine

import (
	"context"
	"time"

	"github.com/notifyq/notifyq/internal/policy/gate"
	"github.com/notifyq/notifyq/internal/store"
)

// cachedRules is the starter's last reading of the rules in use.
type cachedRules struct {
	inUse  store.Rules
	readAt time.Time
}

// rulesOutdated reports whether j has waited so long that it must obey rules that came into use after its claim.
func (j *Job) rulesOutdated(now time.Time) bool {
	return len(j.lane.checks) > 0 && now.Sub(j.claimedAt) > gate.MaxAge
}

// refreshRules keeps the last known rules if the read fails, so that claimed jobs are still sent during an outage.
func (s *starter) refreshRules(ctx context.Context, jobs []*Job) {
	now := time.Now()
	for _, j := range jobs {
		if !j.rulesOutdated(now) {
			continue
		}
		if now.Sub(s.rules.readAt) > gate.CacheFor {
			ctx, cancel := context.WithTimeout(ctx, gate.MaxAge)
			if inUse, err := s.e.cfg.Store.Rules(ctx, s.e.cfg.Pool); err == nil {
				s.rules.inUse = inUse
			}
			cancel()
			s.rules.readAt = time.Now()
		}
		if added := s.rules.inUse &^ j.Rules; added != 0 {
			j.Rules, j.checkedAt = j.Rules|added, time.Time{}
		}
	}
}
