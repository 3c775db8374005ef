package users_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/policy/suppression"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/users"
)

const (
	annAndCy    = `"cc":["Ann \u003cAnn@Example.com\u003e","cy@example.com"]`
	annAndCyCSV = "ann@example.com, cy@example.com"
)

func (a *app) erase(id string) notifyq.Erased {
	a.t.Helper()
	erased, err := a.Erase(a.t.Context(), id, op)
	require.NoError(a.t, err)
	return erased
}

// requireCopyToCy checks that cy is the only further recipient of each mail.
func requireCopyToCy(t *testing.T, deliveries ...notifyq.Delivery) {
	t.Helper()
	for _, d := range deliveries {
		require.Equal(t, []string{"cy@example.com"}, suppression.Copies(d.Payload), "%.200s", d.Payload)
		require.NotContains(t, string(d.Payload), "erasedCopies")
	}
}

func TestErasureRemovesAUserFromWaitingCopies(t *testing.T) {
	t.Parallel()
	a := newCopyApp(t, users.Via{Channel: email})
	long := `"text":"` + strings.Repeat("t", 70_000) + `",`

	id, err := a.queue.StoreContent(t.Context(), annAndCyCSV)
	require.NoError(t, err)
	stored := fmt.Sprintf(`"text":"t","cc":{"$contentRef":%q}`, id)

	var mails []notifyq.Notification
	for i, members := range []string{
		`"text":"t",` + annAndCy,
		`"text":"t","cc":{"email":"ann@example.com"},"bcc":"` + annAndCyCSV + `"`,
		long + annAndCy,
		stored,
	} {
		secret := mailTo(fmt.Sprint("sensitive", i), members)
		secret.Sensitive = true
		mails = append(mails, mailTo(fmt.Sprint("plain", i), members), secret)
	}
	for _, n := range mails {
		a.schedule(n)
	}

	notices := []users.Notice{copied("variable", annAndCyCSV), withExtra(news("extra", "ben"), "{"+annAndCy+"}")}
	for _, n := range notices {
		a.notify(n)
	}

	require.Zero(t, a.erase("ann").InFlight)

	for _, n := range mails { // a repeated request still matches, and restores nothing
		a.schedule(n)
	}
	for _, n := range notices {
		require.Empty(t, a.notify(n).Jobs)
	}
	requireCopyToCy(t, a.sendAll(0, len(mails)+len(notices))...)
}

func TestErasureRemovesAUserFromSharedVariables(t *testing.T) {
	t.Parallel()
	a := newCopyApp(t, users.Via{Channel: email})
	n := copied("shared", annAndCyCSV)
	n.Data, _ = json.Marshal(map[string]string{"text": strings.Repeat("t", 2000), "cc": annAndCyCSV})
	for i := range 10 {
		id := fmt.Sprint("u", i)
		a.put(person(id, id+"@example.com"))
		n.To = append(n.To, id)
	}
	a.notify(n)
	require.NotZero(t, a.count("contents"))

	a.erase("ann")
	requireCopyToCy(t, a.sendAll(0, len(n.To))...)
}

func TestErasureRemovesAUserFromTheCopiesOfNoticesFromSQL(t *testing.T) {
	t.Parallel()
	a := newCopyApp(t, users.Via{Channel: email})
	request := func() {
		a.request("extra", "ben", `"extra": {"EMAIL": {`+annAndCy+`}}`)
		a.request("variable", "ben", `"data": {"text": "t", "cc": "`+annAndCyCSV+`"}`)
	}

	request()
	a.erase("ann")
	requireCopyToCy(t, a.sendAll(0, 2)...)

	request()
	require.Empty(t, a.run(0))
	require.Empty(t, a.requests(), "the repeated requests match")
}

func TestErasureRemovesAUserFromFailedMailAndDigests(t *testing.T) {
	t.Parallel()
	a := newCopyApp(t, users.Via{Channel: email, Digest: time.Hour})
	a.schedule(mailTo("plain", `"text":"t",`+annAndCy))
	a.notify(copied("a", annAndCyCSV))
	a.notify(copied("b", annAndCyCSV))

	a.provider.Answer = func(notifyq.Delivery) (notifyq.Receipt, error) {
		return notifyq.Receipt{}, notifyq.Permanent(errors.New("refused"))
	}
	failed := a.sendAll(2*time.Hour, 2)
	a.provider.Answer = nil
	a.notify(copied("item", annAndCyCSV))

	a.erase("ann")
	for _, d := range failed {
		_, err := a.queue.Redrive(t.Context(), d.Key, op)
		require.NoError(t, err)
	}
	requireCopyToCy(t, a.sendAll(2*time.Hour, 3)...)
}

