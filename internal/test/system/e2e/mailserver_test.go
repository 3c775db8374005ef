package e2e_test

import (
	"cmp"
	"net"
	"net/textproto"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
)

// newMailServer starts an SMTP server and returns the worker settings for it. It accepts all mail, unless override
// returns a reply for a command's verb or for the "." that ends a message.
func newMailServer(t *testing.T, override func(step string) string) (settings []string) {
	t.Helper()
	return newMailbox(t, override, func([]byte) {})
}

// newMailbox is like newMailServer, and passes each message to received.
func newMailbox(t *testing.T, override func(step string) string, received func(message []byte)) (settings []string) {
	t.Helper()
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	var sessions sync.WaitGroup
	sessions.Go(func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			sessions.Go(func() { talk(textproto.NewConn(conn), override, received) })
		}
	})
	t.Cleanup(func() {
		_ = listener.Close()
		sessions.Wait() // they end with the workers, which have been stopped
	})
	return []string{"PROVIDER=smtp", "SMTP_FROM=no-reply@shop.example", "SMTP_URL=smtp://" + listener.Addr().String()}
}

func talk(conn *textproto.Conn, override func(step string) string, received func(message []byte)) {
	defer conn.Close()
	for reply := "220 ready"; conn.PrintfLine("%s", reply) == nil; {
		line, err := conn.ReadLine()
		step, _, _ := strings.Cut(line, " ")
		switch {
		case err != nil:
			return
		case step == "QUIT":
			_ = conn.PrintfLine("221 bye")
			return
		case step == "DATA":
			_ = conn.PrintfLine("354 go on")
			message, err := conn.ReadDotBytes()
			if err != nil {
				return
			}
			received(message)
			step = "."
		}
		reply = cmp.Or(override(step), "250 ok")
	}
}
