package notifyqtest

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/level"
)

// reference is a conforming provider with hooks to break it.
type reference struct {
	url     string
	client  http.Client
	deliver func(p *reference, ctx context.Context, d notifyq.Delivery) error
	shows   string
	// results alters the results of a batch.
	results func([]notifyq.DeliveryResult)
}

func newReference(url string) *reference {
	return &reference{url: url, client: http.Client{
		Transport:     &http.Transport{},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}
}

func (p *reference) CloseIdleConnections() { p.client.CloseIdleConnections() }
func (p *reference) String() string        { return "reference" + p.shows }
func (p *reference) Format(f fmt.State, _ rune) {
	_, _ = io.WriteString(f, p.String())
}

func (p *reference) Deliver(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	if p.deliver != nil {
		return notifyq.Receipt{}, p.deliver(p, ctx, d)
	}
	return notifyq.Receipt{}, p.send(ctx, d)
}

// referenceBody is what reference sends.
type referenceBody struct {
	Key, Recipient string
	Payload        struct{ Text string }
}

func (p *reference) send(ctx context.Context, d notifyq.Delivery) error {
	m := referenceBody{Key: d.Key.String(), Recipient: d.Recipient}
	if json.Unmarshal(d.Payload, &m.Payload) != nil {
		return notifyq.Permanent(errors.New("no JSON"))
	}
	if strings.ContainsAny(d.Recipient, "\x00\r\n\",") {
		return notifyq.Permanent(errors.New("no recipient"))
	}
	return p.post(ctx, m)
}

func (p *reference) MaxBatch() int                  { return 10 }
func (p *reference) CanBatch(notifyq.Delivery) bool { return true }

func (p *reference) DeliverBatch(ctx context.Context, batch []notifyq.Delivery) []notifyq.DeliveryResult {
	results := make([]notifyq.DeliveryResult, len(batch))
	var valid []referenceBody
	for i, d := range batch {
		m := referenceBody{Key: d.Key.String(), Recipient: d.Recipient}
		if json.Unmarshal(d.Payload, &m.Payload) != nil {
			results[i].Err = notifyq.Permanent(errors.New("no JSON"))
			continue
		}
		valid = append(valid, m)
	}
	err := p.post(ctx, valid)
	for i := range results {
		results[i].Err = cmp.Or(results[i].Err, err)
	}
	if p.results != nil {
		p.results(results)
	}
	return results
}

func (p *reference) post(ctx context.Context, m any) error {
	body, _ := json.Marshal(m)
	if err := ctx.Err(); err != nil {
		return notifyq.NotSent(err)
	}
	req, _ := http.NewRequestWithContext(ctx, http.MethodPost, p.url, strings.NewReader(string(body)))
	resp, err := p.client.Do(req)
	var dial *net.OpError
	if errors.As(err, &dial) && dial.Op == "dial" {
		return notifyq.Unavailable(errors.New("away"))
	}
	if err != nil {
		return notifyq.Ambiguous(errors.New("no answer"))
	}
	defer func() { _ = resp.Body.Close() }()
	statusErr := notifyq.WithCode(errors.New(resp.Status), resp.Status[:3])
	switch resp.StatusCode {
	case 200:
		return nil
	case 307, 401, 402:
		return notifyq.Misconfigured(statusErr)
	case 500, 502, 503, 504:
		return notifyq.AmbiguousResponse(statusErr)
	case 429:
		wait, _ := time.ParseDuration(resp.Header.Get("Retry-After") + "s")
		return notifyq.RetryAfter(statusErr, wait)
	default:
		return notifyq.Permanent(statusErr)
	}
}

func referenceService(change func(*reference)) HTTPService {
	return HTTPService{
		Provider: func(url string) (notifyq.Provider, error) {
			p := newReference(url)
			change(p)
			return p, nil
		},
		Notification: func(text string) notifyq.Delivery {
			payload, _ := json.Marshal(map[string]string{"text": text})
			return notifyq.Delivery{Recipient: "ann-" + Canary, Payload: payload}
		},
		Request: func(_ *http.Request, body []byte) Request {
			var m referenceBody
			_ = json.Unmarshal(body, &m)
			return Request{Key: m.Key, Recipient: m.Recipient, Text: m.Payload.Text}
		},
		Answers:  map[Behaviour]HTTPAnswer{Accepts: {Status: 200}, Rejects: {Status: 400}, Defers: {Status: 429}, Bars: {Status: 401}},
		Variants: map[Behaviour][]HTTPAnswer{Bars: {{Status: 402, Code: "402"}}},
		Batch: func(_ *http.Request, body []byte) (items []Request, accepted HTTPAnswer) {
			var all []referenceBody
			_ = json.Unmarshal(body, &all)
			for _, m := range all {
				items = append(items, Request{Key: m.Key, Recipient: m.Recipient, Text: m.Payload.Text})
			}
			return items, HTTPAnswer{Status: 200}
		},
		WithTokenURL: func(url string) (notifyq.Provider, error) {
			p := newReference(url)
			change(p)
			return notifyq.ProviderFunc(func(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
				_, _ = p.Deliver(ctx, d) // acts as the token request
				return notifyq.Receipt{}, notifyq.Unavailable(errors.New("no token"))
			}), nil
		},
	}
}

func TestReferenceProvider(t *testing.T) {
	t.Parallel()
	TestProvider(t, referenceService(func(*reference) {}).Open)
}

type deliverFunc = func(p *reference, ctx context.Context, d notifyq.Delivery) error

// remarks changes the error that a conforming provider returns.
func remarks(when func(error) bool, mark func(error, notifyq.Delivery) error) deliverFunc {
	return func(p *reference, ctx context.Context, d notifyq.Delivery) error {
		err := p.send(ctx, d)
		if err != nil && when(err) {
			return mark(err, d)
		}
		return err
	}
}

func plain(err error, _ notifyq.Delivery) error { return errors.New(err.Error()) }

func ignored(error, notifyq.Delivery) error { return nil }

func brokenProviders() map[string]struct {
	change func(*reference)
	caught string
} {
	type row = struct {
		change func(*reference)
		caught string
	}
	delivers := func(caught string, f deliverFunc) row {
		return row{func(p *reference) { p.deliver = f }, caught}
	}
	again := func(is func(error) bool) deliverFunc {
		return func(p *reference, ctx context.Context, d notifyq.Delivery) error {
			err := p.send(ctx, d)
			if is(err) {
				err = p.send(ctx, d)
			}
			return err
		}
	}
	var last sync.Map
	return map[string]row{
		"drops the error code": delivers("ResponsesHaveTheirOutcomeAndCode", remarks(notifyq.IsMisconfigured, func(err error, d notifyq.Delivery) error {
			return notifyq.Misconfigured(plain(err, d))
		})),
		"fails a job for lack of credit": delivers("ResponsesHaveTheirOutcomeAndCode", remarks(notifyq.IsMisconfigured, func(err error, _ notifyq.Delivery) error {
			return notifyq.Permanent(err)
		})),
		"waits for a token forever": delivers("TokenRequestEndsWithTheContext", func(p *reference, ctx context.Context, d notifyq.Delivery) error {
			return p.send(context.WithoutCancel(ctx), d)
		}),
		"reorders batch results": {func(p *reference) { p.results = slices.Reverse }, "BatchHasAResultPerItem"},
		"reports a failed batch only once": {func(p *reference) {
			p.results = func(r []notifyq.DeliveryResult) { clear(r[1:]) }
		}, "BatchFailureAppliesToEveryItem"},
		"accepts what it does not send": delivers("AcceptedTextArrivesWhole", func(*reference, context.Context, notifyq.Delivery) error {
			return nil
		}),
		"changes the text": delivers("AcceptedTextArrivesWhole", func(p *reference, ctx context.Context, d notifyq.Delivery) error {
			d.Payload = []byte(strings.ReplaceAll(string(d.Payload), "ü", "?"))
			return p.send(ctx, d)
		}),
		"changes the caller's payload": delivers("AcceptedTextArrivesWhole", func(p *reference, ctx context.Context, d notifyq.Delivery) error {
			defer copy(d.Payload, "x")
			return p.send(ctx, d)
		}),
		"sends to the wrong recipient": delivers("AcceptedTextArrivesWhole", func(p *reference, ctx context.Context, d notifyq.Delivery) error {
			d.Recipient = "bob"
			return p.send(ctx, d)
		}),
		"makes a key per attempt": delivers("RefusalIsPermanent", func(p *reference, ctx context.Context, d notifyq.Delivery) error {
			if d.Attempt > 1 {
				d.Key = uuid.New()
			}
			return p.send(ctx, d)
		}),
		"repeats a refusal by itself": delivers("RefusalIsPermanent", again(notifyq.IsPermanent)),
		"does not mark refusals":      delivers("RefusalIsPermanent", remarks(notifyq.IsPermanent, plain)),
		"overlooks refusals":          delivers("RefusalIsPermanent", remarks(notifyq.IsPermanent, ignored)),
		"leaks the recipient": delivers("RefusalIsPermanent", remarks(notifyq.IsPermanent, func(err error, d notifyq.Delivery) error {
			return notifyq.Permanent(fmt.Errorf("%w: %s", err, d.Recipient))
		})),
		"leaks the payload": delivers("BarredAccountIsMisconfigured", remarks(notifyq.IsMisconfigured, func(err error, d notifyq.Delivery) error {
			return notifyq.Misconfigured(fmt.Errorf("%w: %s", err, d.Payload))
		})),
		"leaks the URL": delivers("LostAnswerIsAmbiguous", func(p *reference, ctx context.Context, d notifyq.Delivery) error {
			err := p.send(ctx, d)
			if notifyq.IsAmbiguous(err) {
				return notifyq.Ambiguous(errors.New(p.url))
			}
			return err
		}),
		"forgets the time of a deferral": delivers("DeferralNamesItsTime", remarks(notifyq.IsTransient, plain)),
		"repeats a deferral by itself": delivers("DeferralNamesItsTime", again(func(err error) bool {
			return err != nil && notifyq.IsTransient(err)
		})),
		"blames the notification for the account": delivers("BarredAccountIsMisconfigured", remarks(notifyq.IsMisconfigured, func(err error, _ notifyq.Delivery) error {
			return notifyq.Permanent(err)
		})),
		"treats a lost response as not sent": delivers("LostAnswerIsAmbiguous", remarks(notifyq.IsAmbiguous, func(err error, _ notifyq.Delivery) error {
			return notifyq.NotSent(plain(err, notifyq.Delivery{}))
		})),
		"does not mark a lost response": delivers("LostAnswerIsAmbiguous", remarks(notifyq.IsAmbiguous, plain)),
		"retries after a lost response": delivers("LostAnswerIsAmbiguous", again(notifyq.IsAmbiguous)),
		"follows redirects":             {func(p *reference) { p.client.CheckRedirect = nil }, "RedirectIsNotFollowed"},
		"takes silence for consent":     delivers("SilenceIsAmbiguousAndEndsWithTheContext", remarks(notifyq.IsAmbiguous, ignored)),
		"takes silence for not sent": delivers("SilenceIsAmbiguousAndEndsWithTheContext", remarks(notifyq.IsAmbiguous, func(err error, _ notifyq.Delivery) error {
			return notifyq.NotSent(plain(err, notifyq.Delivery{}))
		})),
		"ignores the context": delivers("SilenceIsAmbiguousAndEndsWithTheContext", func(p *reference, ctx context.Context, d notifyq.Delivery) error {
			return p.send(context.WithoutCancel(ctx), d)
		}),
		"does not mark an outage": delivers("AwayIsNotSent", remarks(notifyq.IsUnavailable, plain)),
		"ignores an outage":       delivers("AwayIsNotSent", remarks(notifyq.IsUnavailable, ignored)),
		"sends under an ended context": delivers("EndedContextSendsNothing", func(p *reference, ctx context.Context, d notifyq.Delivery) error {
			if err := p.send(context.WithoutCancel(ctx), d); err != nil {
				return err
			}
			return notifyq.NotSent(ctx.Err())
		}),
		"does not mark what an ended context kept back": delivers("EndedContextSendsNothing", remarks(notifyq.IsNotSent, plain)),
		"sends twice": delivers("HundredAtOnceArriveOnceEach", func(p *reference, ctx context.Context, d notifyq.Delivery) error {
			_ = p.send(ctx, d)
			return p.send(ctx, d)
		}),
		"mixes notifications up": delivers("HundredAtOnceArriveOnceEach", func(p *reference, ctx context.Context, d notifyq.Delivery) error {
			last.Store(p, d.Payload)
			time.Sleep(time.Millisecond)
			latest, _ := last.Load(p)
			d.Payload = latest.(json.RawMessage)
			return p.send(ctx, d)
		}),
		"cuts long texts": delivers("LargeTextArrivesWholeOrNotAtAll", func(p *reference, ctx context.Context, d notifyq.Delivery) error {
			m := referenceBody{Key: d.Key.String(), Recipient: d.Recipient}
			_ = json.Unmarshal(d.Payload, &m.Payload)
			m.Payload.Text = m.Payload.Text[:min(len(m.Payload.Text), 1600)]
			return p.post(ctx, m)
		}),
		"panics without a payload": delivers("PoisonHarmsNobody", func(p *reference, ctx context.Context, d notifyq.Delivery) error {
			_ = d.Payload[0]
			return p.send(ctx, d)
		}),
		"sends to two": delivers("PoisonHarmsNobody", func(p *reference, ctx context.Context, d notifyq.Delivery) error {
			for one := range strings.SplitSeq(d.Recipient, ", ") {
				d.Recipient = one
				if err := p.send(ctx, d); err != nil {
					return err
				}
			}
			return nil
		}),
		"repeats what it can't read": delivers("PoisonHarmsNobody", remarks(notifyq.IsPermanent, plain)),
		"prints its key":             {func(p *reference) { p.shows = Canary }, "ProviderPrintsNoSecret"},
	}
}

func TestBrokenProvidersAreCaught(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	for what, c := range brokenProviders() {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			checks := providerChecks()
			i := slices.IndexFunc(checks, func(check providerCheck) bool { return check.name == c.caught })
			require.GreaterOrEqual(t, i, 0, c.caught)
			err := checks[i].run(t.Context(), referenceService(c.change).Open(t), hurried()).joinedError()
			require.Error(t, err)
			t.Log(err)
		})
	}
}

func TestEveryProviderCheckCatchesSomething(t *testing.T) {
	t.Parallel()
	for _, check := range providerChecks() {
		found := strings.HasPrefix(check.name, "Email") // see TestBrokenEmailProvidersAreCaught
		for _, c := range brokenProviders() {
			found = found || c.caught == check.name
		}
		for _, m := range responseMistakes() {
			found = found || m.caughtBy == check.name
		}
		require.True(t, found, check.name)
	}
}
