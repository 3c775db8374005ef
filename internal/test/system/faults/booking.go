//go:build linux

package main

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/notifyq/notifyq"
)

// scenario is one use of groups, digests or fallbacks on the booking day. Each has two waves of concurrent requests.
type scenario int

const (
	movedReminder     scenario = iota // every request replaces the others; the second wave is due tomorrow
	resumedCampaign                   // the second wave is scheduled during a pause
	cancelledCampaign                 // likewise, but a cancellation ends the pause
	commentDigest                     // the second wave arrives as the window ends, and its last item commits later
	loginCodes                        // every request has a fallback
	scenarioKinds
)

const (
	waveSize     = 5
	scenarioSize = 2 * waveSize
	digestWindow = time.Second
	// secretMark is in every sensitive payload and in no other.
	secretMark = "secret-code"
	// largeText is long enough that a payload is not loaded with its claim.
	largeText = 70 << 10
)

func scenarioOf(i int) scenario { return scenario(i/scenarioSize) % scenarioKinds }
func inSecondWave(i int) bool   { return i%scenarioSize >= waveSize }
func groupOf(i int) string      { return fmt.Sprintf("group-%d", i/scenarioSize) }

type fallbackRequest struct {
	AfterSeconds int             `json:"afterSeconds,omitempty"`
	Channel      notifyq.Channel `json:"channel"`
	Recipient    string          `json:"recipient"`
	Payload      json.RawMessage `json:"payload"`
}

func (f *fallbackRequest) option() *notifyq.Fallback {
	if f == nil {
		return nil
	}

	return &notifyq.Fallback{
		After:     time.Duration(f.AfterSeconds) * time.Second,
		Channel:   f.Channel,
		Recipient: f.Recipient,
		Payload:   f.Payload,
	}
}

type digestRequest struct {
	Key           string `json:"key"`
	WindowSeconds int    `json:"windowSeconds"`
}

func (d *digestRequest) option() *notifyq.Digest {
	if d == nil {
		return nil
	}
	return &notifyq.Digest{Key: d.Key, Window: time.Duration(d.WindowSeconds) * time.Second}
}

// inScenario adds the options of its scenario to request i.
func inScenario(i int, r request, random *rand.Rand) request {
	oneIn := func(n int) bool { return random.IntN(n) == 0 }
	item := false
	switch scenarioOf(i) {
	case movedReminder:
		r.Group = groupOf(i)
		r.Replace = true
		if inSecondWave(i) {
			r.DelaySeconds = 86400
		}
	case resumedCampaign, cancelledCampaign:
		r.Group, item = groupOf(i), inSecondWave(i) && oneIn(3)
	case commentDigest:
		item = true
	default:
		r.MaxAttempts = random.IntN(3)
		if oneIn(4) {
			r.OnAmbiguous = notifyq.AmbiguousPark
		}
	}

	if item {
		// Without a text, workers with and without templates send the same default summary. The members are sorted, as in textPayload.
		r.Channel = notifyq.ChannelEmail
		r.Recipient = groupOf(i) + "@example.test"
		r.Payload = fmt.Appendf(nil, `{"n":%d,"note":"hello"}`, i)
		r.Digest = &digestRequest{Key: fmt.Sprint("post-", i%2), WindowSeconds: int(digestWindow.Seconds())}
		return r
	}

	text := "hello"
	r.Sensitive = r.DelaySeconds == 0 && oneIn(2)
	if r.Sensitive {
		text = secretMark
	}

	r.Payload = textPayload(i, text)
	if oneIn(50) {
		r.Channel = notifyq.ChannelEmail
		r.Payload = textPayload(i, text+strings.Repeat(".", largeText))
	}
	if scenarioOf(i) == loginCodes || oneIn(3) {
		// A different number makes the provider treat the fallback independently of its primary.
		r.Fallback = &fallbackRequest{random.IntN(2), keysIgnored, fmt.Sprintf("+1555%07d", i), textPayload(i+1<<30, text)}
	}
	return r
}

// textPayload has its members in jsonb's order, so that schedule_json stores the same bytes.
func textPayload(n int, text string) json.RawMessage {
	return fmt.Appendf(nil, `{"n":%d,"text":%q}`, n, text)
}

// bookingMood disturbs a third of the calls, so that retries and fallbacks are common.
func bookingMood(draw uint64) mood {
	moods := []mood{refusing, refusing, failing, failing, losing, slow, late}
	if n := int(draw % uint64(3*len(moods))); n < len(moods) {
		return moods[n]
	}
	return ""
}

// alwaysRefused selects one login code of each scenario. Its fallback is needed even if the other faults keep the workers
// from calling until the provider's incident is over.
func alwaysRefused(i int) bool { return scenarioOf(i) == loginCodes && i%scenarioSize == 0 }

// bookingPlan repeats a fixed cycle of faults, so that even a short run has all of them.
func bookingPlan(seed uint64, over time.Duration) []fault {
	const interval = 2 * time.Second
	cycle := []fault{
		{Kind: workerFrozen, For: lease + time.Second},
		{Kind: workerKilled},
		{Kind: answersCut, Count: 5},
		{Kind: providerIll, Day: restarting, For: time.Second / 2},
		{Kind: databaseRestarted},
		{Kind: apiKilled},
		{Kind: databaseCrashed},
	}

	random := rand.New(rand.NewPCG(seed, 3))
	plan := []fault{{Kind: providerIll, Day: booking, For: over}}
	n := max(len(cycle), int(over/interval))
	for i := range n {
		f := cycle[i%len(cycle)]
		f.At = time.Duration((float64(i+1) + random.Float64()) / float64(n+1) * float64(over))
		f.Who = i
		plan = append(plan, f)
	}
	return plan
}
