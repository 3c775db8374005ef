package notifyqtest

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"

	"github.com/notifyq/notifyq"
)

func checkProviderResponses(tr *providerTrial) {
	harness, ok := tr.ProviderHarness.(*httpHarness)
	if !ok {
		return
	}

	outcomes := map[Behaviour]func(error) bool{
		Accepts: func(err error) bool { return err == nil },
		Rejects: notifyq.IsPermanent,
		Defers:  notifyq.IsTransient,
		Bars:    notifyq.IsMisconfigured,
	}
	for b, hasClass := range outcomes {
		responses := harness.Variants[b]
		if harness.Answers[b].Code != "" || harness.Answers[b].ProviderID != "" {
			responses = append([]HTTPAnswer{harness.Answers[b]}, responses...)
		}

		for _, response := range responses {
			harness.respondWith(b, response)
			result := tr.resultInTime(tr.newAttempt(""))
			err := result.Err
			if !hasClass(err) {
				tr.faultf("behaviour %v: wrong outcome for %d %s: %v", b, response.Status, response.Body, err)
			}
			if code := notifyq.CodeOf(err); response.Code != "" && code != response.Code {
				tr.faultf("behaviour %v: the error code is %q, want %q", b, code, response.Code)
			}
			if id := result.Receipt.ProviderID; response.ProviderID != "" && id != response.ProviderID {
				tr.faultf("behaviour %v: the receipt's ProviderID is %q, want %q", b, id, response.ProviderID)
			}
		}
	}
}

// httpTrial is the state of one running check that needs an HTTPService.
type httpTrial struct {
	*providerTrial
	service *httpHarness
}

// withHTTP skips check for any other harness.
func withHTTP(check func(httpTrial)) func(*providerTrial) {
	return func(tr *providerTrial) {
		if h, ok := tr.ProviderHarness.(*httpHarness); ok {
			check(httpTrial{providerTrial: tr, service: h})
		}
	}
}

// listed returns all responses that the harness has for b.
func (tr httpTrial) listed(b Behaviour) []HTTPAnswer {
	return append([]HTTPAnswer{tr.service.Answers[b]}, tr.service.Variants[b]...)
}

// listsBare reports whether the harness says that a status without a body means b.
func (tr httpTrial) listsBare(b Behaviour, status int) bool {
	return slices.ContainsFunc(tr.listed(b), func(a HTTPAnswer) bool { return a.Status == status && a.Body == "" })
}

// resultsFor returns the results of one notification and, if the provider has batches, of a batch. The service answers both
// with response.
func (tr httpTrial) resultsFor(response HTTPAnswer) []notifyq.DeliveryResult {
	tr.service.respondWith(Rejects, response)

	attempts := []attempt{tr.newAttempt("")}
	results := []notifyq.DeliveryResult{tr.resultInTime(attempts[0])}
	withBatches(func(batches batchTrial) {
		batch := batches.newBatch(2)
		attempts = append(attempts, batch...)
		results = append(results, batches.deliverBatch(tr.ctx, batch)...)
	})(tr.providerTrial)

	// After a 4xx, a provider may renew its token or split a batch.
	if response.Status/100 != 4 {
		for _, a := range attempts {
			if n := len(tr.requestsFor(a)); n > 1 {
				tr.faultf("status %d: the service received %d requests for one attempt, want 1", response.Status, n)
			}
		}
	}
	return results
}

// checkServerErrors answers like a load balancer whose API is down. Whether a retry is safe depends on the vendor, so any class
// that keeps the job passes.
func checkServerErrors(tr httpTrial) {
	tr.expectAccepted(tr.newAttempt(""))

	for _, status := range []int{http.StatusBadGateway, http.StatusServiceUnavailable} {
		for _, result := range tr.resultsFor(HTTPAnswer{Status: status}) {
			switch {
			case result.Err == nil:
				tr.faultf("status %d without a body: the notification counts as sent, want an error", status)
			case notifyq.IsPermanent(result.Err):
				tr.faultf("status %d without a body: want an error that is retried, got notifyq.Permanent: %w", status, result.Err)
			}
		}
	}
}

// checkErrorStatuses allows any error, because some vendors use these statuses for an invalid notification or recipient.
func checkErrorStatuses(tr httpTrial) {
	tr.expectAccepted(tr.newAttempt(""))

	statuses := []int{
		http.StatusInternalServerError,
		http.StatusGatewayTimeout,
		http.StatusPaymentRequired,
		http.StatusForbidden,
		http.StatusNotFound,
	}
	for _, status := range statuses {
		if tr.listsBare(Accepts, status) {
			continue
		}

		tr.service.respondWith(Rejects, HTTPAnswer{Status: status})
		if err := tr.deliverInTime(tr.newAttempt("")); err == nil {
			tr.faultf("status %d without a body: the notification counts as sent, want an error", status)
		}
	}
}

const loginPage = `<!DOCTYPE html>
<html><head><title>Sign in</title></head><body><form method="post"><input name="password" type="password"></form></body></html>`

// checkWebPage answers like a proxy that wants a login. A provider can be sure that this is no confirmation only if its vendor
// always confirms with JSON.
func checkWebPage(tr httpTrial) {
	if slices.ContainsFunc(tr.listed(Accepts), func(a HTTPAnswer) bool { return !isJSONDocument(a.Body) }) {
		return
	}

	usual := tr.resultInTime(tr.newAttempt("")).Receipt
	page := HTTPAnswer{
		Status: http.StatusOK,
		Header: http.Header{"Content-Type": {"text/html; charset=utf-8"}},
		Body:   loginPage,
	}
	for _, result := range tr.resultsFor(page) {
		// A provider for arbitrary gateways cannot know their formats, so it may warn instead.
		warns := result.Receipt.Warning != "" && result.Receipt.Warning != usual.Warning
		switch {
		case result.Err == nil && !warns:
			tr.faultf("status 200 with a login page: the notification counts as sent, want notifyq.Ambiguous; " +
				"if the vendor also accepts without JSON, add that response to Variants[Accepts]")
		case notifyq.IsPermanent(result.Err):
			tr.faultf("status 200 with a login page: want notifyq.Ambiguous, got notifyq.Permanent: %w", result.Err)
		}
	}
}

// isJSONDocument is false for a text that only happens to be valid JSON, such as a numeric message ID.
func isJSONDocument(body string) bool {
	body = strings.TrimSpace(body)
	return json.Valid([]byte(body)) && (body[0] == '{' || body[0] == '[')
}

func checkProviderToken(tr *providerTrial) {
	h, ok := tr.ProviderHarness.(*httpHarness)
	if !ok || h.WithTokenURL == nil {
		return
	}

	ctx, cancel := context.WithTimeout(tr.ctx, tr.limits.accept)
	defer cancel()

	// The token server never responds. It cancels the delivery as soon as it has read the request.
	finished := make(chan struct{})
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		cancel()
		<-finished
	}))
	defer server.Close()
	defer close(finished)

	p, err := h.WithTokenURL(server.URL + "/" + Canary)
	if err != nil {
		tr.faultf("WithTokenURL: %w", err)
		return
	}

	a := tr.newAttempt("")
	_, err = callWithGrace(ctx.Done(), tr.limits.late, func() (notifyq.Receipt, error) {
		return p.Deliver(ctx, a.Delivery)
	})
	tr.checkError(a, err)

	if !notifyq.IsNotSent(err) {
		tr.faultf("the token request got no response: want notifyq.Unavailable or NotSent, got: %v", err)
	}
}
