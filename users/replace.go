package users

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/store"
)

// A notice with Replace is a version of its group. Its first call cancels the group's other jobs. Further pages and repeats
// cancel nothing, and add no jobs once the group has a newer version.
//
// A version is a row of user_notices, so retention and purges cover it. Its ref and key are hashes of the group and the
// notice's key, because erasing a user does not delete it. Versions are ordered by due_at, so retention deletes the oldest first.
// created_at is when the application wrote the notice, which for a request is before a worker applies it.
const (
	newestVersionSQL = `
select n.key <> $3, n.due_at from (select n.key, n.due_at from @user_notices n where n.tenant = $1 and n.ref = $2::uuid offset 0) n
 order by n.due_at desc limit 1`

	addVersionSQL = `
insert into @user_notices (tenant, ref, key, id, category, fingerprint, created_at, due_at)
values ($1, $2::uuid, $3, $2::uuid, '', '', $5::timestamptz, $4::timestamptz)
on conflict (tenant, ref, key) do nothing
returning true`
)

// addVersion sets f.replaces and f.outdated. The group stays locked until the transaction ends.
func (f *fanOut) addVersion(ctx context.Context) error {
	c := f.client
	n := f.notice
	isRepeat := len(f.toNotify) == 0 && len(f.knownUsers) > 0
	if !n.Replace || isRepeat || f.outdated != notSkipped {
		return nil
	}

	if err := c.store.LockGroup(ctx, f.unit, f.groupKey()); err != nil {
		return err
	}

	ref, key := n.version()
	var hasOther bool
	var newest time.Time
	err := c.queryRow(ctx, f.unit, newestVersionSQL, c.tenant, ref, key).Scan(&hasOther, &newest)
	if err != nil {
		return err
	}
	if hasOther {
		f.outdated = skipReplaced
	}

	// Some users already have the notice, so this is not its first call, even if retention has deleted its version.
	if len(f.toNotify) < len(f.knownUsers) {
		return nil
	}

	// Versions are ordered by due_at, so this one must be due after the newest.
	due := latestTime(f.lastDue(), newest.Add(time.Microsecond))
	err = c.queryRow(ctx, f.unit, addVersionSQL, c.tenant, ref, key, due, cmp.Or(f.origin.writtenAt, f.now)).Scan(&f.replaces)
	if err != nil {
		return err
	}

	if f.replaces {
		f.outdated = notSkipped
	}
	return nil
}

// version returns the ref and the key of the notice's version.
func (n *Notice) version() (ref, key string) {
	groupHash := sha256.Sum256([]byte(n.Group))
	keyHash := sha256.Sum256([]byte(n.Key))
	return uuid.UUID(groupHash[:16]).String(), hex.EncodeToString(keyHash[:16])
}

const maxZoneDifference = 26 * time.Hour

// lastDue returns when the notice's last job is due, whoever its users are.
func (f *fanOut) lastDue() time.Time {
	var wait time.Duration
	for _, via := range f.category.Via {
		wait = max(wait, via.Delay+via.Digest+via.FallbackAfter)
	}

	if f.notice.Local {
		wait += maxZoneDifference
	}

	return latestTime(f.now, f.notice.SendAt).Add(wait)
}

func latestTime(times ...time.Time) time.Time { return slices.MaxFunc(times, time.Time.Compare) }

func (f *fanOut) groupKey() store.GroupKey {
	return store.GroupKey{Tenant: f.client.tenant, Name: f.notice.Group}
}

// replaceGroup cancels the group's jobs and scheduled items, except those that the call has stored.
func (f *fanOut) replaceGroup(ctx context.Context) error {
	if _, err := f.client.store.DropScheduledItems(ctx, f.unit, f.groupKey(), f.notice.Key); err != nil {
		return err
	}

	keep := append([]uuid.UUID{}, f.jobIDs...)
	keep = append(keep, f.fallbackIDs...)
	_, _, err := f.client.store.ReplaceGroup(ctx, f.unit, f.groupKey(), keep)
	return err
}
