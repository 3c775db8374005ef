// Package kafkatest runs kfake, franz-go's Kafka simulator, on loopback ports.
package kafkatest

import (
	"net"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
)

// Cluster is a simulated cluster that keeps its records and addresses across a restart. Do not use the methods of kfake.Cluster
// while Stop or Restart runs.
type Cluster struct {
	*kfake.Cluster

	t       testing.TB
	options []kfake.Opt
	ports   []*port
	serving sync.WaitGroup
}

// Start runs one broker until the test ends. Pass kfake.SeedTopics to create topics, and kfake.NumBrokers for more brokers.
func Start(t testing.TB, options ...kfake.Opt) *Cluster {
	t.Helper()
	c := &Cluster{t: t, options: append([]kfake.Opt{kfake.NumBrokers(1), kfake.DataDir(t.TempDir())}, options...)}
	t.Cleanup(func() {
		c.Stop()
		for _, p := range c.ports {
			p.socket.Close()
		}
		c.serving.Wait()
	})

	c.Restart()
	return c
}

// Addrs returns each broker's host:port.
func (c *Cluster) Addrs() []string {
	var addrs []string
	for _, p := range c.ports {
		addrs = append(addrs, p.socket.Addr().String())
	}
	return addrs
}

// URL returns the cluster's kafka:// URL, without parameters.
func (c *Cluster) URL() string { return "kafka://" + strings.Join(c.Addrs(), ",") }

// Stop ends all brokers. Their ports close each new connection, but stay bound so that no other test gets them.
func (c *Cluster) Stop() {
	if c.Cluster != nil {
		for _, p := range c.ports {
			p.current.Load().Close()
		}
		c.Close()
		c.Cluster = nil
	}
}

// Disconnect closes the open connections, and leaves the brokers running. A control function may call it.
func (c *Cluster) Disconnect() {
	for _, p := range c.ports {
		p.disconnect()
	}
}

// Restart stops the brokers if they run, and starts them with their data. Faults and control functions are lost.
func (c *Cluster) Restart() {
	c.t.Helper()
	c.Stop()

	opened := 0
	listen := func(_, _ string) (net.Listener, error) {
		opened++
		if opened <= len(c.ports) {
			return c.ports[opened-1].open(), nil
		}

		socket, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
		if err != nil {
			return nil, err
		}

		p := &port{socket: socket}
		listener := p.open()
		c.ports = append(c.ports, p)
		c.serving.Go(p.serve)
		return listener, nil
	}

	cluster, err := kfake.NewCluster(append(slices.Clone(c.options), kfake.ListenFn(listen))...)
	if err != nil {
		c.t.Fatalf("start kfake: %v", err)
	}
	c.Cluster = cluster
}

// Records returns what topic has stored, in the order of each partition. Pass options if the cluster needs TLS or a login.
func (c *Cluster) Records(topic string, options ...kgo.Opt) []*kgo.Record {
	c.t.Helper()
	return Records(c.t, topic, append([]kgo.Opt{kgo.SeedBrokers(c.Addrs()...)}, options...)...)
}
