package standalone

import (
	"encoding/json"
	"net/http"
	"reflect"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"github.com/notifyq/notifyq/internal/server/route"
)

// These types document the bodies of package reports. A test keeps them consistent.
type (
	genericReportBody struct {
		Kind               string    `json:"kind" enum:"accepted,dropped,sent,delayed,delivered,soft_bounced,bounced,complained,unsubscribed,resubscribed,stopped,restarted" doc:"A report of another kind is skipped"`
		JobID              string    `json:"jobId,omitempty" format:"uuid" doc:"The delivery key. Without it, providerId or address is required"`
		Address            string    `json:"address,omitempty" doc:"The affected recipient, cc or bcc. Defaults to the job's recipient"`
		Channel            string    `json:"channel,omitempty" doc:"One of the server's channels. Required for an address without jobId"`
		ProviderID         string    `json:"providerId,omitempty" doc:"Your ID for the message, which finds the job if jobId is missing"`
		Provider           string    `json:"provider,omitempty" doc:"The provider that sent the message, which tells equal IDs apart. Defaults to generic"`
		List               string    `json:"list,omitempty" maxLength:"128" doc:"The list that was left or joined again. Defaults to all mail"`
		EventID            string    `json:"eventId,omitempty" maxLength:"512" doc:"Your ID for the event. It identifies duplicates"`
		At                 time.Time `json:"at,omitempty" doc:"The event's time. Defaults to now"`
		Code               string    `json:"code,omitempty" example:"5.1.1" doc:"A status code. It is truncated to 64 bytes"`
		Detail             string    `json:"detail,omitempty" doc:"A diagnostic. It is truncated to 1,024 bytes"`
		SuppressForSeconds int64     `json:"suppressForSeconds,omitempty" minimum:"0" maximum:"31536000" doc:"Overrides how long a bounce suppresses the address. With dropped or soft_bounced, it also allows a suppression"`
	}
	recordedReportsBody struct {
		_          struct{} `additionalProperties:"true"`
		Stored     int      `json:"stored"`
		Duplicates int      `json:"duplicates"`
		Skipped    int      `json:"skipped" doc:"The number of events of an unknown kind or without a usable address"`
	}
)

const reportScheme = "reportToken"

// addReports mounts the vendors' webhooks, which use their own authentication instead of API keys.
func (h *Handler) addReports() {
	r := reportsRoute(huma.Operation{
		OperationID: "receive-reports",
		Path:        "/reports/{provider}",
		Summary:     "Receive delivery reports",
		Description: "The body and its authentication follow the vendor's webhook format. Twilio gets empty TwiML instead of JSON. " +
			"The providers generic and smtp are described under their own paths.",
		Parameters: []*huma.Param{{
			Name:        "provider",
			In:          "path",
			Required:    true,
			Description: "The source of the reports",
			Example:     "ses",
			Schema: &huma.Schema{
				Type: huma.TypeString,
				Enum: []any{"ses", "resend", "sendgrid", "postmark", "mailgun", "twilio", "vonage", "smtp", "generic"},
			},
		}},
	})

	r.Successes[0].File = "text/xml"
	r.Handler = h.cfg.Reports
	h.Add(r)
	h.Add(route.Hidden(http.MethodGet, "/reports/vonage", h.cfg.Reports.ServeHTTP)) // Vonage uses GET by default
	h.documentOwnReports()
}

// documentOwnReports describes the two formats that users send themselves. They get no handlers of their own, so that logs and
// metrics keep counting all reports under /reports/{provider}.
func (h *Handler) documentOwnReports() {
	document := h.OpenAPI()
	document.Components.SecuritySchemes[reportScheme] = &huma.SecurityScheme{
		Type:        "http",
		Scheme:      "bearer",
		Description: "A token from the provider's REPORTS_* setting. It is not an API key.",
	}

	security := []map[string][]string{{reportScheme: {}}}
	report := document.Components.Schemas.Schema(reflect.TypeFor[genericReportBody](), true, "")
	document.Components.Schemas.Map()["GenericReports"] = &huma.Schema{
		Description: "One report, or an array of them",
		OneOf:       []*huma.Schema{report, {Type: huma.TypeArray, Items: report, MaxItems: new(10_000)}},
	}

	h.Add(reportsRoute(huma.Operation{
		OperationID: "receive-generic-reports",
		Path:        "/reports/generic",
		Summary:     "Receive reports from a custom provider",
		Description: "Stores all reports or none.",
		Security:    security,
		RequestBody: &huma.RequestBody{
			Required: true,
			Content: map[string]*huma.MediaType{"application/json": {
				Schema:  &huma.Schema{Ref: "#/components/schemas/GenericReports"},
				Example: json.RawMessage(`{"kind": "bounced", "jobId": "01990000-0000-7000-8000-000000000001", "eventId": "e-17", "code": "5.1.1"}`),
			}},
		},
	}))

	h.Add(reportsRoute(huma.Operation{
		OperationID: "receive-report-mail",
		Path:        "/reports/smtp",
		Summary:     "Receive a bounce or complaint mail",
		Description: "The body is one raw email message. Other mail, such as an automatic reply, is skipped.",
		Security:    security,
		RequestBody: &huma.RequestBody{
			Required: true,
			Content: map[string]*huma.MediaType{
				"message/rfc822": {Schema: &huma.Schema{Type: huma.TypeString}},
			},
		},
	}))
}

// reportsRoute adds what all providers have in common.
func reportsRoute(op huma.Operation) route.Route {
	op.Method = http.MethodPost
	op.Tags = []string{"webhooks"}
	op.Description += " A provider without a REPORTS_* setting returns 404."
	return route.Route{
		Op:        op,
		Successes: route.OK[recordedReportsBody]("The reports are stored"),
		Problems: []int{
			http.StatusBadRequest, http.StatusUnauthorized, http.StatusNotFound, http.StatusRequestTimeout,
			http.StatusRequestEntityTooLarge, http.StatusUnsupportedMediaType,
			http.StatusTooManyRequests, http.StatusServiceUnavailable,
		},
	}
}
