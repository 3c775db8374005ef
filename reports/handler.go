package reports

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"path"
	"slices"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/intake/probe"
	"github.com/notifyq/notifyq/internal/server/httpserver"
	"github.com/notifyq/notifyq/internal/server/quota"
)

// recordTimeout plus a probe is below the vendors' own timeouts, the shortest of which is about 10 s.
const recordTimeout = 8 * time.Second

// source is one provider's webhook protocol.
type source struct {
	channel notifyq.Channel

	// parse verifies the request's signature, if the protocol has one, and converts its events. A report without a Kind
	// represents a skipped event.
	parse func(ctx context.Context, r *request) ([]notifyq.Report, error)

	// tokens, if set, are checked before the body is read.
	tokens            []string
	maxBytes          int64
	allowGET          bool
	dropsUnauthorized bool // the vendor never retries a 401, so it gets a 429 instead
	twiML             bool // Twilio logs an error if the response to an inbound message is JSON
	signsURL          bool // a database at another URL cannot verify its requests

	// parsing limits the bodies that are being parsed or stored to maxParsingBytes.
	parsing *semaphore.Weighted
}

// request is a webhook request whose body has been read.
type request struct {
	header http.Header
	query  string
	body   []byte
	now    time.Time
}

// result is the body of a successful response.
type result struct {
	Stored     int `json:"stored"`
	Duplicates int `json:"duplicates"`
	Skipped    int `json:"skipped"`
}

type handler struct {
	client  Recorder
	base    *action.Client // nil with a custom Recorder
	sources map[string]source
	auth    authLog
	probe   probe.Shared

	// memory is the budget for bodies. If the API serves the request, the API's budget applies instead.
	memory *quota.Total
	log    *slog.Logger
	onSkip func(provider string, events int)
	now    func() time.Time

	channels         []notifyq.Channel
	providerChannels map[string][]notifyq.Channel // by provider
}

func (h *handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	provider := path.Base(r.URL.Path)
	src, ok := h.sources[provider]
	if !ok {
		httpserver.NotFound(w, r)
		return
	}

	hop, err := hopOf(r, src)
	if err != nil {
		h.failRequest(w, r, provider, src, err)
		return
	}

	counts, err := h.receive(w, r.WithContext(action.WithReportHop(r.Context(), hop)), provider, src)
	if err != nil {
		h.failRequest(w, r, provider, src, err)
		return
	}

	// A request without events may be a vendor's unsigned check of the URL.
	if counts != (result{}) {
		h.noteAuth(r.Context(), provider, true)
	}

	if hop.Moved && hop.HasNext {
		writeError(w, r, errMoved)
		return
	}

	if src.twiML {
		w.Header().Set("Content-Type", "text/xml")
		_, _ = io.WriteString(w, "<Response/>")
		return
	}

	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(counts) // a failed write means that the client is gone
}

// hopHeader is set by the proxy of docs/reference/shards.md. Without it, no request gets a 410, which makes some vendors disable
// the webhook.
const hopHeader = "Notifyq-Hop"

func hopOf(r *http.Request, src source) (*action.ReportHop, error) {
	switch r.Header.Get(hopHeader) {
	case "":
		return &action.ReportHop{}, nil
	case "first":
		return &action.ReportHop{HasNext: !src.signsURL}, nil
	case "middle":
		return &action.ReportHop{Repeated: true, HasNext: true}, nil
	case "last":
		return &action.ReportHop{Repeated: true}, nil
	}
	return nil, invalid(hopHeader, "must be first, middle or last")
}

// failRequest logs a failed request and responds to it.
func (h *handler) failRequest(w http.ResponseWriter, r *http.Request, provider string, src source, err error) {
	if e, ok := errors.AsType[*statusError](err); ok && e.code == codeUnauthorized {
		h.noteAuth(r.Context(), provider, false)
		if src.dropsUnauthorized {
			err = &statusError{status: http.StatusTooManyRequests, code: e.code, text: e.text}
		}
	}

	h.log.WarnContext(r.Context(), "reports.request_failed", "provider", provider, "error", err)
	writeError(w, r, err)
}

func (h *handler) receive(w http.ResponseWriter, r *http.Request, provider string, src source) (result, error) {
	methodAllowed := r.Method == http.MethodPost || (r.Method == http.MethodGet && src.allowGET)
	if !methodAllowed {
		w.Header().Set("Allow", http.MethodPost)
		if src.allowGET {
			w.Header().Add("Allow", http.MethodGet)
		}
		return result{}, errMethod
	}

	if src.tokens != nil && !hasToken(r, src.tokens) {
		w.Header().Set("WWW-Authenticate", `Basic realm="notifyq reports"`)
		w.Header().Set("Connection", "close")
		return result{}, unauthorized("the token is missing or wrong")
	}

	// The sender counts as anonymous, because most signatures can be verified only after the body is read.
	memory := httpserver.Memory(r.Context(), h.memory).Part(httpserver.Anonymous, provider)
	defer memory.Release()

	body, err := readBody(w, r, src.maxBytes, memory)
	if err != nil {
		w.Header().Set("Connection", "close") // respond without waiting for the rest of the body
		return result{}, err
	}

	// Some events are never sent again, so a vendor that stops waiting must not cancel the write.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), recordTimeout)
	defer cancel()

	if err := src.parsing.Acquire(ctx, int64(len(body))); err != nil {
		return result{}, errOverloaded
	}
	defer src.parsing.Release(int64(len(body)))

	events, err := src.parse(ctx, &request{header: r.Header, query: r.URL.RawQuery, body: body, now: h.now()})
	if err != nil {
		return result{}, err
	}

	return h.record(ctx, provider, src.channel, events)
}

func (h *handler) record(ctx context.Context, provider string, channel notifyq.Channel, events []notifyq.Report) (result, error) {
	// Drop the skipped events. Keep each report's position in the request, so that an error can name it.
	reports := events[:0]
	var positions []int
	for i, r := range events {
		if r.Kind == "" {
			continue
		}

		r.Provider = cmp.Or(r.Provider, provider)
		r.Channel = cmp.Or(r.Channel, channel)
		reports = append(reports, r)
		positions = append(positions, i)
	}
	counts := result{Skipped: len(events) - len(reports)}

	// If some channels are unknown, store the other reports before failing. The vendor's retry adds the rest.
	copies, copiesErr := h.copyToOtherChannels(ctx, provider, channel, reports)
	reports = append(reports, copies...)

	for batch := range slices.Chunk(reports, notifyq.MaxReports) {
		recorded, err := h.client.RecordReports(ctx, batch)
		if err != nil {
			if probe.TimedOut(ctx, err) && h.databaseResponds(ctx) {
				return result{}, errTimedOut
			}
			return result{}, fmt.Errorf("record reports: %w", withRequestPosition(err, positions))
		}

		counts.Stored += recorded.Stored
		counts.Duplicates += recorded.Duplicates
		counts.Skipped += recorded.Ignored
	}

	if copiesErr != nil {
		return result{}, copiesErr
	}

	if counts.Skipped > 0 && h.onSkip != nil {
		h.onSkip(provider, counts.Skipped)
	}
	return counts, nil
}

// databaseResponds probes the database. It returns false for a custom Recorder.
func (h *handler) databaseResponds(ctx context.Context) bool {
	if h.base == nil {
		return false
	}

	return h.probe.Responds(ctx, h.base.Store, h.base.Pool, probe.Timeout)
}
