package integration

import (
	"encoding/base64"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// walk reads a whole list, page by page.
func walk(t testing.TB, client *notifyq.Client, p notifyq.ListParams, between func()) (ids []uuid.UUID, pages int) {
	t.Helper()
	for {
		page, err := client.List(t.Context(), p)
		require.NoError(t, err)
		limit := p.Limit
		if limit == 0 {
			limit = 50
		}
		require.LessOrEqual(t, len(page.Jobs), limit)
		for _, job := range page.Jobs {
			ids = append(ids, job.ID)
		}
		pages++
		require.Less(t, pages, 5000, "the walk must end")
		if page.Next == "" {
			return ids, pages
		}
		p.Cursor = page.Next
		if between != nil {
			between()
		}
	}
}

// newestFirst returns the IDs of the jobs that satisfy keep.
func newestFirst(jobs []notifyq.Job, keep func(j notifyq.Job) bool) []uuid.UUID {
	var ids []uuid.UUID
	for _, job := range slices.Backward(jobs) {
		if keep(job) {
			ids = append(ids, job.ID)
		}
	}
	return ids
}

// zoo creates a few jobs of every tenant, recipient, channel and status, oldest first.
func (b *bundle) zoo() []notifyq.Job {
	b.t.Helper()
	var batch []notifyq.Notification
	byStatus := map[int][]int{}
	for _, tenant := range []string{"", "acme", "beta"} {
		for _, recipient := range []string{"a@example.test", "b@example.test"} {
			for _, channel := range []notifyq.Channel{notifyq.ChannelEmail, notifyq.ChannelSMS} {
				for status := range 12 { // each status twice
					n := email(fmt.Sprint(len(batch)))
					n.Tenant = tenant
					n.Recipient = recipient
					n.Channel = channel
					byStatus[status%6] = append(byStatus[status%6], len(batch))
					batch = append(batch, n)
				}
			}
		}
	}
	ids := b.scheduleAll(batch)
	of := func(status int) (chosen []uuid.UUID) {
		for _, i := range byStatus[status] {
			chosen = append(chosen, ids[i])
		}
		return chosen
	}
	b.hold(of(1)...)
	b.end(notifyq.StatusSent, "", of(2)...)
	b.end(notifyq.StatusFailed, notifyq.ReasonRefused, of(3)...)
	b.end(notifyq.StatusDeadLettered, notifyq.ReasonExhausted, of(4)...)
	b.end(notifyq.StatusCancelled, "", of(5)...)
	jobs := make([]notifyq.Job, len(ids))
	for i, id := range ids {
		jobs[i] = b.job(id)
	}
	return jobs
}

var everyStatus = []notifyq.Status{
	notifyq.StatusPending, notifyq.StatusProcessing, notifyq.StatusSent,
	notifyq.StatusFailed, notifyq.StatusDeadLettered, notifyq.StatusCancelled,
}

func TestListWithoutALimitGivesFifty(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := b.scheduleAll(emails("k", 51))
	page, err := b.client.List(t.Context(), notifyq.ListParams{})
	require.NoError(t, err)
	require.Len(t, page.Jobs, 50)
	require.NotEmpty(t, page.Next)
	page, err = b.client.List(t.Context(), notifyq.ListParams{Cursor: page.Next, Limit: 1})
	require.NoError(t, err, "the limit may change along the way")
	require.Equal(t, ids[0], page.Jobs[0].ID)
	require.Empty(t, page.Next)
}

// All jobs of a batch have the same created_at. While they are listed, jobs are added, claimed, sent and cancelled.
// Each job that matches throughout must appear exactly once.
func TestListMissesAndRepeatsNothingWhileJobsChange(t *testing.T) {
	t.Parallel()
	for _, limit := range []int{1, 7, 1000} {
		t.Run(fmt.Sprint(limit), func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)
			stay := min(40*limit, 1000) // more than one page at every limit
			turn := stay / 10
			ids := b.scheduleAll(emails("k", stay+turn))
			require.Equal(t, 1, b.count("(select distinct created_at from @notifications) t"))
			var staying, turning []uuid.UUID
			for i, id := range ids {
				if i%((stay+turn)/turn) == 0 {
					turning = append(turning, id)
				} else {
					staying = append(staying, id)
				}
			}
			slices.Reverse(staying)
			step := 0
			between := func() {
				if limit < 10 && step%8 != 0 { // there are many pages
					step++
					return
				}
				b.scheduled(email(fmt.Sprint("new", step)))
				b.hold(turning[(step/8)%turn])
				b.end(notifyq.StatusSent, "", turning[(step/4)%turn])
				step++
			}
			walks := []notifyq.ListParams{{Status: notifyq.StatusPending}, {}, {Recipient: "u@example.test", Status: notifyq.StatusPending}}
			if limit == 1 {
				walks = walks[:1]
			}
			for _, p := range walks {
				p.Limit = limit
				got, _ := walk(t, b.client, p, between)
				seen := map[uuid.UUID]int{}
				for _, id := range got {
					seen[id]++
				}
				for id, times := range seen {
					require.Equal(t, 1, times, "%s", id)
				}
				got = slices.DeleteFunc(got, func(id uuid.UUID) bool { return !slices.Contains(staying, id) })
				require.Equal(t, staying, got, "%+v", p)
			}
		})
	}
}

