package core

import (
	"context"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/wire/journal"
	"github.com/notifyq/notifyq/notifyqtype"
)

// Users is what package users adds to a client.
type Users struct {
	// Directory is also a person.Directory, for the console.
	Directory Restorer

	// Templates renders messages for Reveal, and MissingFiles serves the health report. Both are nil without templates.
	Templates    Templates
	MissingFiles func(context.Context) ([]MissingFile, error)

	// PlainTemplates returns the set that joins a chosen digest if the application has no templates.
	PlainTemplates func() Templates

	// SensitiveCategories returns the names of the categories that are stored as sensitive. They may be a second old.
	SensitiveCategories func(context.Context, store.Querier) ([]string, error)
}

// SharedUsers holds the [Users] of a client and its copies. It is safe for concurrent use.
type SharedUsers struct {
	mu    sync.Mutex
	users Users
}

// Get returns what package users has added, or else the zero value.
func (s *SharedUsers) Get() Users {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.users
}

// Set replaces that. If u has no templates, it keeps those of an earlier call.
func (s *SharedUsers) Set(u Users) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if u.Templates == nil {
		u.Templates = s.users.Templates
		u.MissingFiles = s.users.MissingFiles
	}
	s.users = u
}

// Restorer replays events about stored users.
type Restorer interface {
	// ReplayPreference also replays a change of timing. It reports whether the event was newer than the user's stored choice.
	ReplayPreference(ctx context.Context, id string, e *journal.Event) (bool, error)
	ReplayErasure(ctx context.Context, id string, e *journal.Event, by notifyqtype.Operation) error
	// ReplayWithdrawal reports whether it changed anything. keys has the known keys by their store.TombstoneRef.
	ReplayWithdrawal(ctx context.Context, e *journal.Event, w store.Withdrawal, keys map[uuid.UUID]string) (bool, error)
	// ReplayUserWithdrawal is like ReplayWithdrawal, and changes only the notices of the user with the ID.
	ReplayUserWithdrawal(ctx context.Context, id string, e *journal.Event, w store.Withdrawal, keys map[uuid.UUID]string) (bool, error)
	// ReplayRemoval removes a contact unless it was registered after at.
	ReplayRemoval(ctx context.Context, k store.Contact, at time.Time) (bool, error)
}

// Deployment is what a users.Declaration is checked against, besides the channels.
type Deployment struct {
	Templates Templates // nil without templates
	HasURL    bool      // links have an address to lead to
	Terms     Terms
}

// Terms names settings in errors, as their reader knows them.
type Terms struct {
	URL           string // such as "Config.URL"
	Templates     string
	NoticeField   string // the field of a notice that selects its template
	ExpireAfter   string
	NotInChannels string // follows "which is"
}
