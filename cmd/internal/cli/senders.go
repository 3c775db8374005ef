package cli

import (
	"context"
	"encoding/json"
	"flag"
	"net/http"
	"net/url"

	"github.com/notifyq/notifyq/internal/wire/api"
)

func sendersCommand() command {
	return command{
		name:    "senders",
		args:    "show|set|delete TENANT [SENDER...]",
		summary: "show or change the senders that a tenant's emails may use",
		details: "set replaces the stored list with the given addresses and domains. An empty list refuses every sender outside EMAIL_SENDERS.",
		example: "notifyq senders set acme acme.example billing@pay.example -reason verified",
		access:  "the scope tenants",
		prepare: func(flags *flag.FlagSet) runFunc {
			reason := bindReason(flags)
			return func(s *session, ctx context.Context, args []string) error {
				if len(args) < 2 || args[1] == "" || (args[0] != "set" && len(args) > 2) {
					return usageError("expected an action and one tenant; only set takes senders")
				}

				action := args[0]
				tenant := args[1]
				senders := args[2:]

				err := s.sendersAction(ctx, action, "/tenants/"+url.PathEscape(tenant)+"/senders", senders, reason)
				if action != "set" && hasStatus(err, http.StatusNotFound) {
					return &exitError{code: exitNotFound, text: "the tenant has no stored list of senders"}
				}

				return err
			}
		},
	}
}

// sendersRequest is the body of PUT /tenants/{tenant}/senders.
type sendersRequest struct {
	Senders []string `json:"senders"`
	Reason  string   `json:"reason"`
}

func (s *session) sendersAction(ctx context.Context, action, path string, senders []string, reason *string) error {
	var list api.TenantSenders
	var raw json.RawMessage
	none := "The stored list is empty."
	var err error
	switch action {
	case "show":
		raw, err = s.get(ctx, path, &list)
	case "set":
		if err := s.requireReason(ctx, reason); err != nil {
			return err
		}
		raw, err = s.request(ctx, http.MethodPut, path, sendersRequest{Senders: senders, Reason: *reason}, &list)
	case "delete":
		none = "Deleted the stored list."
		if err := s.requireReason(ctx, reason); err != nil {
			return err
		}
		raw, err = s.request(ctx, http.MethodDelete, path+"?reason="+url.QueryEscape(*reason), nil, &list)
	default:
		return usageError("unknown action %s: expected show, set or delete", action)
	}
	if err != nil {
		return err
	}

	if len(list.Senders) == 0 {
		return s.printResult(raw, none)
	}
	return s.printResult(raw, list.Senders...)
}
