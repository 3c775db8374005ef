package notifyq

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/base/guard"
	"github.com/notifyq/notifyq/internal/base/mask"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/intake/address"
	"github.com/notifyq/notifyq/internal/operate/jobs"
	"github.com/notifyq/notifyq/internal/operate/reporting"
	"github.com/notifyq/notifyq/internal/policy/breaker"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/wire/api"
	"github.com/notifyq/notifyq/internal/wire/journal"
	"github.com/notifyq/notifyq/notifyqtype"
)

// EraseParams selects the recipient or the user for [Client.Erase]. See [notifyqtype.EraseParams].
type EraseParams = notifyqtype.EraseParams

// Erased is the result of [Client.Erase]. See [notifyqtype.Erased].
type Erased = notifyqtype.Erased

// erasureProgress is what an erasure has done so far.
type erasureProgress struct {
	counts    Erased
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

// EraseRecipient calls [Client.Erase] without an actor or reason for the audit log.
func (c *Client) EraseRecipient(ctx context.Context, recipient string) (Erased, error) {
	return c.Erase(ctx, EraseParams{Recipient: recipient})
}

// Erase permanently removes a recipient's personal data, for example for a GDPR request, and cancels their pending
// jobs. It removes the address from the cc and bcc of all mail that is unfinished or can be redriven, so it takes longer with a large
// backlog. Repeat the call after an error, and until Erased.InFlight is zero.
//
// Zero counts mean that no jobs matched. [docs/guides/personal-data.md] says what is removed and what remains.
//
// Erase also clears the jobs' warnings, and deletes any [Hold] on the recipient. Statuses and events are kept. Neither
// the jobs nor their fallbacks can be redriven. Stored users lose the address once nothing is in flight. An erasure by
// User deletes an address's unmatched reports, and reduces its suppressions to hashes, only if the address has no other
// jobs.
//
// The work runs in small transactions. Once a job has changed, Erase spends up to a minute on the audit log even if ctx
// is cancelled.
//
// [docs/guides/personal-data.md]: https://github.com/notifyq/notifyq/blob/main/docs/guides/personal-data.md
func (c *Client) Erase(ctx context.Context, p EraseParams) (total Erased, err error) {
	if err := cmp.Or(c.base().ScopeErr, action.CheckOperation(p.Operation)); err != nil {
		return total, err
	}

	tenant, err := c.base().TenantFilter(p.Tenant)
	if err != nil {
		return total, err
	}

	if c.base().Options.AuditID == uuid.Nil {
		options := c.base().Options
		options.AuditID = uuid.Must(uuid.NewV7())
		c = c.with(options)
	}

	var progress erasureProgress
	addresses := []string{p.Recipient}
	if p.User != "" {
		tenant = cmp.Or(tenant, new(""))
		addresses, err = c.eraseByUser(ctx, &p, tenant, &progress)
	} else {
		err = c.eraseByRecipient(ctx, &p, tenant, &progress)
	}

	// An interrupted erasure warns too, because its repeat finds the jobs already cancelled.
	total = progress.counts
	total.Warning = progress.essentialWarning(p.DryRun)
	core.Warn(ctx, c.base().Log, "erase", total.Warning)
	if err != nil {
		return total, action.DatabaseError("erase", err)
	}

	// This follows the erasure, because late reports leave addresses in a moved tenant's old database.
	if tenant != nil && !c.base().IsReplay() {
		if err := c.base().Store.CheckNotMoved(ctx, c.base().Pool, *tenant); err != nil {
			return total, action.DatabaseError("erase", err)
		}
	}

	target := c.base().WarningTarget(p.Tenant, "")
	if total == (Erased{}) {
		target = jobs.FilterTarget(c.base(), &ListParams{Tenant: p.Tenant, User: p.User}, 0)
	}
	c.base().Warn(ctx, "erase", target)

	if p.User != "" {
		if err := c.warnIfUserStored(ctx, *tenant, p.User); err != nil {
			return total, action.DatabaseError("erase", err)
		}
	}

	if !c.base().Options.SkipCopies && !c.base().IsReplay() {
		total.Warning = strings.TrimSpace(total.Warning + " " + c.warnOfCopies(ctx, tenant, p.User, addresses))
	}
	return total, nil
}

// warnIfUserStored keeps the erasure of a user's jobs from being taken for that of all their data.
func (c *Client) warnIfUserStored(ctx context.Context, tenant, user string) error {
	stored, err := c.base().Store.UserStored(ctx, c.base().Pool, tenant, user)
	if err != nil {
		return err
	}

	if stored {
		const text = "This erases only jobs. The user's name, contacts, preferences and inbox are still stored. "
		core.Warn(ctx, c.base().Log, "erase", text+howToEraseUsers(ctx))
	}
	return nil
}

func howToEraseUsers(ctx context.Context) string {
	return core.Advice(ctx,
		"Erase them with notifyq users erase, on their page in the console, with POST /users/{user}/erase, or with Erase in package users.",
		"Press “Erase user” on each user's page.")
}

// warnOfUsers names the stored users of a recipient. It must precede the erasure, after which the address no longer finds them.
func (c *Client) warnOfUsers(ctx context.Context, spellings []string, tenant *string) error {
	const maxNamed = 20

	var addresses []string
	for _, text := range spellings {
		addresses = append(addresses, c.base().SuppressionAddresses(text)...)
	}

	found, err := c.base().Store.UsersOfAddresses(ctx, c.base().Pool, addresses, tenant, maxNamed+1)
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
		if c.base().Options.MaskUser != nil {
			id = c.base().Options.MaskUser(u.Tenant, u.ID)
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
	if names != nil && core.WarningsOf(ctx) != nil { // the log gets no IDs
		text += ": " + strings.Join(names, ", ")
	}

	core.Warn(ctx, c.base().Log, "erase", text+"."+hidden+" "+howToEraseUsers(ctx))
	return nil
}

func (c *Client) eraseByRecipient(ctx context.Context, p *EraseParams, tenant *string, progress *erasureProgress) error {
	found, err := jobs.FindSpellings(ctx, c.base(), c.base().Pool, tenant, p.Recipient, 0)
	if err != nil {
		return err
	}
	if len(found.Numbers) > 1 {
		return action.Invalid("Recipient", "matches phone numbers in several countries; use the international format, starting with +")
	}

	if err := c.warnOfUsers(ctx, append([]string{p.Recipient}, found.Numbers...), tenant); err != nil {
		return err
	}
	if p.DryRun {
		_, err := c.countErasable(ctx, found.Filter(), progress)
		return err
	}

	if err := c.eraseRequestedAddresses(ctx, append([]string{p.Recipient}, found.Numbers...), tenant); err != nil {
		return err
	}
	return c.eraseSpellings(ctx, p, tenant, found, progress)
}

// eraseRequestedAddresses removes a recipient from the users that notice requests have yet to store.
func (c *Client) eraseRequestedAddresses(ctx context.Context, spellings []string, tenant *string) error {
	if c.base().Options.SkipRequests {
		return nil
	}

	var erased []string
	for _, text := range spellings {
		erased = append(erased, c.base().SuppressionAddresses(text)...)
	}

	// The channel is as the request spelled it, so every form of the address counts.
	matches := func(text string) bool {
		return slices.ContainsFunc(c.base().SuppressionAddresses(text), func(form string) bool { return slices.Contains(erased, form) })
	}

	if err := c.keepOptOutsOfOwners(ctx, erased, tenant, matches); err != nil {
		return err
	}

	return c.base().InTx(ctx, func(q store.Querier) error {
		found, err := c.base().Store.RequestedAddresses(ctx, q, tenant, c.base().Options.ReplayedAt, matches)
		if err != nil {
			return err
		}
		return c.base().Store.EraseRequestedAddresses(ctx, q, found)
	})
}

// keepOptOutsOfOwners calls keepSignUpOptOuts for the users who have one of the addresses, whether stored or in a request.
func (c *Client) keepOptOutsOfOwners(ctx context.Context, addresses []string, tenant *string, matches func(string) bool) error {
	if !c.keepsSignUpOptOuts() {
		return nil
	}

	requested, err := c.base().Store.RequestedAddresses(ctx, c.base().Pool, tenant, time.Time{}, matches)
	if err != nil {
		return err
	}

	stored, err := c.base().Store.UsersOfAddresses(ctx, c.base().Pool, addresses, tenant, math.MaxInt32)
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
		if err := c.keepSignUpOptOuts(ctx, name, slices.Compact(ids), matches); err != nil {
			return err
		}
	}
	return nil
}

// keepsSignUpOptOuts is false without package users, and in a replay, where the opt-outs have their own events.
func (c *Client) keepsSignUpOptOuts() bool {
	return c.base().Users.Get().KeepSignUpOptOuts != nil && !c.base().IsReplay()
}

// keepSignUpOptOuts must precede the removal of sign-ups; see core.Users.
func (c *Client) keepSignUpOptOuts(ctx context.Context, tenant string, ids []string, matches func(string) bool) error {
	if !c.keepsSignUpOptOuts() {
		return nil
	}
	return c.base().Users.Get().KeepSignUpOptOuts(ctx, tenant, ids, matches)
}

// countErasable sets progress to what an erasure would do. It returns the jobs' distinct recipients.
func (c *Client) countErasable(ctx context.Context, filter store.Filter, progress *erasureProgress) (recipients []string, err error) {
	var total erasureProgress
	page := store.Page{Last: uuid.Max, More: true}
	for page.More {
		page, err = c.base().Store.List(ctx, c.base().Pool, filter, page.Last, eraseBatch, action.ListScanTime)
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
			case store.StatusProcessing:
				total.counts.InFlight++
			case store.StatusPending:
				total.counts.Cancelled++
				total.counts.Erased++
			default:
				total.counts.Erased++
			}
		}

		essential, err := c.base().Store.EssentialCategories(ctx, c.base().Pool, ids)
		if err != nil {
			return nil, err
		}
		total.addEssential(essential)
	}

	*progress = total
	return recipients, nil
}

