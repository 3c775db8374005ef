package smtp

import (
	"strconv"
	"strings"
	"testing"

	gosmtp "github.com/emersion/go-smtp"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/message"
)

// refuseByName refuses an address such as 550@example.test with that code.
func refuseByName(s *server, _ *gosmtp.Server) {
	s.onRcpt = func(to string) error {
		if code, err := strconv.Atoi(to[:3]); err == nil {
			return &gosmtp.SMTPError{Code: code, Message: strings.ToUpper(to) + " refused"}
		}
		return nil
	}
}

func TestRefusedCopiesAreWarnings(t *testing.T) {
	t.Parallel()
	s := startServer(t, refuseByName)
	receipt, err := newProvider(t, s.config()).Deliver(t.Context(), delivery(t, "subject", "s", "text", "t",
		"cc", "u@example.test, 550@example.test, Ann <a@example.test>, jörg@example.test",
		"bcc", "450@example.test, hidden@example.test, a@example.test"))
	require.NoError(t, err)
	require.Equal(t, "cc[3] was refused: the server does not offer SMTPUTF8; "+
		"the server refused cc[1] (5.0.0), bcc[0] (4.0.0): 550 5.0.0 [recipient] refused", receipt.Warning)
	got := s.only(t)
	require.Equal(t, "u@example.test a@example.test hidden@example.test", got.to)
	require.Contains(t, got.parse(t).header.Get("Cc"), "<a@example.test>")
	require.NotContains(t, got.data, "hidden")
	require.NotContains(t, got.data, "jörg")
}

func TestFailedAttemptSendsNoCopies(t *testing.T) {
	t.Parallel()
	s := startServer(t, refuseByName)
	p := newProvider(t, s.config())
	for _, c := range []struct{ to, cc, class string }{{"550", "a", "permanent"}, {"450", "a", "transient"}, {"u", "421", "transient"}} {
		d := delivery(t, "subject", "s", "text", "t", "cc", c.cc+"@example.test")
		d.Recipient = c.to + "@example.test"
		_, err := p.Deliver(t.Context(), d)
		requireClass(t, c.class, err)
	}
	mustDeliver(t, p)
	require.Equal(t, "u@example.test", s.only(t).to)
}

func TestPayloadChoosesTheSender(t *testing.T) {
	t.Parallel()
	senders, err := message.NewSenders(map[string][]string{"acme": {"hi@acme.example"}})
	require.NoError(t, err)
	for _, c := range []struct{ tenant, from, want string }{
		{"", "billing@shop.example", "billing@shop.example"},
		{"", "hi@acme.example", "no-reply@shop.example"},
		{"acme", "hi@acme.example", "hi@acme.example"},
		{"acme", "billing@shop.example", ""},
	} {
		s := startServer(t, nil)
		cfg, d := s.config(), delivery(t, "subject", "s", "text", "t", "from", c.from)
		cfg.Senders, d.Tenant = senders, c.tenant
		receipt, err := newProvider(t, cfg).Deliver(t.Context(), d)
		if c.want == "" {
			requireClass(t, "permanent", err)
			continue
		}
		require.NoError(t, err)
		require.Equal(t, c.from != c.want, receipt.Warning != "")
		require.Contains(t, s.only(t).parse(t).header.Get("From"), c.want)
		require.Equal(t, "no-reply@shop.example", s.only(t).from)
	}
}
