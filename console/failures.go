package console

import (
	"cmp"
	"context"
	"net/http"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
)

// maxFailureKinds limits the page to the most frequent failure groups.
const maxFailureKinds = 100

// failureKind is a group of failures with the same error.
type failureKind struct {
	notifyq.FailureKind
	Cause      string // the masked error, or a description if there is none
	Redrivable bool   // whether to offer a bulk redrive filtered by this error
}

// failures serves recent failures, grouped by error.
func (s *site) failures(req *request) error {
	found, err := s.latestFailures(req)
	if err != nil {
		return err
	}
	shown := found.Value.Kinds[:min(len(found.Value.Kinds), maxFailureKinds)]
	kinds := make([]failureKind, len(shown))
	for i, kind := range shown {
		kinds[i] = failureKind{kind, causeOf(kind.Error), req.viewer.MayOperate && kind.JobID != uuid.Nil && causes[kind.Error] == ""}
	}
	req.render(http.StatusOK, "failures", "Failures", struct {
		Unavailable    bool
		Kinds          []failureKind
		LookedAt, More int
	}{found.Unavailable, kinds, found.Value.LookedAt, len(found.Value.Kinds) - len(kinds)})
	return nil
}

// latestFailures uses the cached overview unless the viewer is limited to one tenant.
func (s *site) latestFailures(req *request) (found part[notifyq.Failures], err error) {
	if req.viewer.Tenant == nil {
		o, err := s.overviews.latest(req.ctx())
		if err != nil {
			return found, err
		}
		return o.Failures, nil
	}
	g := newLoader(s.options.Logger)
	load(req.ctx(), g, &found, func(ctx context.Context) (notifyq.Failures, error) {
		return req.client.Failures(ctx, notifyq.FailuresParams{})
	})
	return found, g.wait()
}

// causes describes failures that have a reason code but no error message.
var causes = map[string]string{
	"":                         "No error was recorded.",
	notifyq.ReasonExpired:      "The job expired before it could be sent.",
	notifyq.ReasonRefused:      "The provider rejected the job without an error message.",
	notifyq.ReasonExhausted:    "The last attempt failed without an error message.",
	notifyq.ReasonLeaseExpired: "The lease expired before a worker recorded a result.",
	notifyq.ReasonAmbiguous:    "The outcome is unknown: the provider may have accepted the job.",
}

func causeOf(kind string) string { return cmp.Or(causes[kind], "“"+maskedText(kind)+"”") }