// eraseByUser returns the recipients of the user's jobs.
func (c *Client) eraseByUser(
	ctx context.Context, p *EraseParams, tenant *string, progress *erasureProgress,
) (recipients []string, err error) {
	if p.Recipient != "" {
		return nil, action.Invalid("User", "must not be combined with a recipient")
	}
	if err := action.CheckOptionalUser(p.User); err != nil {
		return nil, err
	}
	if p.DryRun {
		return c.countErasable(ctx, store.Filter{Tenant: tenant, User: p.User}, progress)
	}

	if err := c.keepSignUpOptOuts(ctx, *tenant, []string{p.User}, nil); err != nil {
		return nil, err
	}

	// Requests come first, because a worker could turn them into jobs meanwhile.
	err = c.base().InTx(ctx, func(q store.Querier) error {
		return c.base().Store.EraseRequestedUser(ctx, q, *tenant, p.User, c.base().Options.ReplayedAt)
	})
	if err != nil {
		return nil, err
	}

	erasures := []store.Erasure{{Of: store.RecipientKey{Key: p.User}, Tenant: tenant, ByUser: true, Before: c.base().Options.ReplayedAt}}
	erase := func() (err error) {
		if err := c.withdrawForErasure(ctx, &erasures[0], progress); err != nil { // the search may take a while
			return err
		}
		if err := c.eraseCopiesOfUser(ctx, p.User, tenant); err != nil {
			return err
		}

		progress.claimedCopies, err = c.copiesInFlight(ctx, tenant)
		if err != nil {
			return err
		}
		return c.eraseJobs(ctx, &erasures[0], progress)
	}

	err = c.eraseAll(ctx, p, progress, erase, func(ctx context.Context, q store.Querier, total *Erased) error {
		return c.finishUserErasure(ctx, q, p, erasures, total)
	})

	return erasures[0].Recipients(), err
}

