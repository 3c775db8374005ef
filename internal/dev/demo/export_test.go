package demo

// Roll replaces the random source for failures.
func (p *Provider) Roll(dice func() float64) { p.random = dice }
