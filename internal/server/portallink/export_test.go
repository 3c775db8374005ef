package portallink

import "time"

// Age returns a token or a cookie's value as it would be after d.
func (h *Handler) Age(sealed string, d time.Duration) string {
	for _, purpose := range []string{purposeLink, purposeSession} {
		if g, ok := h.open(sealed, purpose); ok {
			g.IssuedAt = g.IssuedAt.Add(-d)
			g.ExpiresAt = g.ExpiresAt.Add(-d)
			return h.seal(g, purpose)
		}
	}
	panic("not a grant")
}