func TestErasureReportsAClaimedCopyAndChangesItsRetry(t *testing.T) {
	t.Parallel()
	a := newCopyApp(t, users.Via{Channel: email})
	a.schedule(mailTo("plain", `"text":"t",`+annAndCy))

	var during notifyq.Erased
	var eraseErr error
	a.provider.Answer = func(notifyq.Delivery) (notifyq.Receipt, error) {
		during, eraseErr = a.Erase(context.WithoutCancel(t.Context()), "ann", op)
		return notifyq.Receipt{}, notifyq.RetryAfter(errors.New("busy"), time.Minute)
	}
	a.sendAll(0, 1)
	require.NoError(t, eraseErr)
	require.Equal(t, 1, during.InFlight)

	a.provider.Answer = nil
	requireCopyToCy(t, a.sendAll(time.Hour, 1)...)
	require.Zero(t, a.erase("ann").InFlight)
}

func TestErasureKeepsOtherCopies(t *testing.T) {
	t.Parallel()
	root := newApp(t)
	a := root.tenant("acme")
	a.put(person("ann", "ann@example.com"), person("dee", "team@example.com"), person("eve", "team@example.com"))

	mail := mailTo("a", `"text":"t", "cc":["joann@example.com","ann@example.com.au","anna@example.com","team@example.com"]`)
	a.schedule(mail)
	foreign := mailTo("b", `"text":"t", `+annAndCy)
	root.tenant("other").schedule(foreign)
	root.schedule(foreign)

	_, err := root.queue.Erase(t.Context(), notifyq.EraseParams{Recipient: "ann@example.com", DryRun: true})
	require.NoError(t, err)
	a.erase("ann")
	a.erase("dee") // eve has the address too

	for _, d := range root.sendAll(0, 3) {
		want := foreign.Payload
		if d.Tenant == "acme" {
			want = mail.Payload
		}
		require.Equal(t, want, d.Payload)
	}
}

func TestErasingTheJobsOfAUserRemovesTheirOwnAddressFromCopies(t *testing.T) {
	t.Parallel()
	a := newApp(t)
	for i, to := range [][2]string{{"ann", "ann@example.com"}, {"ann", "cy@example.com"}, {"cy", "cy@example.com"}} {
		n := mailTo(fmt.Sprint(i), `"text":"t"`)
		n.User = to[0]
		n.Recipient = to[1]
		n.Delay = time.Hour
		a.schedule(n)
	}
	a.schedule(mailTo("copy", `"text":"t",`+annAndCy))

	_, err := a.queue.Erase(t.Context(), notifyq.EraseParams{User: "ann"})
	require.NoError(t, err)
	requireCopyToCy(t, a.sendAll(0, 1)...)
}

func TestReplayRemovesAnAddressThatIsOnlyInCopies(t *testing.T) {
	t.Parallel()
	a, root := newRestorable(t)
	a.put(person("ben", "ben@example.com"))
	a.schedule(mailTo("old", `"text":"t",`+annAndCy))
	restore := a.backUp()

	_, err := a.queue.EraseRecipient(t.Context(), "ann@example.com")
	require.NoError(t, err)
	events := a.received()
	restore()

	time.Sleep(2 * time.Millisecond) // IDs have milliseconds
	newer := a.schedule(mailTo("new", `"text":"t",`+annAndCy))
	require.Equal(t, 1, replayTwice(t, root, events).Erasures.Applied)

	for _, d := range a.sendAll(0, 2) {
		if d.Key == newer {
			require.Len(t, suppression.Copies(d.Payload), 2, "she has returned")
		} else {
			requireCopyToCy(t, d)
		}
	}
}

func TestReplayHashesASuppressionForAllTenantsOnlyForAnOperator(t *testing.T) {
	t.Parallel()
	a, root := newRestorable(t)
	for _, address := range []string{"ann@example.com", "ben@example.com"} {
		entry := notifyq.Suppression{Channel: email, Address: address, Reason: notifyq.SuppressionManual, AllTenants: true}
		_, err := root.Suppressions().Add(t.Context(), entry, op)
		require.NoError(t, err)
	}
	a.mail("ben@example.com")
	restore := a.backUp()

	_, err := root.Erase(t.Context(), notifyq.EraseParams{Tenant: "shop", Recipient: "ann@example.com"})
	require.NoError(t, err)
	_, err = a.queue.EraseRecipient(t.Context(), "ben@example.com")
	require.NoError(t, err)
	events := a.received()
	restore()

	replayTwice(t, root, events)
	require.Equal(t, 1, a.count("suppressions where address is null"))
	require.Equal(t, 1, a.count("suppressions where address = 'ben@example.com'"))
}

