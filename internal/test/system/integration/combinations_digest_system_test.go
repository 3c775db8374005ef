package integration

import (
	"encoding/json"
	"fmt"
	"regexp"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func inDigest(n *notifyq.Notification) { n.Digest = &notifyq.Digest{Window: 10 * time.Minute} }

// commentsIn returns the comments that a digest's text lists.
func commentsIn(t *testing.T, d notifyq.Delivery) []string {
	t.Helper()
	var message struct{ Text, Body string }
	require.NoError(t, json.Unmarshal(d.Payload, &message))
	return regexp.MustCompile(`comment \d`).FindAllString(message.Text+message.Body, -1)
}

func TestSystemItemsHeldByQuietHoursFormOneDigest(t *testing.T) {
	t.Parallel()
	s, policy := newStage(t), quietAtNight()
	policy.Limits = []notifyq.CategoryLimit{{Max: 1, Window: day, Drop: true}}
	s.setNews(policy)
	s.advanceToHour(23)
	for i := range 4 {
		s.request(inDigest, func(n *notifyq.Notification) { n.Payload = fmt.Appendf(nil, `{"text":"comment %d"}`, i) })
		s.expectCalls(time.Hour)
	}
	s.expectCalls(6*time.Hour, "EMAIL")
	require.Equal(t, []string{"comment 0", "comment 1", "comment 2", "comment 3"}, commentsIn(t, s.fake.Deliveries()[0]))
}

func TestSystemEachBrowserGetsADigestOfItsOwnItems(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	s.cfg.Providers["WEBPUSH"] = notifyq.ProviderConfig{Provider: &s.fake}
	const laptop, phone = "https://push.example.test/laptop", "https://push.example.test/phone"
	for i, endpoint := range []string{laptop, phone, laptop, phone} {
		s.request(inDigest, func(n *notifyq.Notification) {
			n.Channel, n.Recipient = "WEBPUSH", "user-7"
			n.Payload = fmt.Appendf(nil, `{"body":"comment %d","subscription":{"endpoint":%q,"keys":{"p256dh":"p","auth":"a"}}}`, i, endpoint)
		})
	}
	s.after(time.Hour)

	got := map[string][][]string{}
	for _, d := range s.fake.Deliveries() {
		var message struct{ Subscription struct{ Endpoint string } }
		require.NoError(t, json.Unmarshal(d.Payload, &message))
		got[message.Subscription.Endpoint] = append(got[message.Subscription.Endpoint], commentsIn(t, d))
	}
	require.Equal(t, map[string][][]string{laptop: {{"comment 0", "comment 2"}}, phone: {{"comment 1", "comment 3"}}}, got)
}
