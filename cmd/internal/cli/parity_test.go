package cli

import (
	"flag"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/server/standalone"
	"github.com/notifyq/notifyq/users"
)

// surface maps the names in one interface to whether the parity table must list them.
type surface map[string]bool

// goSurface requires the methods that write to the audit log.
func goSurface() surface {
	names := surface{}
	for method := range reflect.TypeFor[*notifyq.Client]().Methods() {
		last := method.Type.In(method.Type.NumIn() - 1)
		audited := last == reflect.TypeFor[notifyq.Operation]()
		if !audited && last.Kind() == reflect.Struct {
			_, audited = last.FieldByName("Operation")
		}
		names[method.Name] = audited
	}
	for _, handle := range []reflect.Type{reflect.TypeFor[notifyq.Group](), reflect.TypeFor[notifyq.Policies](), reflect.TypeFor[notifyq.Suppressions](), reflect.TypeFor[notifyq.Limits](), reflect.TypeFor[notifyq.WebhookEndpoints]()} {
		for method := range handle.Methods() {
			names[handle.Name()+"."+method.Name] = false
		}
	}
	for method := range reflect.TypeFor[*users.Client]().Methods() {
		names["users.Client."+method.Name] = false
	}
	return names
}

func httpSurface(t *testing.T) surface {
	patterns, err := standalone.Patterns()
	require.NoError(t, err)
	names, operation := surface{}, regexp.MustCompile(` /(notifications|recipients|redrives|groups|channels|events|webhook-endpoints)`)
	for _, pattern := range patterns {
		names[pattern] = operation.MatchString(pattern)
	}
	return names
}

// cliSurface includes each command with each of its actions and flags.
func cliSurface() surface {
	names := surface{}
	for _, c := range commands() {
		for _, action := range append(regexp.MustCompile(`[a-z]+`).FindAllString(c.args, -1), "") {
			name := strings.TrimSpace(c.name + " " + action)
			names[name] = action == ""
			flagsOf(&c).VisitAll(func(f *flag.Flag) { names[name+" -"+f.Name] = false })
		}
	}
	return names
}

// consoleSurface requires the forms. It reads the source, because the console does not export its routes.
func consoleSurface(t *testing.T) surface {
	source, err := os.ReadFile("../../../console/console.go")
	require.NoError(t, err)
	names := surface{}
	for _, route := range regexp.MustCompile(`"(GET|POST) (\S+)": +(\w+)`).FindAllStringSubmatch(string(source), -1) {
		if path := strings.TrimSuffix(route[2], "{$}"); route[3] != "redirectUp" {
			names[path] = names[path] || route[1] == "POST"
		}
	}
	return names
}

