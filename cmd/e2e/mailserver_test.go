//go:build system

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

// newMailServer speaks SMTP and takes every mail, unless answer has a reply of its own to a command's verb, or to the "." behind a
// message. It returns the settings that let workers deliver to it.
func newMailServer(t *testing.T, answer func(step string) string) (settings []string) {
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
			sessions.Go(func() { talk(textproto.NewConn(conn), answer) })
		}
	})
	t.Cleanup(func() {
		_ = listener.Close()
		sessions.Wait() // they end with the workers, which have been stopped
	})
	return []string{"PROVIDER=smtp", "SMTP_FROM=no-reply@shop.example", "SMTP_URL=smtp://" + listener.Addr().String()}
}

func talk(conn *textproto.Conn, answer func(step string) string) {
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
			if _, err := conn.ReadDotBytes(); err != nil {
				return
			}
			step = "."
		}
		reply = cmp.Or(answer(step), "250 ok")
	}
}
