//go:build baseline

package main

import (
	"context"
	"errors"

	"github.com/notifyq/notifyq"
)

// .ci/bench-compare builds this file against the other commit, which may have no groups or categories.
func (*queue) gate(context.Context, task, []notifyq.Notification) error { return errors.ErrUnsupported }
