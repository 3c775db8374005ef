package deliveryreport

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/notifyq/notifyq/internal/intake/address"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// suppress changes the suppression list as the reports require.
func (b *batch) suppress(ctx context.Context) error {
	reports, err := b.withoutReversed(ctx)
	if err != nil {
		return err
	}

	var entries, superseded []store.Suppression
	for _, r := range reports {
		if !r.hasValidAddress() {
			continue
		}

		if reason := effects[r.Kind].lifts; reason != "" {
			if _, err := b.store.RemoveSuppressions(ctx, b.tx, r.removal(reason)); err != nil {
				return err
			}
			continue
		}

		reason, err := b.suppressionReason(ctx, r)
		if err != nil {
			return err
		}
		if reason == "" {
			continue
		}

		own := r.suppressions(reason)
		r.Widened = r.Kind == notifyqtype.ReportUnsubscribed && r.List != "" && len(own) > 0 && own[0].Category == ""
		entries = append(entries, own...)

		// On arrival, the report could only guess its tenants. Its job is known now, so those entries are withdrawn.
		if r.wasUnmatched && r.Tenant == nil {
			superseded = append(superseded, r.onArrival().suppressions(reason)...)
		}
	}

	if err := b.store.WithdrawSuppressions(ctx, b.tx, superseded); err != nil {
		return err
	}

	_, err = b.store.AddSuppressions(ctx, b.tx, entries)
	return err
}

// hasValidAddress keeps malformed addresses off the list, where one would make an export impossible to import.
func (r *Report) hasValidAddress() bool {
	if r.Address == "" || r.Channel == "" {
		return false
	}
	if r.isAboutRecipient() { // the job's own recipient is trusted
		return true
	}

	if _, rule := address.Clean(r.Channel, r.Address); rule != "" {
		return false
	}
	isList := r.Channel == "EMAIL" && strings.Count(r.Address, "@") > 1
	return !isList && len(r.Address) <= address.MaxBytes(r.Channel, r.Address)
}

// removal selects the suppressions that an opt-in lifts.
func (r *Report) removal(reason notifyqtype.SuppressionReason) store.Removal {
	return store.Removal{
		SuppressionFilter: store.SuppressionFilter{
			Tenant:    r.tenant(),
			Channel:   r.Channel,
			Addresses: []string{r.Address},
			Reason:    string(reason),
		},
		Nationals: address.Nationals(r.Channel, r.Address),
		Source:    listSource(&r.Report),
		At:        r.At,
		Event:     r.Events,
	}
}

// suppressionReason returns why the report suppresses its address, or "".
func (b *batch) suppressionReason(ctx context.Context, r *Report) (notifyqtype.SuppressionReason, error) {
	if r.SuppressFor == 0 {
		return effects[r.Kind].suppresses, nil
	}

	switch {
	case r.Kind == notifyqtype.ReportDropped:
		return notifyqtype.SuppressionInvalid, nil
	case r.Kind == notifyqtype.ReportSoftBounced && r.Authenticated && r.isAboutRecipient():
		history, err := b.store.RecipientReports(ctx, b.tx, r.job)
		if err != nil {
			return "", err
		}
		if !keepsFailing(history) {
			return "", nil
		}
		return notifyqtype.SuppressionBounce, nil
	}

	return effects[r.Kind].suppresses, nil
}

// A phone that is off for a day fails like a dead number, so only failures over a longer time are evidence.
const (
	lastingFailures = 3
	lastingFor      = 48 * time.Hour
)

// keepsFailing reports whether an address has failed often and long enough since its last delivery.
func keepsFailing(history []store.Report) bool {
	slices.SortFunc(history, func(a, b store.Report) int { return a.At.Compare(b.At) })
	var failed []time.Time
	for i := range history {
		switch r := &history[i]; {
		case r.Kind == notifyqtype.ReportDelivered:
			failed = nil
		case r.Kind == notifyqtype.ReportSoftBounced && r.SuppressFor > 0 && r.Authenticated:
			failed = append(failed, r.At)
		}
	}

	return len(failed) >= lastingFailures && failed[len(failed)-1].Sub(failed[0]) >= lastingFor
}

// onArrival returns a rechecked report as it was before its job was found.
func (r *Report) onArrival() *Report {
	arrived := &Report{Report: r.Report}
	arrived.LikelyTenants = r.guessedTenants
	arrived.Channel = cmp.Or(r.arrivalChannel, r.Channel)
	return arrived
}

