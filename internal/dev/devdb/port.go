package devdb

import (
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"strconv"
)

var errPortTaken = errors.New("the port is in use by another process")

// Ports are chosen below the ephemeral range (32768 and up on Linux, 49152 and up elsewhere). Within that range, a client
// that keeps dialing a stopped server eventually gets the server's port as its source port. It then connects to itself,
// and the server cannot start.
const (
	lowestPort  = 15_000
	highestPort = 32_000
)

func freePort() (int, error) {
	for range 100 {
		port := lowestPort + rand.IntN(highestPort-lowestPort)
		if portFree(port) {
			return port, nil
		}
	}
	return 0, errors.New("no free port on 127.0.0.1")
}

//nolint:contextcheck // the system call does not block
func portFree(port int) bool {
	var listen net.ListenConfig
	l, err := listen.Listen(context.Background(), "tcp4", net.JoinHostPort("127.0.0.1", strconv.Itoa(port)))
	if err != nil {
		return false
	}
	return l.Close() == nil
}
