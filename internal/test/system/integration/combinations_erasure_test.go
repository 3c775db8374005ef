package integration

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func TestErasureDuringAnAttemptPreventsItsRetry(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	s.answers["EMAIL"] = func(d notifyq.Delivery) error {
		if d.Attempt > 1 {
			return nil
		}
		assert.NoError(t, errorOf(s.client.Erase(t.Context(), notifyq.EraseParams{Recipient: annMail})))
		return errNo
	}
	id := s.request()
	s.expectCalls(0, "EMAIL")
	s.expectJob(id, "CANCELLED erased")
}

func TestErasureDoesNotNeedTheApplicationsRecipientKey(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	support := s.client
	s.client = s.newClient(s.Pool, notifyq.ClientConfig{RecipientKey: func(notifyq.Channel, string) string { return "user-7" }})
	sent := s.request()
	s.expectCalls(0, "EMAIL")
	pending, other := s.request(), s.request(toNewPerson)

	erased, err := support.Erase(t.Context(), notifyq.EraseParams{Recipient: annMail})
	require.NoError(t, err)
	require.Equal(t, notifyq.Erased{Cancelled: 1, Erased: 2}, erased)
	s.expectJob(pending, "CANCELLED erased")
	s.expectJob(other, "PENDING")
	require.NotContains(t, s.job(sent).Recipient, annMail)
}
