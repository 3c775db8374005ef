package httpserver

import (
	"bufio"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

const request = "GET / HTTP/1.1\r\nHost: x\r\n\r\n"

// readStatus reads the next response on a connection and returns its status.
func readStatus(t *testing.T, conn net.Conn) int {
	t.Helper()
	status, _ := readResponse(t, conn)
	return status
}

// readResponse is like readStatus, and also reports whether the server announced that it will close the connection.
func readResponse(t *testing.T, conn net.Conn) (status int, last bool) {
	t.Helper()
	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	require.NoError(t, err)
	defer response.Body.Close()
	_, err = io.Copy(io.Discard, response.Body)
	require.NoError(t, err)
	return response.StatusCode, response.Close
}

func TestClientThatStopsReadingIsDisconnected(t *testing.T) {
	t.Parallel()
	failed := make(chan error, 1)
	s := run(t, func(w http.ResponseWriter, _ *http.Request) {
		_, err := w.Write(make([]byte, 64<<20))
		failed <- err
	}, Config{StallTimeout: 50 * time.Millisecond, WriteTimeout: time.Hour})
	conn := s.dial(t)
	_, err := io.WriteString(conn, request)
	require.NoError(t, err)
	require.Error(t, <-failed)
}

// slowConn accepts a few bytes per deadline, up to room in total.
type slowConn struct {
	net.Conn
	room int
}

func (s *slowConn) SetWriteDeadline(time.Time) error { return nil }

func (s *slowConn) Write(b []byte) (int, error) {
	n := min(len(b), s.room, 3)
	s.room -= n
	if n == len(b) {
		return n, nil
	}
	return n, os.ErrDeadlineExceeded
}

func TestSlowClientGetsTheWholeResponse(t *testing.T) {
	t.Parallel()
	c := &conn{Conn: &slowConn{room: 1005}, stallTimeout: time.Hour}
	n, err := c.Write(make([]byte, 1000))
	require.NoError(t, err)
	require.Equal(t, 1000, n)
	n, err = c.Write(make([]byte, 1000))
	require.ErrorIs(t, err, os.ErrDeadlineExceeded)
	require.Equal(t, 5, n, "until it takes nothing")

	c = &conn{Conn: &slowConn{room: 1000}, stallTimeout: time.Hour}
	require.NoError(t, c.SetWriteDeadline(time.Now().Add(time.Minute)))
	n, err = c.Write(make([]byte, 1000))
	require.ErrorIs(t, err, os.ErrDeadlineExceeded, "the server's own deadline holds")
	require.Equal(t, 3, n)
}

func TestIdleConnectionsAreEvictedAtTheLimit(t *testing.T) {
	t.Parallel()
	begun, finish := make(chan struct{}), make(chan struct{})
	s := run(t, func(_ http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			begun <- struct{}{}
			<-finish
		}
	}, Config{MaxConnections: 5})
	busy := s.dial(t)
	_, err := io.WriteString(busy, strings.Replace(request, "GET", "POST", 1))
	require.NoError(t, err)
	<-begun
	idle, silent := s.dial(t), s.dial(t)
	for range 2 {
		_, err = io.WriteString(idle, request)
		require.NoError(t, err)
		require.Equal(t, http.StatusOK, readStatus(t, idle))
	}
	closed := make(chan struct{})
	go func() {
		defer close(closed)
		for _, waited := range []net.Conn{silent, idle} {
			_, _ = io.Copy(io.Discard, waited) // until the server has closed it
		}
	}()
	comes := s.dial(t)
	for waiting := true; waiting; { // the server marks a connection idle shortly after responding
		select {
		case <-closed:
			waiting = false
		case <-time.After(time.Millisecond):
			comes = s.dial(t)
		}
	}
	_, err = io.WriteString(comes, request)
	require.NoError(t, err)
	require.Equal(t, http.StatusOK, readStatus(t, comes))
	close(finish)
	require.Equal(t, http.StatusOK, readStatus(t, busy))
}

// Closing a connection later could drop a request in flight.
func TestConnectionsCloseAfterResponseNearTheLimit(t *testing.T) {
	t.Parallel()
	s := run(t, Wrap(nil, http.HandlerFunc(NotFound)).ServeHTTP, Config{MaxConnections: 5})
	first := s.dial(t)
	for range 2 {
		_, err := io.WriteString(first, request)
		require.NoError(t, err)
		require.Equal(t, http.StatusNotFound, readStatus(t, first))
	}
	for range 3 {
		s.dial(t)
	}
	for last := false; !last; { // once the server has accepted the others
		_, err := io.WriteString(first, request)
		require.NoError(t, err)
		var status int
		status, last = readResponse(t, first)
		require.Equal(t, http.StatusNotFound, status)
	}
	_, _ = io.Copy(io.Discard, first)
}

func TestClosingResponseIsSentAtOnceAndFreesItsSlot(t *testing.T) {
	t.Parallel()
	s := run(t, Wrap(nil, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			w.Header().Set("Connection", "close")
			NotFound(w, r)
		}
	})).ServeHTTP, Config{ReadTimeout: time.Hour, MaxConnections: 1})
	refused := s.dial(t)
	_, err := io.WriteString(refused, "POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 100\r\n\r\nx")
	require.NoError(t, err)
	require.Equal(t, http.StatusNotFound, readStatus(t, refused))
	require.Eventually(t, func() bool { // a new connection is closed until the server has registered that the response was sent
		got, err := s.get(t)
		return err == nil && got.status == http.StatusOK
	}, time.Minute, time.Millisecond)
}

// Otherwise the server would wait for the full body timeout.
func TestRefusalsDoNotWaitForBodies(t *testing.T) {
	t.Parallel()
	s := run(t, Wrap(nil, http.HandlerFunc(NotFound)).ServeHTTP, Config{ReadTimeout: time.Hour})
	conn := s.dial(t)
	_, err := io.WriteString(conn, "POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 100\r\n\r\nx")
	require.NoError(t, err)
	require.Equal(t, http.StatusNotFound, readStatus(t, conn))
	_, _ = io.Copy(io.Discard, conn)
}

// net/http would reset the connection at once, and the client could miss the response.
func TestClientWithoutKeepAliveCanFinishARefusedRequest(t *testing.T) {
	t.Parallel()
	body := strings.NewReader("unread")
	r := httptest.NewRequest(http.MethodPost, "/", body)
	r.Close = true
	w := deadlineRecorder{httptest.NewRecorder()}
	Wrap(nil, http.HandlerFunc(NotFound)).ServeHTTP(w, r)
	require.True(t, w.Flushed)
	require.Zero(t, body.Len())
}

type deadlineRecorder struct{ *httptest.ResponseRecorder }

func (deadlineRecorder) SetReadDeadline(time.Time) error { return nil }
