package httpapi

import (
	"encoding/json"
	"fmt"
	"net/http"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/server/httpserver"
	"github.com/notifyq/notifyq/internal/server/route"
	"github.com/notifyq/notifyq/internal/wire/api"
	"github.com/notifyq/notifyq/internal/wire/journal"
	"github.com/notifyq/notifyq/internal/wire/signature"
	"github.com/notifyq/notifyq/notifyqtype"
)

// Tags of the document.
const (
	tagNotifications = "notifications"
	tagRedrives      = "redrives"
	tagPolicies      = "policies"
	tagSuppressions  = "suppressions"
	tagChannels      = "channels"
	tagWorkers       = "workers"
	tagWebhooks      = "webhooks"
	tagHealth        = "health"
	tagTenants       = "tenants"
)

const securityScheme = "apiKey"

const apiDescription = "Schedule notifications, and inspect and manage the resulting jobs.\n\nErrors use RFC 9457 problem " +
	"details with a machine-readable `code`, per-field `errors` and a `requestId`. They never include " +
	"submitted values.\n\nValidation is strict. Names are case-sensitive. Unknown or duplicate fields and" +
	" parameters and data after the JSON value are rejected. An optional field that is null counts as absent." +
	" Unambiguous variants of a value" +
	" are accepted: `email` for `EMAIL`, `high` for `HIGH`, `60.0` for `60`, and `2030-01-31 " +
	"09:30:00+0100` for `2030-01-31T09:30:00+01:00`. A variant counts as the same request for " +
	"idempotency, and responses use the canonical form. Timestamps must include a UTC offset."

func newDocument() *huma.OpenAPI {
	namer := func(t reflect.Type, hint string) string {
		return strings.TrimSuffix(huma.DefaultSchemaNamer(t, hint), "Body")
	}

	schemas := huma.NewMapRegistry("#/components/schemas/", namer)

	// Package api must not import huma, which the root package and the CLI would inherit.
	schemas.RegisterTypeAlias(reflect.TypeFor[api.Text](), reflect.TypeFor[*string]())
	schemas.RegisterTypeAlias(reflect.TypeFor[api.Time](), reflect.TypeFor[timeSchema]())
	schemas.RegisterTypeAlias(reflect.TypeFor[api.TimeText](), reflect.TypeFor[time.Time]())
	schemas.RegisterTypeAlias(reflect.TypeFor[api.Payload](), reflect.TypeFor[payloadSchema]())

	return &huma.OpenAPI{
		OpenAPI: "3.1.0",
		Info:    &huma.Info{Title: "notifyq", Version: "1", Description: apiDescription},
		Servers: []*huma.Server{{URL: "/", Description: "The server of this document"}},
		Tags: []*huma.Tag{
			{Name: tagNotifications},
			{Name: tagRedrives},
			{Name: tagPolicies},
			{Name: tagTenants},
			{Name: tagSuppressions},
			{Name: tagChannels},
			{Name: tagWorkers},
			{Name: tagWebhooks},
			{Name: tagHealth},
		},
		Components: &huma.Components{
			Schemas: schemas,
			SecuritySchemes: map[string]*huma.SecurityScheme{securityScheme: {
				Type:   "http",
				Scheme: "bearer",
				Description: "An API key. With -dev or API_KEYS=none, a server that has no keys accepts requests without one. Their " +
					"Host header must be a loopback address or a name without a dot, and they must not be cross-origin " +
					"browser requests.",
			}},
		},
		OnAddOperation: []huma.AddOpFunc{adjustForGenerators},
	}
}

// timeSchema documents api.Time. Fields that can be null say so in their tags.
type timeSchema struct{}

func (timeSchema) Schema(huma.Registry) *huma.Schema {
	return &huma.Schema{Type: huma.TypeString, Format: "date-time", Examples: []any{"2030-01-31T09:30:00.000000Z"}}
}

