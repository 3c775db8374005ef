package main

import (
	"bytes"
	"context"
	"io"
	"net"
	"net/url"
	"slices"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
)

const farDelay = time.Millisecond

// startProxy adds a delay to each round trip to a server, and counts them. It returns the URL that leads through the proxy.
func startProxy(ctx context.Context, dsn string, delay time.Duration, counter *roundTrips) (net.Listener, string, error) {
	u, err := url.Parse(dsn)
	if err != nil {
		return nil, "", err
	}

	ln, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return nil, "", err
	}

	database := u.Host
	go acceptAll(ln, func(client net.Conn) {
		client = delayWrites(client, delay)
		defer client.Close()

		server, err := counter.dial(ctx, "tcp", database)
		if err != nil {
			return
		}

		go func() {
			defer server.Close()
			_, _ = io.Copy(server, client)
		}()

		_, _ = io.Copy(client, server)
	})

	u.Host = ln.Addr().String()
	return ln, u.String(), nil
}

// pingTime returns the median round trip to a database, in ms.
func pingTime(ctx context.Context, dsn string) (float64, error) {
	conn, err := pgx.Connect(ctx, dsn)
	if err != nil {
		return 0, err
	}
	defer func() { _ = conn.Close(ctx) }()

	took := make([]time.Duration, 101)
	for i := range took {
		began := time.Now()
		if err := conn.Ping(ctx); err != nil {
			return 0, err
		}
		took[i] = time.Since(began)
	}

	slices.Sort(took)
	return percentile(took, 0.5), nil
}

// acceptAll serves each connection in its own goroutine, until ln is closed.
func acceptAll(ln net.Listener, serve func(net.Conn)) {
	for {
		conn, err := ln.Accept()
		if err != nil {
			return
		}
		go serve(conn)
	}
}

// delayedConn delays each write without blocking the writer, as a network does. Only the writer may close it.
type delayedConn struct {
	net.Conn
	delay   time.Duration
	packets chan packet
}

type packet struct {
	data []byte
	due  time.Time
}

func delayWrites(conn net.Conn, delay time.Duration) net.Conn {
	packets := make(chan packet, 4096) // far more than a peer writes during the delay
	go func() {
		defer conn.Close()
		for p := range packets {
			time.Sleep(time.Until(p.due))
			_, _ = conn.Write(p.data)
		}
	}()
	return delayedConn{conn, delay, packets}
}

func (c delayedConn) Write(p []byte) (int, error) {
	c.packets <- packet{bytes.Clone(p), time.Now().Add(c.delay)}
	return len(p), nil
}

func (c delayedConn) Close() error {
	close(c.packets)
	return nil
}

// roundTrips counts how often its connections write after they have read a reply. A pipeline therefore counts once.
type roundTrips struct {
	atomic.Int64
	received atomic.Int64 // bytes, without those of TCP
}

func (r *roundTrips) dial(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	return &countedConn{Conn: conn, trips: r}, nil
}

type countedConn struct {
	net.Conn
	trips   *roundTrips
	waiting atomic.Bool
}

func (c *countedConn) Write(p []byte) (int, error) {
	if !c.waiting.Swap(true) {
		c.trips.Add(1)
	}
	return c.Conn.Write(p)
}

func (c *countedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if n > 0 {
		c.waiting.Store(false)
		c.trips.received.Add(int64(n))
	}
	return n, err
}