// finishUserErasure erases what remains after a user's jobs, and records the erasure. erasures has one element, for that user.
func (c *Client) finishUserErasure(ctx context.Context, q store.Querier, p *EraseParams, erasures []store.Erasure, total *Erased) error {
	tenant := erasures[0].Tenant

	unshared, err := c.base().Store.UnsharedRecipients(ctx, q, &erasures[0])
	if err != nil {
		return err
	}
	if err := c.eraseAddresses(ctx, q, p, unshared, tenant); err != nil {
		return err
	}

	shared, err := c.hashSharedSuppressions(ctx, q, unshared, tenant)
	if err != nil {
		return err
	}

	total.InFlight, err = c.base().Store.EraseEnd(ctx, q, erasures, nil, tenant)
	if err != nil {
		return err
	}

	err = c.base().Store.WriteRestoreEvents(ctx, q, func(secret *store.Secret) []journal.Event {
		return []journal.Event{{
			Type:     TopicRecipientErased,
			Tenant:   *tenant,
			UserHash: secret.Pseudonym(store.NameUser, p.User),

			SharedSuppressions: len(shared) > 0,
		}}
	})
	if err != nil {
		return err
	}

	spellings := append([]string{p.User}, writtenForms(erasures[0].Recipients())...)
	if err := c.base().Store.RecordErasure(ctx, q, spellings, tenant, c.erasureAction(p.Operation), total.Erased); err != nil {
		return err
	}
	return c.recordSharedErasure(ctx, q, shared, p.Operation)
}

