package api

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/server/auth"
	"github.com/notifyq/notifyq/internal/server/categoryjson"
	"github.com/notifyq/notifyq/internal/server/route"
	wire "github.com/notifyq/notifyq/internal/wire/api"
	"github.com/notifyq/notifyq/users"
)

func (s server) noticeRoutes() []route.Route {
	return []route.Route{{
		Op: newOperation("notify-users", http.MethodPost, "/notices", "Notify up to 1,000 users",
			"Stores a job for each user, channel and device of the category, and their inbox items, all or none. Each user gets an "+
				"idempotency key once, so it is safe to retry after any failure."),
		Scope:     auth.ScopeSchedule,
		Serve:     s.notify,
		Batch:     true,
		Warns:     true,
		Body:      route.JSON[notice](`{"idempotencyKey": "comment-17", "category": "mention", "to": ["u1"], "data": {"issue": "Login fails"}}`),
		Successes: route.OK[noticeResult]("The new jobs, and the users who got none"),
		Problems:  []int{http.StatusConflict},
	}, {
		Op: newOperation("retract-notices", http.MethodPost, "/notices/retract", "Retract a notice or a group's notices",
			"Removes the inbox items, cancels the jobs and takes them out of unsent digests. Later requests with their idempotency keys "+
				"store nothing. Give either idempotencyKey or group. If nothing is found, the response has a warning."),
		Scope:     auth.ScopeSchedule,
		Query:     []route.Parameter{route.NoTenant()},
		Serve:     s.retract,
		Slow:      true,
		Body:      route.JSON[retraction](`{"idempotencyKey": "comment-17"}`),
		Successes: route.OK[retracted]("What was retracted"),
		Problems:  []int{http.StatusConflict},
	}, {
		// Below the user, the path must not be that of the route above, which a client would reach with the ID "..".
		Op: newOperation("retract-user-notices", http.MethodPost, userPath+"/retract", "Retract notices for one user",
			"Like POST /notices/retract, but other users keep their items and jobs. Later requests with the notices' idempotency keys "+
				"leave out only this user. If nothing is found, the response has a warning."),
		Scope:     auth.ScopeSchedule,
		Serve:     s.retractForUser,
		Slow:      true,
		Body:      route.JSON[wire.UserRetraction](`{"idempotencyKey": "comment-17", "reason": "Left the project"}`),
		Successes: route.OK[retracted]("What was retracted"),
		Problems:  notFoundOrConflictProblems,
	}}
}

// categoryRoutes take no tenant, because categories belong to none.
func (s server) categoryRoutes() []route.Route {
	const path = "/categories/{name}"
	return []route.Route{{
		Op: newOperation("set-category", http.MethodPut, path, "Declare or replace a category",
			"A category lists the channels of its notices, for all tenants. Waiting jobs keep their channels and times. "+
				"If the category has no policy, the response has a warning."),
		Scope:      auth.ScopeOperate,
		AllTenants: true,
		Serve:      s.setCategory,
		Body: route.JSON[categoryjson.Category](`{"title": "Mentions", "via": [{"channel": "INBOX"}, {"channel": "EMAIL", "delaySeconds": 600, "unlessRead": true, ` +
			`"offerDigestAt": "08:00", "offerQuietHours": true}]}`),
		Successes: route.OK[storedCategory]("The category"),
	}, {
		Op:        newOperation("get-category", http.MethodGet, path, "Get a category", ""),
		Scope:     auth.ScopeOperate,
		Serve:     s.getCategory,
		Successes: route.OK[storedCategory]("The category"),
		Problems:  notFoundProblems,
	}, {
		Op:        newOperation("list-categories", http.MethodGet, "/categories", "List categories", ""),
		Scope:     auth.ScopeOperate,
		Serve:     s.listCategories,
		Successes: route.OK[categories]("All categories, by name"),
	}, {
		Op: newOperation("delete-category", http.MethodDelete, path, "Delete a category",
			"Removes it from the preference page, and refuses new notices. Waiting jobs, inbox items and users' choices stay."),
		Scope:      auth.ScopeOperate,
		AllTenants: true,
		Serve:      s.deleteCategory,
		Successes:  route.OK[storedCategory]("The deleted category"),
		Problems:   notFoundProblems,
	}}
}

