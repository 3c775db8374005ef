package rabbitmq

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// Methods of AMQP 0-9-1, each with its class in the upper half.
const (
	connectionStart     = 10<<16 | 10
	connectionStartOK   = 10<<16 | 11
	connectionTune      = 10<<16 | 30
	connectionOpen      = 10<<16 | 40
	connectionClose     = 10<<16 | 50
	connectionBlocked   = 10<<16 | 60
	connectionUnblocked = 10<<16 | 61
	channelOpen         = 20<<16 | 10
	channelClose        = 20<<16 | 40
	channelCloseOK      = 20<<16 | 41
	exchangeDeclare     = 40<<16 | 10
	basicPublish        = 60<<16 | 40
	basicReturn         = 60<<16 | 50
	basicAck            = 60<<16 | 80
	basicNack           = 60<<16 | 120
	confirmSelect       = 85<<16 | 10
)

const (
	methodFrame = 1
	headerFrame = 2

	fakeFrameBytes = 8192
)

// fake speaks enough AMQP to receive messages, and lets the test answer each one. The system tests show that RabbitMQ gives the
// same answers.
type fake struct {
	addr     string
	url      string
	received chan *fakeMessage

	channelLimit int          // like a user's max-channels, which the handshake does not announce
	channels     atomic.Int64 // open on the latest connection
}

func newFake(t *testing.T, channelLimit int) *fake {
	f := &fake{received: make(chan *fakeMessage, 1000), channelLimit: channelLimit}
	f.addr = listen(t, f.serve)
	f.url = urlOf(f.addr, "events")
	return f
}

type fakeMessage struct {
	conn       *fakeConn
	channel    uint16
	topic      string
	tag        uint64
	mandatory  bool
	properties []byte
}

func (m *fakeMessage) ack()  { m.conn.send(m.channel, basicAck, m.tag, false) }
func (m *fakeMessage) nack() { m.conn.send(m.channel, basicNack, m.tag, false) }

// unroutable confirms the message too, as RabbitMQ does.
func (m *fakeMessage) unroutable() {
	if m.mandatory {
		m.conn.send(m.channel, basicReturn, uint16(amqp.NoRoute), [3]byte{})
		m.conn.write(headerFrame, m.channel, encode(uint16(60), [12]byte{}))
	}
	m.ack()
}

func (m *fakeMessage) closeChannel(code uint16) {
	m.conn.send(m.channel, channelClose, code, [5]byte{})
}

// failPrecondition returns an answer with the reply code 406.
func failPrecondition(reason string) func(*fakeMessage) {
	text := []byte("PRECONDITION_FAILED - " + reason)
	return func(m *fakeMessage) {
		m.conn.send(m.channel, channelClose, uint16(amqp.PreconditionFailed), byte(len(text)), text, uint32(basicPublish))
	}
}

func (m *fakeMessage) closeConnection(code uint16) { m.conn.send(0, connectionClose, code, [5]byte{}) }

type fakeConn struct {
	net.Conn
	mu sync.Mutex
}

func encode(fields ...any) []byte {
	var encoded []byte
	for _, field := range fields {
		encoded, _ = binary.Append(encoded, binary.BigEndian, field)
	}
	return encoded
}

func (c *fakeConn) send(channel uint16, method uint32, fields ...any) {
	c.write(methodFrame, channel, append(encode(method), encode(fields...)...))
}

func (c *fakeConn) write(kind byte, channel uint16, payload []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, _ = c.Write(encode(kind, channel, uint32(len(payload)), payload, byte(0xce)))
}

func (f *fake) serve(socket net.Conn) {
	in := bufio.NewReader(socket)
	if _, err := in.Discard(len("AMQP0091")); err != nil {
		return
	}

	conn := &fakeConn{Conn: socket}
	conn.send(0, connectionStart, [2]byte{0, 9}, uint32(0), uint32(5), []byte("PLAIN"), uint32(0))

	latest := make(map[uint16]fakeMessage) // of each open channel
	for {
		var frame struct {
			Kind    byte
			Channel uint16
			Size    uint32
		}
		if binary.Read(in, binary.BigEndian, &frame) != nil || frame.Size+8 > fakeFrameBytes {
			return
		}

		payload := make([]byte, frame.Size+1)
		if _, err := io.ReadFull(in, payload); err != nil {
			return
		}

		switch frame.Kind {
		case methodFrame:
			f.handle(conn, latest, frame.Channel, payload)
			f.channels.Store(int64(len(latest)))
		case headerFrame:
			message := latest[frame.Channel]
			message.properties = payload
			f.received <- &message
		}
	}
}

func (f *fake) handle(conn *fakeConn, latest map[uint16]fakeMessage, channel uint16, payload []byte) {
	switch method := binary.BigEndian.Uint32(payload); method {
	case connectionStartOK:
		if !bytes.Contains(payload, []byte("\x00s3cret-password")) {
			conn.Close()
		}
		conn.send(0, connectionTune, uint16(2047), uint32(fakeFrameBytes), uint16(0))
	case connectionOpen:
		conn.send(0, method+1, byte(0))
	case connectionClose, confirmSelect, exchangeDeclare:
		conn.send(channel, method+1)
	case channelOpen:
		if len(latest) == f.channelLimit {
			conn.send(0, connectionClose, uint16(amqp.NotAllowed), [5]byte{})
			return
		}
		latest[channel] = fakeMessage{conn: conn, channel: channel}
		conn.send(channel, method+1, uint32(0))
	case channelClose:
		delete(latest, channel)
		conn.send(channel, channelCloseOK)
	case channelCloseOK:
		delete(latest, channel)
	case basicPublish:
		afterExchange := payload[7+int(payload[6]):]
		topic := afterExchange[1 : 1+int(afterExchange[0])]

		message := latest[channel]
		message.tag++
		message.topic = string(topic)
		message.mandatory = afterExchange[1+len(topic)]&1 != 0
		latest[channel] = message
	}
}

// next waits for a message.
func (f *fake) next(t *testing.T) *fakeMessage {
	t.Helper()
	select {
	case message := <-f.received:
		return message
	case <-time.After(patience):
		t.Fatal("no message arrived")
		return nil
	}
}

// ackAll confirms every further message.
func (f *fake) ackAll(t *testing.T) { f.answerAll(t, (*fakeMessage).ack) }

func (f *fake) answerAll(t *testing.T, answer func(*fakeMessage)) {
	go func() {
		for {
			select {
			case message := <-f.received:
				answer(message)
			case <-t.Context().Done():
				return
			}
		}
	}()
}