func TestListPageMayBeShortAndOnlyAnEmptyCursorEnds(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	wanted := b.scheduled(notifyq.Notification{IdempotencyKey: "first", Recipient: "r", Channel: "SMS", Payload: []byte(`1`)}).ID
	for i := range 2 { // more rows than one page scans
		b.scheduleAll(emails(fmt.Sprint(i), 6000))
	}
	for _, p := range []notifyq.ListParams{
		{Channel: "SMS"}, {Channel: "SMS", Status: notifyq.StatusPending}, {Channel: "SMS", Limit: 1},
	} {
		slow := b.hookedPool("with job as", func() { time.Sleep(100 * time.Millisecond) }) // uses up the time limit
		first, err := b.newClient(slow, notifyq.ClientConfig{}).List(t.Context(), p)
		require.NoError(t, err)
		require.Empty(t, first.Jobs)
		require.NotEmpty(t, first.Next)
		require.Equal(t, one[time.Time](b, `select date_trunc('milliseconds', max(created_at)) from @notifications`).UTC(), first.ScannedTo)
		p.Cursor = first.Next
		got, pages := walk(t, b.client, p, nil)
		require.Equal(t, []uuid.UUID{wanted}, got)
		require.LessOrEqual(t, pages, 2)
	}
	got, pages := walk(t, b.client, notifyq.ListParams{Channel: "FAX"}, nil)
	require.Empty(t, got)
	require.LessOrEqual(t, pages, 3)
}

func TestListFiltersByATenantsGroup(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	in := func(tenant, group string) uuid.UUID {
		return b.schedule(func(n *notifyq.Notification) {
			n.Tenant = tenant
			n.Group = group
			n.Recipient = "ann@example.test"
		})
	}
	older := in("acme", "news")
	unowned := in("", "news")
	newer := in("acme", "news")
	in("acme", "newt")
	in("bolt", "news")
	for p, want := range map[notifyq.ListParams][]uuid.UUID{
		{Group: "news"}: {unowned},
		{Group: "news", Tenant: "acme", Limit: 1}:                   {newer, older},
		{Group: "news", Tenant: "acme", Search: "Ann@example.test"}: {newer, older},
		{Group: "news", Tenant: "acme", Status: notifyq.StatusSent}: nil,
		{Group: "news", Search: older.String()}:                     nil,
	} {
		got, _ := walk(t, b.client, p, nil)
		require.Equal(t, want, got, "%+v", p)
	}
	_, err := b.client.List(t.Context(), notifyq.ListParams{Group: "a\x00"})
	requireInvalid(t, err, "Group")
	done, err := b.client.ForTenant("acme").CancelMany(t.Context(), notifyq.CancelParams{Filter: notifyq.ListParams{Group: "news"}})
	require.NoError(t, err)
	require.Equal(t, 2, done.Count)
}

