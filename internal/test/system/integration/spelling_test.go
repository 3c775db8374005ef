package integration

import (
	"fmt"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

func sentTo(channel notifyq.Channel, recipient string) requestEdit {
	return func(n *notifyq.Notification) {
		n.Channel = channel
		n.Recipient = recipient
	}
}

func (s *stage) serve(channels ...notifyq.Channel) {
	for _, channel := range channels {
		s.cfg.Providers[channel] = notifyq.ProviderConfig{Provider: &s.fake}
	}
}

// requestInSQL is request for a caller of schedule_json. members are added to the request.
func (s *stage) requestInSQL(channel notifyq.Channel, recipient, members string) uuid.UUID {
	s.t.Helper()
	request := fmt.Sprintf(`{"idempotencyKey":"sql-%d","tenant":"shop","category":"news","channel":%q,"recipient":%q,"payload":{"text":"Hi"}%s}`,
		s.keys.Add(1), channel, recipient, members)

	var id uuid.UUID
	s.ok(s.Pool.QueryRow(s.t.Context(), s.sql(`select id from @schedule_json($1::text::jsonb)`), request).Scan(&id))
	return id
}

func (s *stage) calledRecipients() (recipients []string) {
	for _, d := range s.fake.Deliveries() {
		recipients = append(recipients, d.Recipient)
	}
	return recipients
}

func TestLimitsIgnoreTheCaseOfEmailAddresses(t *testing.T) {
	t.Parallel()
	eachOnStage(t, map[string]func(*stage){
		"recipient limit": func(s *stage) { s.cfg.RateLimits = []notifyq.RateLimit{{Max: 1, Window: time.Hour}} },
		"category limit": func(s *stage) {
			s.setNews(notifyq.Policy{Limits: []notifyq.CategoryLimit{{Max: 1, Window: time.Hour}}})
		},
	}, func(t *testing.T, s *stage, limit func(*stage)) {
		limit(s)
		s.serve("EMAIL.news", "CHAT")
		s.request(sentTo("EMAIL", "Ann@Example.test"))
		s.expectCalls(0, "EMAIL")

		s.request(sentTo("EMAIL", annMail))
		s.request(sentTo("EMAIL.news", "Ann Lee <ANN@example.test>"))
		s.requestInSQL("EMAIL", "aNN@example.test", "")

		want := []string{"Ann@Example.test"}
		for channel, others := range map[notifyq.Channel][]string{
			"EMAIL": {"jörg@example.test", "jÖrg@example.test", "Contact-1", "contact-1"},
			"CHAT":  {"@Bob:example.test", "@bob:example.test"},
			"PUSH":  {"Token", "token"},
		} {
			for _, recipient := range others {
				s.request(sentTo(channel, recipient))
				want = append(want, recipient)
			}
		}

		s.after(0)
		require.ElementsMatch(t, want, s.calledRecipients())
		require.Len(t, s.after(61*time.Minute), 1)
	})
}

func TestDigestsIgnoreTheCaseOfEmailAddresses(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	s.serve("EMAIL.news", "CHAT")
	item := func(channel notifyq.Channel, recipient string) uuid.UUID {
		return s.request(sentTo(channel, recipient), func(n *notifyq.Notification) { n.Digest = &notifyq.Digest{Window: time.Hour} })
	}

	digests := [][]uuid.UUID{
		{item("EMAIL", annMail)},
		{item("EMAIL.news", "BOB@example.test")},
		{item("EMAIL", "Ann@example.test.de")},
		{item("EMAIL", "Anne@example.test")},
		{item("EMAIL", "jörg@example.test")},
		{item("EMAIL", "jÖrg@example.test")},
		{item("CHAT", "@Bob:example.test")},
		{item("CHAT", "@bob:example.test")},
	}

	// The windows of these items are still open when the first ones close.
	s.advance(30 * time.Minute)
	digests[0] = append(digests[0],
		item("EMAIL", "Ann Lee <ANN@EXAMPLE.TEST>"),
		s.requestInSQL("EMAIL", "ann@example.tesT", `,"digest":{"windowSeconds":3600}`),
		item("EMAIL", "Ann@Example.test"),
	)
	digests[1] = append(digests[1], item("EMAIL.news", "bob@example.test"))

	require.Len(t, s.after(31*time.Minute), len(digests))
	for _, items := range digests {
		newest := s.job(items[len(items)-1])
		require.NotZero(t, newest.DigestID, newest.Recipient)
		require.Equal(t, newest.Recipient, s.job(newest.DigestID).Recipient)
		for _, id := range items {
			require.Equal(t, newest.DigestID, s.job(id).DigestID, newest.Recipient)
		}
	}
}

func TestFiltersIgnoreTheCaseOfEmailAddresses(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	onSubchannel := s.request(sentTo("EMAIL.news", "aNN@example.test"))
	anns := []uuid.UUID{
		onSubchannel,
		s.request(sentTo("EMAIL", "Ann Lee <Ann@Example.test>")),
		s.requestInSQL("EMAIL", "ANN@example.test", ""),
		s.request(sentTo("EMAIL", annMail)),
	}
	chat := s.request(sentTo("CHAT", "aNN@example.test"))
	s.request(sentTo("EMAIL", "jÖrg@example.test"))

	require.ElementsMatch(t, anns, s.idsOf(notifyq.ListParams{Recipient: "AnN@example.test"}))
	require.ElementsMatch(t, anns[1:], s.idsOf(notifyq.ListParams{Recipient: annMail, Channel: "EMAIL", Tenant: "shop"}))
	require.Equal(t, []uuid.UUID{onSubchannel}, s.idsOf(notifyq.ListParams{Recipient: annMail, Channel: "EMAIL.news"}))
	require.Empty(t, s.idsOf(notifyq.ListParams{Recipient: "jörg@example.test"}))

	s.end(notifyq.StatusFailed, notifyq.ReasonRefused, anns...)
	redriven, err := s.client.RedriveMany(t.Context(), notifyq.RedriveParams{Recipient: annMail, Status: notifyq.StatusFailed})
	s.ok(err)
	require.Equal(t, len(anns), redriven.Retried)

	s.ok(errorOf(s.client.CancelMany(t.Context(), notifyq.CancelParams{Filter: notifyq.ListParams{Recipient: annMail, Tenant: "shop"}})))
	for _, id := range anns {
		require.Equal(t, notifyq.StatusCancelled, s.job(id).Status)
	}
	s.expectJob(chat, "PENDING")
}

func TestPolicyCoversSubchannels(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	s.serve("PUSH.ios", "PUSHER")
	s.advanceToHour(23)
	s.setNews(notifyq.Policy{
		TimeZone:   "UTC",
		QuietHours: []notifyq.QuietHours{{Channel: "PUSH", From: "22:00", Until: "08:00"}},
		Limits:     []notifyq.CategoryLimit{{Channel: "PUSH", Max: 1, Window: time.Hour}},
	})

	ids := s.requests(2, sentTo("PUSH.ios", "token"))
	s.requests(2, sentTo("PUSHER", "token"))
	s.expectCalls(0, "PUSHER", "PUSHER")
	cause := func(id uuid.UUID) notifyq.CauseCode {
		why, err := s.client.Explain(t.Context(), id)
		s.ok(err)
		return why.Causes[len(why.Causes)-1].Code // an earlier one says that no worker is running
	}
	require.Equal(t, notifyqtype.CauseQuietHours, cause(ids[0]))

	s.expectCalls(9*time.Hour+time.Minute, "PUSH.ios")
	require.Equal(t, notifyqtype.CauseCategoryLimit, cause(ids[1]))
	s.expectCalls(61*time.Minute, "PUSH.ios")
	require.Empty(t, s.job(ids[1]).Warning)

	neverOpen := notifyq.Policy{TimeZone: "UTC", QuietHours: []notifyq.QuietHours{
		{Channel: "PUSH", From: "22:00", Until: "08:00"},
		{Channel: "PUSH.ios", From: "08:00", Until: "22:00"},
	}}
	requireInvalid(t, s.client.Policies().Set(t.Context(), "news", neverOpen, operator), "QuietHours")
}

func TestReportsFindJobsInAnotherCase(t *testing.T) {
	t.Parallel()
	b, ctx := newBundle(t), t.Context()
	id := b.sentToAnn(sentTo("EMAIL", "Ann@Example.test"))
	b.exec(`update @notification_outcomes set provider_id = 'message-1' where id = $1`, id)

	found, err := b.store.FindMessages(ctx, b.Pool, []string{"message-1"}, []string{annMail}, 0)
	require.NoError(t, err)
	require.Len(t, found, 1)

	b.recordReports(reportOf(id, notifyq.ReportDelivered))
	next := &store.ReportedJob{Recipient: annMail, RecipientKey: annMail}
	next.Tenant = "t"
	next.Channel = "EMAIL"
	history, err := b.store.RecipientReports(ctx, b.Pool, next)
	require.NoError(t, err)
	require.Len(t, history, 1)
}

// The previous release takes the same lock.
func TestDigestBuilderLocksTheFoldedKey(t *testing.T) {
	t.Parallel()
	b, ctx := newBundle(t), t.Context()
	tx, err := b.Pool.Begin(ctx)
	require.NoError(t, err)
	defer tx.Rollback(ctx)

	_, err = b.store.LockDigests(ctx, tx, []store.DigestBucket{{Channel: "EMAIL", RecipientKey: "Ann@example.test"}}, store.Claims{})
	require.NoError(t, err)

	name := "notifyq digest\n" + b.Schema + "\n\nEMAIL\n" + annMail + "\n\n"
	require.False(t, one[bool](b, `select pg_try_advisory_xact_lock(hashtextextended($1, 0))`, name))
}

func TestLimitCountsAnAddressOnceAcrossChannels(t *testing.T) {
	t.Parallel()
	const ann = "Ann@Example.test"
	eachOnStage(t, map[string]func(*stage){
		"a key for all channels": func(s *stage) {
			s.client = s.newClient(s.Pool, notifyq.ClientConfig{RecipientKey: func(notifyq.Channel, string) string { return ann }})
			s.request(sentTo("SMS", "+442079460123"))
		},
		"a gateway's user ID": func(s *stage) { s.request(sentTo("PUSH", ann)) },
	}, func(t *testing.T, s *stage, requestOther func(*stage)) {
		s.cfg.RateLimits = []notifyq.RateLimit{{Max: 1, Window: time.Hour}}
		requestOther(s)
		s.request(sentTo("EMAIL", ann))

		require.Len(t, s.after(0), 1)
		require.Len(t, s.after(61*time.Minute), 1)
	})
}

// Other systems' lists and reports often have such an address without its quotes.
func TestSuppressionsIgnoreTheQuotesOfAnAddress(t *testing.T) {
	t.Parallel()
	const quoted = `"first..last"@example.jp`
	const bare = "first..last@example.jp"
	s := newStage(t)
	s.suppress("EMAIL", bare, notifyq.SuppressionUnsubscribe)

	blocked := s.request(sentTo("EMAIL", quoted))
	s.request(func(n *notifyq.Notification) { n.Payload = fmt.Appendf(nil, `{"text":"Hi","bcc":[%q]}`, quoted) })
	s.expectCalls(0, "EMAIL")
	s.expectJob(blocked, "CANCELLED "+notifyq.ReasonSuppressed)
	require.NotContains(t, string(s.fake.Deliveries()[0].Payload), "example.jp")

	filter := notifyq.SuppressionFilter{Address: quoted, Channel: "EMAIL", Reason: notifyq.SuppressionUnsubscribe}
	removed, err := s.client.Suppressions().Remove(t.Context(), filter, operator)
	s.ok(err)
	require.Equal(t, 1, removed)

	sent := s.request(sentTo("EMAIL", "Aki <"+quoted+">"))
	s.expectCalls(0, "EMAIL")
	require.ElementsMatch(t, []uuid.UUID{blocked, sent}, s.idsOf(notifyq.ListParams{Recipient: quoted}))

	bounce := reportOf(sent, notifyq.ReportBounced)
	bounce.Address = bare
	s.recordReports(bounce)
	require.Equal(t, quoted, one[string](s.bundle, `select address from @suppressions`))
}

func TestErasureIgnoresTheQuotesOfAnAddress(t *testing.T) {
	t.Parallel()
	const quoted = `"first..last"@example.jp`
	s := newStage(t)
	s.sent(sentTo("EMAIL", quoted))
	s.request(func(n *notifyq.Notification) { n.Payload = fmt.Appendf(nil, `{"text":"Hi","bcc":[%q]}`, quoted) })

	done, err := s.client.Erase(t.Context(), notifyq.EraseParams{Recipient: "first..last@example.jp"})
	s.ok(err)
	require.Equal(t, 1, done.Erased)

	s.expectCalls(0, "EMAIL")
	require.NotContains(t, string(s.fake.Deliveries()[0].Payload), "example.jp")
}
