package smtp

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	gosmtp "github.com/emersion/go-smtp"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func TestOnlyAnUnknownMailboxIsSuppressed(t *testing.T) {
	t.Parallel()
	for reply, want := range map[ReplyError]notifyq.SuppressionReason{
		{"RCPT", 550, "5.1.1", "Recipient address rejected: User unknown"}:        "bounce",
		{"RCPT", 550, "5.1.10", "RecipientNotFound"}:                              "bounce",
		{"RCPT", 550, "5.2.1", "This account is disabled"}:                        "bounce",
		{"RCPT", 550, "", "No such user here"}:                                    "bounce",
		{"RCPT", 550, "5.2.1", "<[recipient]>... User Unknown"}:                   "bounce",
		{"RCPT", 550, "5.1.1", "No such user, see https://help.example/senders"}:  "bounce",
		{"RCPT", 550, "5.1.1", "<[recipient]> has sent to too many recipients"}:   "",
		{"RCPT", 550, "", "[recipient]: the route does not exist"}:                "",
		{"RCPT", 550, "5.5.0", "Requested action not taken: mailbox unavailable"}: "bounce",
		{"RCPT", 450, "4.1.1", "User unknown"}:                                    "",
		{"RCPT", 550, "5.2.1", "The user is receiving mail too quickly"}:          "",
		{"RCPT", 552, "5.2.2", "Mailbox full"}:                                    "",
		{"RCPT", 550, "5.7.1", "Rejected by policy"}:                              "",
		{"RCPT", 550, "5.1.1", "Relay access denied"}:                             "",
		{"RCPT", 550, "5.1.1", "Sender verify failed"}:                            "",
		{"MAIL", 550, "5.1.1", "User unknown"}:                                    "",
		{"end of message", 550, "5.1.1", "User unknown"}:                          "",
	} {
		assert.Equal(t, want, notifyq.SuppressionOf(classify(&reply, stage(reply.Stage).moment(false), 0)), "%v", reply)
	}
}

func TestReceiptListsOnlyUnknownCopiesAsBounced(t *testing.T) {
	t.Parallel()
	receipt := new(outgoingEmail).receipt("id", []refusedCopy{
		{"cc[0]", "full@example.test", &ReplyError{"RCPT", 552, "5.2.2", "Mailbox full"}},
		{"cc[1]", "gone@example.test", &ReplyError{"RCPT", 550, "5.1.1", "User unknown"}},
	}, newHistory())
	assert.Equal(t, "gone@example.test", receipt.Bounced)
}

// refusing starts a server that gives reply for addresses that start with "dead", and for everybody while closed is set.
func refusing(t *testing.T, reply *gosmtp.SMTPError) (s *server, closed *atomic.Bool) {
	t.Helper()
	closed = new(atomic.Bool)
	return startServer(t, func(s *server, _ *gosmtp.Server) {
		s.onRcpt = func(address string) error {
			if closed.Load() || strings.HasPrefix(address, "dead") {
				return reply
			}
			return nil
		}
	}), closed
}

func deliverTo(t *testing.T, p *Provider, recipient string) error {
	t.Helper()
	d := delivery(t)
	d.Recipient = recipient
	_, err := p.Deliver(t.Context(), d)
	return err
}

var invalidRecipient = &gosmtp.SMTPError{Code: 550, EnhancedCode: gosmtp.NoEnhancedCode, Message: "Invalid recipient"}

func TestServerThatRefusesTheClientSuppressesNobody(t *testing.T) {
	t.Parallel()
	s, closed := refusing(t, invalidRecipient)
	p := newProvider(t, s.config())
	closed.Store(true)
	for i := range 20 {
		err := deliverTo(t, p, fmt.Sprintf("u%d@example.test", i))
		requireClass(t, "permanent", err)
		require.Empty(t, notifyq.SuppressionOf(err))
		require.Equal(t, "550", notifyq.CodeOf(err))
		require.ErrorContains(t, err, "relay rules")
	}

	closed.Store(false)
	require.NoError(t, deliverTo(t, p, "ann@example.test"))
	require.Equal(t, notifyq.SuppressionBounce, notifyq.SuppressionOf(deliverTo(t, p, "dead@EXAMPLE.test")))
	require.Empty(t, notifyq.SuppressionOf(deliverTo(t, p, "dead@other.test")), "the server may not relay to that domain")
}

