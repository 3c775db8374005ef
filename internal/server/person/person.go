// Package person has stored users as the console shows them. The console must not import package users, because every program
// with a console would then link users and templates. Package users therefore implements [Directory].
package person

import (
	"context"
	"io"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
)

// Directory is a users.Client, as the console uses it.
type Directory interface {
	// LocateUser returns the user with a [User.Ref], in any tenant.
	LocateUser(ctx context.Context, ref uuid.UUID) (tenant, id string, err error)
	// FindUsers returns a page of users. A nil tenant means all tenants, and an empty search means all users.
	FindUsers(ctx context.Context, tenant *string, search, cursor string) (found []User, next string, err error)
	ExplainUser(ctx context.Context, tenant, id, cursor string) (Profile, error)
	// RevealUser only writes the audit entry.
	RevealUser(ctx context.Context, tenant, id string, op notifyq.Operation) error
	ExportUser(ctx context.Context, tenant, id string, w io.Writer, op notifyq.Operation) error
	EraseUser(ctx context.Context, tenant, id string, op notifyq.Operation) (notifyq.Erased, error)
}

// User is a users.UserSummary.
type User struct {
	Ref                                uuid.UUID // a random ID that stands for the user in URLs
	Tenant, ID, Name, Locale, TimeZone string
	Erasing                            bool
	Contacts                           []Contact
}

// Contact is a users.Contact.
type Contact struct {
	Channel      notifyq.Channel
	Address      string
	Device, Dead bool
	RegisteredAt time.Time
}

// Profile is a users.Profile.
type Profile struct {
	User        User
	Preferences []Choice
	Blocks      []Block
	Notices     []Notice
	NextCursor  string
}

// Choice is a users.Choice.
type Choice struct {
	Category  string
	Channel   notifyq.Channel
	Enabled   bool
	Origin    string // see [Origin]
	ChangedAt time.Time
}

// Block is a users.Block.
type Block struct {
	Channel              notifyq.Channel
	Address, Category    string
	Reason               notifyq.SuppressionReason
	AllTenants           bool
	CreatedAt, ExpiresAt time.Time
}

// Notice is a users.NoticeRecord.
type Notice struct {
	Key, Category   string
	At, RetractedAt time.Time
	Outcomes        []Outcome
}

// Outcome is a users.Outcome.
type Outcome struct {
	Channel                       notifyq.Channel
	Status, Code, Text, Recipient string
	JobID                         uuid.UUID
	Fallback                      bool
}

var sources = map[string]string{
	"default": "Default", "essential": "Essential", "api": "Set by the application", "import": "Imported", "token": "Set by the user in the app",
	"page": "Set on the preference page", "link": "Set with an unsubscribe link", "address": "An address was unsubscribed",
}

// Origin describes the source of a users.Choice, for the console and the CLI.
func Origin(source string, wholeCategory, wholeChannel bool) string {
	text, ok := sources[source]
	if !ok {
		text = "Set in an unknown way"
	}
	if wholeCategory {
		text += ", for the whole category"
	}
	if wholeChannel {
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
