package emailapi

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/intake/address"
	"github.com/notifyq/notifyq/internal/wire/mailaddr"
	"github.com/notifyq/notifyq/message"
	"github.com/notifyq/notifyq/providers/internal/email"
	"github.com/notifyq/notifyq/providers/internal/payload"
)

// Executables lists the file extensions that Amazon SES and Resend both block.
var Executables = strings.Fields(`adp app asp bas bat cer chm cmd com cpl crt csh der exe fxp gadget hlp hta inf ins isp its js
	jse ksh lib lnk mad maf mag mam maq mar mas mat mau mav maw mda mdb mde mdt mdw mdz msc msh msh1 msh1xml msh2 msh2xml mshxml
	msi msp mst ops pcd pif plg prf prg ps1 ps1xml ps2 ps2xml psc1 psc2 reg scf scr sct shb shs sys tmp url vb vbe vbs vps
	vsmacros vss vst vsw vxd ws wsc wsf wsh xnk`)

// Limits describes the emails that a vendor is known to reject. Zero fields impose no limit.
type Limits struct {
	// Vendor is the name used in errors.
	Vendor string

	// MaxMB limits the bodies and base64-encoded attachments together. It is read as MiB, the more generous meaning.
	MaxMB int

	// ASCII is set if the vendor does not support SMTPUTF8.
	ASCII bool

	// Blocked lists file extensions, in lower case and without the dot.
	Blocked []string

	// Other applies any remaining rules.
	Other func(message.Email) error
}

// Check validates a payload at scheduling.
func (l Limits) Check(raw json.RawMessage) error {
	e, err := email.Parse(raw)
	if err != nil {
		return err
	}
	if err := l.check(e); err != nil {
		return err
	}
	return email.CheckMistakes(raw)
}

func (l Limits) check(e message.Email) error {
	if err := l.checkAddresses(e); err != nil {
		return err
	}
	if err := l.checkContent(e); err != nil {
		return err
	}
	if l.Other != nil {
		return l.Other(e)
	}
	return nil
}

func (l Limits) checkAddresses(e message.Email) error {
	if !l.ASCII {
		return nil
	}

	needsUTF8 := func(a message.Address) bool { return !mailaddr.IsASCII(a.Email) }
	switch {
	case slices.ContainsFunc(e.Cc, needsUTF8):
		return payload.Invalid("cc", l.asciiRule())
	case slices.ContainsFunc(e.Bcc, needsUTF8):
		return payload.Invalid("bcc", l.asciiRule())
	case slices.ContainsFunc(e.ReplyTo, needsUTF8):
		return payload.Invalid("replyTo", l.asciiRule())
	}
	return nil
}

// checkContent checks the file extensions and the total size.
func (l Limits) checkContent(e message.Email) error {
	size := len(e.Text) + len(e.HTML)
	for i, a := range e.Attachments {
		extension := strings.TrimPrefix(path.Ext(a.Name), ".")
		if slices.Contains(l.Blocked, strings.ToLower(extension)) {
			return InvalidAttachment(i, "name", "has a file extension that "+l.Vendor+" blocks")
		}
		size += base64.StdEncoding.EncodedLen(len(a.Content))
	}

	if l.MaxMB > 0 && size > l.MaxMB<<20 {
		var field string
		if len(e.Attachments) > 0 {
			field = "attachments"
		}

		rule := fmt.Sprintf("must fit in %s's limit of %d MB per email, after base64 encoding", l.Vendor, l.MaxMB)
		return payload.Invalid(field, rule)
	}
	return nil
}

// CheckRecipient applies the limits to a job's recipient, whose display name and domain need not be ASCII.
func (l Limits) CheckRecipient(recipient string) error {
	if local, _, _ := strings.Cut(address.Bare(recipient), "@"); l.ASCII && !mailaddr.IsASCII(local) {
		return &notifyq.InvalidError{Field: "Recipient", Rule: l.asciiRule()}
	}
	return nil
}

func (l Limits) asciiRule() string {
	return "must be ASCII before the @: " + l.Vendor + " does not support SMTPUTF8"
}

// InvalidAttachment returns the error for a member of attachment i.
func InvalidAttachment(i int, member, rule string) error {
	return payload.Invalid(fmt.Sprintf("attachments[%d].%s", i, member), rule)
}
