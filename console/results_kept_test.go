package console_test

import (
	"net/http"
	"net/url"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/console"
)

func TestResultStaysBesideThePagesOwnWarning(t *testing.T) {
	t.Parallel()
	b := open(t, console.Options{})
	b.schedule(notifyq.Notification{IdempotencyKey: "k", Tenant: "acme", Group: "other"})
	b.schedule(notifyq.Notification{IdempotencyKey: "k", Group: "sale"})

	const filter = "activity/cancel?status=PENDING&group=sale"
	_, page := b.post(filter, hiddenFields(b.get(filter)))
	require.Contains(t, page, "1 job cancelled.")
}

func TestErasureSaysThatAHiddenUserRemains(t *testing.T) {
	t.Parallel()
	b, _, viewer := openWithUsers(t)
	viewer.Store(&console.Viewer{Actor: "support", AllTenants: true, MayOperate: true})

	_, page := b.post("erase", url.Values{"Recipient": {"wlee@example.com"}, "confirmed": {"yes"}})
	require.Contains(t, page, "Recipient erased")
	require.Contains(t, page, "Its users keep their names")
	require.NotContains(t, page, "u42")
}

func TestRedrivePreviewSaysThatAddressesAreUnblocked(t *testing.T) {
	t.Parallel()
	b := open(t, console.Options{})
	b.refused("", 1)
	require.Contains(t, b.previewRedrive("Status", "FAILED"), "are unblocked")
}

func TestAuditCountsTheDeadLettersOfACancelledGroup(t *testing.T) {
	t.Parallel()
	b := open(t, console.Options{})
	b.deadLetters("sale", "k", 2)
	b.formWithButton(b.get("groups?name=sale"), "Cancel group").submit()
	require.Regexp(t, `failedJobs\W+2`, b.get("audit"))
}

func TestReasonThatLooksLikeACodeIsAPlainCancellation(t *testing.T) {
	t.Parallel()
	b := open(t, console.Options{})
	for _, reason := range []string{"erased", "replaced", "digested", "suppressed"} {
		job := b.schedule(notifyq.Notification{IdempotencyKey: reason})
		cancelled, err := b.client.Cancel(t.Context(), job.ID, notifyq.Operation{Reason: reason})
		require.NoError(t, err)
		require.Equal(t, `"`+reason+`"`, cancelled.Reason)
		require.NotContains(t, b.pageOf(job), "because")
	}
}

func TestFormRefusesToSuppressWhatIsNoAddress(t *testing.T) {
	t.Parallel()
	b := open(t, console.Options{})
	for channel, want := range map[string]int{"EMAIL": http.StatusBadRequest, "SMS": http.StatusBadRequest, "PUSH": http.StatusOK} {
		status, _ := b.post("suppressions/new", url.Values{"Address": {"not an address"}, "Channel": {channel}})
		require.Equal(t, want, status, channel)
	}
}
