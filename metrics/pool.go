package metrics

import (
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/prometheus/client_golang/prometheus"
)

// poolCollector exports pool statistics. They exclude a worker's dedicated connections.
type poolCollector struct {
	pool *pgxpool.Pool

	connections *prometheus.Desc
	most        *prometheus.Desc
	acquired    *prometheus.Desc
	waited      *prometheus.Desc
	wait        *prometheus.Desc
	cancelled   *prometheus.Desc
}

func newPoolCollector(pool *pgxpool.Pool) *poolCollector {
	return &poolCollector{
		pool:        pool,
		connections: desc("db_pool_connections", "Connections in the pool, by state: acquired, idle or connecting.", "state"),
		most:        desc("db_pool_max_connections", "Maximum size of the connection pool."),
		acquired:    desc("db_pool_acquires_total", "Connections acquired from the pool."),
		waited:      desc("db_pool_waits_total", "Acquires that had to wait because no connection was idle."),
		wait:        desc("db_pool_wait_seconds_total", "Total time spent waiting for a connection."),
		cancelled:   desc("db_pool_cancelled_acquires_total", "Acquires cancelled before a connection became available."),
	}
}

func (c *poolCollector) Describe(to chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{c.connections, c.most, c.acquired, c.waited, c.wait, c.cancelled} {
		to <- d
	}
}

func (c *poolCollector) Collect(to chan<- prometheus.Metric) {
	s := c.pool.Stat()
	to <- gauge(c.connections, float64(s.AcquiredConns()), "acquired")
	to <- gauge(c.connections, float64(s.IdleConns()), "idle")
	to <- gauge(c.connections, float64(s.ConstructingConns()), "connecting")
	to <- gauge(c.most, float64(s.MaxConns()))
	to <- counter(c.acquired, float64(s.AcquireCount()))
	to <- counter(c.waited, float64(s.EmptyAcquireCount()))
	to <- counter(c.wait, s.EmptyAcquireWaitTime().Seconds())
	to <- counter(c.cancelled, float64(s.CanceledAcquireCount()))
}
