package httpapi

import (
	"bytes"
	"context"
	"errors"
	"net/http"

	"github.com/danielgtaylor/huma/v2"
	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/api"
	"github.com/notifyq/notifyq/internal/wire/journal"
)

const exampleEvent = `{"eventId":"019b7ca9-8c88-8000-8000-0123456789ab","jobId":"019b7ca9-8c88-7abc-8000-0123456789ab","status":"SENT",` +
	`"attemptCount":1,"timestamp":"2026-01-02T03:04:05.678Z"}`

func (a *apiHandler) replayHistoryEndpoint() endpoint {
	return endpoint{
		op: huma.Operation{
			OperationID: "replay-history", Method: http.MethodPost, Path: "/replay", Summary: "Replay what happened after a backup",
			Description: "Applies stored events or a vendor's log to a restored database. The request is safe to repeat. " +
				"Events about stored users also require the users scope. Purges, and events about a tenant's stored users, require the tenants scope.",
			Tags: []string{tagNotifications},
		},
		scope: ScopeOperate, allTenants: true, transfer: true,
		query: []parameter{
			{"vendorLog", "The body is a vendor's log instead of events", &huma.Schema{Type: huma.TypeBoolean}},
			{"reason", "The reason, recorded in the audit log with the caller's name. At most 255 bytes", &huma.Schema{Type: huma.TypeString}},
		},
		body:      &bodyType{model: csvFile{}, anyText: true, example: exampleEvent, maxBytes: min(maxCSVBytes, a.cfg.MaxMemoryBytes/16)}, // parsing multiplies it
		successes: []success{{status: http.StatusOK, doc: "What was applied", body: api.ReplayedHistory{}}},
		serve:     replayHistory,
	}
}

func replayHistory(ctx context.Context, c *call) (reply, error) {
	var vendorLog bool
	if err := readBoolParameter(c.query, "vendorLog", &vendorLog); err != nil {
		return reply{}, err
	}
	p := notifyq.ReplayParams{Events: bytes.NewReader(c.body), Operation: c.operation(c.query.Get("reason"))}
	if vendorLog {
		p.Events, p.VendorLog = nil, p.Events
	} else if err := c.mayReplay(); err != nil {
		return reply{}, err
	}
	r, err := c.client.Replay(ctx, p)
	if broken, ok := errors.AsType[*notifyq.InvalidError](err); ok && (broken.Field == "Events" || broken.Field == "VendorLog") {
		err = invalidRequest("body", broken.Rule)
	}
	return reply{body: api.ReplayedHistory{
		Sent: api.ReplayCounts(r.Sent), Cancelled: api.ReplayCounts(r.Cancelled), Suppressions: api.ReplayCounts(r.Suppressions),
		Preferences: api.ReplayCounts(r.Preferences), Erasures: api.ReplayCounts(r.Erasures), Purges: api.ReplayCounts(r.Purges),
		DeadLettered: api.ReplayCounts(r.DeadLettered), Withdrawals: api.ReplayCounts(r.Withdrawals), Contacts: api.ReplayCounts(r.Contacts),
		Ignored: r.Ignored, Unmatched: uuid.UUIDs(r.Unmatched).Strings(), Failed: uuid.UUIDs(r.Failed).Strings(),
	}}, err
}

// mayReplay refuses events whose changes the caller could not make directly, because anyone can write an event.
func (c *call) mayReplay() error {
	var h journal.History
	if err := h.Read(bytes.NewReader(c.body), false); err != nil {
		return invalidRequest("body", err.Error())
	}
	for i := range h.Events {
		switch e := &h.Events[i]; {
		case e.AboutUsers() && !c.changesUsers:
			return forbidden(codeMissingScope, "Events about stored users require the users scope.")
		case (e.Type == journal.TenantPurged || e.AboutUsers() && e.Tenant != "") && !c.actsForTenants:
			return forbidden(codeMissingScope, "Purges, and events about a tenant's stored users, require the tenants scope.")
		}
	}
	return nil
}
