package suppression

import (
	"context"
	"time"

	"github.com/notifyq/notifyq/internal/policy/presend"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// refusedBefore is the LastError of a job that RefusalCheck has failed.
const refusedBefore = "the address is suppressed, because a provider has refused it before"

// RefusalCheck fails the jobs that only a provider's earlier refusal stops. The provider may have been wrong, and a redrive
// can send a failed job, but not a cancelled one.
//
// It follows the checks of digests and fallbacks, so that a digest fails instead of its items, and a fallback only if it is
// needed.
type RefusalCheck struct{ Check }

// Decide implements presend.Check.
func (RefusalCheck) Decide(_ context.Context, _ time.Time, jobs []*presend.Job) error {
	for _, j := range jobs {
		if j.Refusal != "" {
			j.Verdict = presend.Verdict{Action: presend.Fail, Reason: notifyqtype.ReasonSuppressed, Code: j.Refusal, Error: refusedBefore}
		}
	}
	return nil
}

// notePassedRefusals gives each job the entries that its success would disprove. It replaces those of an earlier check, which
// may have seen another Web Push endpoint. A success says nothing about a cc or bcc, which the server may have refused.
func (l *batchLookup) notePassedRefusals(jobs []*presend.Job) {
	for i, j := range jobs {
		j.PassedRefusals = nil
		for _, address := range l.recipientOf(i) {
			for _, e := range l.entries[address] {
				if e.IsRefusalFor(j.Claimed) && !l.exemptions[j].blocks(&e, j.Claimed) {
					j.PassedRefusals = append(j.PassedRefusals, e)
				}
			}
		}
	}
}

// RefusedForms returns the function that finds the addresses which a refusal of a job may have suppressed. international
// returns the canonical international form of a national phone number, or "".
func RefusedForms(canonical, international func(channel, address string) string) store.AddressesOf {
	check := Check{
		Canonical:     canonical,
		International: func(channel, address string) (string, bool) { return international(channel, address), true },
	}

	return func(j *store.Claimed) []string {
		forms, _ := check.appendRecipient(nil, j, Endpoint(j.Payload))
		return forms
	}
}