// documentRoute builds the OpenAPI operation of a route for API keys.
func (a *apiHandler) documentRoute(rt *route.Route) *huma.Operation {
	op := rt.Op
	scopes := string(rt.Scope)
	if rt.ForCustomers {
		scopes += " or " + string(ScopeWebhooks)
	}
	for _, additional := range rt.Also {
		scopes += " and " + string(additional)
	}

	op.Description = strings.TrimSpace(op.Description + " Required scope: " + scopes + ".")
	if rt.AllTenants {
		op.Description += " Requires a key with access to all tenants."
	}
	if a.requiresReason(rt) {
		op.Description += " This server requires a reason."
	}

	op.Security = []map[string][]string{{securityScheme: {}}}
	op.Parameters = append(a.pathParameters(op.Path), queryParameters(rt.Query)...)
	if rt.Body != nil {
		op.RequestBody = a.documentBody(rt.Body)
	}

	op.Responses = map[string]*huma.Response{}
	for _, s := range rt.Successes {
		op.Responses[statusText(s.Status)] = a.documentSuccess(s)
		if isOperatorAction(rt) || rt.Warns {
			a.documentWarning(s.Type)
		}
	}

	for _, status := range allProblems(rt) {
		op.Responses[statusText(status)] = a.problemResponse(status)
	}
	return &op
}

const userScheme = "userToken"

// documentForEndUsers is like documentRoute, for a route whose credential is a user's token.
func (a *apiHandler) documentForEndUsers(rt *route.Route) *huma.Operation {
	a.huma.OpenAPI().Components.SecuritySchemes[userScheme] = &huma.SecurityScheme{
		Type:        "http",
		Scheme:      "bearer",
		Description: "An expiring token for one user. It is not an API key.",
	}

	op := a.documentRoute(rt)
	op.Description = rt.Op.Description
	op.Security = []map[string][]string{{userScheme: {}}}
	return op
}

// documentHandler adds only the responses to a route's operation, because its handler has none of the common checks.
func (a *apiHandler) documentHandler(rt *route.Route) *huma.Operation {
	op := rt.Op
	if op.Security == nil {
		op.Security = []map[string][]string{}
	}

	op.Responses = map[string]*huma.Response{}
	for _, s := range rt.Successes {
		op.Responses[statusText(s.Status)] = &huma.Response{Description: s.Doc, Content: a.successContent(&s)}
	}

	for _, status := range slices.Concat(rt.Problems, []int{http.StatusInternalServerError}) {
		op.Responses[statusText(status)] = a.problemResponse(status)
	}
	return &op
}

func (a *apiHandler) documentBody(body *route.Body) *huma.RequestBody {
	if body.File != "" {
		file := &huma.MediaType{Schema: &huma.Schema{Type: huma.TypeString}}
		if body.Example != "" {
			file.Example = body.Example
		}
		return &huma.RequestBody{Required: true, Content: map[string]*huma.MediaType{body.File: file}}
	}

	reference := a.schemaOf(body.Type)
	schema := a.schemas().SchemaFromRef(reference.Ref)
	documentOptional(a.schemas(), schema)

	if body.Response != nil {
		a.documentReadOnly(schema, body.Response)
	}

	return &huma.RequestBody{
		Required: !body.Optional,
		Content: map[string]*huma.MediaType{
			"application/json": {Schema: reference, Example: json.RawMessage(body.Example)},
		},
	}
}

// allProblems returns every error status of the route.
func allProblems(rt *route.Route) []int {
	statuses := []int{
		http.StatusBadRequest, http.StatusUnauthorized, http.StatusForbidden, http.StatusTooManyRequests,
		http.StatusInternalServerError, http.StatusServiceUnavailable,
	}

	if rt.Body != nil {
		statuses = append(statuses, http.StatusRequestTimeout, http.StatusRequestEntityTooLarge,
			http.StatusUnsupportedMediaType)
	}

	statuses = append(statuses, rt.Problems...)
	slices.Sort(statuses)
	return slices.Compact(statuses)
}

// documentReadOnly adds a response's other members to a request's schema, so that a validating client can send it back.
func (a *apiHandler) documentReadOnly(request *huma.Schema, response reflect.Type) {
	a.documentWarning(response)

	for name, property := range a.definitionOf(response).Properties {
		if request.Properties[name] != nil || name == "secret" {
			continue
		}

		readOnly := *property
		readOnly.ReadOnly = true
		readOnly.Nullable = property.Ref == ""
		request.Properties[name] = &readOnly
	}

	request.PrecomputeMessages()
}

func (a *apiHandler) documentSuccess(s route.Success) *huma.Response {
	response := &huma.Response{Description: s.Doc, Content: a.successContent(&s), Headers: requestIDHeader()}
	for _, header := range s.Headers {
		response.Headers[header.Name] = stringHeader(header.Doc)
	}
	return response
}