// hashSharedSuppressions extends one tenant's erasure to the suppressions for all tenants, if the caller may access those. It returns
// the recipients that have such an entry.
func (c *Client) hashSharedSuppressions(ctx context.Context, q store.Querier, recipients []string, tenant *string) ([]string, error) {
	isOperator := c.base().Tenant == nil || c.base().Options.AllTenants
	if tenant == nil || !isOperator {
		return nil, nil
	}

	var suppressed []string
	for _, recipient := range recipients {
		found, err := c.base().Store.HashSharedSuppressions(ctx, q, c.base().SuppressionAddresses(recipient))
		if err != nil {
			return nil, err
		}
		if found {
			suppressed = append(suppressed, recipient)
		}
	}
	return suppressed, nil
}

func (c *Client) erasureAction(op Operation) store.BulkAction {
	return store.BulkAction{By: store.By(op), ID: c.base().Options.AuditID}
}

// recordSharedErasure audits hashSharedSuppressions. The entries were added by actions on all tenants, whose reasons the tenant's
// record does not scrub.
func (c *Client) recordSharedErasure(ctx context.Context, q store.Querier, recipients []string, op Operation) error {
	if len(recipients) == 0 {
		return nil
	}

	op.Reason = "suppression of an erased address" // the caller's reason may name the user
	return c.base().Store.RecordErasure(ctx, q, writtenForms(recipients), nil, c.erasureAction(op), 0)
}

