//go:build linux

package main

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"strconv"
	"strings"
	"time"

	"github.com/notifyq/notifyq"
)

// request is a scheduling request in the API's format.
type request struct {
	IdempotencyKey string                  `json:"idempotencyKey"`
	Recipient      string                  `json:"recipient"`
	Channel        notifyq.Channel         `json:"channel"`
	Priority       string                  `json:"priority"`
	Payload        json.RawMessage         `json:"payload"`
	DelaySeconds   int                     `json:"delaySeconds,omitempty"`
	SendAt         time.Time               `json:"sendAt,omitzero"`
	ExpiresAt      time.Time               `json:"expiresAt,omitzero"`
	MaxAttempts    int                     `json:"maxAttempts,omitempty"`
	OnAmbiguous    notifyq.AmbiguousPolicy `json:"onAmbiguous,omitempty"`
	Group          string                  `json:"group,omitempty"`
	Category       string                  `json:"category,omitempty"`
	Replace        bool                    `json:"replace,omitempty"`
	Sensitive      bool                    `json:"sensitive,omitempty"`
	Fallback       *fallbackRequest        `json:"fallback,omitempty"`
	Digest         *digestRequest          `json:"digest,omitempty"`

	tenant string
	cancel bool // cancel the job after it is accepted, if it is not too late
}

// requests generates a run's requests. Each is determined by the seed and its index, except for absolute timestamps.
type requests struct {
	seed      uint64
	rate      float64 // requests per second
	plain     bool    // all are due immediately, never expire, have the default attempt limit, and must be sent
	campaign  int     // jobs in the mixed day's campaign; 0 in other runs
	routed    bool    // all use the channel that has two providers
	scenarios int     // of the booking day; 0 in other runs
	features  bool    // see config.Features
}

// hasTenant reports whether ofTenant applies to request i. Only the library's batches can name a tenant.
func (q requests) hasTenant(i int) bool {
	return q.features && i >= q.scenarios*scenarioSize && i/batchSize%libraryEvery == 1
}

// key returns the idempotency key of request i.
func key(i int) string { return fmt.Sprintf("wish-%d", i) }

// wishOf returns the request index for an idempotency key. Keys that tests choose themselves have none.
func wishOf(key string) (i int, ok bool) {
	number, ok := strings.CutPrefix(key, "wish-")
	i, err := strconv.Atoi(number)
	return i, ok && err == nil
}

func (q requests) at(i int) request {
	random := rand.New(rand.NewPCG(q.seed+1, uint64(i)))
	r := request{
		IdempotencyKey: key(i),
		Recipient:      hotRecipient(time.Duration(float64(i)/q.rate*float64(time.Second)), q.rate, random.Float64()),
		Channel:        []notifyq.Channel{"EMAIL", keysIgnored, "PUSH"}[random.IntN(3)],
		Priority:       []string{"LOW", "NORMAL", "HIGH"}[random.IntN(3)],
		Payload:        fmt.Appendf(nil, `{"n":%d,"digits":%d.%030d,"text":"Grüße \u00e4 👋 \\\"%x"}`, i, i, i, random.Uint64()),
	}

	if r.Recipient == "" || q.plain {
		r.Recipient = fmt.Sprintf("r%d@example.test", i)
	}

	if q.campaign > 0 {
		return q.mix(i, r)
	}
	if i < q.scenarios*scenarioSize {
		return inScenario(i, r, random)
	}

	if q.hasTenant(i) {
		r = ofTenant(i, r)
	}
	if q.routed {
		r.Channel = routedChannel
	}

	if q.plain {
		return r
	}

	switch chance := random.IntN(1000); {
	case chance < 80:
		r.DelaySeconds = 1 + random.IntN(4)
	case chance < 85:
		r.DelaySeconds = 86400 // still pending when the run ends
	case chance < 95:
		r.SendAt = time.Now().Add(time.Second).UTC()
		r.ExpiresAt = r.SendAt.Add(time.Duration(1+random.IntN(3000)) * time.Millisecond)
	}

	if random.IntN(50) == 0 {
		r.OnAmbiguous = notifyq.AmbiguousPark
	}
	if random.IntN(10) == 0 {
		r.MaxAttempts = 1 + random.IntN(6)
	}

	r.cancel = random.IntN(20) == 0 || (r.DelaySeconds > 0 && random.IntN(3) == 0)
	return r
}

// body returns the request's JSON body.
func (r request) body() string {
	text, err := json.Marshal(r)
	if err != nil {
		panic(err)
	}
	return string(text)
}

// notification returns the library equivalent of the request.
func (r request) notification() notifyq.Notification {
	return notifyq.Notification{
		IdempotencyKey: r.IdempotencyKey,
		Recipient:      r.Recipient,
		Channel:        r.Channel,
		Payload:        r.Payload,
		Tenant:         r.tenant,
		Priority: map[string]notifyq.Priority{
			"LOW":    notifyq.PriorityLow,
			"NORMAL": notifyq.PriorityNormal,
			"HIGH":   notifyq.PriorityHigh,
		}[r.Priority],
		Delay:       time.Duration(r.DelaySeconds) * time.Second,
		SendAt:      r.SendAt,
		ExpiresAt:   r.ExpiresAt,
		MaxAttempts: r.MaxAttempts,
		OnAmbiguous: r.OnAmbiguous,
		Category:    r.Category,
		Group:       r.Group,
		Replace:     r.Replace,
		Sensitive:   r.Sensitive,
		Fallback:    r.Fallback.option(),
		Digest:      r.Digest.option(),
	}
}

// content returns a hash of what the provider must receive.
func (r request) content() uint64 { return contentOf(r.Recipient, string(r.Channel), r.Payload) }

func contentOf(recipient, channel string, payload []byte) uint64 {
	h := fnv.New64a()
	for _, part := range [][]byte{[]byte(recipient), []byte(channel), payload} {
		_, _ = h.Write(binary.LittleEndian.AppendUint32(nil, uint32(len(part))))
		_, _ = h.Write(part)
	}
	return h.Sum64()
}

// Hot recipients get 90 to 150% of their rate limit, so that the limit is always exercised. The excess has to wait, so each
// recipient is hot for only one spell.
const (
	spell            = 30 * time.Second
	hotShare         = 0.05 // of all requests
	coolest, hottest = 0.9, 1.5
)

// hotRecipient maps a random draw from 0 to 1 to a hot recipient for a request at the given time, or to "". There are no hot
// recipients if the request rate is too low to load one.
func hotRecipient(at time.Duration, rate, draw float64) string {
	allowed := limitMax / limitWindow.Seconds() // deliveries per second
	n := int(hotShare * rate / (allowed * (coolest + hottest) / 2))
	for k := range n {
		load := coolest + (hottest-coolest)*float64(k)/float64(max(1, n-1))
		draw -= load * allowed / rate
		if draw < 0 {
			return fmt.Sprintf("%s%d-%d@example.test", hotPrefix, at/spell, k)
		}
	}
	return ""
}

const hotPrefix = "hot-"
