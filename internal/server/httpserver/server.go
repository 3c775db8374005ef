package httpserver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"syscall"
	"time"
)

// Defaults of Config.
const (
	DefaultReadHeaderTimeout = 5 * time.Second
	DefaultReadTimeout       = 30 * time.Second
	DefaultWriteTimeout      = 60 * time.Second
	DefaultIdleTimeout       = 620 * time.Second // outlasts load balancer timeouts, to avoid 502s
	DefaultMaxHeaderBytes    = 32 << 10
	DefaultGrace             = 10 * time.Second
	DefaultStallTimeout      = 5 * time.Second
	DefaultMaxConnections    = 4096
)

// ErrGrace is returned by Run if requests were aborted at the end of the grace period.
var ErrGrace = errors.New("graceful shutdown timed out with requests still in progress")

// Config configures Run. Only Listener is required.
type Config struct {
	// Listener comes from Listen. Run closes it.
	Listener net.Listener

	// Logger receives the server's own events. Nil disables logging.
	Logger *slog.Logger

	// ReadHeaderTimeout limits reading the request header. Default 5 s.
	ReadHeaderTimeout time.Duration

	// ReadTimeout limits reading the header and body. Default 30 s.
	ReadTimeout time.Duration

	// WriteTimeout limits the time from the end of the request header to the end of the response. Default 60 s.
	WriteTimeout time.Duration

	// IdleTimeout limits the wait for a connection's next request. It must exceed the load balancer's idle timeout: 60
	// s on AWS, 600 s on Google Cloud. Default 620 s.
	IdleTimeout time.Duration

	// StallTimeout closes a connection whose client reads nothing for this long, or twice as long at first. The default
	// of 5 s keeps that within the shutdown grace period.
	StallTimeout time.Duration

	// MaxConnections limits open connections. Beyond it, the longest idle connection is closed. Default 4096.
	MaxConnections int

	// MaxHeaderBytes limits the request header. Default 32 KiB.
	MaxHeaderBytes int

	// Grace is how long a graceful shutdown waits for running requests. Default 10 s.
	Grace time.Duration
}

// Listen opens the server's port. Its errors name the settings HOST and PORT.
func Listen(ctx context.Context, addr string) (net.Listener, error) {
	var config net.ListenConfig
	ln, err := config.Listen(ctx, "tcp", addr)
	if err != nil {
		setting := "HOST"
		if isPortError(err) {
			setting = "PORT"
		}
		return nil, fmt.Errorf("%s: cannot listen: %w", setting, err)
	}

	return ln, nil
}

// isPortError reports whether the port is in use, forbidden or invalid.
func isPortError(err error) bool {
	const (
		windowsInUse  = syscall.Errno(10048) // WSAEADDRINUSE
		windowsDenied = syscall.Errno(10013) // WSAEACCES
	)

	inUse := errors.Is(err, syscall.EADDRINUSE) || errors.Is(err, windowsInUse)
	denied := errors.Is(err, syscall.EACCES) || errors.Is(err, windowsDenied)
	if inUse || denied {
		return true
	}

	addrErr, ok := errors.AsType[*net.AddrError](err)
	return ok && strings.Contains(addrErr.Err, "port")
}

// Run serves h until ctx is done. It then stops accepting, closes idle connections and gives running requests Grace to
// finish, without cancelling their contexts. It returns nil after a clean shutdown, ErrGrace if requests were aborted,
// or the error that stopped the server. It adds no middleware; see Wrap.
func Run(ctx context.Context, h http.Handler, cfg Config) error {
	baseCtx, abort := context.WithCancel(context.WithoutCancel(ctx))
	defer abort()

	server := cfg.newServer(h, baseCtx)
	ln := listener{Listener: cfg.Listener, stallTimeout: cmp.Or(cfg.StallTimeout, DefaultStallTimeout)}

	serveDone := make(chan error, 1)
	go func() { serveDone <- server.Serve(ln) }()

	select {
	case err := <-serveDone:
		return fmt.Errorf("serve HTTP: %w", err)
	case <-ctx.Done():
	}

	shutdownCtx, cancel := context.WithTimeout(baseCtx, cmp.Or(cfg.Grace, DefaultGrace))
	defer cancel()

	err := server.Shutdown(shutdownCtx)
	if err != nil {
		abort()
		_ = server.Close() // closes the connections even if it returns an error
	}

	if serveErr := <-serveDone; !errors.Is(serveErr, http.ErrServerClosed) {
		err = errors.Join(err, serveErr)
	}

	if errors.Is(err, context.DeadlineExceeded) {
		return ErrGrace
	}
	if err != nil {
		return fmt.Errorf("stop serving HTTP: %w", err)
	}
	return nil
}

func (c Config) newServer(h http.Handler, baseCtx context.Context) *http.Server {
	conns := newConnLimiter(cmp.Or(c.MaxConnections, DefaultMaxConnections), c.Logger)
	return &http.Server{
		Handler:                      h,
		ReadHeaderTimeout:            cmp.Or(c.ReadHeaderTimeout, DefaultReadHeaderTimeout),
		ReadTimeout:                  cmp.Or(c.ReadTimeout, DefaultReadTimeout),
		WriteTimeout:                 cmp.Or(c.WriteTimeout, DefaultWriteTimeout),
		IdleTimeout:                  cmp.Or(c.IdleTimeout, DefaultIdleTimeout),
		MaxHeaderBytes:               cmp.Or(c.MaxHeaderBytes, DefaultMaxHeaderBytes),
		BaseContext:                  func(net.Listener) context.Context { return baseCtx },
		ConnState:                    conns.setState,
		ConnContext:                  conns.connContext,
		DisableGeneralOptionsHandler: true, // OPTIONS * gets a 404 like any unknown route
		ErrorLog:                     serverLog(c.Logger),
	}
}

// serverLog logs connection errors without net/http's text, which may quote client data.
func serverLog(logger *slog.Logger) *log.Logger {
	if logger == nil {
		return log.New(io.Discard, "", 0)
	}
	return log.New(errorLogWriter{logger: logger}, "", 0)
}

type errorLogWriter struct{ logger *slog.Logger }

func (l errorLogWriter) Write(b []byte) (int, error) {
	kind := "connection"
	switch {
	case strings.HasPrefix(string(b), "http: panic"):
		kind = "panic"
	case strings.HasPrefix(string(b), "http: Accept error"):
		kind = "accept"
	case strings.HasPrefix(string(b), "http: TLS"):
		kind = "tls"
	}

	l.logger.Warn("http.server_error", "kind", kind)
	return len(b), nil
}