func (c *Client) eraseSpellings(
	ctx context.Context, p *EraseParams, tenant *string, found *jobs.Spellings, progress *erasureProgress,
) error {
	typed := append([]string{p.Recipient}, found.Numbers...)
	erasures := make([]store.Erasure, len(found.Keys)+len(found.Addresses))
	for i, key := range slices.Concat(found.Keys, found.Addresses) {
		erasures[i] = store.Erasure{Of: key, Tenant: tenant, ByAddress: i >= len(found.Keys), Before: c.base().Options.ReplayedAt}
	}

	recipients := slices.Clone(typed)
	erase := func() (err error) {
		for i := range erasures {
			err := c.eraseJobs(ctx, &erasures[i], progress)
			recipients = append(recipients, erasures[i].Recipients()...)
			if err != nil {
				return err
			}
		}

		if err := c.eraseCopies(ctx, recipients, tenant); err != nil {
			return err
		}

		progress.claimedCopies, err = c.copiesInFlight(ctx, tenant)
		progress.copiesErased = err == nil
		return err
	}

	return c.eraseAll(ctx, p, progress, erase, func(ctx context.Context, q store.Querier, total *Erased) (err error) {
		if err := c.eraseAddresses(ctx, q, p, recipients, tenant); err != nil {
			return err
		}

		// Vendors report a national number in international form, whose country no job shows.
		suppressed := slices.Clone(recipients)
		if total.Erased > 0 && len(found.Numbers) == 0 && address.IsNational(p.Recipient) {
			numbers := address.Internationals(address.Number(p.Recipient))
			if err := c.base().Store.EraseSuppressions(ctx, q, numbers, tenant, false); err != nil {
				return err
			}
			suppressed = append(suppressed, numbers...)
		}

		shared, err := c.hashSharedSuppressions(ctx, q, suppressed, tenant)
		if err != nil {
			return err
		}

		total.InFlight, err = c.base().Store.EraseEnd(ctx, q, erasures, eventAddresses(typed, found.Addresses), tenant)
		if err != nil {
			return err
		}

		// Keep users' contacts until all is done, because package users needs them to repeat its erasure.
		if total.InFlight == 0 && progress.copiesErased && progress.claimedCopies == 0 {
			for _, recipient := range recipients {
				if err := c.base().Store.EraseContacts(ctx, q, c.base().SuppressionAddresses(recipient), tenant, c.base().Options.ReplayedAt); err != nil {
					return err
				}
			}
		}

		if err := c.writeErasureEvent(ctx, q, slices.Concat(found.Numbers, recipients), tenant, len(shared) > 0); err != nil {
			return err
		}

		if err := c.base().Store.RecordErasure(ctx, q, writtenForms(recipients), tenant, c.erasureAction(p.Operation), total.Erased); err != nil {
			return err
		}
		return c.recordSharedErasure(ctx, q, shared, p.Operation)
	})
}

