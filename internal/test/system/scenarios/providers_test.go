package scenarios

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/notifyq/notifyq"
)

// EMAIL has a route with the first two providers.
var providerNames = []string{"mail1", "mail2", "sms", "push"}

const throttledFor = time.Hour

type effect int

const (
	notSent effect = iota
	unknown
	sent
)

// answer is a provider's response, with what it means.
type answer struct {
	name       string
	effect     effect
	ambiguous  bool   // AmbiguousPark forbids a retry
	permanent  bool   // a retry cannot succeed
	optOut     bool   // the refusal is, or may be, an opt-out
	suppresses string // the entry that the worker adds
	err        error
}

var errProvider = errors.New("the provider failed")

var answers = []answer{
	{name: "ok", effect: sent},
	{name: "unavailable", err: notifyq.Unavailable(errProvider)},
	{name: "throttled", err: notifyq.SlowDown(errProvider, throttledFor)},
	{name: "misconfigured", err: notifyq.Misconfigured(errProvider)},
	{name: "refused", permanent: true, err: notifyq.Permanent(errProvider)},
	{name: "bounce", permanent: true, suppresses: refusedBounce, err: notifyq.Suppress(errProvider, notifyq.SuppressionBounce)},
	{name: "stop", permanent: true, optOut: true, suppresses: refusedStop, err: notifyq.Suppress(errProvider, notifyq.SuppressionStop)},
	{name: "maybe-opt-out", permanent: true, optOut: true, suppresses: "maybe-opt-out", err: notifyq.Suppress(maybeOptOut{errProvider}, notifyq.SuppressionBounce)},
	{name: "timeout", effect: unknown, ambiguous: true, err: notifyq.Ambiguous(errProvider)},
	{name: "http500", effect: unknown, ambiguous: true, err: notifyq.AmbiguousResponse(errProvider)},
	{name: "panic", effect: unknown, ambiguous: true},
	{name: "gateway", effect: unknown, err: notifyq.RetryAfter(notifyq.AmbiguousResponse(errProvider), 0)},
	{name: "plain-error", effect: unknown, err: errProvider},
}

type maybeOptOut struct{ error }

func (maybeOptOut) MayBeOptOut() bool { return true }

// message is a request's payload. It tells the provider which request it carries, and how to answer.
type message struct {
	Key          string          `json:"text,omitempty"`
	Template     json.RawMessage `json:"$notifyqTemplate,omitempty"`
	HTML         string          `json:"html,omitempty"`
	Subject      string          `json:"subject,omitempty"`
	CC           string          `json:"cc,omitempty"`
	Data         json.RawMessage `json:"data,omitempty"`
	Card         json.RawMessage `json:"chatwebhook,omitempty"`
	Clock        string          `json:"clock,omitempty"`
	Brand        string          `json:"brand,omitempty"`
	Answers      string          `json:"_answers,omitempty"`
	Prepare      string          `json:"prepare,omitempty"`
	Shared       string          `json:"shared,omitempty"`
	Subscription *subscription   `json:"subscription,omitempty"`
	Digest       *struct {
		Items []struct{ Payload message }
	} `json:"digest,omitempty"`
}

type subscription struct {
	Endpoint string   `json:"endpoint"`
	URL      string   `json:"url,omitempty"`
	Keys     struct{} `json:"keys"`
}

func (m message) endpoint() string {
	if m.Subscription == nil {
		return ""
	}
	return m.Subscription.Endpoint
}

func (m message) encode() json.RawMessage {
	payload, _ := json.Marshal(m) // it has only strings and valid JSON
	return payload
}

// decode returns a payload and the requests' messages in it.
func decode(payload json.RawMessage) (whole message, carried []message) {
	if err := json.Unmarshal(payload, &whole); err != nil || whole.Digest == nil || len(whole.Digest.Items) == 0 {
		// A rendered digest lists its items. A combined mail also has their subjects, and rules between them.
		for key := range strings.FieldsSeq(keysIn(whole.Key)) {
			m := whole
			m.Key = key
			carried = append(carried, m)
		}
		if carried == nil {
			return whole, []message{whole}
		}
		return whole, carried
	}
	for _, item := range whole.Digest.Items {
		item.Payload.Key = keysIn(item.Payload.Key)
		carried = append(carried, item.Payload)
	}
	return whole, carried
}

var decorations = strings.NewReplacer(subject, "", "---", "", padding, "", "...", "", "…", "")

// keysIn removes everything from a text but the keys of its requests.
func keysIn(text string) string {
	return strings.TrimSpace(decorations.Replace(noticeContent.ReplaceAllString(text, "")))
}

