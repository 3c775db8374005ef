package smtp

import (
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/wneessen/go-mail/smtp"
)

// eximMaxMails is the default of Exim's smtp_accept_queue_per_connection. Exim accepts further messages, but holds them
// until its next queue run.
const eximMaxMails = 10

// eximAccepted matches Exim's reply to a message, which identifies it even if its greeting was changed.
var eximAccepted = regexp.MustCompile(`^OK id=\w{6}-(\w{6}-\w{2}|\w{11}-\w{4})$`)

// greet reads the greeting and creates the client.
func (c *conn) greet(stream net.Conn, host string) (err error) {
	recorder := &greetingRecorder{Conn: stream}
	c.client, err = smtp.NewClient(recorder, host)
	if slices.Contains(strings.Fields(string(recorder.greeting)), "Exim") {
		c.limitMails(eximMaxMails)
	}

	recorder.greeting = nil
	recorder.done = true
	return err
}

// announcedMailMax returns the MAILMAX of the LIMITS extension (RFC 9422), or 0.
func (c *conn) announcedMailMax() int {
	_, limits := c.client.Extension("LIMITS")
	for limit := range strings.FieldsSeq(strings.ToUpper(limits)) {
		if value, ok := strings.CutPrefix(limit, "MAILMAX="); ok {
			n, _ := strconv.Atoi(value)
			return n
		}
	}
	return 0
}

// limitMails lowers the connection's limit to n, if n is positive.
func (c *conn) limitMails(n int) {
	isStricter := c.maxMails == 0 || n < c.maxMails
	if n > 0 && isStricter {
		c.maxMails = n
	}
}

// greetingRecorder keeps the greeting, which go-mail discards.
type greetingRecorder struct {
	net.Conn
	greeting []byte
	done     bool
}

func (r *greetingRecorder) Read(p []byte) (int, error) {
	n, err := r.Conn.Read(p)
	if !r.done {
		r.greeting = append(r.greeting, p[:n]...)
	}
	return n, err
}
