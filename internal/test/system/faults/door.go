//go:build linux

package main

import (
	"context"
	"errors"
	"net"
	"net/http"
	"sync"
	"syscall"
	"time"
)

// door is an HTTP listener that can temporarily refuse connections. A bound socket that never listens
// reserves its port meanwhile.
type door struct {
	address string
	handler http.Handler
	keeper  int // file descriptor of the reserving socket

	turn   sync.Mutex // serializes shutFor and close
	mu     sync.Mutex
	server *http.Server // nil while connections are refused
}

func newDoor(ctx context.Context, handler http.Handler) (*door, error) {
	fd, port, err := reservePort()
	if err != nil {
		return nil, err
	}

	d := &door{handler: handler, keeper: fd}
	d.address = (&net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: port}).String()
	if err := d.open(ctx); err != nil {
		return nil, errors.Join(err, syscall.Close(fd))
	}
	return d, nil
}

// reservePort binds a socket to a loopback port without listening. The caller must close fd.
func reservePort() (fd, port int, err error) {
	fd, err = syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		return 0, 0, err
	}

	err = errors.Join(
		syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1), // lets a server bind the same port
		syscall.Bind(fd, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}),
	)

	bound, nameErr := syscall.Getsockname(fd)
	if err = errors.Join(err, nameErr); err != nil {
		return 0, 0, errors.Join(err, syscall.Close(fd))
	}
	return fd, bound.(*syscall.SockaddrInet4).Port, nil
}

func (d *door) open(ctx context.Context) error {
	server, _, err := serve(ctx, d.address, d.handler)
	d.mu.Lock()
	defer d.mu.Unlock()
	d.server = server
	return err
}

func (d *door) isOpen() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.server != nil
}

// shutFor refuses connections for the duration. Requests in flight still get a response.
func (d *door) shutFor(ctx context.Context, duration time.Duration) error {
	d.turn.Lock()
	defer d.turn.Unlock()

	d.mu.Lock()
	server := d.server
	d.server = nil
	d.mu.Unlock()

	answered, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*providerTimeout)
	defer cancel()

	until := time.Now().Add(duration)
	_ = server.Shutdown(answered)
	_ = server.Close()
	pause(ctx, time.Until(until))
	return d.open(context.WithoutCancel(ctx))
}

// close stops the server and releases the port.
func (d *door) close() {
	d.turn.Lock()
	defer d.turn.Unlock()
	_ = d.server.Close()
	_ = syscall.Close(d.keeper)
}