func (f *fleet) providers() map[notifyq.Channel]notifyq.ProviderConfig {
	provider := func(name string) notifyq.Provider { return fakeProvider{fleet: f, name: name} }
	sms := notifyq.ProviderConfig{Timeout: callTimeout, Provider: provider("sms")}
	if f.setup.has("send-rate") {
		sms.RatePerSecond, sms.RateShared = sendRate, true
	}

	mail := &notifyq.Route{
		Failover:        []notifyq.ProviderConfig{{Name: "mail1", Provider: provider("mail1")}, {Name: "mail2", Provider: provider("mail2")}},
		AllowDuplicates: f.setup.has("allow-duplicates"),
	}
	if f.setup.has("accounts") {
		mail.LookUp = f.lookUp
		mail.LookUpConcurrency = 100 // a block waits until every claimed job has its call
	}

	return map[notifyq.Channel]notifyq.ProviderConfig{
		notifyq.ChannelEmail: {Timeout: callTimeout, Route: mail},
		notifyq.ChannelSMS:   sms,
		notifyq.ChannelPush:  {Timeout: callTimeout, Provider: provider("push")},
	}
}

// fakeProvider answers as the script says.
type fakeProvider struct {
	*fleet
	name    string
	account step // the one that connected it, if it is a tenant's own
}

func (p fakeProvider) MaxBatch() int { return 3 }

func (p fakeProvider) CanBatch(notifyq.Delivery) bool { return p.setup.has("batches") }

func (p fakeProvider) Deliver(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	return notifyq.Receipt{}, p.DeliverBatch(ctx, []notifyq.Delivery{d})[0].Err
}

func (p fakeProvider) DeliverBatch(ctx context.Context, batch []notifyq.Delivery) []notifyq.DeliveryResult {
	calls, results := p.beginCalls(batch), make([]notifyq.DeliveryResult, len(batch))
	select {
	case <-calls[0].open:
	case <-ctx.Done(): // the worker has crashed
		return slices.Repeat([]notifyq.DeliveryResult{{Err: ctx.Err()}}, len(batch))
	}
	for i, c := range calls {
		p.endCall(c)
		results[i].Err = c.answer.err
	}
	if calls[0].answer.name == "panic" {
		panic(errProvider)
	}
	return results
}

// beginCalls records a call for each delivery. A panic is the answer to all of them.
func (p fakeProvider) beginCalls(batch []notifyq.Delivery) (calls []*call) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, d := range batch {
		c := p.beginCall(p.name, d)
		c.account = p.account
		calls = append(calls, c)
	}
	if i := slices.IndexFunc(calls, func(c *call) bool { return c.answer.name == "panic" }); i >= 0 {
		for _, c := range calls {
			c.answer = calls[i].answer
		}
	}
	return calls
}

// beginCall records a call, which is lost until it returns. It requires f.mu.
func (f *fleet) beginCall(provider string, d notifyq.Delivery) *call {
	c := &call{Delivery: d, provider: provider, start: f.now(), open: f.open, lost: true}
	c.start.run = f.index // a crashed worker's call can arrive after its run
	_, c.messages = decode(d.Payload)
	for i, m := range c.messages {
		if d.User != "" && !strings.Contains(m.Key, ".") { // a plain notice is the same for all users
			c.messages[i].Key += "." + d.User
		}
	}
	name := "ok"
	scripted := strings.Split(c.messages[0].Answers, ",")
	earlier := filter(f.calls, func(e *call) bool { return e.Key == d.Key })
	if outage := f.settings.find("provider provider=%s", provider); outage.has("answer") {
		name = outage.text("answer")
	} else if len(earlier) < len(scripted) && scripted[0] != "" && !f.draining {
		name = scripted[len(earlier)]
	}
	c.answer = answers[slices.IndexFunc(answers, func(a answer) bool { return a.name == name })]
	f.calls = append(f.calls, c)
	return c
}

func (f *fleet) endCall(c *call) {
	f.mu.Lock()
	defer f.mu.Unlock()
	c.end, c.lost = f.now(), false
	// A refusal of a Web Push subscription suppresses only that endpoint.
	if f.suppressesRefusals() && c.answer.suppresses != "" && c.messages[0].endpoint() == "" {
		f.change(newStep("suppress tenant=%s to=%s channel=%s reason=%s", c.Tenant, c.person(), c.Channel, c.answer.suppresses))
	}
}

const snoozeFor = 30 * time.Minute

// prepare skips a job, or snoozes it once.
func (f *fleet) prepare(_ context.Context, d *notifyq.Delivery) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch m, _ := decode(d.Payload); {
	case m.Prepare == "skip":
		return notifyq.Skip("")
	case m.Prepare == "snooze" && !f.snoozed[d.Key]:
		f.snoozed[d.Key] = true
		return notifyq.Snooze(time.Now().Add(snoozeFor))
	}
	return nil
}