func (a *apiHandler) successContent(s *route.Success) map[string]*huma.MediaType {
	content := map[string]*huma.MediaType{}
	if s.Type != nil {
		content["application/json"] = &huma.MediaType{Schema: a.schemaOf(s.Type)}
	}
	if s.File != "" {
		content[s.File] = &huma.MediaType{Schema: &huma.Schema{Type: huma.TypeString}}
	}
	if s.File == route.Events {
		content[s.File].Extensions = map[string]any{"x-ogen-raw-response": true} // ogen would wait for the end of the stream
	}

	return content
}

// documentWarning adds the optional member that response.encode writes.
func (a *apiHandler) documentWarning(body reflect.Type) {
	schema := a.definitionOf(body)
	if schema != nil && schema.Properties != nil && schema.Properties["warning"] == nil {
		schema.Properties["warning"] = &huma.Schema{
			Type:        huma.TypeString,
			Description: "Present if the request probably missed its target, for example because no job has its tenant",
		}
	}
}

// problemResponse documents an error response.
func (a *apiHandler) problemResponse(status int) *huma.Response {
	response := &huma.Response{
		Description: http.StatusText(status),
		Content:     map[string]*huma.MediaType{httpserver.ContentTypeProblem: {Schema: a.problemSchema}},
		Headers:     requestIDHeader(),
	}

	switch status {
	case http.StatusUnauthorized:
		response.Headers["WWW-Authenticate"] = stringHeader("Bearer")
	case http.StatusUnsupportedMediaType:
		response.Headers["Accept"] = stringHeader("The supported media type, if the request used a different one")
		response.Headers["Accept-Encoding"] = stringHeader("Set to identity if the request body was compressed")
	case http.StatusTooManyRequests, http.StatusServiceUnavailable:
		response.Headers["Retry-After"] = stringHeader("Number of seconds to wait before retrying")
	}
	return response
}

func requestIDHeader() map[string]*huma.Header {
	return map[string]*huma.Header{
		httpserver.HeaderRequestID: stringHeader("The request ID. An ID sent by the caller is reused if it is safe to log"),
	}
}

// headerSchema is shared, because a schema is large and the document has a thousand responses.
var headerSchema = &huma.Schema{Type: huma.TypeString}

func stringHeader(doc string) *huma.Header {
	return &huma.Header{Description: doc, Schema: headerSchema}
}

// schemaOf registers a type's schema and returns a reference to it.
func (a *apiHandler) schemaOf(t reflect.Type) *huma.Schema {
	return a.schemas().Schema(t, true, t.Name())
}

// definitionOf returns the schema that schemaOf refers to.
func (a *apiHandler) definitionOf(t reflect.Type) *huma.Schema {
	return a.schemas().SchemaFromRef(a.schemaOf(t).Ref)
}

func (a *apiHandler) schemas() huma.Registry {
	return a.OpenAPI().Components.Schemas
}

// pathParameters documents the wildcards in path.
func (a *apiHandler) pathParameters(path string) []*huma.Param {
	var params []*huma.Param
	for segment := range strings.SplitSeq(path, "/") {
		if !strings.HasPrefix(segment, "{") {
			continue
		}

		name := strings.Trim(segment, "{}")
		schema := &huma.Schema{Type: huma.TypeString}
		if name == "id" || name == "eventId" {
			schema.Format = "uuid"
		}
		params = append(params, &huma.Param{Name: name, In: "path", Required: true, Schema: schema})
	}

	return params
}

func queryParameters(known []route.Parameter) []*huma.Param {
	params := make([]*huma.Param, len(known))
	for i, p := range known {
		params[i] = &huma.Param{Name: p.Name, In: "query", Description: p.Doc, Schema: p.Schema, Required: p.Required}
	}
	return params
}

func statusText(status int) string { return strconv.Itoa(status) }

// documentOptional marks the optional members of a request as nullable, at every level. It also moves their defaults
// into the description, because openapi-typescript makes a member with a default required. It is idempotent.
func documentOptional(r huma.Registry, s *huma.Schema) {
	if s == nil {
		return
	}

	if s.Ref != "" {
		s = r.SchemaFromRef(s.Ref)
	}
	if s.Default != nil {
		s.Description = strings.TrimPrefix(fmt.Sprintf("%s. Defaults to %v", s.Description, s.Default), ". ")
		s.Default = nil
	}

	documentOptional(r, s.Items)
	for _, alternative := range s.AnyOf {
		documentOptional(r, alternative)
	}

	for name, member := range s.Properties {
		documentOptional(r, member)
		if !slices.Contains(s.Required, name) {
			allowNull(member)
		}
	}
}