func TestAcceptedMailStopsCountingWhenTheServerChanges(t *testing.T) {
	t.Parallel()
	t.Run("it refuses everybody", func(t *testing.T) {
		t.Parallel()
		s, closed := refusing(t, invalidRecipient)
		p := newProvider(t, s.config())
		require.NoError(t, deliverTo(t, p, "ann@example.test"))
		closed.Store(true)
		for i := 1; i <= 20; i++ {
			err := deliverTo(t, p, fmt.Sprintf("u%d@example.test", i))
			require.Equal(t, i < refusedInARow, notifyq.SuppressionOf(err) != "", i)
		}
	})
	t.Run("it restarts", func(t *testing.T) {
		t.Parallel()
		var restarted, dropped atomic.Bool
		s := (&script{override: func(step string) string {
			switch {
			case !restarted.Load():
			case dropped.CompareAndSwap(false, true):
				return hangUp
			case step == "RCPT":
				return "550 Invalid recipient"
			}
			return ""
		}}).start(t)
		p := newProvider(t, s.config())
		require.NoError(t, deliverTo(t, p, "ann@example.test"))
		restarted.Store(true)
		err := deliverTo(t, p, "bob@example.test")
		requireClass(t, "permanent", err)
		require.Empty(t, notifyq.SuppressionOf(err))
	})
	t.Run("time passes", func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, func(t *testing.T) {
			h := newHistory()
			h.recordAccepted("ann@example.test")
			require.True(t, h.admits("bob@example.test"))
			<-time.After(acceptedFor)
			require.False(t, h.admits("bob@example.test"))
		})
	})
}

func TestCopyRefusedWithoutAnEnhancedCodeBouncesOnlyInAnAcceptedDomain(t *testing.T) {
	t.Parallel()
	s, _ := refusing(t, invalidRecipient)
	d := delivery(t, "subject", "s", "text", "t", "cc", "dead@example.test", "bcc", "dead@other.test")
	receipt, err := newProvider(t, s.config()).Deliver(t.Context(), d)
	require.NoError(t, err)
	require.Equal(t, "dead@example.test", receipt.Bounced)
}

func accessDenied(code gosmtp.EnhancedCode) *gosmtp.SMTPError {
	return &gosmtp.SMTPError{Code: 554, EnhancedCode: code, Message: "Recipient address rejected: Access denied"}
}

func TestMissingLoginMakesJobsWait(t *testing.T) {
	t.Parallel()
	s, closed := refusing(t, accessDenied(gosmtp.EnhancedCode{5, 7, 1}))
	p := newProvider(t, s.config())
	closed.Store(true)
	for i := 1; i <= 10; i++ {
		err := deliverTo(t, p, fmt.Sprintf("u%d@example.test", i))
		requireClass(t, "misconfigured", err)
		require.ErrorContains(t, err, "requires a login")
		require.Equal(t, "5.7.1", notifyq.CodeOf(err))
		require.Equal(t, i < refusedInARow, notifyq.ScopeOf(err) == notifyq.ScopeRecipient, i)
	}
}

func TestOneDeniedAddressHoldsBackNoOther(t *testing.T) {
	t.Parallel()
	s, _ := refusing(t, accessDenied(gosmtp.EnhancedCode{5, 7, 1}))
	p := newProvider(t, s.config())
	for range 20 {
		require.Equal(t, notifyq.ScopeRecipient, notifyq.ScopeOf(deliverTo(t, p, "dead@example.test")))
	}
}

func TestUnknownMailboxesDoNotWidenADenial(t *testing.T) {
	t.Parallel()
	s := startServer(t, func(s *server, _ *gosmtp.Server) {
		s.onRcpt = func(address string) error {
			if strings.HasPrefix(address, "dead") {
				return invalidRecipient
			}
			return accessDenied(gosmtp.EnhancedCode{5, 7, 1})
		}
	})
	p := newProvider(t, s.config())
	for i := range refusedInARow {
		requireClass(t, "permanent", deliverTo(t, p, fmt.Sprintf("dead%d@example.test", i)))
	}
	require.Equal(t, notifyq.ScopeRecipient, notifyq.ScopeOf(deliverTo(t, p, "blocked@example.test")))
}

func TestOtherDenialsArePermanent(t *testing.T) {
	t.Parallel()
	s, _ := refusing(t, accessDenied(gosmtp.EnhancedCode{5, 7, 1}))
	cfg := s.config()
	cfg.Username, cfg.Password = testUser, testPassword
	err := deliverTo(t, newProvider(t, cfg), "dead@example.test")
	requireClass(t, "permanent", err)
	require.Empty(t, notifyq.SuppressionOf(err))

	exchange, _ := refusing(t, accessDenied(gosmtp.EnhancedCode{5, 4, 1}))
	err = deliverTo(t, newProvider(t, exchange.config()), "dead@example.test")
	require.Equal(t, notifyq.SuppressionBounce, notifyq.SuppressionOf(err))
}
