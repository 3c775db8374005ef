package smtp

import (
	"sync"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/intake/address"
	"github.com/notifyq/notifyq/internal/wire/mailaddr"
	"github.com/notifyq/notifyq/providers/internal/email"
	"github.com/notifyq/notifyq/providers/internal/email/render"
)

// outgoingEmail is a rendered email.
type outgoingEmail struct {
	email.Message
	id           string // the Message-ID, without brackets
	rawRecipient string // the job's recipient, before its domain is converted to ASCII
	content      []byte
}

// messageBuffers holds the buffers of sent messages of up to maxReusedBytes.
var messageBuffers = sync.Pool{New: func() any { return new([]byte) }}

const maxReusedBytes = 256 << 10

// release returns m.content to messageBuffers. It must not be used afterwards.
func (m *outgoingEmail) release() {
	if cap(m.content) <= maxReusedBytes {
		messageBuffers.Put(new(m.content[:0]))
	}
}

// compose validates and renders a delivery before any connection is used. Its errors are permanent.
func (p *Provider) compose(d notifyq.Delivery) (*outgoingEmail, error) {
	if d.Key == uuid.Nil {
		return nil, email.ErrNoKey
	}

	m, err := email.PrepareForSMTP(d, email.Sender{From: p.from, Allowed: p.cfg.Senders})
	if err != nil {
		return nil, err
	}

	m.Headers = withJobTag(m.Headers, p.cfg.Host, m.Key)
	id := m.Key + "@" + p.idDomain
	buf, _ := messageBuffers.Get().(*[]byte)

	return &outgoingEmail{
		Message:      m,
		id:           id,
		rawRecipient: address.Bare(d.Recipient),
		content:      render.Append(*buf, id, m),
	}, nil
}

// dropUTF8Copies drops the cc and bcc addresses that need SMTPUTF8, and reports whether the email can now be sent without it.
func (m *outgoingEmail) dropUTF8Copies() bool {
	for _, to := range m.Recipients()[1:] {
		if !mailaddr.IsASCII(to) {
			m.Drop(to, "the server does not offer SMTPUTF8")
		}
	}

	m.content = render.Message(m.id, m.Message)
	return !m.NeedsUTF8()
}
