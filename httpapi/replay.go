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
	"github.com/notifyq/notifyq/notifyqtype"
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

func replayHistory(ctx context.Context, call *route.Call) (route.Reply, error) {
	vendorLog, err := call.Bool("vendorLog")
	if err != nil {
		return route.Reply{}, err
	}

	params := notifyq.ReplayParams{Operation: queryOperation(call)}
	if vendorLog {
		params.VendorLog = bytes.NewReader(call.Body)
	} else {
		if err := authorizeReplay(call); err != nil {
			return route.Reply{}, err
		}
		params.Events = bytes.NewReader(call.Body)
	}

	result, err := call.Client.Replay(ctx, params)
	if err != nil {
		invalid, ok := errors.AsType[*notifyq.InvalidError](err)
		if ok && (invalid.Field == "Events" || invalid.Field == "VendorLog") {
			return route.Reply{}, invalidRequest("body", invalid.Rule)
		}
		return route.Reply{}, err
	}

	return route.Reply{Body: api.ReplayedHistory{
		Sent:         api.ReplayCounts(result.Sent),
		Cancelled:    api.ReplayCounts(result.Cancelled),
		Suppressions: api.ReplayCounts(result.Suppressions),
		Preferences:  api.ReplayCounts(result.Preferences),
		Erasures:     api.ReplayCounts(result.Erasures),
		Purges:       api.ReplayCounts(result.Purges),
		DeadLettered: api.ReplayCounts(result.DeadLettered),
		Withdrawals:  api.ReplayCounts(result.Withdrawals),
		Contacts:     api.ReplayCounts(result.Contacts),
		Ignored:      result.Ignored,
		Unmatched:    uuid.UUIDs(result.Unmatched).Strings(),
		Failed:       uuid.UUIDs(result.Failed).Strings(),
	}}, nil
}

// authorizeReplay refuses events whose changes the caller could not make directly, because anyone can write an event.
func authorizeReplay(call *route.Call) error {
	var h journal.History
	if err := h.Read(bytes.NewReader(call.Body), false); err != nil {
		return invalidRequest("body", err.Error())
	}

	for i := range h.Events {
		e := &h.Events[i]
		if e.AboutUsers() && !call.ChangesUsers {
			return forbidden(codeMissingScope, "Events about stored users require the users scope.")
		}

		changesTenant := e.Type == notifyqtype.TopicTenantPurged || (e.AboutUsers() && e.Tenant != "")
		if changesTenant && !call.ActsForTenants {
			return forbidden(codeMissingScope, "Purges, and events about a tenant's stored users, require the tenants scope.")
		}
	}
	return nil
}
