package main

import (
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestSinkRefusesWrongMail(t *testing.T) {
	const template = "Subject: News for Reader %[1]d\r\nList-Unsubscribe: <https://example.test/%[1]d>\r\nContent-Type: text/html\r\n" +
		"Content-Transfer-Encoding: quoted-printable\r\n\r\nHello Reader %[1]d, <h2>Article 0</h2> https://example.test/%[1]d"
	for _, c := range []struct{ from, to, want string }{
		{"", "", "<nil>"},
		{"Hello Reader 50", "Hello Reader 0", "name"},
		{"test/50", "test/0", "link"},
		{"<h2>", "", "articles"},
		{"text/html", "text/plain", "HTML"},
		{"user50@", "user0@", "51 mails for 50 users"},
	} {
		sink, edit := &mailSink{articles: 1}, strings.NewReplacer(c.from, c.to).Replace
		for i := range 51 {
			sink.receive(edit(userAddress(i)), []byte(edit(fmt.Sprintf(template, i))))
		}
		if err := sink.verify(51); !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%q instead of %q: got %v, want %s", c.to, c.from, err, c.want)
		}
		if sink.verify(52) == nil {
			t.Error("a missing mail was not noticed")
		}
	}
}

func TestPipelinedWritesAreDelayedAndCountedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		conn, began := &countedConn{Conn: delayWrites(near, farDelay), trips: &roundTrips{}}, time.Now()
		for range 1000 {
			_, _ = conn.Write(make([]byte, 1000))
		}
		_ = conn.Close()
		n, err := io.Copy(io.Discard, far)
		if took := time.Since(began); err != nil || n != 1_000_000 || took != farDelay || conn.trips.Load() != 1 {
			t.Errorf("%d bytes in %s and %d round trips: %v", n, took, conn.trips.Load(), err)
		}
	})
}
