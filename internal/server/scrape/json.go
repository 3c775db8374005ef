package scrape

import (
	"encoding/json"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/notifyq/notifyq"
)

// overview is the JSON form.
type overview struct {
	Jobs            jobCounts     `json:"jobs"`
	QueueLagSeconds float64       `json:"queueLagSeconds"`
	Webhooks        webhookCounts `json:"webhooks"`
	Estimated       bool          `json:"estimated"`
}

type jobCounts struct {
	Pending      int64 `json:"pending"`
	Processing   int64 `json:"processing"`
	Sent         int64 `json:"sent"`
	Failed       int64 `json:"failed"`
	DeadLettered int64 `json:"deadLettered"`
	Cancelled    int64 `json:"cancelled"`
}

type webhookCounts struct {
	Pending   int64 `json:"pending"`
	Delivered int64 `json:"delivered"`
	GivenUp   int64 `json:"givenUp"` // includes events held for a disabled endpoint
}

// maxAge limits the age of the values. With a healthy database, a pause and two samples take at most 50 s.
const maxAge = time.Minute

// serveJSON responds to stale values with a 503, because few callers read the Age header.
func (h *Handler) serveJSON(w http.ResponseWriter, r *http.Request) {
	last := h.sampler.Fresh(r.Context())
	if last == nil {
		writeUnavailable(w, r, "No metrics have been read from the database yet.")
		return
	}
	if time.Since(last.At) > maxAge {
		writeUnavailable(w, r, "The metrics are stale because the database has been unavailable for over a minute.")
		return
	}

	jobs := last.Stats.Jobs
	text, _ := json.Marshal(overview{ // encoding numbers and booleans cannot fail
		Jobs: jobCounts{
			Pending:      jobs[notifyq.StatusPending],
			Processing:   jobs[notifyq.StatusProcessing],
			Sent:         jobs[notifyq.StatusSent],
			Failed:       jobs[notifyq.StatusFailed],
			DeadLettered: jobs[notifyq.StatusDeadLettered],
			Cancelled:    jobs[notifyq.StatusCancelled],
		},
		QueueLagSeconds: last.Stats.QueueLag.Seconds(),
		Webhooks: webhookCounts{
			Pending:   last.Stats.Outbox.Pending,
			Delivered: last.Stats.Outbox.Published,
			GivenUp:   last.Stats.Outbox.Parked,
		},
		Estimated: last.Stats.Estimated || last.Stats.Outbox.Estimated,
	})

	w.Header().Set("Age", strconv.Itoa(int(last.Age().Seconds())))
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	_, _ = w.Write(append(text, '\n'))
}

// prefersJSON reports whether Accept names JSON and ranks no Prometheus format higher. */* selects text.
func prefersJSON(accept []string) bool {
	var jsonQuality, textQuality float64
	for part := range strings.SplitSeq(strings.Join(accept, ","), ",") {
		name, parameters, _ := strings.Cut(part, ";")
		q := parseQuality(parameters)
		switch strings.ToLower(strings.TrimSpace(name)) {
		case "application/json":
			jsonQuality = max(jsonQuality, q)
		case "text/plain", "application/openmetrics-text", "text/*":
			textQuality = max(textQuality, q)
		}
	}

	return jsonQuality > 0 && jsonQuality >= textQuality
}

func parseQuality(parameters string) float64 {
	for parameter := range strings.SplitSeq(parameters, ";") {
		name, value, _ := strings.Cut(parameter, "=")
		if !strings.EqualFold(strings.TrimSpace(name), "q") {
			continue
		}

		q, err := strconv.ParseFloat(strings.TrimSpace(value), 64)
		if err != nil {
			return 0
		}
		if q >= 0 && q <= 1 {
			return q
		}
		return 0
	}

	return 1
}
