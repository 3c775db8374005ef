package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"time"

	"github.com/notifyq/notifyq/providers/smtp"
)

const smtpRoundTrip = 30 * time.Millisecond

// smtpRelay is an SMTP server that counts and discards mail.
type smtpRelay struct {
	net.Listener
	client      smtp.Config
	tls         *tls.Config
	delay       time.Duration                // added to each round trip
	receive     func(to string, data []byte) // must not keep data
	connections atomic.Int64
	mails       atomic.Int64
}

func startRelay(ctx context.Context, secure bool, delay time.Duration, receive func(to string, data []byte)) (*smtpRelay, error) {
	ln, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}

	r := &smtpRelay{Listener: ln, delay: delay, receive: receive}
	r.client = smtp.Config{Host: "127.0.0.1", Port: ln.Addr().(*net.TCPAddr).Port, From: smtpSender}
	if secure {
		https := httptest.NewTLSServer(nil) // only for its certificate
		https.Close()
		roots := x509.NewCertPool()
		roots.AddCert(https.Certificate())
		r.tls = &tls.Config{Certificates: https.TLS.Certificates}
		r.client.TLS = smtp.TLSStartTLS
		r.client.TLSConfig = &tls.Config{RootCAs: roots, ServerName: r.client.Host}
		r.client.Username = "bench"
		r.client.Password = "password"
	}

	go acceptAll(ln, r.serve)
	return r, nil
}

func (r *smtpRelay) serve(conn net.Conn) {
	r.connections.Add(1)
	if r.delay > 0 {
		conn = delayWrites(conn, r.delay)
	}
	defer conn.Close()

	in := bufio.NewReaderSize(conn, 64<<10)
	out := bufio.NewWriter(conn)
	reply := func(line string) { // the next read reports a failure
		_, _ = out.WriteString(line + "\r\n")
		if in.Buffered() == 0 { // pipelined commands are answered together
			_ = out.Flush()
		}
	}

	var to string
	var data []byte
	reply("220 relay")

	for {
		line, err := in.ReadString('\n')
		if err != nil {
			return
		}

		switch verb, argument, _ := strings.Cut(strings.TrimSpace(line), " "); verb {
		case "EHLO":
			reply("250-relay\r\n250-PIPELINING\r\n250-STARTTLS\r\n250 AUTH PLAIN")
		case "STARTTLS":
			reply("220 ready")
			secure := tls.Server(conn, r.tls)
			in.Reset(secure)
			out.Reset(secure)
		case "AUTH":
			reply("235 ok")
		case "RCPT":
			to, _, _ = strings.Cut(strings.TrimPrefix(argument, "TO:<"), ">")
			reply("250 ok")
		case "DATA":
			reply("354 continue")
			data, err = appendData(data[:0], in)
			if err != nil {
				return
			}

			r.receive(to, data)
			r.mails.Add(1)
			reply("250 queued")
		case "QUIT":
			reply("221 bye")
		default:
			reply("250 ok")
		}
	}
}

// appendData reads a message. textproto's reader works byte by byte, which would take CPU time from the contender.
func appendData(data []byte, in *bufio.Reader) ([]byte, error) {
	for {
		line, err := in.ReadSlice('\n')
		if err != nil {
			return data, err
		}
		if string(line) == ".\r\n" {
			return data, nil
		}

		if line[0] == '.' {
			line = line[1:]
		}

		data = append(data, line...)
	}
}