type notice struct {
	IdempotencyKey string   `json:"idempotencyKey" minLength:"1" maxLength:"180" doc:"Identifies the event. A large audience can share a key across requests"`
	Category       string   `json:"category" doc:"A declared category"`
	To             []string `json:"to" maxItems:"1000" nullable:"false" decode:"audience" doc:"The users' IDs. It may be empty"`

	Template string                              `json:"template,omitempty" doc:"Defaults to the category"`
	Data     json.RawMessage                     `json:"data,omitempty" doc:"The template's variables, an object of at most 60 KiB"`
	Extra    map[notifyq.Channel]json.RawMessage `json:"extra,omitempty" maxProperties:"16" doc:"Members to add to each channel's payloads. On a server without templates, the whole payloads"`
	Channels []notifyq.Channel                   `json:"channels,omitempty" minItems:"1" maxItems:"16" doc:"Limits the notice to these channels of its category"`

	DigestKey string    `json:"digestKey,omitempty" maxLength:"180" doc:"Separates a user's digests, such as one for each discussion"`
	SendAt    wire.Time `json:"sendAt,omitzero"`
	ExpiresAt wire.Time `json:"expiresAt,omitzero"`
	Local     bool      `json:"local,omitempty" doc:"Reads the date and clock of sendAt and expiresAt in each user's time zone"`
	Priority  string    `json:"priority,omitempty" enum:"LOW,NORMAL,HIGH" doc:"Defaults to the category's priority, or else NORMAL"`
	Group     string    `json:"group,omitempty" maxLength:"255"`
	Replace   bool      `json:"replace,omitempty" doc:"Cancels the group's jobs and scheduled inbox items from earlier requests"`
	Sensitive bool      `json:"sensitive,omitempty" doc:"Erases each payload when its job ends, and creates no inbox item. Every notice of a sensitive category is sensitive"`
}

type noticeResult struct {
	_         struct{} `additionalProperties:"true"`
	Jobs      []string `json:"jobs" nullable:"false" doc:"The IDs of the new jobs, without their fallbacks"`
	Replayed  []string `json:"replayed" nullable:"false" doc:"The users who got the notice from an earlier request"`
	Unreached []string `json:"unreached" nullable:"false" doc:"The users who got nothing: they are unknown, have no contact or have opted out, or the notice was retracted or replaced"`
	Retracted bool     `json:"retracted,omitempty" doc:"The notice was retracted, so nothing was stored"`
	Warning   string   `json:"warning,omitempty" doc:"Present if no user was reached, if a channel will fail or was left out, or after a probable mistake such as an unused entry of extra"`
}

func (s server) notify(ctx context.Context, call *route.Call) (route.Reply, error) {
	var body notice
	if err := call.Decode(&body); err != nil {
		return route.Reply{}, err
	}

	outcome, err := s.clientFor(call).Notify(ctx, users.Notice{
		Key:       body.IdempotencyKey,
		Category:  body.Category,
		To:        body.To,
		Template:  body.Template,
		Data:      body.Data,
		Extra:     body.Extra,
		DigestKey: body.DigestKey,
		SendAt:    body.SendAt.Time,
		ExpiresAt: body.ExpiresAt.Time,
		Local:     body.Local,
		Priority:  wire.Priorities[body.Priority],
		Group:     body.Group,
		Replace:   body.Replace,
		Sensitive: body.Sensitive,
		Channels:  body.Channels,
	})
	if err != nil {
		return route.Reply{}, err
	}

	result := noticeResult{
		Jobs:      convertAll(outcome.Jobs, uuid.UUID.String),
		Replayed:  append([]string{}, outcome.Replayed...),
		Unreached: append([]string{}, outcome.Unreached...),
		Retracted: outcome.Retracted,
		Warning:   strings.TrimSpace(unreachedWarning(&body, outcome) + " " + outcome.Warning),
	}
	return route.Reply{Body: result}, nil
}

// unreachedWarning says why a notice has reached nobody, or returns "" if it has reached somebody.
func unreachedWarning(body *notice, outcome users.Result) string {
	if outcome.Retracted {
		return "Nobody was notified, because the notice was retracted."
	}
	if len(body.To) == 0 {
		return "Nobody was notified, because the request has no users."
	}

	distinct := slices.Compact(slices.Sorted(slices.Values(body.To)))
	if len(outcome.Unreached) != len(distinct) {
		return ""
	}

	warning := "Nobody was notified. " +
		"The users are unknown in this tenant, have no contact on the category's channels, or have opted out."
	if body.Replace {
		warning += " Or a newer notice has replaced this one."
	}
	return warning
}

type retraction struct {
	IdempotencyKey string `json:"idempotencyKey,omitempty" maxLength:"180" doc:"The key of a notice, even one that has not arrived yet"`
	Group          string `json:"group,omitempty" maxLength:"255" doc:"Selects the notices that the group has now"`
}

type retracted struct {
	_ struct{} `additionalProperties:"true"`
	users.Retracted
}