// operations has the names of each operation in Go, HTTP, the CLI and the console. Commas separate several names.
var operations = [][4]string{
	{"Health", "GET /status", "status, check", "/"},
	{"List", "GET /notifications, POST /notifications/search", "list, tail", "/activity, /find"},
	{"Get, Attempts", "GET /notifications/{id}, GET /notifications/{id}/attempts", "show", "/jobs/{id}"},
	{"Explain", "GET /notifications/{id}/explain", "explain", "/jobs/{id}"},
	{"Operations, JobEvents, Reports", "GET /notifications/{id}/history", "history", "/jobs/{id}"},
	{"AuditLog", "GET /audit-log", "audit", "/audit"},
	{"Tenants", "GET /tenants", "tenants", "/tenants"},
	{"Reveal", "POST /notifications/{id}/reveal", "reveal", "/jobs/{id}/reveal"},
	{"SendNow", "POST /notifications/{id}/send-now", "send-now", "/jobs/{id}/send-now"},
	{"Cancel", "POST /notifications/{id}/cancel, DELETE /notifications/{id}", "cancel", "/jobs/{id}/cancel"},
	{"CancelMany", "POST /notifications/cancel", "cancel -channel", "/activity/cancel"},
	{"ListGroups", "GET /groups", "group list", "/groups"},
	{"Group.Progress", "GET /groups/{group}", "group", "/groups"},
	{"Group.Pause", "POST /groups/{group}/pause", "group pause", "/groups/pause"},
	{"Group.Resume", "POST /groups/{group}/resume", "group resume", "/groups/resume"},
	{"Group.Cancel", "POST /groups/{group}/cancel", "group cancel", "/groups/cancel"},
	{"Group.InAllTenants", "POST /groups/{group}/pause", "group pause -all-tenants", "/groups"},
	{"Policies.List", "GET /policies", "policies", "/policies"},
	{"Limits.List, Limits.Get", "GET /limits, GET /tenants/{tenant}/limits", "limits", "/tenants"},
	{"Limits.Set", "PUT /tenants/{tenant}/limits, DELETE /tenants/{tenant}/limits", "limits set", "/tenants/limits"},
	{"Limits.Update", "PATCH /tenants/{tenant}/limits", "limits pause, limits resume", "/tenants/pause, /tenants/resume"},
	{"Suppressions.List", "GET /suppressions, POST /suppressions/search", "suppressions, suppressions list", "/suppressions"},
	{"Suppressions.Add", "POST /suppressions", "suppressions add", "/suppressions/new"},
	{"Suppressions.Remove", "DELETE /suppressions/{id}, POST /suppressions/remove", "suppressions remove", "/suppressions/{id}/remove"},
	{"Erase", "POST /recipients/erase", "erase", "/erase, /jobs/{id}/erase"},
	{"users.Client.List", "GET /users, POST /users/search", "users, users list", "/users"},
	{"users.Client.Explain", "GET /users/{user}/explain", "users show", "/users/{ref}, /users/{ref}/reveal"},
	{"users.Client.Export", "POST /users/{user}/export", "users export", "/users/{ref}/export"},
	{"users.Client.Erase", "POST /users/{user}/erase", "users erase", "/users/{ref}/erase"},
	{"Failures", "GET /failures", "failures", "/failures"},
	{"Redrive", "POST /notifications/{id}/retry", "redrive", "/jobs/{id}/redrive"},
	{"StartRedrive, RedriveMany", "POST /redrives, POST /notifications/retry", "redrive -status", "/redrives/new"},
	{"Redrives, GetRedrive", "GET /redrives, GET /redrives/{id}", "redrives", "/redrives"},
	{"PauseRedrive", "POST /redrives/{id}/pause", "redrives pause", "/redrives/{id}/pause"},
	{"ResumeRedrive", "POST /redrives/{id}/resume", "redrives resume", "/redrives/{id}/resume"},
	{"CancelRedrive", "POST /redrives/{id}/cancel", "redrives cancel", "/redrives/{id}/cancel"},
	{"ChannelStates, Holds", "GET /channels, GET /holds", "status", "/channels"},
	{"PauseChannel", "POST /channels/{channel}/pause", "pause", "/channels/{channel}/pause"},
	{"ResumeChannel", "POST /channels/{channel}/resume", "resume", "/channels/{channel}/resume"},
	{"Workers", "GET /workers", "workers", "/channels"},
	{"Endpoints", "GET /webhook-endpoints", "webhooks", "/receivers"},
	{"EnableEndpoint", "POST /webhook-endpoints/{name}/enable", "enable", "/receivers/enable"},
	{"WebhookEndpoints.List", "GET /webhook-endpoints", "webhooks -all", "/webhooks"},
	{"WebhookEndpoints.Create", "POST /webhook-endpoints", "webhooks create", "/webhooks"},
	{"WebhookEndpoints.Get", "GET /webhook-endpoints/{name}", "webhooks show", "/webhooks/{name}"},
	{"WebhookEndpoints.Update", "PATCH /webhook-endpoints/{name}", "webhooks update", "/webhooks/{name}"},
	{"WebhookEndpoints.Delete", "DELETE /webhook-endpoints/{name}", "webhooks delete", "/webhooks/{name}/delete"},
	{"WebhookEndpoints.Enable", "POST /webhook-endpoints/{name}/enable", "webhooks enable", "/webhooks/{name}/enable"},
	{"WebhookEndpoints.Disable", "POST /webhook-endpoints/{name}/disable", "webhooks disable", "/webhooks/{name}/disable"},
	{"WebhookEndpoints.RotateSecret", "POST /webhook-endpoints/{name}/rotate-secret", "webhooks rotate", "/webhooks/{name}/rotate"},
	{"WebhookEndpoints.SendTest", "POST /webhook-endpoints/{name}/test", "webhooks test", "/webhooks/{name}/test"},
	{"WebhookEndpoints.Deliveries", "GET /webhook-endpoints/{name}/deliveries", "webhooks deliveries", "/webhooks/{name}"},
	{"WebhookEndpoints.Delivery", "GET /webhook-endpoints/{name}/deliveries/{eventId}", "webhooks delivery", "/webhooks/{name}/deliveries/{event}"},
	{"WebhookEndpoints.Replay", "POST /webhook-endpoints/{name}/replay", "webhooks replay", "/webhooks/{name}/replay"},
	{"ListParked", "GET /events/parked", "events", "/receivers/events"},
	{"ListBlocked", "GET /events/blocked", "events -blocked", "/receivers/blocked"},
	{"DiscardEvent", "POST /events/{id}/discard", "events discard", "/receivers/blocked/{id}/discard"},
	{"DiscardEvents", "POST /events/discard", "events discard -topic", "/receivers/topic/count, /receivers/topic/discard"},
	{"ListParked", "GET /events/failing", "events -topic", "/receivers/topic"},
	{"RedriveEvent", "POST /events/{id}/retry", "events redrive", "/receivers/events/{id}/resend, /receivers/blocked/{id}/resend"},
	{"RedriveEvents", "POST /events/retry", "events redrive -all", "/receivers/events/resend, /receivers/topic/resend"},
}