// writeErasureEvent lists every spelling, because a backup may have only one. A replay erases the first that it finds.
func (c *Client) writeErasureEvent(ctx context.Context, q store.Querier, spellings []string, tenant *string, shared bool) error {
	return c.base().Store.WriteRestoreEvents(ctx, q, func(secret *store.Secret) []journal.Event {
		event := journal.Event{Type: TopicRecipientErased, AllTenants: tenant == nil, SharedSuppressions: shared}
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
func (c *Client) eraseAll(
	ctx context.Context, p *EraseParams, progress *erasureProgress, erase func() error,
	finish func(context.Context, store.Querier, *Erased) error,
) error {
	total := &progress.counts
	eraseErr := erase()

	changed := *total != (Erased{})
	if eraseErr != nil && !changed {
		return eraseErr
	}

	// An interrupted erasure is finished and audited too, because a repeat could not find the erased spellings.
	if changed {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), eraseEndTimeout)
		defer cancel()
	}

	finishErr := c.base().InTx(ctx, func(q store.Querier) error { return finish(ctx, q, total) })
	total.InFlight += progress.claimedCopies
	if err := cmp.Or(eraseErr, finishErr); err != nil {
		return err
	}

	c.base().Log.Info("recipient.erased",
		"cancelled", total.Cancelled,
		"erased", total.Erased,
		"inFlight", total.InFlight,
		"actor", p.Operation.Actor,
	)
	return nil
}

// eraseAddresses erases the data that belongs to an address and not to a job.
func (c *Client) eraseAddresses(ctx context.Context, q store.Querier, p *EraseParams, recipients []string, tenant *string) error {
	for _, recipient := range recipients {
		if err := c.base().Store.EraseReports(ctx, q, c.base().SuppressionAddresses(recipient), tenant); err != nil {
			return err
		}
		if err := c.base().Store.EraseHolds(ctx, q, breaker.TraitsOf("", recipient).Recipient, tenant); err != nil {
			return err
		}
		if err := c.base().Store.EraseSuppressions(ctx, q, c.base().SuppressionAddresses(recipient), tenant, p.User != ""); err != nil {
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
func (c *Client) eraseJobs(ctx context.Context, erasure *store.Erasure, progress *erasureProgress) error {
	total := &progress.counts
	for {
		if err := c.withdrawForErasure(ctx, erasure, progress); err != nil {
			return err
		}

		before := total.Erased
		if err := c.eraseFinished(ctx, erasure, total); err != nil {
			return err
		}
		if total.Erased == before {
			return nil
		}
	}
}

func (c *Client) withdrawForErasure(ctx context.Context, erasure *store.Erasure, progress *erasureProgress) error {
	after := uuid.Nil
	for {
		found, err := c.base().Store.Withdrawable(ctx, c.base().Pool, erasure, after, eraseBatch)
		if err != nil {
			return err
		}
		if len(found) == 0 {
			return nil
		}

		var cancelled int
		var essential []string
		err = c.base().InPieces(ctx, len(found), func(q store.Querier, limit int) (err error) {
			after = found[limit-1]
			essential, err = c.base().Store.EssentialCategories(ctx, q, found[:limit])
			if err != nil {
				return err
			}

			cancelled, err = c.base().Store.Withdraw(ctx, q, found[:limit], ReasonErased)
			if err != nil {
				return err
			}

			if err := c.base().Store.EndStateless(ctx, q, found[:limit]); err != nil {
				return err
			}

			if !erasure.Before.IsZero() { // this is a replay
				return c.base().Store.EndLostClaims(ctx, q, found[:limit])
			}
			return nil
		})
		if err != nil {
			return err
		}

		progress.counts.Cancelled += cancelled
		if !c.base().IsReplay() { // the original erasure has warned
			progress.addEssential(essential)
		}
	}
}

func (c *Client) eraseFinished(ctx context.Context, erasure *store.Erasure, total *Erased) error {
	after := uuid.Nil
	for {
		var erased int
		var last uuid.UUID
		err := c.base().InPieces(ctx, eraseBatch, func(q store.Querier, limit int) (err error) {
			erased, last, err = c.base().Store.EraseFinished(ctx, q, erasure, after, limit)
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

// Purge is the progress of [Client.PurgeTenant]. See [notifyqtype.Purge].
type Purge = notifyqtype.Purge

// PurgeTenant permanently deletes a tenant's data, including its unsent jobs and unpublished events. Workers do the
// deleting, which [Client.GetPurge] follows. See [docs/guides/tenants.md].
//
// While a purge runs, a repeated call returns it. An unknown tenant causes [ErrNotFound]. A database role that may not
// revoke API keys gets [ErrInvalid] if the tenant has a usable key, or [ErrKeysNotGranted] if it cannot read the keys
// either.
//
// A tenant that has nothing but events is known only if one of them is among the latest 100,000. Otherwise, give it a limit first.
//
// The call itself deletes the tenant's webhook endpoints, so waiting deliveries are not sent.
//
// Workers start after six seconds, or within their RecoveryInterval with PollOnly, and wait for the tenant's running
// provider calls. They delete the tenant's jobs with their attempts and reports, and its contents, events, webhook
// deliveries, groups, redrives, policy overrides, senders, limits, bounce suppressions and users.
//
// Each small transaction records its progress. Rows remain in the tables tenant_usage, tenant_usage_log, operations,
// tenant_purges, suppressions, job_owners, api_keys, tenant_limits and tenant_rates.
//
// [docs/guides/tenants.md]: https://github.com/notifyq/notifyq/blob/main/docs/guides/tenants.md
func (c *Client) PurgeTenant(ctx context.Context, tenant string, op Operation) (Purge, error) {
	if err := cmp.Or(c.base().ScopeErr, c.checkCanPurge(tenant), action.CheckOperation(op)); err != nil {
		return Purge{}, err
	}
	if err := c.keepSignUpOptOuts(ctx, tenant, nil, nil); err != nil {
		return Purge{}, err
	}

	started, err := action.Perform(ctx, c.base(), action.OwnTx, action.Action[Purge]{
		Name:  "purge tenant",
		Op:    op,
		Wakes: c.base().RedriveWakers,
		Run: func(q store.Querier) (Purge, error) {
			p, err := c.startPurge(ctx, q, tenant, op)
			if err != nil {
				return Purge{}, err
			}
			return purgeFromRow(p), nil
		},
		OnCommit: func(Purge) { c.base().Log.Info("tenant.purge_started", "tenant", tenant, "actor", op.Actor) },
	})
	if errors.Is(err, ErrNotFound) {
		c.base().Warn(ctx, "purge tenant", c.base().WarningTarget(tenant, ""))
	}
	if err != nil {
		return Purge{}, err
	}

	if started.Jobs == 0 { // an earlier mistake may have stored rows for a misspelled tenant
		c.base().Warn(ctx, "purge tenant", c.base().WarningTarget(tenant, ""))
	}
	return started, nil
}

func (c *Client) startPurge(ctx context.Context, q store.Querier, tenant string, op Operation) (store.Purge, error) {
	if err := c.base().Store.CheckNotMoved(ctx, q, tenant); err != nil {
		return store.Purge{}, err
	}

	hadKeys, usable, err := c.base().Store.RevokeTenantKeys(ctx, q, tenant, store.By(op))
	if err != nil {
		return store.Purge{}, err
	}
	if usable > 0 {
		return store.Purge{}, action.Invalid("Tenant", "has API keys that the database role may not revoke; revoke them with notifyq-api keys revoke")
	}

	data, err := c.base().Store.TenantData(ctx, q, tenant)
	if err != nil {
		return store.Purge{}, err
	}
	if data[tenant] == 0 && !hadKeys {
		hasEvents, err := c.base().Store.HasRecentEvents(ctx, q, tenant)
		if err != nil {
			return store.Purge{}, err
		}
		if !hasEvents {
			return store.Purge{}, ErrNotFound
		}
	}

	limits, err := c.base().Store.LockTenantLimits(ctx, q, tenant)
	if err != nil {
		return store.Purge{}, err
	}

	latest, err := c.base().Store.Purge(ctx, q, tenant)
	if err != nil {
		return store.Purge{}, err
	}
	if latest.Running() {
		return latest, nil
	}

	return c.base().Store.StartPurge(ctx, q, limits, store.By(op))
}

// GetPurge returns a tenant's latest purge, or [ErrNotFound].
func (c *Client) GetPurge(ctx context.Context, tenant string) (Purge, error) {
	if err := cmp.Or(c.base().ScopeErr, c.checkCanPurge(tenant)); err != nil {
		return Purge{}, err
	}

	p, err := c.base().Store.Purge(ctx, c.base().Pool, tenant)
	if err != nil {
		return Purge{}, action.DatabaseError("get purge", err)
	}
	if p.Tenant == "" {
		return Purge{}, ErrNotFound
	}

	return purgeFromRow(p), nil
}

func (c *Client) checkCanPurge(tenant string) error {
	if c.base().Tenant != nil {
		return action.Invalid("Tenant", "can be purged only by an operator with access to all tenants")
	}
	return action.CheckLimitedTenant(tenant)
}

func purgeFromRow(p store.Purge) Purge {
	return Purge{Tenant: p.Tenant, Jobs: p.Jobs, StartedAt: action.UTC(p.StartedAt), FinishedAt: action.UTC(p.FinishedAt)}
}

// Archive is called with finished jobs before retention deletes them. If it returns an error or panics, the jobs are
// kept and the call is retried after a minute.
//
// Jobs arrive oldest first, in batches of up to 1,000, or fewer if their payloads are large.
//
// tx is the transaction that deletes the jobs, so writes to tx commit exactly once. Writes to other systems may be
// repeated after a crash or a lost connection; keep the latest copy. Only one worker archives a job at a time, and a
// worker never calls its Archive concurrently.
//
// The function should return within seconds, because the transaction locks the jobs and holds back vacuum. ctx is
// cancelled after two minutes or at the end of a graceful shutdown.
type Archive func(ctx context.Context, tx pgx.Tx, jobs []ArchivedJob) error

// ArchivedJob is the complete record of a job that is about to be deleted. Its JSON encoding matches the HTTP API's
// job, with the additional members erasedAt, payload, attempts and, if there are any, reports.
type ArchivedJob struct {
	Job      Job
	Payload  json.RawMessage // null if the job is sensitive or was erased
	Attempts []Attempt       // as returned by Client.Attempts
	Reports  []Report        // as returned by Client.Reports
}

// archiveRows converts the rows and calls the archive function.
func (a Archive) archiveRows(ctx context.Context, tx pgx.Tx, found []store.Archived) error {
	archived := make([]ArchivedJob, len(found))
	for i := range found {
		archived[i] = ArchivedJob{
			Job:      jobs.FromRow(&found[i].Job),
			Payload:  found[i].Payload,
			Attempts: jobs.AttemptsFromRows(found[i].Attempts),
		}

		j := &archived[i].Job
		if len(found[i].Reports) > 0 {
			archived[i].Reports = reporting.FromRows(j, found[i].Reports)
		}

		if j.Status == StatusSent && j.Reason != ReasonReported {
			archived[i].Attempts = append(archived[i].Attempts, Attempt{
				RedriveCount: j.RedriveCount,
				Number:       j.AttemptCount,
				EndedAt:      j.SentAt,
				Class:        "sent",
				Provider:     j.Provider,
			})
		}
	}

	var crash error
	hook := guard.Hook{
		Name:   "Archive",
		Report: func(panicType, _ string) { crash = errors.New("archive function panicked: " + panicType) },
	}
	_, err := guard.Go(hook, func() (struct{}, error) { return struct{}{}, a(ctx, tx, archived) }).Result()
	return cmp.Or(crash, err)
}

// JSONLines returns an [Archive] that writes each job to w as one line of JSON. Open a new file on each start, because
// a crash can leave a partial last line.
//
// Jobs are deleted only after the write succeeds. If w has a Sync method, as [os.File] does, Sync must succeed too,
// unless w is a pipe, socket or terminal, which cannot be synced. If w has a Flush method, as bufio.Writer does, it is
// called first. Multiple workers can share the returned Archive.
func JSONLines(w io.Writer) Archive {
	var mu sync.Mutex
	torn := false // the last write ended inside a line

	return func(_ context.Context, _ pgx.Tx, jobs []ArchivedJob) error {
		var lines bytes.Buffer
		encoder := json.NewEncoder(&lines)
		encoder.SetEscapeHTML(false)

		mu.Lock()
		defer mu.Unlock()

		// End the partial line of a failed write, so that it does not corrupt the next job's line.
		if torn {
			lines.WriteByte('\n')
		}

		for i := range jobs {
			if err := encoder.Encode(jobs[i].body()); err != nil {
				return err
			}
		}

		n, err := w.Write(lines.Bytes())
		if n > 0 {
			torn = n < lines.Len()
		}
		if err != nil {
			return err
		}

		return flushAndSync(w)
	}
}

// flushAndSync makes the data written to w as durable as w allows.
func flushAndSync(w io.Writer) error {
	if buffer, ok := w.(interface{ Flush() error }); ok {
		if err := buffer.Flush(); err != nil {
			return err
		}
	}

	if file, ok := w.(interface{ Stat() (fs.FileInfo, error) }); ok {
		if info, err := file.Stat(); err == nil && !info.Mode().IsRegular() {
			return nil
		}
	}

	if file, ok := w.(interface{ Sync() error }); ok {
		if err := file.Sync(); !cannotSync(err) {
			return err
		}
	}
	return nil
}

// cannotSync recognizes a wrapped pipe or terminal. Linux returns EINVAL for both, and macOS returns EBADF and ENOTTY.
func cannotSync(err error) bool {
	return errors.Is(err, syscall.EINVAL) || errors.Is(err, syscall.EBADF) || errors.Is(err, syscall.ENOTTY)
}

// MarshalJSON implements json.Marshaler.
func (j ArchivedJob) MarshalJSON() ([]byte, error) { return json.Marshal(j.body()) }

func (j *ArchivedJob) body() api.ArchivedJob {
	b := api.ArchivedJob{Job: api.NewJob(&j.Job), Payload: j.Payload, Attempts: make([]api.Attempt, len(j.Attempts))}
	b.ErasedAt = new(api.At(j.Job.ErasedAt))
	for i := range j.Attempts {
		b.Attempts[i] = api.NewAttempt(&j.Attempts[i])
	}

	for i := range j.Reports {
		b.Reports = append(b.Reports, api.NewJobReport(&j.Reports[i]))
	}
	return b
}
