package smtp

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"net/textproto"
	"strconv"
	"sync"
	"time"

	"github.com/notifyq/notifyq"
)

const (
	codeStartData          = 354
	codeClosing            = 421
	codeAuthRequired       = 530
	codeBadCredentials     = 535
	codeEncryptionRequired = 538
)

// Expected replies, as textproto takes them: a code or its first digits.
const (
	expect2yz = 2
	expect25z = 25
	expect250 = 250
)

var errNoSMTPUTF8 = errors.New("an address needs SMTPUTF8, which the server does not offer")

// command is one line of the envelope.
type command struct {
	stage  stage
	line   string
	expect int    // a reply code or its first digits
	field  string // the payload field of a cc or bcc address
	to     string // that address
}

// transact sends the message and returns nil once the server has accepted it. firstReply limits the reply to MAIL.
func (s *session) transact(firstReply time.Duration) error {
	s.stage = stageMAIL
	if err := s.checkExtensions(); err != nil {
		return notifyq.Permanent(err)
	}

	s.conn.mails++
	if err := s.sendEnvelope(firstReply); err != nil {
		return err
	}
	if err := s.sendContent(); err != nil {
		return s.earlyRefusal(err)
	}

	s.dotSent = true
	_, reply, err := s.conn.client.Text.ReadResponse(expect2yz)
	s.queueID = queueID(reply)
	if s.conn.mails <= eximMaxMails && eximAccepted.MatchString(reply) {
		s.conn.limitMails(eximMaxMails)
	}
	return err
}

// checkExtensions fails if the server has announced that it cannot accept the message.
func (s *session) checkExtensions() error {
	if s.msg.NeedsUTF8() && !s.conn.offers("SMTPUTF8") && !s.msg.dropUTF8Copies() {
		return errNoSMTPUTF8
	}

	_, size := s.conn.client.Extension("SIZE")
	limit, _ := strconv.Atoi(size) // 0 if the server announces none
	if limit > 0 && len(s.msg.content) > limit {
		err := fmt.Errorf("the encoded message has %d bytes, but the server accepts at most %d", len(s.msg.content), limit)
		return notifyq.WithCode(err, "5.3.4")
	}
	return nil
}

func (s *session) envelope() []command {
	mail := "MAIL FROM:<" + s.provider.from.Address + ">"
	if s.conn.offers("8BITMIME") {
		mail += " BODY=8BITMIME"
	}

	// Request SMTPUTF8 only if needed, because a relay cannot forward such a message to a server without it.
	if s.msg.NeedsUTF8() {
		mail += " SMTPUTF8"
	}

	// With ENVID, a bounce names the job even if a relay replaces the Message-ID.
	if s.conn.offers("DSN") {
		mail += " ENVID=" + s.msg.Key
	}

	recipients := s.msg.Recipients()
	commands := make([]command, 0, len(recipients)+2)
	commands = append(commands, command{stage: stageMAIL, line: mail, expect: expect250})
	for i, to := range recipients {
		rcpt := command{stage: stageRCPT, line: "RCPT TO:<" + to + ">", expect: expect25z}
		if i > 0 {
			rcpt.field = s.msg.Field(to)
			rcpt.to = to
		}
		commands = append(commands, rcpt)
	}

	return append(commands, command{stage: stageDATA, line: "DATA", expect: codeStartData})
}

// sendEnvelope sends MAIL, RCPT and DATA, in one round trip if the server offers PIPELINING (RFC 2920).
//
// BDAT could put the content into the same round trip, but every stale connection would then leave the outcome unknown.
func (s *session) sendEnvelope(timeout time.Duration) error {
	commands := s.envelope()
	commandsPerWrite := 1
	if s.conn.offers("PIPELINING") {
		commandsPerWrite = len(commands)
	}

	// Each iteration reads one reply. With pipelining, the first iteration writes all the commands.
	for i, c := range commands {
		s.stage = c.stage
		err := s.conn.withTimeout(timeout, func() error {
			if s.pendingReplies == 0 {
				if err := s.writeCommands(commands[i : i+commandsPerWrite]); err != nil {
					return err
				}
			}
			return s.readReply(c.expect)
		})
		if err != nil && !s.skipCopy(c, err) {
			return err
		}

		// The caller's timeout applies only to the first reply.
		timeout = s.provider.cfg.CommandTimeout
	}

	return nil
}

