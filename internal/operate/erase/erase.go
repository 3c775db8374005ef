// Package erase erases a person's data, and starts the purge of a tenant.
package erase

import (
	"cmp"
	"context"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/base/mask"
	"github.com/notifyq/notifyq/internal/base/warn"
	"github.com/notifyq/notifyq/internal/intake/address"
	"github.com/notifyq/notifyq/internal/operate/jobs"
	"github.com/notifyq/notifyq/internal/policy/breaker"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/wire/journal"
	"github.com/notifyq/notifyq/notifyqtype"
)

// erasureProgress is what an erasure has done so far.
type erasureProgress struct {
	counts    notifyqtype.Erased
	essential []string // the essential categories whose jobs it has cancelled

	copiesErased  bool
	claimedCopies int // see copiesInFlight
}

func (e *erasureProgress) addEssential(categories []string) {
	for _, name := range categories {
		if len(e.essential) < maxNamedCategories && !slices.Contains(e.essential, name) {
			e.essential = append(e.essential, name)
		}
	}
}

// essentialWarning is empty if no essential job was cancelled.
func (e *erasureProgress) essentialWarning(dryRun bool) string {
	if len(e.essential) == 0 {
		return ""
	}

	names := make([]string, len(e.essential))
	for i, name := range slices.Sorted(slices.Values(e.essential)) {
		names[i] = strconv.Quote(name)
	}

	jobs := "an essential job in " + strings.Join(names, " and in ")
	if dryRun {
		return "The erasure would cancel " + jobs + ". If the person must get that message, wait until the job has finished."
	}

	return "The erasure cancelled " + jobs + ". Its message is not sent, unless an attempt had already started. " +
		"If the person must get it, schedule it for their address without a user, and erase that address after the job has finished. " +
		"The guide to personal data shows how to send a last message before an erasure."
}

const (
	maxNamedCategories = 5 // in a warning

	eraseBatch      = 500         // jobs per transaction
	eraseEndTimeout = time.Minute // for the last transaction, which outlives the caller's context
)

// Person implements notifyq.Client.Erase.
func Person(ctx context.Context, c *action.Client, p notifyqtype.EraseParams) (total notifyqtype.Erased, err error) {
	if err := cmp.Or(c.ScopeErr, action.CheckOperation(p.Operation)); err != nil {
		return total, err
	}

	tenant, err := c.TenantFilter(p.Tenant)
	if err != nil {
		return total, err
	}

	if c.Options.AuditID == uuid.Nil {
		options := c.Options
		options.AuditID = uuid.Must(uuid.NewV7())
		c = c.With(options)
	}

	var progress erasureProgress
	addresses := []string{p.Recipient}
	if p.User != "" {
		tenant = cmp.Or(tenant, new(""))
		addresses, err = eraseByUser(ctx, c, &p, tenant, &progress)
	} else {
		err = eraseByRecipient(ctx, c, &p, tenant, &progress)
	}

	// An interrupted erasure warns too, because its repeat finds the jobs already cancelled.
	total = progress.counts
	total.Warning = progress.essentialWarning(p.DryRun)
	warn.Report(ctx, c.Log, "erase", total.Warning)
	if err != nil {
		return total, action.DatabaseError("erase", err)
	}

	// This follows the erasure, because late reports leave addresses in a moved tenant's old database.
	if tenant != nil && !c.IsReplay() {
		if err := c.Store.CheckNotMoved(ctx, c.Pool, *tenant); err != nil {
			return total, action.DatabaseError("erase", err)
		}
	}

	target := c.WarningTarget(p.Tenant, "")
	if total == (notifyqtype.Erased{}) {
		target = jobs.FilterTarget(c, &notifyqtype.ListParams{Tenant: p.Tenant, User: p.User}, 0)
	}
	c.Warn(ctx, "erase", target)

	if p.User != "" {
		if err := warnIfUserStored(ctx, c, *tenant, p.User); err != nil {
			return total, action.DatabaseError("erase", err)
		}
	}

	if !c.Options.SkipCopies && !c.IsReplay() {
		total.Warning = strings.TrimSpace(total.Warning + " " + WarnOfCopies(ctx, c, tenant, p.User, addresses))
	}
	return total, nil
}

