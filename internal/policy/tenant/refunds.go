package tenant

import (
	"time"

	"github.com/notifyq/notifyq/internal/store"
)

// Refunds holds unused rate tokens until their tenant's next admission. The zero value is empty.
type Refunds struct{ pending map[string]refund }

type refund struct {
	tokens  int
	expires time.Time
}

// Add keeps a token for a second, or for as long as a new one takes at this rate. A later refund would allow a burst.
func (r *Refunds) Add(tenant string, rate float64, now time.Time) {
	if r.pending == nil {
		r.pending = make(map[string]refund)
	}
	p := r.pending[tenant]
	if !now.Before(p.expires) {
		p = refund{expires: now.Add(time.Duration(max(1, 1/rate) * float64(time.Second)))}
	}
	p.tokens++
	r.pending[tenant] = p
}

// Take removes and returns the refunds of the tenants in state, and drops expired ones.
func (r *Refunds) Take(state *store.TenantState, now time.Time) map[string]int {
	taken := make(map[string]int)
	for tenant, p := range r.pending {
		if now.Before(p.expires) {
			if state.Rates[tenant] == nil {
				continue
			}
			taken[tenant] = p.tokens
		}
		delete(r.pending, tenant)
	}
	return taken
}