// exceptions are the operations that some interface lacks on purpose. docs/reference/cli.md tells users about them.
var exceptions = [][4]string{
	{"Schedule", "POST /notifications, POST /notifications/batch", "send", ""},
	{"CancelTx, CancelSQLTx, CancelByKeyTx, CancelByKeySQLTx, PublishTx", "", "", ""},
	{"CancelByKey", "POST /notifications/cancel-by-key", "cancel -key", ""},
	{"users.Client.RetractForUser", "POST /users/{user}/retract", "users retract", ""},
	{"ListRefusedRequests", "GET /notice-requests/refused", "requests", ""},
	{"RetryRequests", "POST /notice-requests/retry", "requests retry", ""},
	{"DiscardRequests", "POST /notice-requests/discard", "requests discard", ""},
	{"StopRequests", "POST /notice-requests/stop", "requests stop", ""},
	{"Policies.Update", "PATCH /policies/{category}", "policies update", ""},
	{"Deliverability", "GET /deliverability", "deliverability", ""}, // the console has the counts on other pages
	{"Usage", "GET /usage", "usage", ""},
	{"SetBudget, DeleteBudget", "PUT /channels/{channel}/budget, DELETE /channels/{channel}/budget", "budgets", ""},
	{"RecordReports", "", "bounce", ""}, // the routes for reports are not part of the API
	{"Limits.Defaults, Limits.UpdateDefaults", "GET /limits/defaults, PUT /limits/defaults, PATCH /limits/defaults, DELETE /limits/defaults", "limits set -defaults", ""},
	{"PurgeTenant, GetPurge", "POST /tenants/{tenant}/purge, GET /tenants/{tenant}/purge", "purge", ""},
	{"Replay", "POST /replay", "replay", ""},
	{"ReleaseCopy", "POST /copy/release", "copy, copy release", ""},
	{"CancelCopy", "POST /copy/cancel", "copy cancel", ""},
	{"Outcomes", "", "", "/"},
	{"TenantKeys", "POST /tenants/{tenant}/keys", "", ""},
	{"TenantSenders", "PUT /tenants/{tenant}/senders", "senders", ""},
	{"", "POST /webhook-endpoints/{name}/deliveries/{eventId}/reveal", "webhooks reveal", "/webhooks/{name}/deliveries/{event}/reveal"},
	{"", "", "templates", ""}, // Go has templates.Set.Check
}

func TestEveryOperationExistsInEveryInterface(t *testing.T) {
	t.Parallel()
	for column, names := range []surface{goSurface(), httpSurface(t), cliSurface(), consoleSurface(t)} {
		listed := map[string]bool{}
		for i, row := range slices.Concat(operations, exceptions) {
			if row[column] == "" && i >= len(operations) {
				continue
			}
			for name := range strings.SplitSeq(row[column], ", ") {
				_, exists := names[name]
				assert.True(t, exists, "%q does not exist: %q", name, row)
				listed[name] = true
			}
		}
		for name, required := range names {
			assert.True(t, !required || listed[name], "add %s to operations or exceptions", name)
		}
	}
}