// warnIfUserStored keeps the erasure of a user's jobs from being taken for that of all their data.
func warnIfUserStored(ctx context.Context, c *action.Client, tenant, user string) error {
	stored, err := c.Store.UserStored(ctx, c.Pool, tenant, user)
	if err != nil {
		return err
	}

	if stored {
		const text = "This erases only jobs. The user's name, contacts, preferences and inbox are still stored. "
		warn.Report(ctx, c.Log, "erase", text+howToEraseUsers(ctx))
	}
	return nil
}

func howToEraseUsers(ctx context.Context) string {
	return warn.Advice(ctx,
		"Erase them with notifyq users erase, on their page in the console, with POST /users/{user}/erase, or with Erase in package users.",
		"Press “Erase user” on each user's page.")
}

// warnOfUsers names the stored users of a recipient. It must precede the erasure, after which the address no longer finds them.
func warnOfUsers(ctx context.Context, c *action.Client, spellings []string, tenant *string) error {
	const maxNamed = 20

	var addresses []string
	for _, text := range spellings {
		addresses = append(addresses, c.SuppressionAddresses(text)...)
	}

	found, err := c.Store.UsersOfAddresses(ctx, c.Pool, addresses, tenant, maxNamed+1)
	if err != nil {
		return err
	}
	if len(found) == 0 {
		return nil
	}

	var names []string
	var hidden string
	for i, u := range found {
		id := u.ID
		if c.Options.MaskUser != nil {
			id = c.Options.MaskUser(u.Tenant, u.ID)
		}
		if id == "" {
			hidden = " Only a caller who may list those users sees their IDs."
			continue
		}

		name := strconv.Quote(mask.Key(id, ""))
		if i == maxNamed {
			name = "and more"
		} else if u.Tenant != "" {
			name += " in tenant " + strconv.Quote(u.Tenant)
		}

		names = append(names, name)
	}

	text := "This erases only the address. Its users keep their names, other contacts, preferences and inboxes"
	if names != nil && warn.CollectorOf(ctx) != nil { // the log gets no IDs
		text += ": " + strings.Join(names, ", ")
	}

	warn.Report(ctx, c.Log, "erase", text+"."+hidden+" "+howToEraseUsers(ctx))
	return nil
}

func eraseByRecipient(ctx context.Context, c *action.Client, p *notifyqtype.EraseParams, tenant *string, progress *erasureProgress) error {
	found, err := jobs.FindSpellings(ctx, c, c.Pool, tenant, p.Recipient, 0)
	if err != nil {
		return err
	}
	if len(found.Numbers) > 1 {
		return action.Invalid("Recipient", "matches phone numbers in several countries; use the international format, starting with +")
	}

	if err := warnOfUsers(ctx, c, append([]string{p.Recipient}, found.Numbers...), tenant); err != nil {
		return err
	}
	if p.DryRun {
		_, err := countErasable(ctx, c, found.Filter(), progress)
		return err
	}

	if err := eraseRequestedAddresses(ctx, c, append([]string{p.Recipient}, found.Numbers...), tenant); err != nil {
		return err
	}
	return eraseSpellings(ctx, c, p, tenant, found, progress)
}

// eraseRequestedAddresses removes a recipient from the users that notice requests have yet to store.
func eraseRequestedAddresses(ctx context.Context, c *action.Client, spellings []string, tenant *string) error {
	if c.Options.SkipRequests {
		return nil
	}

	var erased []string
	for _, text := range spellings {
		erased = append(erased, c.SuppressionAddresses(text)...)
	}

	// The channel is as the request spelled it, so every form of the address counts.
	matches := func(text string) bool {
		return slices.ContainsFunc(c.SuppressionAddresses(text), func(form string) bool { return slices.Contains(erased, form) })
	}

	if err := keepOptOutsOfOwners(ctx, c, erased, tenant, matches); err != nil {
		return err
	}

	return c.InTx(ctx, func(q store.Querier) error {
		found, err := c.Store.RequestedAddresses(ctx, q, tenant, c.Options.ReplayedAt, matches)
		if err != nil {
			return err
		}
		return c.Store.EraseRequestedAddresses(ctx, q, found)
	})
}

