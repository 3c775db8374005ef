package notifyqtest

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"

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
		if harness.Answers[b].Code != "" {
			responses = append([]HTTPAnswer{harness.Answers[b]}, responses...)
		}

		for _, response := range responses {
			harness.respondWith(b, response)
			err := tr.deliverInTime(tr.newAttempt(""))
			if !hasClass(err) {
				tr.faultf("behaviour %v: wrong outcome for %d %s: %v", b, response.Status, response.Body, err)
			}
			if code := notifyq.CodeOf(err); response.Code != "" && code != response.Code {
				tr.faultf("behaviour %v: the error code is %q, want %q", b, code, response.Code)
			}
		}
	}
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
