package users

import (
	"context"
	"errors"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store"
)

// User is a person who receives notices.
type User struct {
	// ID is the application's identifier, of 1 to 255 bytes. It appears in URLs and events, so it must not be an address.
	ID string
	// Name is passed to templates. It has at most 255 bytes.
	Name string
	// Locale is a language tag, such as "de-CH", which selects templates.
	Locale string
	// TimeZone is an IANA time zone, for quiet hours and Notice.Local.
	TimeZone string
	// Addresses has at most one address for each of up to 16 channels. Devices are added by [Client.AddDevice].
	Addresses map[notifyq.Channel]string
}

func (c *Client) checkID(field, id string) error { return c.core.CheckName(field, id, 255) }

// Put creates or replaces up to 1,000 users, all or none.
func (c *Client) Put(ctx context.Context, users ...User) error { return errors.ErrUnsupported }

// Get returns a user, or [notifyq.ErrNotFound].
func (c *Client) Get(ctx context.Context, id string) (User, error) {
	return User{}, errors.ErrUnsupported
}

// Every writer of a user's rows locks the user first, so that an erasure waits for it and leaves no row behind.
const lockUserSQL = `select u.ref from @users u where u.tenant = $1 and u.id = $2 and not u.erasing for key share`

// lockUser keeps a user from being erased until the transaction ends, and returns its ref or ErrNotFound.
func (c *Client) lockUser(ctx context.Context, q store.Querier, id string) (ref uuid.UUID, err error) {
	err = c.query(ctx, q, lockUserSQL, []any{c.tenant, id}, []any{&ref}, nil)
	if err == nil && ref == uuid.Nil {
		err = notifyq.ErrNotFound
	}
	return ref, err
}
