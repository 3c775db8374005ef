package httpapi

import (
	"bytes"
	"context"
	"errors"
	"net/http"

	"github.com/danielgtaylor/huma/v2"
	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/server/auth"
	"github.com/notifyq/notifyq/internal/server/route"
	"github.com/notifyq/notifyq/internal/wire/api"
	"github.com/notifyq/notifyq/internal/wire/journal"
)

const exampleEvent = `{"eventId":"019b7ca9-8c88-8000-8000-0123456789ab","jobId":"019b7ca9-8c88-7abc-8000-0123456789ab","status":"SENT",` +
	`"attemptCount":1,"timestamp":"2026-01-02T03:04:05.678Z"}`

// replayMemoryDivisor limits a replay's body to a fraction of the memory, because parsing needs several times its size.
const replayMemoryDivisor = 16

func (a *apiHandler) replayRoutes() []route.Route {
	return []route.Route{{
		Op: huma.Operation{
			OperationID: "replay-history",
			Method:      http.MethodPost,
			Path:        "/replay",
			Summary:     "Replay what happened after a backup",
			Description: "Applies stored events or a vendor's log to a restored database. The request is safe to repeat. " +
				"Events about stored users also require the users scope. Purges, and events about a tenant's stored users, require the tenants scope.",
			Tags: []string{tagNotifications},
		},
		Scope:      auth.ScopeOperate,
		AllTenants: true,
		Transfer:   true,
		Query: []route.Parameter{
			route.Boolean("vendorLog", "The body is a vendor's log instead of events"),
			reasonParameter(),
		},
		Body:         &route.Body{File: route.PlainText, Example: exampleEvent},
		MaxBodyBytes: min(maxCSVBytes, a.cfg.MaxMemoryBytes/replayMemoryDivisor),
		Successes:    route.OK[api.ReplayedHistory]("What was applied"),
		Serve:        replayHistory,
	}}
}

func replayHistory(ctx context.Context, c *route.Call) (route.Reply, error) {
	vendorLog, err := c.Bool("vendorLog")
	if err != nil {
		return route.Reply{}, err
	}

	params := notifyq.ReplayParams{Operation: queryOperation(c)}
	if vendorLog {
		params.VendorLog = bytes.NewReader(c.Body)
	} else {
		if err := mayReplay(c); err != nil {
			return route.Reply{}, err
		}
		params.Events = bytes.NewReader(c.Body)
	}

	r, err := c.Client.Replay(ctx, params)
	if err != nil {
		invalid, ok := errors.AsType[*notifyq.InvalidError](err)
		if ok && (invalid.Field == "Events" || invalid.Field == "VendorLog") {
			return route.Reply{}, invalidRequest("body", invalid.Rule)
		}
		return route.Reply{}, err
	}

	return route.Reply{Body: api.ReplayedHistory{
		Sent:         api.ReplayCounts(r.Sent),
		Cancelled:    api.ReplayCounts(r.Cancelled),
		Suppressions: api.ReplayCounts(r.Suppressions),
		Preferences:  api.ReplayCounts(r.Preferences),
		Erasures:     api.ReplayCounts(r.Erasures),
		Purges:       api.ReplayCounts(r.Purges),
		DeadLettered: api.ReplayCounts(r.DeadLettered),
		Withdrawals:  api.ReplayCounts(r.Withdrawals),
		Contacts:     api.ReplayCounts(r.Contacts),
		Ignored:      r.Ignored,
		Unmatched:    uuid.UUIDs(r.Unmatched).Strings(),
		Failed:       uuid.UUIDs(r.Failed).Strings(),
	}}, nil
}

// mayReplay refuses events whose changes the caller could not make directly, because anyone can write an event.
func mayReplay(c *route.Call) error {
	var h journal.History
	if err := h.Read(bytes.NewReader(c.Body), false); err != nil {
		return invalidRequest("body", err.Error())
	}

	for i := range h.Events {
		e := &h.Events[i]
		if e.AboutUsers() && !c.ChangesUsers {
			return forbidden(codeMissingScope, "Events about stored users require the users scope.")
		}

		changesTenant := e.Type == journal.TenantPurged || (e.AboutUsers() && e.Tenant != "")
		if changesTenant && !c.ActsForTenants {
			return forbidden(codeMissingScope, "Purges, and events about a tenant's stored users, require the tenants scope.")
		}
	}
	return nil
}