func TestProviderIDSearchIsPagedButAnUnknownRecipientIsNot(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	wanted := b.schedule()
	b.scheduleAll(emails("newer", 6000)) // more than one statement reads
	b.exec(`with sent as (delete from @notification_queue returning id, tenant, max_attempts)
		insert into @notification_outcomes (id, tenant, finished_at, first_attempt_at, status, attempt_count, max_attempts, provider_id)
		select id, tenant, now(), now(), 2, 1, max_attempts, case id when $1 then $2 end from sent`, wanted, "<17@mail.test>")
	slow := b.newClient(b.newPool(func(cfg *pgxpool.Config) { // every statement uses up the time limit
		cfg.ConnConfig.Tracer = &hook{text: "with job as", do: func() { time.Sleep(100 * time.Millisecond) }}
	}), notifyq.ClientConfig{})
	for _, p := range []notifyq.ListParams{{ProviderID: "17@mail.test"}, {Search: "<17@mail.test>"}} {
		got, pages := walk(t, slow, p, nil)
		require.Equal(t, []uuid.UUID{wanted}, got)
		require.Equal(t, 2, pages)
	}
	for _, recipient := range []string{"nobody@example.test", "+49 171 0000000"} {
		page, err := slow.List(t.Context(), notifyq.ListParams{Search: recipient})
		require.NoError(t, err)
		require.Empty(t, page.Jobs)
		require.Empty(t, page.Next)
	}
}

// After a page with no matches, the next one resumes where it ended, even if the scanned rows have since left the
// index.
func TestListContinuesAfterAnEmptyPage(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	sms := email("hidden")
	sms.Channel = notifyq.ChannelSMS
	wanted := b.scheduled(sms).ID
	ids := b.scheduleAll(emails("k", 5000))
	client := b.newClient(b.hookedPool("with job as", func() {
		b.end(notifyq.StatusSent, "", ids[:100]...)
	}), notifyq.ClientConfig{})

	got, _ := walk(t, client, notifyq.ListParams{Channel: notifyq.ChannelSMS, Status: notifyq.StatusPending}, nil)
	require.Equal(t, []uuid.UUID{wanted}, got)
}

func TestListContinuesAfterADeletedJob(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := b.scheduleAll(emails("k", 10))
	page, err := b.client.List(t.Context(), notifyq.ListParams{Limit: 5})
	require.NoError(t, err)
	b.exec(`delete from @notification_queue where id = $1`, ids[5])
	b.exec(`delete from @notifications where id = $1`, ids[5])
	page, err = b.client.List(t.Context(), notifyq.ListParams{Limit: 5, Cursor: page.Next})
	require.NoError(t, err)
	require.Len(t, page.Jobs, 5)
	require.Equal(t, ids[4], page.Jobs[0].ID)
}

