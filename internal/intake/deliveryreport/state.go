package deliveryreport

import (
	"context"
	"encoding/json"
	"maps"
	"slices"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// updateJobs raises the jobs' delivery states and writes the events. A report about a copy leaves the state unchanged.
func (b *batch) updateJobs(ctx context.Context) error {
	changed := make(map[uuid.UUID]store.ReportedJob)
	var events []store.DetailedEvent
	for _, r := range b.reports {
		state := effects[r.Kind].state
		if r.job == nil || state == "" || r.Result != Stored {
			continue
		}

		if r.job.HasFallback {
			b.changedJobs = append(b.changedJobs, r.JobID)
		}

		raises := !r.isCopy && stateRank(state) > stateRank(r.job.State)
		if raises {
			r.job.State = state
			r.job.StateAt = r.At
			changed[r.JobID] = *r.job
		}

		// An outdated or repeated report gets an event only if it is a hard bounce.
		needsEvent := raises || r.isCopy || (r.Kind == notifyqtype.ReportBounced && !r.job.Erased)
		if needsEvent && (r.Events || b.rules.Has(store.RuleWebhookEndpoints)) {
			events = append(events, r.event(state))
		}
	}

	if err := b.store.SetDeliveryStates(ctx, b.tx, slices.Collect(maps.Values(changed))); err != nil {
		return err
	}

	return b.store.PublishJobEvents(ctx, b.tx, events)
}

// eventBody has no address or diagnostic text, because events outlive erasure.
type eventBody struct {
	EventID       uuid.UUID `json:"eventId"`
	Type          string    `json:"type"`
	JobID         uuid.UUID `json:"jobId"`
	DeliveryState string    `json:"deliveryState,omitempty"`
	Kind          string    `json:"kind"`
	Copy          bool      `json:"copy"`
	Provider      string    `json:"provider"`
	Code          string    `json:"code,omitempty"`
	Timestamp     string    `json:"timestamp"`
}

func (r *Report) event(state notifyqtype.DeliveryState) store.DetailedEvent {
	e := store.DetailedEvent{
		EventDetails: r.job.EventDetails,
		ID:           uuid.Must(uuid.NewV7()),
		Topic:        "notification." + string(state),
		Key:          r.JobID.String(),
		JobID:        r.JobID,
		RecipientKey: r.job.RecipientKey,
		Outbox:       r.Events,
	}

	e.Body, _ = json.Marshal(eventBody{ // these types always encode
		EventID:       e.ID,
		Type:          e.Topic,
		JobID:         r.JobID,
		DeliveryState: string(r.job.State),
		Kind:          string(r.Kind),
		Copy:          r.isCopy,
		Provider:      r.Provider,
		Code:          r.Code,
		Timestamp:     r.At.UTC().Format("2006-01-02T15:04:05.000Z"),
	})

	return e
}