// suppressions returns the report's entries. Their scope is the narrowest that is known to include the message.
func (r *Report) suppressions(reason notifyqtype.SuppressionReason) []store.Suppression {
	entry := store.Suppression{
		Channel:   r.Channel,
		Address:   r.Address,
		Reason:    reason,
		Provider:  r.Provider,
		Code:      r.Code,
		Source:    listSource(&r.Report),
		JobID:     r.JobID,
		CreatedAt: r.At,
		Automatic: true,
		Event:     r.Events,
		Erased:    r.purged || (r.job != nil && r.job.Erased),
	}

	if entry.Undeliverable() && r.SuppressFor > 0 {
		entry.ExpiresAt = r.ReceivedAt.Add(r.SuppressFor)
	}

	fromList := r.Kind == notifyqtype.ReportUnsubscribed && r.List != ""
	switch {
	case r.owner != nil:
		entry.Tenant = r.owner.Tenant
		entry.JobCategory = r.owner.Category
		if fromList {
			entry.Category = r.owner.Category
		}
		return r.withNational(entry)
	case fromList && !r.hadJobID: // the list may belong to another application, and the vendor enforces the opt-out itself
		return nil
	case r.Tenant != nil:
		entry.Tenant = *r.Tenant
	case r.LikelyTenants != nil:
		entry.Guessed = true
		entry.Event = entry.Event && r.abandoned // a match writes the event

		entries := slices.Repeat([]store.Suppression{entry}, len(r.LikelyTenants))
		for i, tenant := range r.LikelyTenants {
			entries[i].Tenant = tenant
		}
		return entries
	default:
		entry.AllTenants = true
	}

	return []store.Suppression{entry}
}

// withNational also blocks the job's own spelling of a number, because a worker may be unable to convert it.
func (r *Report) withNational(entry store.Suppression) []store.Suppression {
	if r.nationalNumber == "" {
		return []store.Suppression{entry}
	}
	if r.nationalNumber == entry.Address {
		entry.Source = cmp.Or(entry.Source, store.SourceNational)
		return []store.Suppression{entry}
	}

	national := entry
	national.Address = r.nationalNumber
	national.Source = store.SourceNational
	national.HashOnly = true
	return []store.Suppression{entry, national}
}

// listSource identifies the vendor's list that a person has left or joined again. It is empty for other reports.
func listSource(r *store.Report) string {
	if r.Kind != notifyqtype.ReportUnsubscribed && r.Kind != notifyqtype.ReportResubscribed {
		return ""
	}
	return r.Provider + "/" + r.List
}

// withoutReversed returns the reports, except each opt-out or opt-in that a later one has reversed.
func (b *batch) withoutReversed(ctx context.Context) ([]*Report, error) {
	var addresses, kinds []string
	others := make(map[string][]store.Report)
	for _, r := range b.reports {
		if !r.isReversible() {
			continue
		}

		other := r.Report
		other.Tenant = r.tenant()
		addresses = append(addresses, r.Address)
		others[r.Address] = append(others[r.Address], other)

		if opposite := string(effects[r.Kind].opposite); !slices.Contains(kinds, opposite) {
			kinds = append(kinds, opposite)
		}
	}

	if len(addresses) == 0 {
		return b.reports, nil
	}

	stored, err := b.store.ReportsAbout(ctx, b.tx, addresses, kinds)
	if err != nil {
		return nil, err
	}
	for _, r := range stored {
		others[r.Address] = append(others[r.Address], r)
	}

	isReversed := func(r *Report) bool { return slices.ContainsFunc(others[r.Address], r.reversedBy) }
	return slices.DeleteFunc(slices.Clone(b.reports), isReversed), nil
}

func (r *Report) reversedBy(other store.Report) bool {
	if other.Kind != effects[r.Kind].opposite || other.Channel != r.Channel {
		return false
	}

	tenant := r.tenant()
	coversTenant := other.Tenant == nil || (tenant != nil && *tenant == *other.Tenant)
	isLater := cmp.Or(other.At.Compare(r.At), other.ReceivedAt.Compare(r.ReceivedAt)) > 0
	return coversTenant && isLater && listSource(&other) == listSource(&r.Report)
}
