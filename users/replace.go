package users

import (
	"context"
	"crypto/sha256"
	"encoding/hex"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/store"
)

// A notice with Replace is a version of its group. Its first call cancels the group's other jobs. Further pages and repeats
// cancel nothing, and add no jobs once the group has a newer version.
//
// A version is a row of user_notices, so retention and purges cover it. Its ref and key are hashes of the group and the
// notice's key, because erasing a user does not delete it.
const (
	addVersionSQL = `
insert into @user_notices (tenant, ref, key, id, category, fingerprint, created_at, due_at)
values ($1, $2::uuid, $3, $2::uuid, '', '', statement_timestamp(), $4::timestamptz)
on conflict (tenant, ref, key) do nothing
returning true`

	outdatedSQL = `
select n.key <> $3 from (select n.key, n.created_at from @user_notices n where n.tenant = $1 and n.ref = $2::uuid offset 0) n
 order by n.created_at desc limit 1`
)

// addVersion sets f.replaces and f.outdated. Other versions of the group wait until the transaction ends.
func (f *fanOut) addVersion(ctx context.Context) error {
	c, n := f.c, f.n
	if !n.Replace {
		return nil
	}
	if err := c.lock(ctx, f.q, "replace", n.Group); err != nil {
		return err
	}
	group, key := sha256.Sum256([]byte(n.Group)), sha256.Sum256([]byte(n.Key))
	version := []any{c.tenant, uuid.UUID(group[:16]).String(), hex.EncodeToString(key[:16])}
	if len(f.fresh) == len(f.known) { // a user's record may outlast the version
		due := f.now
		if n.SendAt.After(due) {
			due = n.SendAt
		}
		if err := c.query(ctx, f.q, addVersionSQL, append(version, due), []any{&f.replaces}, nil); err != nil || f.replaces {
			return err
		}
	}
	return c.query(ctx, f.q, outdatedSQL, version, []any{&f.outdated}, nil)
}

// replaceGroup cancels the group's jobs, except those that the call has stored.
func (f *fanOut) replaceGroup(ctx context.Context) error {
	keep := append(append([]uuid.UUID{}, f.jobIDs...), f.fallbackIDs...)
	_, _, err := f.c.core.Store.ReplaceGroup(ctx, f.q, store.GroupKey{Tenant: f.c.tenant, Name: f.n.Group}, keep)
	return err
}
