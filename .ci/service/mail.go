package main

import (
	"fmt"
	"io"
	"log"
	"net"
	"net/mail"
	"time"

	"github.com/emersion/go-smtp"
)

// mailbox is an SMTP session that accepts every message and keeps its header.
type mailbox chan mail.Header

func startMailServer() (address string, inbox mailbox) {
	inbox = make(mailbox, 10)
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	server := smtp.NewServer(smtp.BackendFunc(func(*smtp.Conn) (smtp.Session, error) { return inbox, nil }))
	go func() { log.Fatal(server.Serve(listener)) }()
	return listener.Addr().String(), inbox
}

func (mailbox) Mail(string, *smtp.MailOptions) error { return nil }
func (mailbox) Rcpt(string, *smtp.RcptOptions) error { return nil }
func (mailbox) Reset()                               {}
func (mailbox) Logout() error                        { return nil }

func (m mailbox) Data(r io.Reader) error {
	m <- must(mail.ReadMessage(r)).Header
	return nil
}

// expect exits unless the next message has this recipient and subject.
func (m mailbox) expect(to, subject string) {
	select {
	case header := <-m:
		if must(mail.ParseAddress(header.Get("To"))).Address != to || header.Get("Subject") != subject {
			log.Fatalf("got email %v, want %q for %s", header, subject, to)
		}
		fmt.Printf("ok: %s received %q\n", to, subject)
	case <-time.After(time.Minute):
		log.Fatalf("no email for %s", to)
	}
}
