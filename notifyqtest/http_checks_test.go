package notifyqtest

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/providers/vendorhttp"
)

// exchange is one attempt of a correct provider. A mistake changes its result.
type exchange struct {
	vendorhttp.Response
	notifyq.DeliveryResult
	delivery notifyq.Delivery
	repeat   func()
}

type mistake func(*exchange)

// jsonService has a vendor that accepts with JSON, and a provider that makes a mistake.
func jsonService(mistake mistake) HTTPService {
	deliver := func(ctx context.Context, url string, d notifyq.Delivery) (notifyq.Receipt, error) {
		m := referenceBody{Key: d.Key.String(), Recipient: d.Recipient}
		if json.Unmarshal(d.Payload, &m.Payload) != nil {
			return notifyq.Receipt{}, notifyq.Permanent(errors.New("no JSON"))
		}

		e := exchange{delivery: d}
		e.repeat = func() {
			body, _ := json.Marshal(m)
			req, _ := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
			e.Response, e.Err = vendorhttp.Send(nil, req, d)
		}
		e.repeat()

		var sent struct{ ID string }
		_ = json.Unmarshal(e.Body, &sent)
		e.Receipt.ProviderID = sent.ID

		mistake(&e)
		return e.Receipt, e.Err
	}

	s := referenceService(func(*reference) {})
	s.WithTokenURL = nil
	s.Variants = nil
	s.Answers[Accepts] = HTTPAnswer{Status: 200, Body: `{"id":"m1"}`, ProviderID: "m1"}
	s.Answers[Rejects] = HTTPAnswer{Status: 400, Body: `{"message":"` + Canary + `"}`}
	s.Provider = func(url string) (notifyq.Provider, error) {
		return notifyq.ProviderFunc(func(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
			return deliver(ctx, url, d)
		}), nil
	}
	return s
}

// on makes a mistake only after the given statuses. 0 means that there was no response.
func on(mistake mistake, statuses ...int) mistake {
	return func(e *exchange) {
		if slices.Contains(statuses, e.Status) {
			mistake(e)
		}
	}
}

func onPage(mistake mistake) mistake {
	return func(e *exchange) {
		if bytes.HasPrefix(e.Body, []byte("<")) {
			mistake(e)
		}
	}
}

func as(class func(error) error) mistake {
	return func(e *exchange) { e.Err = class(errors.New("failed")) }
}

func asSent(e *exchange) { e.Err = nil }

func asUnclassified(e *exchange) { e.Err = errors.New("failed") }

func repeats(e *exchange) { e.repeat() }

type responseMistake struct {
	name    string
	mistake mistake

	// caughtBy is the name of a check, or empty if the suite misses the mistake.
	caughtBy string
}

