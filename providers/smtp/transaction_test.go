package smtp

import (
	"bufio"
	"net"
	"net/textproto"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/wneessen/go-mail/smtp"
)

type writeRecorder struct {
	net.Conn
	writes []string
}

func (*writeRecorder) SetDeadline(time.Time) error { return nil }

func (r *writeRecorder) Write(p []byte) (int, error) {
	r.writes = append(r.writes, string(p))
	return len(p), nil
}

func writesOf(t *testing.T, content string) []string {
	t.Helper()
	socket := new(writeRecorder)
	c := &conn{socket: limitedConn{Conn: socket}, client: &smtp.Client{Text: textproto.NewConn(socket)}}
	s := session{provider: new(Provider), conn: c, msg: &outgoingEmail{content: []byte(content)}}
	require.NoError(t, s.sendContent())
	return socket.writes
}

func TestNewsletterIsSentInOneWrite(t *testing.T) {
	t.Parallel()
	require.Len(t, writesOf(t, strings.Repeat(".a line\r\n", 5000)), 1)
}

func FuzzDotStuffingMatchesTheStandardLibrary(f *testing.F) {
	for _, seed := range []string{".", "\n", "a\r", "a\r\n.\r\nQUIT\r\n", "a\n.\n..b\r.\r\n"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, content string) {
		if content == "" || strings.Contains(content, "\r\r") { // no message has either, and DotWriter overlooks every second CR
			return
		}
		var want strings.Builder
		w := textproto.NewWriter(bufio.NewWriter(&want)).DotWriter()
		_, err := w.Write([]byte(content))
		require.NoError(t, err)
		require.NoError(t, w.Close())
		require.Equal(t, want.String(), strings.Join(writesOf(t, content), ""))
	})
}
