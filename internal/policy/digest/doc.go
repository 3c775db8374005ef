// Package digest combines items into digests in the pre-send checks.
//
// An item becomes due at the end of its own window, so claiming one closes the window of its whole bucket. One
// transaction then stores the digests of several windows and ends their items. No row represents an open window, so
// producers take no lock, and an item that commits late is simply part of the next digest.
//
// A digest is built only when it may be sent. Until then its items stay pending, so they can still expire or be
// withdrawn, and later items join them.
//
// # Building a digest
//
// Items that belong in the same digest form a bucket. Each item is an ordinary job. It passes the pre-send checks like
// any other, so it waits during quiet hours.
//
// When a worker claims an item, one more check builds the digest in a transaction:
//
//  1. It takes the bucket's advisory lock, and confirms that it still holds its claims.
//  2. It applies the recipient's limits under the recipient's lock. If they refuse the digest, the items wait and reserve
//     nothing. The tenant's quota is only read, because a reservation belongs to a claim.
//  3. It locks the bucket's items in ID order. That includes items that other workers have claimed, which is safe because
//     an item never reaches a provider.
//  4. It ends the items and inserts the digest, which keeps the places that step 2 took in the limits. The digest takes
//     its first item's place in the queue, so it does not wait behind the items of other buckets.
//
// A bucket has one address, so a user's change of address starts a second one. Before the checks, the resolver therefore
// looks for the user's items at other addresses, and asks the Resolve hook about each address. It moves the items of an
// outdated address under their bucket's lock. Recipient limits thus see the current address.
//
// A digest with a group also locks the group's row, so that a concurrent cancellation of the group cannot miss it. This
// can deadlock with that cancellation, and the builder's short lock timeout then ends the conflict.
//
// One transaction builds up to 100 digests that share no bucket and no limit. If it fails, they are built one at a time
// until the cause is found. The builder runs in the claimer, after the claim's other jobs have started. It stops after a
// few milliseconds, and returns the remaining items to the queue.
//
// # Splitting a digest
//
// Only rendering shows that a week's comments need three SMS, or that one item's template is gone. The builder cannot render,
// because it runs in the claimer and knows nothing of the application's hook. Instead, the Prepare hook returns a
// content.SplitError. One transaction then ends the digest as replaced, stores a digest for each part, and points the items to
// those. The parts pass every check and limit like any other job.
//
// The worker also splits a digest if the prepared payload lacks a part of an item, such as its attachment. That item gets a digest of its
// own, whose payload is the item's.
package digest