// keepOptOutsOfOwners calls keepSignUpOptOuts for the users who have one of the addresses, whether stored or in a request.
func keepOptOutsOfOwners(ctx context.Context, c *action.Client, addresses []string, tenant *string, matches func(string) bool) error {
	if !keepsSignUpOptOuts(c) {
		return nil
	}

	requested, err := c.Store.RequestedAddresses(ctx, c.Pool, tenant, time.Time{}, matches)
	if err != nil {
		return err
	}

	stored, err := c.Store.UsersOfAddresses(ctx, c.Pool, addresses, tenant, math.MaxInt32)
	if err != nil {
		return err
	}

	owners := map[string][]string{}
	for _, r := range requested {
		owners[r.Tenant] = append(owners[r.Tenant], r.User)
	}
	for _, u := range stored {
		owners[u.Tenant] = append(owners[u.Tenant], u.ID)
	}

	for name, ids := range owners {
		slices.Sort(ids)
		if err := keepSignUpOptOuts(ctx, c, name, slices.Compact(ids), matches); err != nil {
			return err
		}
	}
	return nil
}

// keepsSignUpOptOuts is false without package users, and in a replay, where the opt-outs have their own events.
func keepsSignUpOptOuts(c *action.Client) bool {
	return c.Users.Get().KeepSignUpOptOuts != nil && !c.IsReplay()
}

// keepSignUpOptOuts must precede the removal of sign-ups; see core.Users.
func keepSignUpOptOuts(ctx context.Context, c *action.Client, tenant string, ids []string, matches func(string) bool) error {
	if !keepsSignUpOptOuts(c) {
		return nil
	}
	return c.Users.Get().KeepSignUpOptOuts(ctx, tenant, ids, matches)
}

// countErasable sets progress to what an erasure would do. It returns the jobs' distinct recipients.
func countErasable(ctx context.Context, c *action.Client, filter store.Filter, progress *erasureProgress) (recipients []string, err error) {
	var total erasureProgress
	page := store.Page{Last: uuid.Max, More: true}
	for page.More {
		page, err = c.Store.List(ctx, c.Pool, filter, page.Last, eraseBatch, action.ListScanTime)
		if err != nil {
			return nil, err
		}

		ids := make([]uuid.UUID, len(page.Jobs))
		for i := range page.Jobs {
			ids[i] = page.Jobs[i].ID
			if to := page.Jobs[i].Recipient; !slices.Contains(recipients, to) {
				recipients = append(recipients, to)
			}

			switch page.Jobs[i].Status {
			case notifyqtype.StatusProcessing:
				total.counts.InFlight++
			case notifyqtype.StatusPending:
				total.counts.Cancelled++
				total.counts.Erased++
			default:
				total.counts.Erased++
			}
		}

		essential, err := c.Store.EssentialCategories(ctx, c.Pool, ids)
		if err != nil {
			return nil, err
		}
		total.addEssential(essential)
	}

	*progress = total
	return recipients, nil
}

// eraseByUser returns the recipients of the user's jobs.
func eraseByUser(
	ctx context.Context, c *action.Client, p *notifyqtype.EraseParams, tenant *string, progress *erasureProgress,
) (recipients []string, err error) {
	if p.Recipient != "" {
		return nil, action.Invalid("User", "must not be combined with a recipient")
	}
	if err := action.CheckOptionalUser(p.User); err != nil {
		return nil, err
	}
	if p.DryRun {
		return countErasable(ctx, c, store.Filter{Tenant: tenant, User: p.User}, progress)
	}

	if err := keepSignUpOptOuts(ctx, c, *tenant, []string{p.User}, nil); err != nil {
		return nil, err
	}

	// Requests come first, because a worker could turn them into jobs meanwhile.
	err = c.InTx(ctx, func(q store.Querier) error {
		return c.Store.EraseRequestedUser(ctx, q, *tenant, p.User, c.Options.ReplayedAt)
	})
	if err != nil {
		return nil, err
	}

	erasures := []store.Erasure{{Of: store.RecipientKey{Key: p.User}, Tenant: tenant, ByUser: true, Before: c.Options.ReplayedAt}}
	erase := func() (err error) {
		if err := withdrawForErasure(ctx, c, &erasures[0], progress); err != nil { // the search may take a while
			return err
		}
		if err := eraseCopiesOfUser(ctx, c, p.User, tenant); err != nil {
			return err
		}

		progress.claimedCopies, err = copiesInFlight(ctx, c, tenant)
		if err != nil {
			return err
		}
		return eraseJobs(ctx, c, &erasures[0], progress)
	}

	err = eraseAll(ctx, c, p, progress, erase, func(ctx context.Context, q store.Querier, total *notifyqtype.Erased) error {
		return finishUserErasure(ctx, c, q, p, erasures, total)
	})

	return erasures[0].Recipients(), err
}

