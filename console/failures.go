package console

import (
	"cmp"
	"context"
	"net/http"
	"strings"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store"
)

// maxFailureKinds limits the page to the most frequent failure groups.
const maxFailureKinds = 100

// failureKind is a group of failures with the same error.
type failureKind struct {
	notifyq.FailureKind
	Cause string // the masked error, or a description if there is none

	Redrive *store.Redrive // an unfinished one that may have some of these jobs
	Covered bool           // it has all of them
}

// Unselectable reports whether the group lacks an error that a redrive could filter by.
func (k failureKind) Unselectable() bool { return reasonDescriptions[k.Error] != "" }

// findRedrive notes the unfinished redrive that has the most of the group's jobs.
func (k *failureKind) findRedrive(unfinished []store.Redrive, tenant *string) {
	jobs := store.Choice{
		Bulk:        store.Bulk{Status: failedStatusNumber(k.Status), Tenant: tenant},
		Channel:     string(k.Channel),
		Before:      k.LatestAt.Add(time.Microsecond),
		ErrorFilter: store.ErrorFilter{Kind: k.Error},
	}

	for i := range unfinished {
		both, ok := unfinished[i].Overlap(jobs)
		if !ok || !strings.Contains(strings.ToLower(k.Error), strings.ToLower(both.Contains)) {
			continue
		}

		k.Redrive = &unfinished[i]
		narrower := both.Tenant != tenant || both.RecipientKeys != nil || both.Created != store.Period{} || !both.Since.IsZero()
		if !narrower && both.Before.Equal(jobs.Before) {
			k.Covered = true
			return
		}
	}
}

// Token identifies the group in URLs.
func (k failureKind) Token() string { return failureToken(k.JobID, k.Error) }

// failuresPage is the template data for the list of failure groups.
type failuresPage struct {
	Unavailable bool
	At          time.Time
	Kinds       []failureKind
	LookedAt    int
	More        int
}

// serveFailures serves recent failures, grouped by error.
func (s *site) serveFailures(req *request) error {
	found := s.latestFailures(req)
	shown, omitted := truncate(found.Value.Kinds, maxFailureKinds)
	unfinished := loadOne(req.ctx(), req.parts, req.unfinishedRedrives)

	kinds := make([]failureKind, len(shown))
	for i, kind := range shown {
		kinds[i] = failureKind{FailureKind: kind, Cause: causeOf(kind.Error)}
		kinds[i].findRedrive(unfinished.Value, req.base.Tenant)
	}

	page := failuresPage{
		Unavailable: found.Unavailable,
		At:          found.At,
		Kinds:       kinds,
		LookedAt:    found.Value.LookedAt,
		More:        omitted,
	}
	req.render(http.StatusOK, "failures", "Failures", page)
	return nil
}

// latestFailures uses the cache unless the viewer is limited to one tenant.
func (s *site) latestFailures(req *request) part[notifyq.Failures] {
	if req.viewer.Tenant != nil {
		return req.loadFailures(req.ctx())
	}
	return req.cache().failures.latest(req.ctx())
}

func (b backend) loadFailures(ctx context.Context) part[notifyq.Failures] {
	return loadOne(ctx, b.parts, func(ctx context.Context) (notifyq.Failures, error) {
		return b.client.Failures(ctx, notifyq.FailuresParams{})
	})
}

// reasonDescriptions describes failures that have a reason code but no error message.
var reasonDescriptions = map[string]string{
	"":                         "No error was recorded.",
	notifyq.ReasonExpired:      "The job expired before it could be sent.",
	notifyq.ReasonRefused:      "The provider rejected the job without an error message.",
	notifyq.ReasonStateLost:    "The state of the fallback's primary job was deleted.",
	notifyq.ReasonNotAllowed:   "The list of allowed recipients refused the job.",
	notifyq.ReasonExhausted:    "The last attempt failed without an error message.",
	notifyq.ReasonLeaseExpired: "The lease expired before a worker recorded a result.",
	notifyq.ReasonAmbiguous:    "The outcome is unknown: the provider may have accepted the job.",
}

func causeOf(kind string) string { return cmp.Or(reasonDescriptions[kind], maskedText(kind)) }
