//go:build nousers

package main

import "context"

// .ci/bench-compare sets this tag for a version of notifyq that has no package users.

func userMeasurements(options) []measurement { return nil }

func userTasks() map[string]func(context.Context, task) (figures, error) { return nil }
