package smtp

import (
	"errors"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/internal/email"
	"github.com/notifyq/notifyq/providers/internal/email/render"
)

// errNoKey guards the Message-ID: equal ids would make receivers drop all messages but the first.
var errNoKey = errors.New("the delivery has no key")

// message is one email, ready to be written.
type message struct {
	id        string // the Message-ID, with its brackets
	recipient string
	given     string // the recipient as it was given
	utf8      bool   // an address in it needs SMTPUTF8
	content   []byte
}

// compose checks a delivery and renders it. Its errors are permanent: nothing in here depends on the outside.
// Everything is in memory before a connection is opened, so that no failure of rendering can leave half a message at
// the server.
func (p *Provider) compose(d notifyq.Delivery) (*message, error) {
	if d.Key == uuid.Nil {
		return nil, errNoKey
	}
	m, err := email.PrepareForSMTP(d, email.Sender{From: p.from})
	if err != nil {
		return nil, err
	}
	id := m.Key + "@" + p.idDomain
	return &message{id: "<" + id + ">", recipient: m.To.Email, given: d.Recipient, utf8: m.NeedsUTF8(), content: render.Message(id, m)}, nil
}