func TestListRejectsForeignCursor(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.zoo()
	page, err := b.client.List(t.Context(), notifyq.ListParams{Limit: 3, Channel: notifyq.ChannelEmail})
	require.NoError(t, err)
	good := page.Next
	refused := func(client *notifyq.Client, p notifyq.ListParams) {
		t.Helper()
		_, err := client.List(t.Context(), p)
		requireInvalid(t, err, "Cursor")
	}

	for _, p := range []notifyq.ListParams{
		{},
		{Channel: notifyq.ChannelSMS},
		{Channel: notifyq.ChannelEmail, Status: notifyq.StatusPending},
		{Channel: notifyq.ChannelEmail, Recipient: "a@example.test"},
		{Channel: notifyq.ChannelEmail, Tenant: "acme"},
	} {
		p.Cursor = good
		refused(b.client, p)
	}
	for _, tenant := range []string{"acme", ""} {
		refused(b.client.ForTenant(tenant), notifyq.ListParams{Channel: notifyq.ChannelEmail, Cursor: good})
	}
	raw, err := base64.RawURLEncoding.DecodeString(good)
	require.NoError(t, err)
	for bit := range 8 * len(raw) {
		damaged := slices.Clone(raw)
		damaged[bit/8] ^= 1 << (bit % 8)
		refused(b.client, notifyq.ListParams{Channel: notifyq.ChannelEmail, Cursor: base64.RawURLEncoding.EncodeToString(damaged)})
	}
	for _, cursor := range []string{
		" ", "x", good + "=", good + "A", good[1:], good[:len(good)-1], good + "\n", good[:10] + "\r\n" + good[10:], strings.Repeat("A", 10_000),
		strings.Repeat("A", len(good)), "'; drop table notifications --", uuid.NewString(), "\x00", "\xff", strings.ToUpper(good),
	} {
		refused(b.client, notifyq.ListParams{Channel: notifyq.ChannelEmail, Cursor: cursor})
	}
	_, err = b.client.List(t.Context(), notifyq.ListParams{Channel: notifyq.ChannelEmail, Cursor: good})
	require.NoError(t, err)
}

func TestListRefusesWrongFilters(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	for field, params := range map[string][]notifyq.ListParams{
		"Limit":     {{Limit: -1}, {Limit: 1001}, {Limit: 1e9}, {Limit: -1 << 62}},
		"Status":    {{Status: "sent"}, {Status: "SENT,FAILED"}, {Status: "DEAD"}, {Status: "\x00"}},
		"Channel":   {{Channel: "E MAIL"}, {Channel: "%"}},
		"Recipient": {{Recipient: "\x00"}, {Recipient: "\xff"}, {Recipient: " "}, {Recipient: strings.Repeat("r", 321)}},
		"Tenant":    {{Tenant: "\x00"}, {Tenant: strings.Repeat("t", 65)}},
	} {
		for _, p := range params {
			_, err := b.client.List(t.Context(), p)
			requireInvalid(t, err, field)
		}
	}
}

func TestListMatchesRecipientsLiterally(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.scheduled(email("k"))
	for _, recipient := range []string{"%", "u@example.tes_", "u@%", ".*", "u@example.test'--"} {
		page, err := b.client.List(t.Context(), notifyq.ListParams{Recipient: recipient})
		require.NoError(t, err)
		require.Empty(t, page.Jobs)
	}
}

func TestAttemptsListEveryGeneration(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	n := email("k")
	n.MaxAttempts = 2
	id := b.scheduled(n).ID
	ended := make(chan struct{}, 1)
	succeed := make(chan bool, 10)
	w := b.run(provider(func(d notifyq.Delivery) error {
		if d.Attempt == 2 {
			ended <- struct{}{}
			if <-succeed {
				return nil
			}
		}
		return fmt.Errorf("attempt %d", d.Attempt)
	}))
	succeed <- false
	<-ended
	b.await(id, notifyq.StatusDeadLettered)
	_, err := b.client.Redrive(t.Context(), id, notifyq.Operation{})
	require.NoError(t, err)
	succeed <- true
	<-ended
	b.await(id, notifyq.StatusSent)
	require.NoError(t, w.stop())

	attempts, err := b.client.Attempts(t.Context(), id)
	require.NoError(t, err)
	require.Len(t, attempts, 4)
	for i, a := range attempts {
		require.Equal(t, i/2, a.RedriveCount)
		require.Equal(t, i%2+1, a.Number)
		require.False(t, a.EndedAt.IsZero())
		if i < 3 {
			require.Equal(t, "transient", a.Class)
			require.Equal(t, fmt.Sprintf("attempt %d", a.Number), a.Error)
			require.NotEmpty(t, a.Worker)
			require.False(t, a.StartedAt.After(a.EndedAt))
		}
	}
	require.Equal(t, "sent", attempts[3].Class)
	none, err := b.client.Attempts(t.Context(), b.scheduled(email("fresh")).ID)
	require.NoError(t, err)
	require.Empty(t, none)
}
