package metrics

import (
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/prometheus/client_golang/prometheus"
)

// poolCollector exports pool statistics. They exclude a worker's dedicated connections.
type poolCollector struct {
	pool *pgxpool.Pool

	connections *prometheus.Desc
	maxConns    *prometheus.Desc
	acquired    *prometheus.Desc
	waited      *prometheus.Desc
	wait        *prometheus.Desc
	cancelled   *prometheus.Desc
}

func newPoolCollector(pool *pgxpool.Pool) *poolCollector {
	return &poolCollector{
		pool:        pool,
		connections: newDesc("db_pool_connections", "Connections in the pool, by state: acquired, idle or connecting.", "state"),
		maxConns:    newDesc("db_pool_max_connections", "Maximum size of the connection pool."),
		acquired:    newDesc("db_pool_acquires_total", "Connections acquired from the pool."),
		waited:      newDesc("db_pool_waits_total", "Acquires that had to wait because no connection was idle."),
		wait:        newDesc("db_pool_wait_seconds_total", "Total time spent waiting for a connection."),
		cancelled:   newDesc("db_pool_cancelled_acquires_total", "Acquires cancelled before a connection became available."),
	}
}

func (c *poolCollector) Describe(ch chan<- *prometheus.Desc) {
	ch <- c.connections
	ch <- c.maxConns
	ch <- c.acquired
	ch <- c.waited
	ch <- c.wait
	ch <- c.cancelled
}

func (c *poolCollector) Collect(ch chan<- prometheus.Metric) {
	s := c.pool.Stat()
	ch <- gauge(c.connections, float64(s.AcquiredConns()), "acquired")
	ch <- gauge(c.connections, float64(s.IdleConns()), "idle")
	ch <- gauge(c.connections, float64(s.ConstructingConns()), "connecting")
	ch <- gauge(c.maxConns, float64(s.MaxConns()))
	ch <- counter(c.acquired, float64(s.AcquireCount()))
	ch <- counter(c.waited, float64(s.EmptyAcquireCount()))
	ch <- counter(c.wait, s.EmptyAcquireWaitTime().Seconds())
	ch <- counter(c.cancelled, float64(s.CanceledAcquireCount()))
}