// finishUserErasure erases what remains after a user's jobs, and records the erasure. erasures has one element, for that user.
func finishUserErasure(
	ctx context.Context, c *action.Client, q store.Querier, p *notifyqtype.EraseParams, erasures []store.Erasure, total *notifyqtype.Erased,
) error {
	tenant := erasures[0].Tenant

	unshared, err := c.Store.UnsharedRecipients(ctx, q, &erasures[0])
	if err != nil {
		return err
	}
	if err := eraseAddresses(ctx, c, q, p, unshared, tenant); err != nil {
		return err
	}

	shared, err := hashSharedSuppressions(ctx, c, q, unshared, tenant)
	if err != nil {
		return err
	}

	total.InFlight, err = c.Store.EraseEnd(ctx, q, erasures, nil, tenant)
	if err != nil {
		return err
	}

	err = c.Store.WriteRestoreEvents(ctx, q, func(secret *store.Secret) []journal.Event {
		return []journal.Event{{
			Type:     notifyqtype.TopicRecipientErased,
			Tenant:   *tenant,
			UserHash: secret.Pseudonym(store.NameUser, p.User),

			SharedSuppressions: len(shared) > 0,
		}}
	})
	if err != nil {
		return err
	}

	spellings := append([]string{p.User}, writtenForms(erasures[0].Recipients())...)
	if err := c.Store.RecordErasure(ctx, q, spellings, tenant, erasureAction(c, p.Operation), total.Erased); err != nil {
		return err
	}
	return recordSharedErasure(ctx, c, q, shared, p.Operation)
}

// hashSharedSuppressions extends one tenant's erasure to the suppressions for all tenants, if the caller may access those. It returns
// the recipients that have such an entry.
func hashSharedSuppressions(ctx context.Context, c *action.Client, q store.Querier, recipients []string, tenant *string) ([]string, error) {
	isOperator := c.Tenant == nil || c.Options.AllTenants
	if tenant == nil || !isOperator {
		return nil, nil
	}

	var suppressed []string
	for _, recipient := range recipients {
		found, err := c.Store.HashSharedSuppressions(ctx, q, c.SuppressionAddresses(recipient))
		if err != nil {
			return nil, err
		}
		if found {
			suppressed = append(suppressed, recipient)
		}
	}
	return suppressed, nil
}

func erasureAction(c *action.Client, op notifyqtype.Operation) store.BulkAction {
	return store.BulkAction{Operation: op, ID: c.Options.AuditID}
}

// recordSharedErasure audits hashSharedSuppressions. The entries were added by actions on all tenants, whose reasons the tenant's
// record does not scrub.
func recordSharedErasure(ctx context.Context, c *action.Client, q store.Querier, recipients []string, op notifyqtype.Operation) error {
	if len(recipients) == 0 {
		return nil
	}

	op.Reason = "suppression of an erased address" // the caller's reason may name the user
	return c.Store.RecordErasure(ctx, q, writtenForms(recipients), nil, erasureAction(c, op), 0)
}

