package app

import "context"

// Run is Main without signal handling.
func (p Process) Run(ctx context.Context) int { return p.main(ctx) }
