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

// request is what a wish asks for, as the API reads it.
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
	cancel bool // it is cancelled once it was accepted, if there is still time
}

// requests are those of a run. Each follows from seed and index, but for the times that are given as such.
type requests struct {
	seed      uint64
	rate      float64 // wishes a second
	plain     bool    // all are due at once, may be tried for as long as it takes, and are to be sent in the end
	campaign  int     // jobs in the mixed day's campaign; 0 in other runs
	routed    bool    // all use the channel that has two providers
	scenarios int     // of the booking day; 0 in other runs
	features  bool    // see config.Features
}

// hasTenant reports whether ofTenant applies to request i. Only the library's batches can name a tenant.
func (q requests) hasTenant(i int) bool {
	return q.features && i >= q.scenarios*scenarioSize && i/batchSize%libraryEvery == 1
}

// key is the idempotency key of a wish.
func key(i int) string { return fmt.Sprintf("wish-%d", i) }

// wishOf is the wish of an idempotency key. Tests have keys that are none's.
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
		r.DelaySeconds = 86400 // still due in the end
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

// body is what the API is sent.
func (r request) body() string {
	text, err := json.Marshal(r)
	if err != nil {
		panic(err)
	}
	return string(text)
}

// notification is what the library is given for the same.
func (r request) notification() notifyq.Notification {
	return notifyq.Notification{
		IdempotencyKey: r.IdempotencyKey, Recipient: r.Recipient, Channel: r.Channel, Payload: r.Payload, Tenant: r.tenant,
		Priority: map[string]notifyq.Priority{
			"LOW": notifyq.PriorityLow, "NORMAL": notifyq.PriorityNormal, "HIGH": notifyq.PriorityHigh,
		}[r.Priority],
		Delay: time.Duration(r.DelaySeconds) * time.Second, SendAt: r.SendAt, ExpiresAt: r.ExpiresAt,
		MaxAttempts: r.MaxAttempts, OnAmbiguous: r.OnAmbiguous,
		Category: r.Category, Group: r.Group, Replace: r.Replace, Sensitive: r.Sensitive, Fallback: r.Fallback.option(), Digest: r.Digest.option(),
	}
}

// content is what the provider has to be given, in eight bytes.
func (r request) content() uint64 { return contentOf(r.Recipient, string(r.Channel), r.Payload) }

func contentOf(recipient, channel string, payload []byte) uint64 {
	h := fnv.New64a()
	for _, part := range [][]byte{[]byte(recipient), []byte(channel), payload} {
		_, _ = h.Write(binary.LittleEndian.AppendUint32(nil, uint32(len(part))))
		_, _ = h.Write(part)
	}
	return h.Sum64()
}

// Hot recipients get between 90 and 150 % of what the limit allows them, so that it is at work all the time. What is above
// it has to wait, so each is hot for a spell only.
const (
	spell            = 30 * time.Second
	hotShare         = 0.05 // of all wishes
	coolest, hottest = 0.9, 1.5
)

// hotRecipient says, by a draw from 0 to 1, which hot recipient a wish of some time is for, or none. Where there is too little
// to do for one to get that much, there is none.
func hotRecipient(at time.Duration, rate, draw float64) string {
	allowed := limitMax / limitWindow.Seconds() // deliveries a second
	n := int(hotShare * rate / (allowed * (coolest + hottest) / 2))
	for k := range n {
		load := coolest + (hottest-coolest)*float64(k)/float64(max(1, n-1))
		if draw -= load * allowed / rate; draw < 0 {
			return fmt.Sprintf("%s%d-%d@example.test", hotPrefix, at/spell, k)
		}
	}
	return ""
}

const hotPrefix = "hot-"