func allowNull(s *huma.Schema) {
	if s.Ref != "" {
		s.AnyOf = []*huma.Schema{{Ref: s.Ref}}
		s.Ref = ""
	}
	if s.AnyOf != nil && s.AnyOf[len(s.AnyOf)-1].Type != "null" {
		s.AnyOf = append(s.AnyOf, &huma.Schema{Type: "null"})
	}
	if s.Enum != nil && !slices.Contains(s.Enum, nil) {
		s.Enum = append(s.Enum, nil)
	}

	s.Nullable = s.Type != ""
}

func anyOf(schemas ...*huma.Schema) *huma.Schema { return &huma.Schema{AnyOf: schemas} }

// documentGeneralType is for an anyOf that admits every value of s's type. It adds a oneOf that says just that, so the same
// values stay valid. ogen cannot generate alternatives that overlap, but it ignores an anyOf beside a oneOf.
func documentGeneralType(s *huma.Schema) { s.OneOf = []*huma.Schema{{Type: s.Type}} }

// adjustForGenerators prepares the bodies of an operation for generated clients.
func adjustForGenerators(document *huma.OpenAPI, op *huma.Operation) {
	if op.RequestBody != nil {
		for _, content := range op.RequestBody.Content {
			walkSchema(document.Components.Schemas, content.Schema, documentFractions)
		}
	}

	for _, response := range op.Responses {
		for _, content := range response.Content {
			walkSchema(document.Components.Schemas, content.Schema, allowNewMembers)
		}
	}
}

// documentFractions makes ogen send a time with its fraction of a second. Otherwise, a request that repeats the until of a
// dry run would miss the newest jobs.
func documentFractions(s *huma.Schema) {
	if s.Format == "date-time" {
		s.Extensions = map[string]any{"x-ogen-time-format": time.RFC3339Nano}
	}
}

// allowNewMembers keeps a validating client working when a later version adds a member to a response. It does not set true,
// for which oapi-codegen would add a map to a struct that is comparable now.
func allowNewMembers(s *huma.Schema) {
	if s.AdditionalProperties == false {
		s.AdditionalProperties = nil
	}
}

// walkSchema calls visit for s and for every schema that it contains or refers to, possibly more than once.
func walkSchema(r huma.Registry, s *huma.Schema, visit func(*huma.Schema)) {
	if s == nil {
		return
	}

	if s.Ref != "" {
		s = r.SchemaFromRef(s.Ref)
	}

	visit(s)

	for _, property := range s.Properties {
		walkSchema(r, property, visit)
	}
	for _, alternative := range slices.Concat(s.AnyOf, s.OneOf) {
		walkSchema(r, alternative, visit)
	}
	walkSchema(r, s.Items, visit)
	if values, ok := s.AdditionalProperties.(*huma.Schema); ok {
		walkSchema(r, values, visit)
	}
}

const aboutWebhooks = "Sent to the operator's webhook and to tenants' endpoints, if the event is enabled for them. Events are unordered " +
	"and can arrive more than once. The job's tenant, channel, idempotencyKey, group, category and reason are omitted if they are empty. The " +
	"operator's webhook gets them for a sent, failed or dead-lettered job only with WEBHOOK_EVENT_DETAILS."

