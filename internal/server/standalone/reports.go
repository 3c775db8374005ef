package standalone

import (
	"net/http"

	"github.com/danielgtaylor/huma/v2"
)

// addReports mounts the vendors' webhooks, which use their own authentication instead of API keys.
func (h *Handler) addReports() {
	h.Handle(h.mountedOperation(mounted{
		op: huma.Operation{
			OperationID: "receive-reports", Method: http.MethodPost, Path: "/reports/{provider}", Summary: "Receive delivery reports",
			Description: "The body and its authentication follow the vendor's webhook format. The smtp provider takes a raw email message, " +
				"and generic takes JSON reports; both use a bearer token. A provider without a REPORTS_* setting returns 404.",
			Tags: []string{"webhooks"},
			Parameters: []*huma.Param{{
				Name: "provider", In: "path", Required: true, Description: "The source of the reports", Example: "ses",
				Schema: &huma.Schema{
					Type: huma.TypeString, Enum: []any{"ses", "resend", "sendgrid", "postmark", "mailgun", "twilio", "vonage", "smtp", "generic"},
				},
			}},
		},
		responses: map[int]string{http.StatusOK: "The reports are stored"},
		problems: []int{
			http.StatusBadRequest, http.StatusUnauthorized, http.StatusNotFound, http.StatusRequestTimeout,
			http.StatusRequestEntityTooLarge, http.StatusUnsupportedMediaType, http.StatusServiceUnavailable,
		},
	}), h.cfg.Reports.ServeHTTP)
	h.Handle(hidden("/reports/vonage"), h.cfg.Reports.ServeHTTP) // Vonage uses GET by default
}
