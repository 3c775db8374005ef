package dbtest

import (
	"context"
	"io"
	"maps"
	"net"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
)

// Gateway mocks the proxy of a hosted service. Like those, it logs in to the server itself, and sends clients a process ID that
// is not the backend's. The zero value passes on everything else. Its hooks are called concurrently.
type Gateway struct {
	// Login may change a connection's startup parameters. If it returns an error, the connection is refused.
	Login func(params map[string]string) *pgproto3.ErrorResponse

	// Statement sees each statement's text. If it returns an error, that replaces the response and ends the connection.
	Statement func(sql string) *pgproto3.ErrorResponse
}

// DropParameters is a Login hook that ignores all settings.
func DropParameters(params map[string]string) *pgproto3.ErrorResponse {
	maps.DeleteFunc(params, func(name, _ string) bool { return name != "user" && name != "database" })
	return nil
}

// Fatal returns an error as a proxy sends it, without a position in the server's source.
func Fatal(code, message string) *pgproto3.ErrorResponse {
	return &pgproto3.ErrorResponse{Severity: "FATAL", Code: code, Message: message}
}

// Start runs the gateway in front of the server at the URL address until the test ends, and returns its URL.
func (g Gateway) Start(t testing.TB, address string) string {
	t.Helper()
	server, err := pgconn.ParseConfig(address)
	if err != nil {
		t.Fatal(err)
	}

	listener, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	// The gateway must outlive the test's context, because its clients need it while they shut down.
	ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
	var running sync.WaitGroup
	t.Cleanup(func() {
		cancel()
		_ = listener.Close()
		running.Wait()
	})

	running.Go(func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}

			c := &gatewayConn{Gateway: g, client: client, cfg: server.Copy()}
			running.Go(func() { c.serve(ctx) })
		}
	})

	u := proxyTarget(t, address)
	u.Host = listener.Addr().String()
	query := u.Query()
	query.Set("sslmode", "disable")
	u.RawQuery = query.Encode()
	return u.String()
}

// gatewayConn is a client's connection and its backend.
type gatewayConn struct {
	Gateway
	client net.Conn
	wire   *pgproto3.Backend
	cfg    *pgconn.Config

	server *pgconn.HijackedConn
	detach func() // closes the backend, but not the client
}

func (c *gatewayConn) serve(ctx context.Context) {
	closeClient := func() { _ = c.client.Close() }
	defer closeClient()
	defer context.AfterFunc(ctx, closeClient)()

	c.wire = pgproto3.NewBackend(c.client, c.client)
	if !c.authenticate() || !c.attach(ctx) {
		return
	}
	defer c.detach()

	c.wire.Send(&pgproto3.AuthenticationOk{})
	for name, value := range c.server.ParameterStatuses {
		c.wire.Send(&pgproto3.ParameterStatus{Name: name, Value: value})
	}

	c.wire.Send(&pgproto3.BackendKeyData{ProcessID: c.server.PID + 1<<30, SecretKey: []byte("mock")})
	if c.send(&pgproto3.ReadyForQuery{TxStatus: 'I'}) {
		c.forward()
	}
}

func (c *gatewayConn) send(m pgproto3.BackendMessage) bool {
	c.wire.Send(m)
	return c.wire.Flush() == nil
}

// authenticate copies the client's parameters and password to c.cfg. It ignores cancel requests.
func (c *gatewayConn) authenticate() bool {
	first, _ := c.wire.ReceiveStartupMessage()
	startup, ok := first.(*pgproto3.StartupMessage)
	if !ok {
		return false
	}

	params := maps.Clone(startup.Parameters)
	if c.Login != nil {
		if refusal := c.Login(params); refusal != nil {
			c.send(refusal)
			return false
		}
	}

	c.send(&pgproto3.AuthenticationCleartextPassword{})
	reply, _ := c.wire.Receive()
	password, ok := reply.(*pgproto3.PasswordMessage)
	if !ok {
		return false
	}

	c.cfg.User = params["user"]
	c.cfg.Password = password.Password
	c.cfg.Database = params["database"]
	c.cfg.RuntimeParams = params
	return true
}

// attach opens a backend and copies its responses to the client.
func (c *gatewayConn) attach(ctx context.Context) bool {
	conn, err := pgconn.ConnectConfig(ctx, c.cfg)
	if err != nil {
		c.send(Fatal("08006", err.Error()))
		return false
	}

	// After a slow write, pgx keeps reading in the background, and would take the first response.
	if err := conn.SyncConn(ctx); err != nil {
		_ = conn.Close(ctx)
		return false
	}

	server, err := conn.Hijack()
	if err != nil {
		_ = conn.Close(ctx)
		return false
	}

	detached := make(chan struct{})
	var copying sync.WaitGroup
	copying.Go(func() {
		_, _ = io.Copy(c.client, server.Conn)
		select {
		case <-detached:
		default:
			_ = c.client.Close()
		}
	})

	c.server = server
	c.detach = sync.OnceFunc(func() {
		close(detached)
		_ = server.Conn.Close()
		copying.Wait()
	})
	return true
}

func (c *gatewayConn) forward() {
	for {
		m, err := c.wire.Receive()
		if err != nil {
			return
		}

		if sql, ok := statementText(m); ok && !c.allow(sql) {
			return
		}

		encoded, err := m.Encode(nil)
		if err != nil {
			return
		}
		if _, err := c.server.Conn.Write(encoded); err != nil {
			return
		}
	}
}

// allow runs the hook for a statement, and reports whether to forward it.
func (c *gatewayConn) allow(sql string) bool {
	if c.Statement == nil {
		return true
	}

	failure := c.Statement(sql)
	if failure == nil {
		return true
	}

	c.detach()
	c.send(failure)
	return false
}

func statementText(m pgproto3.FrontendMessage) (string, bool) {
	switch m := m.(type) {
	case *pgproto3.Query:
		return m.String, true
	case *pgproto3.Parse:
		return m.Query, true
	default:
		return "", false
	}
}