func (s *session) writeCommands(commands []command) error {
	w := s.conn.client.Text.W
	for _, c := range commands {
		_, _ = w.WriteString(c.line + "\r\n") // Flush reports the error
	}
	s.pendingReplies += len(commands)
	return w.Flush()
}

func (s *session) readReply(expect int) error {
	s.pendingReplies--
	_, _, err := s.conn.client.Text.ReadResponse(expect)
	return err
}

// skipCopy records a refused cc or bcc address and reports whether to continue without it. A reply that concerns the
// connection or the whole account fails the attempt instead, so that a retry can reach every recipient.
func (s *session) skipCopy(c command, err error) bool {
	if c.field == "" || !isRefusal(err) {
		return false
	}

	reply := replyError(s.stage, err, s.redact)
	if reply.Code == codeClosing || s.isStale(err) || matchingRow(reply, "").scope == notifyq.ScopeProvider {
		return false
	}

	s.refused = append(s.refused, refusedCopy{field: c.field, address: c.to, reply: reply})
	return true
}

// sendContent writes the message and the final dot. After an error, the server has not received the whole dot line.
func (s *session) sendContent() error {
	s.stage = stageContent
	w, _ := contentWriters.Get().(*bufio.Writer)
	w.Reset(s.conn.client.Text.W)
	defer contentWriters.Put(w)
	defer w.Reset(nil)

	err := s.conn.withTimeout(s.provider.cfg.DataTimeout, func() error {
		return writeStuffed(w, s.msg.content)
	})
	if err != nil {
		return err
	}

	s.stage = stageDot
	return s.conn.withTimeout(s.provider.cfg.DataTimeout, func() error {
		_, _ = w.WriteString(".\r\n") // Flush reports the error
		if err := w.Flush(); err != nil {
			return err
		}
		return s.conn.client.Text.W.Flush()
	})
}

// contentWriters send most messages in one system call. The connection's own buffer would make one for every 4 KiB.
var contentWriters = sync.Pool{New: func() any { return bufio.NewWriterSize(nil, 64<<10) }}

// writeStuffed ends each line with CRLF and doubles a leading dot. textproto's DotWriter does that a byte at a time.
func writeStuffed(w *bufio.Writer, content []byte) error {
	// content[written:end] needs no change, and is written in one piece later.
	var written, end int
	for line := range bytes.Lines(content) {
		start := end
		end += len(line)

		if line[0] == '.' {
			_, _ = w.Write(content[written:start])
			_ = w.WriteByte('.')
			written = start
		}

		if !bytes.HasSuffix(line, []byte("\r\n")) {
			textEnd := start + len(bytes.TrimRight(line, "\r\n"))
			_, _ = w.Write(content[written:textEnd])
			_, _ = w.WriteString("\r\n")
			written = end
		}
	}

	_, err := w.Write(content[written:]) // also reports the error of an earlier write
	return err
}

// earlyRefusal returns the reply of a server that disconnected during the message, or writeErr if there is none. It
// closes the connection, because the next command would become part of the message.
func (s *session) earlyRefusal(writeErr error) error {
	defer s.conn.close()

	err := s.conn.withTimeout(cleanupTimeout, func() error {
		_, _, err := s.conn.client.Text.ReadResponse(expect2yz)
		return err
	})
	if isRefusal(err) {
		return err
	}
	return writeErr
}

// drainReplies reads the replies that follow a pipelined refusal. It fails if the server accepted DATA anyway; only closing
// the connection then aborts the message.
func (s *session) drainReplies() error {
	for s.pendingReplies > 0 {
		if err := s.readReply(expect2yz); err != nil && !isRefusal(err) {
			return err
		}
	}
	return nil
}

// isRefusal reports whether err is a 4yz or 5yz reply.
func isRefusal(err error) bool {
	var reply *textproto.Error
	return errors.As(err, &reply) && reply.Code >= 400 && reply.Code < 600
}
