package httpprovider

import (
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/internal/vendorapi/vendortest"
)

// Tries each status that a row lists, on the first and the second attempt.
func TestEachResponseHasItsOutcome(t *testing.T) {
	t.Parallel()
	covered := map[int]bool{}
	scopes := map[int][2]notifyq.Scope{
		401: {notifyq.ScopeProvider, notifyq.ScopeProvider}, 407: {notifyq.ScopeProvider, notifyq.ScopeProvider},
		409: {"", notifyq.ScopeMessage},
	}
	for status, want := range map[int][2]string{
		200: {"accepted", "accepted"}, 202: {"accepted", "accepted"}, 204: {"accepted", "accepted"},
		401: {"misconfigured", "misconfigured"}, 402: {"misconfigured", "misconfigured"},
		403: {"misconfigured", "misconfigured"}, 407: {"misconfigured", "misconfigured"},
		301: {"misconfigured", "misconfigured"}, 308: {"misconfigured", "misconfigured"},
		404: {"misconfigured", "misconfigured"}, 405: {"misconfigured", "misconfigured"},
		408: {"transient", "transient"}, 421: {"transient", "transient"},
		423: {"transient", "transient"}, 425: {"transient", "transient"},
		409: {"permanent", "transient"},
		429: {"throttled", "throttled"},
		400: {"permanent", "permanent"}, 410: {"permanent", "permanent"}, 422: {"permanent", "permanent"},
		500: {"transient", "transient"}, 503: {"transient", "transient"}, 504: {"transient", "transient"},
		600: {"ambiguous", "ambiguous"},
	} {
		p, _ := endpoint(t, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) })
		for i, class := range want {
			d := delivery()
			d.Attempt = i + 1
			_, err := p.Deliver(t.Context(), d)
			require.Equal(t, class, classOrSlowed(err), "%d to attempt %d", status, d.Attempt)
			require.Equal(t, scopes[status][i], notifyq.ScopeOf(err), "%d to attempt %d", status, d.Attempt)
			covered[responses.Row(status, "", d, time.Now())] = true
		}
	}
	require.Len(t, covered, len(responses), "a row without an example, or one that an earlier row hides")
}

// classOrSlowed distinguishes a throttling response from one that is only retried.
func classOrSlowed(err error) string {
	if err != nil && notifyq.IsTransient(err) && !notifyq.IsRejected(err) {
		return "throttled"
	}
	return class(err)
}

func TestDocumentationHasTheTableOfResponses(t *testing.T) {
	t.Parallel()
	vendortest.Documented(t, "http.md", "Gateway", responses)
}

func TestGatewayReceivesUrgencyAndMayReturnANumericCode(t *testing.T) {
	t.Parallel()
	p, err := New(Config{URL: "https://gateway.example", Transport: vendortest.Transport(func(w http.ResponseWriter, r *http.Request) {
		require.Equal(t, "HIGH 2030-01-02T03:04:05Z", r.Header.Get("Notifyq-Priority")+" "+r.Header.Get("Notifyq-Expires-At"))
		http.Error(w, `{"code":21610}`, http.StatusBadRequest)
	})})
	require.NoError(t, err)
	d := delivery()
	d.Priority, d.ExpiresAt = notifyq.PriorityHigh, time.Date(2030, 1, 2, 3, 4, 5, 0, time.UTC)
	_, err = p.Deliver(t.Context(), d)
	require.Equal(t, "21610", notifyq.CodeOf(err))
}
