package content

import "context"

// Memory is the part of a budget that a cache may use for what it derives from payloads. It is safe for concurrent use.
type Memory interface {
	// Reserve reports whether that many bytes were free.
	Reserve(bytes int) bool
	Release(bytes int)
}

type memoryKey struct{}

// WithMemory returns a context for the Prepare hook of a worker with that budget.
func WithMemory(ctx context.Context, m Memory) context.Context {
	return context.WithValue(ctx, memoryKey{}, m)
}

// MemoryOf returns the argument of [WithMemory], or nil.
func MemoryOf(ctx context.Context) Memory {
	m, _ := ctx.Value(memoryKey{}).(Memory)
	return m
}
