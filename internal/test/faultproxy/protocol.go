package faultproxy

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"slices"
)

const (
	commandComplete = 'C'
	errorResponse   = 'E'
	readyForQuery   = 'Z'
	statusIdle      = "I" // body of readyForQuery outside a transaction
	headerLength    = 5
)

// message is a PostgreSQL backend message: a type byte, a four-byte length that includes itself, and a body.
type message []byte

func (m message) kind() byte   { return m[0] }
func (m message) body() []byte { return m[headerLength:] }

// read replaces m with the next message, reusing its memory.
func (m *message) read(in *bufio.Reader) error {
	header, err := in.Peek(headerLength)
	if err != nil {
		return err
	}

	size := 1 + int(binary.BigEndian.Uint32(header[1:]))
	if size < headerLength {
		return errors.New("invalid message length")
	}

	*m = slices.Grow((*m)[:0], size)[:size]
	_, err = io.ReadFull(in, *m)
	return err
}

// skipToReady discards messages until the server has finished the request, including any implicit commit.
func (m *message) skipToReady(in *bufio.Reader) {
	for m.kind() != readyForQuery {
		if m.read(in) != nil {
			return
		}
	}
}

// sqlState returns the code of an error response.
func (m message) sqlState() string {
	for field := range bytes.SplitSeq(m.body(), []byte{0}) {
		if len(field) > 0 && field[0] == 'C' {
			return string(field[1:])
		}
	}
	return ""
}

// transaction tracks whether a connection is inside a transaction block.
type transaction struct{ open bool }

// commits reports whether m completes a COMMIT, or a write outside a transaction block.
func (t *transaction) commits(m message) bool {
	switch m.kind() {
	case readyForQuery:
		t.open = string(m.body()) != statusIdle
	case commandComplete:
		tag, _, _ := bytes.Cut(bytes.TrimRight(m.body(), "\x00"), []byte(" "))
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
