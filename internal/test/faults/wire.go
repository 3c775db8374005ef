//go:build linux

package main

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"io"
)

// The messages of the server that tell where a transaction ends. Each has a byte for its type and four for its length.
const (
	commandComplete = 'C' // the tag of a statement that is done
	errorResponse   = 'E' // fields, each a byte for its kind and a text
	readyForQuery   = 'Z' // all that was asked is done: what is committed is
	statusIdle      = 'I' // in readyForQuery: outside of a transaction
	headerLength    = 5
)

// answer passes on what the server says, message by message, so that an answer can be kept from its reader.
func (p *passage) answer() {
	in := bufio.NewReaderSize(p.server, 64<<10)
	out := bufio.NewWriterSize(p.client, 64<<10)
	t := transaction{}
	var body []byte
	for {
		fresh := in.Buffered() == 0
		if fresh && out.Flush() != nil {
			return
		}
		var header [headerLength]byte
		if _, err := io.ReadFull(in, header[:]); err != nil {
			_ = out.Flush()
			return
		}
		length := int(binary.BigEndian.Uint32(header[1:])) - 4
		if length < 0 {
			return
		}
		body = append(body[:0], make([]byte, length)...)
		if _, err := io.ReadFull(in, body); err != nil {
			return
		}
		if t.commits(header[0], body) && (p.concerned.Load() || p.link.about.Load() == nil) && p.link.take() {
			_ = out.Flush() // what came before the commit did arrive
			awaitReady(in)
			p.link.lostCommits.Add(1)
			return
		}
		if !p.pass(fresh) || p.swallowed() {
			return
		}
		if header[0] == errorResponse {
			p.link.heard(stateOf(body))
		}
		_, _ = out.Write(header[:])
		if _, err := out.Write(body); err != nil {
			return
		}
	}
}

// stateOf is the SQLSTATE of an error.
func stateOf(fields []byte) string {
	for field := range bytes.SplitSeq(fields, []byte{0}) {
		if len(field) > 0 && field[0] == 'C' {
			return string(field[1:])
		}
	}
	return ""
}

func (l *link) heard(state string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.errors[state]++
}

// take uses up one of the commits whose answers are to be lost.
func (l *link) take() bool {
	for {
		n := l.armed.Load()
		if n <= 0 {
			return false
		}
		if l.armed.CompareAndSwap(n, n-1) {
			return true
		}
	}
}

// awaitReady reads until the server has done all that it was asked, a statement's own commit included.
func awaitReady(in *bufio.Reader) {
	for {
		var header [headerLength]byte
		if _, err := io.ReadFull(in, header[:]); err != nil {
			return
		}
		if _, err := in.Discard(int(binary.BigEndian.Uint32(header[1:])) - 4); err != nil || header[0] == readyForQuery {
			return
		}
	}
}

// transaction follows whether a connection is in one.
type transaction struct{ open bool }

// commits tells whether a message answers a COMMIT, or a statement that commits by itself.
func (t *transaction) commits(kind byte, body []byte) bool {
	switch kind {
	case readyForQuery:
		t.open = len(body) != 1 || body[0] != statusIdle
	case commandComplete:
		tag, _, _ := bytes.Cut(bytes.TrimRight(body, "\x00"), []byte(" "))
		switch string(tag) {
		case "BEGIN":
			t.open = true
		case "COMMIT":
			t.open = false
			return true
		case "ROLLBACK":
			t.open = false
		case "INSERT", "UPDATE", "DELETE":
			return !t.open
		}
	}
	return false
}
