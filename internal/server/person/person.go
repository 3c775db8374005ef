// Package person has what the CLI and the console share about stored users.
package person

import (
	"context"

	"github.com/notifyq/notifyq/users"
)

var sources = map[string]string{
	"default": "Default", "essential": "Essential", "api": "Set by the application", "import": "Imported", "token": "Set by the user in the app",
	"page": "Set on the preference page", "link": "Set with an unsubscribe link", "address": "An address was unsubscribed",
}

// Origin describes the source of c.
func Origin(c users.Choice) string {
	text, ok := sources[c.Source]
	if !ok {
		text = "Set in an unknown way"
	}
	if c.WholeCategory {
		text += ", for the whole category"
	}
	if c.WholeChannel {
		text += ", for the whole channel"
	}
	return text
}

type defaultTenantKey struct{}

// WithDefaultTenant limits a console request to the users without a tenant. An API key for all tenants needs a further scope to
// read the others.
func WithDefaultTenant(ctx context.Context) context.Context {
	return context.WithValue(ctx, defaultTenantKey{}, true)
}

// OnlyDefaultTenant reports whether ctx came from [WithDefaultTenant].
func OnlyDefaultTenant(ctx context.Context) bool { return ctx.Value(defaultTenantKey{}) != nil }