// responseMistakes has mistakes in reading a response. For those in a request, see brokenProviders and
// TestBrokenEmailProvidersAreCaught.
func responseMistakes() []responseMistake {
	suppress := func(err error) error { return notifyq.Suppress(err, notifyq.SuppressionBounce) }
	quotesBody := func(e *exchange) { e.Err = notifyq.Permanent(errors.New(string(e.Body))) }
	quotesRecipient := func(e *exchange) { e.Err = fmt.Errorf("%s: %w", e.delivery.Recipient, e.Err) }
	readsMilliseconds := func(e *exchange) { e.Err = notifyq.SlowDown(e.Err, deferralDelay/1000) }
	keepsItsRate := func(e *exchange) { e.Err = notifyq.RetryAfter(errors.New("failed"), deferralDelay) }
	blamesEveryone := func(e *exchange) { e.Err = notifyq.WithScope(e.Err, notifyq.ScopeProvider) }
	alwaysWarns := func(e *exchange) {
		e.Receipt.Warning = "the sender was replaced"
		onPage(asSent)(e)
	}

	const (
		serverError = "ServerErrorIsRetried"
		errorStatus = "ErrorStatusIsNotSuccess"
		webPage     = "WebPageIsNotSuccess"
		responses   = "ResponsesHaveTheirOutcomeAndCode"
	)
	return []responseMistake{
		{"counts 502 as sent", on(asSent, 502), serverError},
		{"counts 503 as sent", on(asSent, 503), serverError},
		{"fails a job on 502", on(as(notifyq.Permanent), 502), serverError},
		{"fails a job on 503", on(as(notifyq.Permanent), 503), serverError},
		{"suppresses the recipient on 503", on(as(suppress), 503), serverError},
		{"retries 503 by itself", on(repeats, 503), serverError},
		{"names the recipient on 502", on(quotesRecipient, 502), serverError},
		{"counts 500 as sent", on(asSent, 500), errorStatus},
		{"counts 504 as sent", on(asSent, 504), errorStatus},
		{"counts 402 as sent", on(asSent, 402), errorStatus},
		{"counts 403 as sent", on(asSent, 403), errorStatus},
		{"counts 404 as sent", on(asSent, 404), errorStatus},
		{"counts a login page as sent", onPage(asSent), webPage},
		{"counts a login page as sent, with its usual warning", alwaysWarns, webPage},
		{"fails a job on a login page", onPage(as(notifyq.Permanent)), webPage},
		{"repeats the request after a login page", onPage(repeats), webPage},
		{"drops the message ID", func(e *exchange) { e.Receipt.ProviderID = "" }, responses},
		{"stores the body as the message ID", func(e *exchange) { e.Receipt.ProviderID = string(e.Body) }, responses},
		{"counts a redirect as sent", on(asSent, 307), "RedirectIsNotFollowed"},
		{"retries an invalid notification", on(asUnclassified, 400), "RefusalIsPermanent"},
		{"quotes the vendor's whole response", on(quotesBody, 400), "RefusalIsPermanent"},
		{"fails a job on 429", on(as(notifyq.Permanent), 429), "DeferralNamesItsTime"},
		{"reads Retry-After as milliseconds", on(readsMilliseconds, 429), "DeferralNamesItsTime"},
		{"fails a job on 401", on(as(notifyq.Permanent), 401), "BarredAccountIsMisconfigured"},
		{"calls every transport error not sent", on(as(notifyq.Unavailable), 0), "LostAnswerIsAmbiguous"},
		{"calls every transport error ambiguous", on(as(notifyq.Ambiguous), 0), "AwayIsNotSent"},

		// Each of these is right for some vendor, or has no effect that the suite can be sure of.
		{"fails a job on 500 or 504", on(as(notifyq.Permanent), 500, 504), ""},
		{"fails a job on 402 to 404", on(as(notifyq.Permanent), 402, 403, 404), ""},
		{"does not fail over on 503", on(as(notifyq.AmbiguousResponse), 503), ""},
		{"fails over on 502", on(as(notifyq.Rejected), 502), ""},
		{"suppresses the recipient on every 400", on(as(suppress), 400), ""},
		{"hides the vendor's reason", on(as(notifyq.Permanent), 400), ""},
		{"keeps its rate after 429", on(keepsItsRate, 429), ""},
		{"holds back every tenant for one's 403", on(blamesEveryone, 403), ""},
	}
}

// failedChecks returns the names of the checks that fail, among those whose name has the prefix.
func failedChecks(t *testing.T, open func(*testing.T) ProviderHarness, prefix string) []string {
	var failed []string
	for _, check := range providerChecks() {
		if !strings.HasPrefix(check.name, prefix) {
			continue
		}

		if err := check.run(t.Context(), open(t), defaultLimits()).joinedError(); err != nil {
			t.Log(err)
			failed = append(failed, check.name)
		}
	}
	return failed
}

func TestMistakesInReadingResponses(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	require.Empty(t, failedChecks(t, jsonService(func(*exchange) {}).Open, ""))

	for _, m := range responseMistakes() {
		t.Run(m.name, func(t *testing.T) {
			t.Parallel()
			failed := failedChecks(t, jsonService(m.mistake).Open, m.caughtBy)
			require.Equal(t, m.caughtBy, strings.Join(failed, ", "))
		})
	}
}

func TestWebPageIsCheckedOnlyIfTheVendorAlwaysAcceptsWithJSON(t *testing.T) {
	t.Parallel()

	for _, body := range []string{"", "OK", "4711", `"queued"`, "<result>ok</result>"} {
		s := jsonService(onPage(asSent))
		s.Variants = map[Behaviour][]HTTPAnswer{Accepts: {{Status: 202, Body: body}}}
		require.Empty(t, failedChecks(t, s.Open, "WebPage"), body)

		s.Variants = nil
		s.Answers[Accepts] = HTTPAnswer{Status: 200, Body: body}
		require.Empty(t, failedChecks(t, s.Open, "WebPage"), body)
	}
}

func TestOtherHarnessesGetNoHTTPResponses(t *testing.T) {
	t.Parallel()

	open := func(t *testing.T) ProviderHarness {
		return struct{ ProviderHarness }{jsonService(asSent).Open(t)}
	}
	for _, check := range []string{"ServerError", "ErrorStatus", "WebPage"} {
		require.Empty(t, failedChecks(t, open, check))
	}
}

func TestBatchThatFailsForGoodOnAServerErrorIsCaught(t *testing.T) {
	t.Parallel()

	s := referenceService(func(p *reference) {
		p.results = func(results []notifyq.DeliveryResult) { results[0].Err = notifyq.Permanent(results[0].Err) }
	})
	require.NotEmpty(t, failedChecks(t, s.Open, "ServerError"))
}