// documentWebhooks describes the requests that workers send, by topic.
func (a *apiHandler) documentWebhooks() {
	job := a.schemaOf(reflect.TypeFor[api.JobWebhook]())
	report := a.schemaOf(reflect.TypeFor[api.ReportWebhook]())
	suppression := a.schemaOf(reflect.TypeFor[api.SuppressionWebhook]())
	request := a.schemaOf(reflect.TypeFor[api.RequestWebhook]())
	restore := a.schemaOf(reflect.TypeFor[api.RestoreWebhook]())
	endpoint := a.schemaOf(reflect.TypeFor[api.EndpointWebhook]())
	test := a.schemaOf(reflect.TypeFor[api.TestWebhook]())
	application := a.schemaOf(reflect.TypeFor[api.ApplicationWebhook]())

	const (
		aboutRestore  = "Sent only to the operator's webhook, and only with RESTORE_EVENTS. Store the body for POST /replay."
		aboutEndpoint = "Sent only to the operator's webhook. Use it to tell the tenant by another channel."
		aboutTest     = "Sent only to the tenant's endpoint that is being tested."

		aboutApplication = "Stands for each of the application's own topics, such as invoice.paid. Sent only to the tenant's endpoints " +
			"that subscribe to the topic. Events are unordered and can arrive more than once. " +
			"An endpoint whose body is data gets only that member's value."
	)

	webhooks := map[string]*huma.PathItem{}
	add := func(topic, summary, description string, body *huma.Schema) {
		webhooks[topic] = &huma.PathItem{Post: webhookOperation(topic, summary, description, body)}
	}

	add(notifyq.TopicSent, "A provider accepted a notification", aboutWebhooks, job)
	add(notifyq.TopicFailed, "A job was rejected permanently or expired", aboutWebhooks, job)
	add(notifyq.TopicDeadLettered, "A job was dead-lettered", aboutWebhooks, job)
	add(notifyq.TopicDelivered, "A notification was delivered", aboutWebhooks, report)
	add(notifyq.TopicBounced, "A notification bounced", aboutWebhooks, report)
	add(notifyq.TopicComplained, "A recipient reported spam", aboutWebhooks, report)
	add(notifyq.TopicDropped, "A provider discarded a notification", aboutWebhooks, report)
	add(notifyq.TopicRequestFinished, "An idempotency key has an outcome", aboutWebhooks, request)
	add(notifyq.TopicSuppressionAdded, "An address was suppressed automatically, or unsubscribed", aboutWebhooks, suppression)
	add(notifyq.TopicSuppressionRemoved, "An opt-out ended", aboutWebhooks, suppression)

	add(notifyqtype.TopicSuppressionChanged, "An opt-out or a manual suppression was added or removed", aboutRestore, restore)
	add(notifyqtype.TopicTenantPurged, "A purge started", aboutRestore, restore)
	add(notifyqtype.TopicPreferenceChanged, "A stored user's preference changed", aboutRestore, restore)
	add(notifyqtype.TopicRecipientErased, "An address or a user was erased", aboutRestore, restore)
	add(notifyqtype.TopicNoticeWithdrawn, "Notices were retracted, or their scheduled inbox items were removed", aboutRestore, restore)
	add(journal.WithdrawnForUser, "Notices were retracted for one user", aboutRestore, restore)
	add(notifyqtype.TopicTimingChanged, "A stored user's frequency or quiet hours changed", aboutRestore, restore)
	add(notifyqtype.TopicContactChanged, "A stored user's device or address was added or removed", aboutRestore, restore)

	add(notifyq.TopicEndpointDisabled, "A relay disabled a tenant's endpoint", aboutEndpoint, endpoint)
	add(notifyq.TopicWebhookTest, "A tenant tested its endpoint", aboutTest, test)
	add("application_event", "The application sent an event to a tenant", aboutApplication, application)

	a.huma.OpenAPI().Webhooks = webhooks
}

func webhookOperation(topic, summary, description string, body *huma.Schema) *huma.Operation {
	return &huma.Operation{
		OperationID: "on-" + strings.NewReplacer(".", "-", "_", "-").Replace(topic),
		Summary:     summary,
		Description: description,
		Tags:        []string{tagWebhooks},
		Parameters:  webhookHeaders(),
		Security:    []map[string][]string{}, // the signature takes the place of a credential
		RequestBody: &huma.RequestBody{
			Required: true,
			Content:  map[string]*huma.MediaType{"application/json": {Schema: body}},
		},
		Responses: map[string]*huma.Response{
			statusText(http.StatusOK):   {Description: "Any 2xx status acknowledges the event. After other statuses, it is sent again"},
			statusText(http.StatusGone): {Description: "Disables the endpoint"},
		},
	}
}

func webhookHeaders() []*huma.Param {
	header := func(name, doc string) *huma.Param {
		return &huma.Param{
			Name:        name,
			In:          "header",
			Required:    true,
			Description: doc,
			Schema:      &huma.Schema{Type: huma.TypeString},
		}
	}

	return []*huma.Param{
		header(signature.HeaderID, "The event's ID. Use it to deduplicate"),
		header(signature.HeaderTimestamp, "The time of this attempt, in Unix seconds"),
		header(signature.HeaderSignature, "Signatures according to Standard Webhooks, separated by spaces"),
		header("X-Webhook-Topic", "The event's topic"),
	}
}