func TestErasureScrubsReasonsOfAnyNumberOfAddresses(t *testing.T) {
	t.Parallel()
	a := newApp(t).tenant("acme")
	for i := range 60 {
		n := mailTo(fmt.Sprint(i), `"text":"t"`)
		n.User = "u42"
		n.Recipient = fmt.Sprintf("zoe-%02d@example.com", i)
		_, err := a.queue.Cancel(t.Context(), a.schedule(n), notifyq.Operation{Reason: "asked by " + n.Recipient})
		require.NoError(t, err)
	}

	_, err := a.queue.Erase(t.Context(), notifyq.EraseParams{User: "u42"})
	require.NoError(t, err)
	a.requireGone("zoe-")
}

func TestErasureFindsEverySpellingOfACopy(t *testing.T) {
	t.Parallel()
	a := newApp(t)
	withoutTag := func(_ notifyq.Channel, to string) string { return strings.Replace(strings.ToLower(to), "+shop", "", 1) }
	queue, err := notifyq.NewClient(a.pool, notifyq.ClientConfig{Schema: a.db.Schema, Logger: slog.New(slog.DiscardHandler), RecipientKey: withoutTag})
	require.NoError(t, err)

	start, err := queue.StoreContent(t.Context(), "cy@example.com, zo")
	require.NoError(t, err)
	end, err := queue.StoreContent(t.Context(), "e@bücher.example, cy@example.com")
	require.NoError(t, err)

	lists := []string{
		`"zoe\u002bshop\u0040b\u00fccher.example, cy@example.com"`,
		`["ZOE@xn--bcher-kva.example","cy@example.com"]`,
		`{"$contentRef":["` + start + `",{"text":"e@bücher.example"}]}`,
		`{"$contentRef":[{"text":"zo"},"` + end + `"]}`,
	}
	for i, list := range lists {
		a.schedule(mailTo(fmt.Sprint(i), `"text":"t","cc":`+list))
	}

	_, err = queue.EraseRecipient(t.Context(), "zoe@bücher.example")
	require.NoError(t, err)
	requireCopyToCy(t, a.sendAll(0, len(lists))...)
}

func TestADigestThatWaitsForAnErasureGetsTheNewPayload(t *testing.T) {
	t.Parallel()
	a := newApp(t)
	s := core.Of(a.queue).Store
	item := mailTo("item", `"text":"t",`+annAndCy)
	item.Digest = &notifyq.Digest{Window: time.Hour}
	jobs := []uuid.UUID{a.schedule(item)}

	erasure := a.begin()
	_, err := s.RewritePayloads(t.Context(), erasure, jobs, func([]byte) []byte { return []byte(`{}`) })
	require.NoError(t, err)

	var items []store.DigestItem
	builder := a.begin()
	done := make(chan error, 1)
	go func() {
		var err error
		items, err = s.LockDigestItems(t.Context(), builder, jobs)
		done <- err
	}()

	a.awaitLocks(1)
	require.NoError(t, erasure.Commit(t.Context()))
	require.NoError(t, <-done)
	require.JSONEq(t, `{}`, string(items[0].Payload))
}

func TestALargeSensitiveMailLoadsAfterAnErasure(t *testing.T) {
	t.Parallel()
	a := newApp(t)
	n := mailTo("large", `"text":"`+strings.Repeat("t", 70_000)+`",`+annAndCy)
	n.Sensitive = true
	claimed := &store.Claimed{ID: a.schedule(n)}

	_, err := a.queue.EraseRecipient(t.Context(), "ann@example.com")
	require.NoError(t, err)

	payload, err := core.Of(a.queue).Store.LoadSensitive(t.Context(), a.pool, claimed, len(n.Payload))
	require.NoError(t, err)
	requireCopyToCy(t, notifyq.Delivery{Payload: payload})
}

