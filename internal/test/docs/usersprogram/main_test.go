package main

import (
	"bytes"
	"context"
	"io"
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	gosmtp "github.com/emersion/go-smtp"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/dbtest"
)

const asProgram = "NOTIFYQ_TEST_AS_PROGRAM"

func TestMain(m *testing.M) {
	if os.Getenv(asProgram) != "" {
		main()
		return
	}
	dbtest.Main(m)
}

// mailbox is an SMTP session that passes on each message.
type mailbox chan string

func (mailbox) Mail(string, *gosmtp.MailOptions) error { return nil }
func (mailbox) Rcpt(string, *gosmtp.RcptOptions) error { return nil }
func (mailbox) Reset()                                 {}
func (mailbox) Logout() error                          { return nil }

func (m mailbox) Data(r io.Reader) error {
	text, err := io.ReadAll(r)
	m <- string(text)
	return err
}

func TestTheGuideHasTheWholeProgram(t *testing.T) {
	t.Parallel()
	guide := string(must(os.ReadFile("../../../../docs/guides/users.md")))
	_, program, _ := strings.Cut(string(must(os.ReadFile("main.go"))), "\n")
	require.LessOrEqual(t, strings.Count(program, "\n"), 105)
	require.Contains(t, guide, program)
	for _, name := range []string{"email", "inbox"} {
		require.Contains(t, guide, string(must(os.ReadFile("templates/mention/"+name+".tmpl"))))
	}
}

func TestSystemTheProgramNotifiesAnn(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	mails := make(mailbox, 5)
	server := gosmtp.NewServer(gosmtp.BackendFunc(func(*gosmtp.Conn) (gosmtp.Session, error) { return mails, nil }))
	go func() { _ = server.Serve(listener) }()
	defer server.Close()

	var output bytes.Buffer
	program := exec.CommandContext(ctx, must(os.Executable()))
	program.Env = append(os.Environ(), asProgram+"=1", "DATABASE_URL="+dbtest.NewDatabase(t), "SMTP_URL=smtp://"+listener.Addr().String())
	program.Stderr = &output
	require.NoError(t, program.Start())
	ended := make(chan error, 1)
	go func() { ended <- program.Wait() }()
	select {
	case mail := <-mails:
		require.Contains(t, mail, "ann@example.com")
		require.Contains(t, mail, "Subject: Ben mentioned you")
		require.Contains(t, mail, "Hello Ann")
	case err := <-ended:
		t.Fatalf("the program ended: %v\n%s", err, &output)
	}
	require.NoError(t, program.Process.Signal(os.Interrupt))
	require.NoError(t, <-ended, &output)
	require.Contains(t, output.String(), "In Ann's inbox: Ben mentioned you")
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
