package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"net/http/httptest"
	"net/textproto"
	"strings"
	"sync/atomic"
	"time"

	"github.com/notifyq/notifyq/providers/smtp"
)

const smtpRoundTrip = 30 * time.Millisecond

// smtpRelay is a distant SMTP server that counts and discards mail.
type smtpRelay struct {
	net.Listener
	client             smtp.Config
	tls                *tls.Config
	connections, mails atomic.Int64
}

func startRelay(ctx context.Context, secure bool) (*smtpRelay, error) {
	ln, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	r := &smtpRelay{Listener: ln, client: smtp.Config{Host: "127.0.0.1", Port: ln.Addr().(*net.TCPAddr).Port, From: smtpSender}}
	if secure {
		https := httptest.NewTLSServer(nil) // only for its certificate
		https.Close()
		roots := x509.NewCertPool()
		roots.AddCert(https.Certificate())
		r.tls = &tls.Config{Certificates: https.TLS.Certificates}
		r.client.TLS, r.client.TLSConfig = smtp.TLSStartTLS, &tls.Config{RootCAs: roots, ServerName: r.client.Host}
		r.client.Username, r.client.Password = "bench", "password"
	}
	go func() {
		for {
			conn, err := ln.Accept()
			if err != nil {
				return
			}
			r.connections.Add(1)
			go r.serve(conn)
		}
	}()
	return r, nil
}

func (r *smtpRelay) serve(socket net.Conn) {
	conn := delayedConn{socket, make(chan packet, 64)}
	go conn.forward()
	defer close(conn.packets)
	text := textproto.NewConn(conn)
	reply := func(line string) { _ = text.PrintfLine("%s", line) } // the next read reports a failure
	reply("220 relay")
	for {
		line, err := text.ReadLine()
		if err != nil {
			return
		}
		switch verb, _, _ := strings.Cut(line, " "); verb {
		case "EHLO":
			reply("250-relay\r\n250-PIPELINING\r\n250-STARTTLS\r\n250 AUTH PLAIN")
		case "STARTTLS":
			reply("220 ready")
			text = textproto.NewConn(tls.Server(conn, r.tls))
		case "AUTH":
			reply("235 ok")
		case "DATA":
			reply("354 continue")
			if _, err := text.ReadDotBytes(); err != nil {
				return
			}
			r.mails.Add(1)
			reply("250 queued")
		case "QUIT":
			reply("221 bye")
		default:
			reply("250 ok")
		}
	}
}

// delayedConn delays each write by smtpRoundTrip without blocking the writer, as a network does.
type delayedConn struct {
	net.Conn
	packets chan packet
}

type packet struct {
	data []byte
	due  time.Time
}

func (c delayedConn) Write(p []byte) (int, error) {
	c.packets <- packet{bytes.Clone(p), time.Now().Add(smtpRoundTrip)}
	return len(p), nil
}

func (c delayedConn) forward() {
	defer c.Close()
	for p := range c.packets {
		time.Sleep(time.Until(p.due))
		_, _ = c.Conn.Write(p.data)
	}
}
