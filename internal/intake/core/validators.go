package core

import (
	"context"
	"reflect"
	"runtime"
	"strings"
)

// BuiltIn marks a validator that need not see every job of a notice. It must ignore the recipient and call no validator of the
// application.
//
//go:noinline
func BuiltIn[T any](check func(T) error) func(T) error {
	return func(v T) error { return check(v) } // IsBuiltIn reads its name, which inlining would change
}

// IsBuiltIn reports whether check is nil, a result of [BuiltIn], or a provider's Check. Functions can be compared only by name.
func IsBuiltIn[T any](check func(T) error) bool {
	if check == nil {
		return true
	}
	const module = "github.com/notifyq/notifyq/"
	name := runtime.FuncForPC(reflect.ValueOf(check).Pointer()).Name()
	return strings.HasPrefix(name, module+"internal/intake/core.BuiltIn[") ||
		strings.HasPrefix(name, module+"providers/") && strings.HasSuffix(name, ".Check")
}

// Wrapping returns wrapper, which is built in if inner is.
func Wrapping[T any](inner, wrapper func(T) error) func(T) error {
	if IsBuiltIn(inner) {
		return BuiltIn(wrapper)
	}
	return wrapper
}

// Renders reports whether a complete payload can be rendered.
type Renders func(channel string, payload []byte) bool

type noticeKey struct{}

// WithNotice says that the jobs scheduled with the returned context belong to one notice.
func WithNotice(ctx context.Context, renders Renders) context.Context {
	return context.WithValue(ctx, noticeKey{}, renders)
}

// NoticeOf returns the argument of [WithNotice], or nil.
func NoticeOf(ctx context.Context) Renders {
	renders, _ := ctx.Value(noticeKey{}).(Renders)
	return renders
}