func eraseSpellings(
	ctx context.Context, c *action.Client, p *notifyqtype.EraseParams, tenant *string, found *jobs.Spellings, progress *erasureProgress,
) error {
	typed := append([]string{p.Recipient}, found.Numbers...)
	erasures := make([]store.Erasure, len(found.Keys)+len(found.Addresses))
	for i, key := range slices.Concat(found.Keys, found.Addresses) {
		erasures[i] = store.Erasure{Of: key, Tenant: tenant, ByAddress: i >= len(found.Keys), Before: c.Options.ReplayedAt}
	}

	recipients := slices.Clone(typed)
	erase := func() (err error) {
		for i := range erasures {
			err := eraseJobs(ctx, c, &erasures[i], progress)
			recipients = append(recipients, erasures[i].Recipients()...)
			if err != nil {
				return err
			}
		}

		if err := eraseCopies(ctx, c, recipients, tenant); err != nil {
			return err
		}

		progress.claimedCopies, err = copiesInFlight(ctx, c, tenant)
		progress.copiesErased = err == nil
		return err
	}

	return eraseAll(ctx, c, p, progress, erase, func(ctx context.Context, q store.Querier, total *notifyqtype.Erased) (err error) {
		if err := eraseAddresses(ctx, c, q, p, recipients, tenant); err != nil {
			return err
		}

		// Vendors report a national number in international form, whose country no job shows.
		suppressed := slices.Clone(recipients)
		if total.Erased > 0 && len(found.Numbers) == 0 && address.IsNational(p.Recipient) {
			numbers := address.Internationals(address.Number(p.Recipient))
			if err := c.Store.EraseSuppressions(ctx, q, numbers, tenant, false); err != nil {
				return err
			}
			suppressed = append(suppressed, numbers...)
		}

		shared, err := hashSharedSuppressions(ctx, c, q, suppressed, tenant)
		if err != nil {
			return err
		}

		total.InFlight, err = c.Store.EraseEnd(ctx, q, erasures, eventAddresses(typed, found.Addresses), tenant)
		if err != nil {
			return err
		}

		// Keep users' contacts until all is done, because package users needs them to repeat its erasure.
		if total.InFlight == 0 && progress.copiesErased && progress.claimedCopies == 0 {
			for _, recipient := range recipients {
				if err := c.Store.EraseContacts(ctx, q, c.SuppressionAddresses(recipient), tenant, c.Options.ReplayedAt); err != nil {
					return err
				}
			}
		}

		if err := writeErasureEvent(ctx, c, q, slices.Concat(found.Numbers, recipients), tenant, len(shared) > 0); err != nil {
			return err
		}

		if err := c.Store.RecordErasure(ctx, q, writtenForms(recipients), tenant, erasureAction(c, p.Operation), total.Erased); err != nil {
			return err
		}
		return recordSharedErasure(ctx, c, q, shared, p.Operation)
	})
}

// writeErasureEvent lists every spelling, because a backup may have only one. A replay erases the first that it finds.
func writeErasureEvent(ctx context.Context, c *action.Client, q store.Querier, spellings []string, tenant *string, shared bool) error {
	return c.Store.WriteRestoreEvents(ctx, q, func(secret *store.Secret) []journal.Event {
		event := journal.Event{Type: notifyqtype.TopicRecipientErased, AllTenants: tenant == nil, SharedSuppressions: shared}
		if tenant != nil {
			event.Tenant = *tenant
		}

		for _, text := range spellings {
			hash := secret.Pseudonym(store.NameAddress, address.Canonical("", text))
			if !slices.Contains(event.AddressHashes, hash) {
				event.AddressHashes = append(event.AddressHashes, hash)
			}
		}
		return []journal.Event{event}
	})
}

// eraseAll calls erase for the jobs, and then runs finish in a transaction for the other data.
func eraseAll(
	ctx context.Context, c *action.Client, p *notifyqtype.EraseParams, progress *erasureProgress, erase func() error,
	finish func(context.Context, store.Querier, *notifyqtype.Erased) error,
) error {
	total := &progress.counts
	eraseErr := erase()

	changed := *total != (notifyqtype.Erased{})
	if eraseErr != nil && !changed {
		return eraseErr
	}

	// An interrupted erasure is finished and audited too, because a repeat could not find the erased spellings.
	if changed {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), eraseEndTimeout)
		defer cancel()
	}

	finishErr := c.InTx(ctx, func(q store.Querier) error { return finish(ctx, q, total) })
	total.InFlight += progress.claimedCopies
	if err := cmp.Or(eraseErr, finishErr); err != nil {
		return err
	}

	c.Log.Info("recipient.erased",
		"cancelled", total.Cancelled,
		"erased", total.Erased,
		"inFlight", total.InFlight,
		"actor", p.Operation.Actor,
	)
	return nil
}