// The service's guide retries ended requests in this way.
func TestARetriedRequestOmitsAnErasedCopy(t *testing.T) {
	t.Parallel()
	a := newCopyApp(t, users.Via{Channel: email})
	a.request("sql", "dee", `"extra": {"EMAIL": {`+annAndCy+`}}`)
	require.Empty(t, a.run(0))
	require.Regexp(t, "^sql unreached", a.requests()[0]) // nobody has stored dee yet
	a.put(person("dee", "dee@example.com"))

	require.Equal(t, notifyq.Erased{}, a.erase("ann"))
	a.sql(`update @@notice_requests set outcome = null, ended_at = null, failures = 0 where outcome is not null and category = 'news'`)
	requireCopyToCy(t, a.sendAll(0, 1)...)
}

func TestNoCopyIsSentOnceNothingIsInFlight(t *testing.T) {
	t.Parallel()
	a := newCopyApp(t, users.Via{Channel: email})
	a.schedule(mailTo("plain", `"text":"t",`+annAndCy))

	var inFlight []int
	record := func(erased notifyq.Erased, err error) {
		assert.NoError(t, err)
		inFlight = append(inFlight, erased.InFlight)
	}

	// The worker has the old payload, and has yet to call the provider.
	a.worker.Prepare = func(_ context.Context, _ *notifyq.Delivery) error {
		record(a.queue.EraseRecipient(t.Context(), "dee@example.com"))
		record(a.Erase(t.Context(), "ann", op))
		record(a.Erase(t.Context(), "ann", op))
		record(a.queue.EraseRecipient(t.Context(), "ann@example.com"))
		record(a.queue.ForTenant("other").EraseRecipient(t.Context(), "ann@example.com"))
		return nil
	}

	a.sendAll(0, 1)
	require.Equal(t, []int{0, 1, 1, 1, 0}, inFlight)
	require.Zero(t, a.erase("ann").InFlight)
}

// The trigger stands for a claim that reads the payload before the erasure's commit, and takes the job just after it.
func TestClaimAtTheErasuresCommitCountsAsInFlight(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	a := newCopyApp(t, users.Via{Channel: email})
	a.schedule(mailTo("plain", `"text":"t",`+annAndCy))

	a.exec(`
		create function @claim() returns trigger language plpgsql as $$ begin
			update @notification_queue
			   set status = 1, attempt_count = 1, claim_token = gen_random_uuid(), locked_by = 'w', first_attempt_at = now(),
			       locked_at = now(), updated_at = now(), leased_until = now() + interval '1 hour' where id = new.id;
			return null;
		end $$;
		create constraint trigger claim after update on @notifications initially deferred for each row execute function @claim()`)

	erased, err := a.queue.EraseRecipient(t.Context(), "ann@example.com")
	require.NoError(t, err)
	require.Equal(t, 1, erased.InFlight)
}

func TestErasureRemovesEveryCopyThatCostsTheLink(t *testing.T) {
	t.Parallel()
	a := newCopyApp(t, users.Via{Channel: email})
	for i, members := range []string{`"Cc":["ann@example.com"]`, `"headers":{"Cc":"ann@example.com"}`} {
		a.schedule(mailTo(fmt.Sprint(i), `"text":"t",`+members))
	}

	a.erase("ann")
	for _, d := range a.sendAll(0, 2) {
		assert.NotContains(t, string(d.Payload), "ann@example.com")
	}
}

func TestErasingAStoredUserCoversTheAddressesOfTheirJobs(t *testing.T) {
	t.Parallel()
	a := newApp(t)
	a.put(person("ann", "home@example.com"))
	n := mailTo("own", `"text":"t"`)
	n.User = "ann"
	n.Recipient = "ann@example.com"
	n.Delay = time.Hour
	a.schedule(n)
	a.schedule(mailTo("copy", `"text":"t",`+annAndCy))

	a.erase("ann")
	requireCopyToCy(t, a.sendAll(0, 1)...)
}

func TestErasureTakesTwoRoundTripsForEachCopy(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	a := newApp(t)
	pool, writes := a.countedPool()
	counted := newAppOn(t, a.db, a.oneConnOf(pool))

	trips := func(address string, mails int) int {
		for i := range mails {
			a.schedule(mailTo(fmt.Sprint(address, i), `"text":"t","cc":["`+address+`","cy@example.com"]`))
		}

		writes.Store(0)
		_, err := counted.queue.EraseRecipient(t.Context(), address)
		require.NoError(t, err)
		return int(writes.Load())
	}

	trips("ann@example.com", 1) // prepares the statements
	few := trips("dee@example.com", 1)
	many := trips("eve@example.com", 21)
	t.Logf("%d round trips for 1 copy, %d for 21", few, many)
	require.Less(t, many-few, 20*3)

	requireCopyToCy(t, a.sendAll(0, 23)...)
}
