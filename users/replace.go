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
	wire "github.com/notifyq/notifyq/internal/wire/api"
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

	if err := f.findLaterJobs(ctx); err != nil {
		return err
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

// A replacement from SQL must spare what the application has added to the group since. An earlier request may have been applied
// in that time too, and its jobs look like those of a later call. It has then changed the group's row, and no notice is spared.
//
// $3 is the first ID of the request's statement, and $5 is wire.NoticeInfix. A fallback follows its primary. A new digest
// is not spared, because its items can be older.
const laterJobsSQL = `
select g.unchanged, array(
           select j.id::text
             from (select j.id, j.created_at, j.idempotency_key, j.fallback_for from @notifications j
                    where j.group_name = any(array[$2::text]) and j.tenant = $1 and j.id >= $3::uuid and j.digest_size is null
                    order by j.group_name, j.id offset 0) j,
                  coalesce((select p.idempotency_key from @notifications p where p.id = j.fallback_for), j.idempotency_key) k (key)
            where strpos(k.key, $5::text) = 0 or g.unchanged and j.created_at > $4::timestamptz)
  from (select not exists (select from @groups g where g.tenant = $1 and g.name = $2 and g.changed_at + interval '0' >= $4) as unchanged offset 0) g`

// findLaterJobs must precede the lock of the group, which changes its row.
func (f *fanOut) findLaterJobs(ctx context.Context) error {
	if f.origin.writtenAt.IsZero() {
		return nil
	}

	var first uuid.UUID
	copy(first[:8], f.origin.requestID[:])

	var unchanged bool
	var ids []string
	c := f.client
	err := c.queryRow(ctx, f.unit, laterJobsSQL, c.tenant, f.notice.Group, first.String(), f.origin.writtenAt, wire.NoticeInfix).Scan(&unchanged, &ids)
	if err != nil {
		return err
	}

	for _, id := range ids {
		f.laterJobs = append(f.laterJobs, uuid.MustParse(id))
	}
	if unchanged {
		f.laterItemsFrom = f.origin.writtenAt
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
	items := store.ItemFilter{GroupKey: f.groupKey(), StoredBefore: f.laterItemsFrom}
	if _, err := f.client.store.DropScheduledItems(ctx, f.unit, items, f.notice.Key); err != nil {
		return err
	}

	keep := slices.Concat(f.jobIDs, f.fallbackIDs, f.laterJobs, []uuid.UUID{uuid.Max}) // see replace_group for the last ID
	_, _, err := f.client.store.ReplaceGroup(ctx, f.unit, f.groupKey(), keep)
	return err
}