// eraseAddresses erases the data that belongs to an address and not to a job.
func eraseAddresses(
	ctx context.Context, c *action.Client, q store.Querier, p *notifyqtype.EraseParams, recipients []string, tenant *string,
) error {
	for _, recipient := range recipients {
		if err := c.Store.EraseReports(ctx, q, c.SuppressionAddresses(recipient), tenant); err != nil {
			return err
		}
		if err := c.Store.EraseHolds(ctx, q, breaker.TraitsOf("", recipient).Recipient, tenant); err != nil {
			return err
		}
		if err := c.Store.EraseSuppressions(ctx, q, c.SuppressionAddresses(recipient), tenant, p.User != ""); err != nil {
			return err
		}
	}

	return nil
}

// eventAddresses adds the usual spellings of the recipients to the stored addresses, because an event can outlive its job.
func eventAddresses(recipients []string, stored jobs.RecipientKeys) jobs.RecipientKeys {
	all := slices.Clone(stored)
	typed, _ := address.Clean("", recipients[0])
	all.Add("", address.Bare(typed))

	for _, text := range writtenForms(recipients) {
		if address.Number(text) != "" {
			all.Add(jobs.PhoneChannel(text), text)
		} else {
			all.Add("", text)
		}
	}
	return all
}

// writtenForms returns the ways in which an operator may have written the recipients in a reason.
func writtenForms(recipients []string) []string {
	var texts []string
	for _, recipient := range recipients {
		clean, _ := address.Clean("", recipient)
		ways := []string{address.Bare(clean)}
		if mailbox := address.Mailbox(clean); mailbox != "" { // the database may fold only ASCII letters
			ways = append(ways, mailbox, strings.ToUpper(mailbox))
		} else if number := address.Number(clean); number != "" {
			ways = address.Formats(number)
		}

		for _, way := range ways {
			if !slices.Contains(texts, way) {
				texts = append(texts, way)
			}
		}
	}

	return texts
}

// eraseJobs repeats until a pass erases nothing, because jobs can finish during a pass.
func eraseJobs(ctx context.Context, c *action.Client, erasure *store.Erasure, progress *erasureProgress) error {
	total := &progress.counts
	for {
		if err := withdrawForErasure(ctx, c, erasure, progress); err != nil {
			return err
		}

		before := total.Erased
		if err := eraseFinished(ctx, c, erasure, total); err != nil {
			return err
		}
		if total.Erased == before {
			return nil
		}
	}
}

func withdrawForErasure(ctx context.Context, c *action.Client, erasure *store.Erasure, progress *erasureProgress) error {
	after := uuid.Nil
	for {
		found, err := c.Store.Withdrawable(ctx, c.Pool, erasure, after, eraseBatch)
		if err != nil {
			return err
		}
		if len(found) == 0 {
			return nil
		}

		var cancelled int
		var essential []string
		err = c.InPieces(ctx, len(found), func(q store.Querier, limit int) (err error) {
			after = found[limit-1]
			essential, err = c.Store.EssentialCategories(ctx, q, found[:limit])
			if err != nil {
				return err
			}

			cancelled, err = c.Store.Withdraw(ctx, q, found[:limit], notifyqtype.ReasonErased)
			if err != nil {
				return err
			}

			if err := c.Store.EndStateless(ctx, q, found[:limit]); err != nil {
				return err
			}

			if !erasure.Before.IsZero() { // this is a replay
				return c.Store.EndLostClaims(ctx, q, found[:limit])
			}
			return nil
		})
		if err != nil {
			return err
		}

		progress.counts.Cancelled += cancelled
		if !c.IsReplay() { // the original erasure has warned
			progress.addEssential(essential)
		}
	}
}

func eraseFinished(ctx context.Context, c *action.Client, erasure *store.Erasure, total *notifyqtype.Erased) error {
	after := uuid.Nil
	for {
		var erased int
		var last uuid.UUID
		err := c.InPieces(ctx, eraseBatch, func(q store.Querier, limit int) (err error) {
			erased, last, err = c.Store.EraseFinished(ctx, q, erasure, after, limit)
			return err
		})
		if err != nil {
			return err
		}
		if erased == 0 {
			return nil
		}

		total.Erased += erased
		after = last
	}
}
