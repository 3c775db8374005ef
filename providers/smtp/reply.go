package smtp

import (
	"cmp"
	"errors"
	"fmt"
	"net/textproto"
	"regexp"
	"strconv"
	"strings"
)

// stage is a step of the dialogue, as errors name it.
type stage string

const (
	stageConnect  stage = "connect"
	stageTLS      stage = "TLS"
	stageGreeting stage = "greeting"
	stageEHLO     stage = "EHLO"
	stageSTARTTLS stage = "STARTTLS"
	stageAUTH     stage = "AUTH"
	stageMAIL     stage = "MAIL"
	stageRCPT     stage = "RCPT"
	stageDATA     stage = "DATA"
	stageContent  stage = "message"        // the content, up to the dot
	stageDot      stage = "end of message" // the dot and the reply to it
)

// inMessage reports whether the stage concerns this message rather than the connection.
func (s stage) inMessage() bool {
	switch s {
	case stageMAIL, stageRCPT, stageDATA, stageContent, stageDot:
		return true
	default:
		return false
	}
}

// moment maps the stage to the response table. utf8 is true if MAIL requested SMTPUTF8.
func (s stage) moment(utf8 bool) moment {
	switch {
	case !s.inMessage():
		return beforeMail
	case s == stageMAIL && !utf8:
		return toMail
	case s == stageDot:
		return afterDot
	default:
		return ""
	}
}

// ReplyError is an error reply from the SMTP server.
type ReplyError struct {
	// Stage is the step that failed: greeting, EHLO, STARTTLS, AUTH, MAIL, RCPT, DATA or "end of message".
	Stage string

	// Code is the reply code, such as 550.
	Code int

	// EnhancedCode is the RFC 3463 status code, such as "5.1.1", if the reply has one.
	EnhancedCode string

	// Text is the rest of the reply, with the password and the recipients redacted.
	Text string
}

func (e *ReplyError) Error() string {
	return fmt.Sprintf("smtp: %s: %s", e.Stage, e.line())
}

// code returns the most specific code of the reply.
func (e *ReplyError) code() string { return cmp.Or(e.EnhancedCode, strconv.Itoa(e.Code)) }

func (e *ReplyError) line() string {
	text := strconv.Itoa(e.Code)
	if e.EnhancedCode != "" {
		text += " " + e.EnhancedCode
	}
	if e.Text != "" {
		text += " " + e.Text
	}
	return text
}

var enhancedCode = regexp.MustCompile(`^([245]\.\d{1,3}\.\d{1,3})(?:\s+|$)`)

// queuedAs finds the id in replies such as "2.0.0 Ok: queued as 4WzX", "OK id=1t2-3" and Amazon SES's "Ok 0100018f-…".
var queuedAs = regexp.MustCompile(`(?i)(?:\bqueued as|\bid=|^ok:?)\s*<?([a-z0-9][a-z0-9._-]{3,199})>?\s*$`)

// queueID returns the server's ID for an accepted message, or "".
func queueID(reply string) string {
	if enhanced := enhancedCode.FindString(reply); enhanced != "" {
		reply = reply[len(enhanced):]
	}

	if found := queuedAs.FindStringSubmatch(reply); found != nil && strings.ContainsAny(found[1], "0123456789") {
		return found[1]
	}
	return ""
}

// replyError returns the server's reply in err, or nil. clean redacts sensitive text.
func replyError(at stage, err error, clean func(string) string) *ReplyError {
	var reply *textproto.Error
	if !errors.As(err, &reply) {
		return nil
	}

	lines := strings.Split(reply.Msg, "\n")
	enhanced := ""
	if found := enhancedCode.FindStringSubmatch(lines[0]); found != nil {
		enhanced = found[1]
	}

	// Every line may repeat the enhanced code.
	for i, line := range lines {
		lines[i] = strings.TrimSpace(strings.TrimPrefix(line, enhanced))
	}

	return &ReplyError{
		Stage:        string(at),
		Code:         reply.Code,
		EnhancedCode: enhanced,
		Text:         clean(strings.Join(lines, " ")),
	}
}
