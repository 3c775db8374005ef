package standalone

import (
	"net/http"
	"strconv"

	"github.com/danielgtaylor/huma/v2"
)

// mounted is a route with its own handler. It needs no API key and exposes no job data.
type mounted struct {
	handler   http.Handler
	op        huma.Operation
	responses map[int]string
	problems  []int
}

func (h *Handler) mount() {
	healthy := map[int]string{http.StatusOK: "Healthy", http.StatusServiceUnavailable: "Unhealthy"}
	for _, m := range []mounted{
		{h.cfg.Health, huma.Operation{
			OperationID: "get-health", Method: http.MethodGet, Path: "/health", Summary: "Check database connectivity",
		}, healthy, nil},
		{h.cfg.Health, huma.Operation{
			OperationID: "get-livez", Method: http.MethodGet, Path: "/livez", Summary: "Check liveness",
		}, map[int]string{http.StatusOK: "Alive"}, nil},
		{h.cfg.Health, huma.Operation{
			OperationID: "get-readyz", Method: http.MethodGet, Path: "/readyz", Summary: "Check readiness",
		}, healthy, nil},
		{h.cfg.Metrics, huma.Operation{
			OperationID: "get-metrics", Method: http.MethodGet, Path: "/metrics", Summary: "Retrieve metrics",
			Description: "Returns the Prometheus text format, or a JSON summary if the Accept header prefers application/json.",
		}, map[int]string{http.StatusOK: "The metrics"}, []int{http.StatusServiceUnavailable}},
		{h.cfg.Demo, huma.Operation{
			OperationID: "receive-demo-webhook", Method: http.MethodPost, Path: "/webhooks/mock", Summary: "Receive an event (demo)",
			Description: "A webhook endpoint for testing. It verifies the signature, stores event IDs and counts duplicate deliveries.",
			Tags:        []string{"webhooks"},
		}, map[int]string{http.StatusOK: "Received"}, []int{
			http.StatusBadRequest, http.StatusUnauthorized, http.StatusRequestEntityTooLarge, http.StatusUnsupportedMediaType,
			http.StatusTooManyRequests, http.StatusServiceUnavailable,
		}},
	} {
		if m.handler != nil {
			h.Handle(h.mountedOperation(m), m.handler.ServeHTTP)
		}
	}
}

func (h *Handler) mountedOperation(m mounted) *huma.Operation {
	op := m.op
	if op.Tags == nil {
		op.Tags = []string{"health"}
	}
	op.Security = []map[string][]string{}
	op.Responses = map[string]*huma.Response{}
	for status, doc := range m.responses {
		op.Responses[strconv.Itoa(status)] = &huma.Response{Description: doc}
	}
	for _, status := range append(m.problems, http.StatusInternalServerError) {
		op.Responses[strconv.Itoa(status)] = h.ProblemResponse(status)
	}
	return &op
}