func (s server) retract(ctx context.Context, call *route.Call) (route.Reply, error) {
	var body retraction
	if err := call.Decode(&body); err != nil {
		return route.Reply{}, err
	}

	choice, err := call.TenantsInQuery()
	if err != nil {
		return route.Reply{}, err
	}

	// Without the tenants scope, a key for all tenants notifies only the default tenant's users, so it can mean no others.
	if call.ActsForTenants || choice.NoTenant {
		if err := call.RequireTenant(ctx, choice); err != nil {
			return route.Reply{}, err
		}
	}

	ctx = action.WithActor(ctx, call.Actor)
	done, err := s.clientFor(call).Retract(ctx, users.Retraction{Key: body.IdempotencyKey, Group: body.Group})
	if err != nil {
		return route.Reply{}, err
	}

	return route.Reply{Body: retracted{Retracted: done}}, nil
}

func (s server) retractForUser(ctx context.Context, call *route.Call) (route.Reply, error) {
	var body wire.UserRetraction
	if err := call.Decode(&body); err != nil {
		return route.Reply{}, err
	}

	retraction := users.Retraction{Key: body.IdempotencyKey, Group: body.Group}
	done, err := s.clientFor(call).RetractForUser(ctx, userID(call), retraction, call.Operation(body.Reason))
	if err != nil {
		return route.Reply{}, err
	}

	return route.Reply{Body: retracted{Retracted: done}}, nil
}

type storedCategory struct {
	_           struct{}           `additionalProperties:"true"`
	Name        string             `json:"name"`
	Title       wire.Text          `json:"title"`
	Description string             `json:"description,omitempty"`
	Via         []categoryjson.Via `json:"via" nullable:"false"`
	Priority    string             `json:"priority,omitempty" enum:"LOW,NORMAL,HIGH"`
	Sensitive   bool               `json:"sensitive,omitempty"`
}

type categories struct {
	_     struct{}         `additionalProperties:"true"`
	Items []storedCategory `json:"items" nullable:"false"`
}

func (s server) setCategory(ctx context.Context, call *route.Call) (route.Reply, error) {
	var body categoryjson.Category
	if err := call.Decode(&body); err != nil {
		return route.Reply{}, err
	}

	name := call.Request.PathValue("name")
	if body.Name != "" && body.Name != name {
		return route.Reply{}, invalid("name", "must be omitted or match the request's name")
	}

	cat := users.Category{
		Title:       body.Title,
		Description: body.Description,
		Via:         categoryjson.DecodeVias(body.Via),
		Priority:    wire.Priorities[body.Priority],
		Sensitive:   body.Sensitive,
	}
	if err := s.users.SetCategory(action.WithActor(ctx, call.Actor), name, cat); err != nil {
		return route.Reply{}, err
	}

	return route.Reply{Body: encodeCategory(name, cat), Warning: policyWarning(ctx, call.Client, name)}, nil
}

// policyWarning returns "" if the category has a default policy. It ignores a failed read, because the category is already stored.
func policyWarning(ctx context.Context, client *notifyq.Client, name string) string {
	_, err := client.Policies().Get(ctx, name)
	if !errors.Is(err, notifyq.ErrNotFound) {
		return ""
	}

	return "The category has no policy, so opt-outs stop its messages, and they have no unsubscribe link. " +
		"Set essential, unsubscribe or neither with PUT /policies/" + name + "."
}

func (s server) getCategory(ctx context.Context, call *route.Call) (route.Reply, error) {
	name := call.Request.PathValue("name")
	all, err := s.users.Categories(ctx)
	if err != nil {
		return route.Reply{}, err
	}

	cat, found := all[name]
	if !found {
		return route.Reply{}, notifyq.ErrNotFound
	}

	return route.Reply{Body: encodeCategory(name, cat)}, nil
}

func (s server) deleteCategory(ctx context.Context, call *route.Call) (route.Reply, error) {
	deleted, err := s.getCategory(ctx, call)
	if err != nil {
		return route.Reply{}, err
	}

	name := call.Request.PathValue("name")
	if err := s.users.DeleteCategory(action.WithActor(ctx, call.Actor), name); err != nil {
		return route.Reply{}, err
	}

	return deleted, nil
}

func (s server) listCategories(ctx context.Context, _ *route.Call) (route.Reply, error) {
	all, err := s.users.Categories(ctx)
	if err != nil {
		return route.Reply{}, err
	}

	names := slices.Sorted(maps.Keys(all))
	items := convertAll(names, func(name string) storedCategory { return encodeCategory(name, all[name]) })
	return route.Reply{Body: categories{Items: items}}, nil
}

func encodeCategory(name string, cat users.Category) storedCategory {
	encoded := storedCategory{
		Name:        name,
		Title:       wire.Text(cat.Title),
		Description: cat.Description,
		Via:         convertAll(cat.Via, categoryjson.EncodeVia),
		Sensitive:   cat.Sensitive,
	}
	if cat.Priority != 0 {
		encoded.Priority = cat.Priority.String()
	}
	return encoded
}
