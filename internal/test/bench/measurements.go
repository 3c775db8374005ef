package main

import (
	"slices"
	"strconv"
	"time"
)

// measurement is a set of contenders that run the same workload, with targets for their ratios.
type measurement struct {
	name       string // for -only
	what       string
	figure     string // the primary figure, which is compared
	least      bool   // lower is better
	contenders []contender
	targets    []target
	atMost     int // maximum rounds, for slow measurements; 0: no limit
	// yardstick names a contender that serves only as a baseline for the others. Comparisons of two builds skip it.
	yardstick string
	// table prints all figures as a table, with no primary figure.
	table bool
	// relative names an earlier measurement. The tasks' scheduling rate is share times notifyq's median in it.
	relative string
	share    float64
}

type contender struct {
	name string
	task task
}

// target is a minimum ratio between the contenders of and to, or a bound on the figure if to is empty. of defaults to the
// first contender, and a ratio's figure to the measurement's primary one.
type target struct {
	of, to  string
	atLeast float64
	figure  string
	atMost  float64
}

// options holds the command-line flags.
type options struct {
	quick    bool
	rounds   int
	only     string
	json     string
	graphile bool
	beside   string // path of another build
	history  int    // finished jobs to retain; 0: run the other measurements
}

// n returns full, or quick in a smoke test.
func (o options) n(full, quick int) int {
	if o.quick {
		return quick
	}
	return full
}

func (o options) lasting(full, quick time.Duration) time.Duration {
	if o.quick {
		return quick
	}
	return full
}

func names(all []measurement) []string {
	var out []string
	for _, m := range all {
		out = append(out, m.name)
	}
	return out
}

// measurements returns all measurements in the order in which they run.
func measurements(o options) []measurement {
	return slices.Concat(inTransactions(o), drains(o), bigDrains(o), schedules(o), lives(o), smtpCampaigns(o), isolation(o), featureBursts(o), []measurement{
		gated(o), realisticDrain(o), suppressed(o), untuned(o), abreast(o), lists(o), deliveryReports(o), batchedCampaign(o),
		erasures(o),
	}, userMeasurements(o))
}

// drainer returns a constructor for contenders that drain the given number of jobs.
func drainer(jobs int) func(name, do string, change func(*task)) contender {
	return func(name, do string, change func(*task)) contender {
		t := task{Do: do, Jobs: jobs}
		if change != nil {
			change(&t)
		}
		return contender{name, t}
	}
}

// drains returns the basic drain measurements, including the comparisons with other queues.
func drains(o options) []measurement {
	drain := drainer(o.n(200_000, 2_000))
	return []measurement{
		{
			name: "drain", what: "drain of no-op jobs, event row written", figure: "jobs/s",
			contenders: []contender{
				drain("notifyq", "notifyq drain", nil),
				drain("river", "river drain", nil),
				drain("graphile-worker", "graphile drain", nil),
				drain("SQL floor", "floor drain", func(t *task) { t.Clients = 2 }),
			},
			targets: []target{
				{to: "river", atLeast: 3},
				{to: "graphile-worker", atLeast: 1.3},
				{to: "SQL floor", atLeast: 0.75},
				{figure: "WAL bytes/job", atMost: 1500},
				{figure: "commits/job", atMost: 0.02},
			},
		},
		{
			name: "defaults", what: "drain at lower concurrency and batch settings", figure: "jobs/s", atMost: 1,
			contenders: []contender{
				drain("concurrency 10, batch 100", "notifyq drain", func(t *task) { t.Concurrency, t.BatchSize = 10, 100 }),
				drain("concurrency 200, batch 1,000", "notifyq drain", func(t *task) { t.Concurrency, t.BatchSize = 200, 1000 }),
			},
		},
		{
			name: "limited", what: "drain with a per-recipient rate limit, distinct recipients", figure: "jobs/s",
			contenders: []contender{
				drain("notifyq", "notifyq drain", func(t *task) { t.Limited = true }),
				drain("river, without a limit", "river drain", nil),
			},
			targets: []target{{to: "river, without a limit", atLeast: 2.2}},
		},
		{
			name: "tenant", what: "drain of one tenant's jobs, which use three more indexes", figure: "jobs/s",
			contenders: []contender{drain("with a tenant", "notifyq drain", func(t *task) { t.Tenant = "acme" }), drain("without", "notifyq drain", nil)},
			yardstick:  "without",
			targets:    []target{{to: "without", atLeast: 0.8}},
		},
		{
			name: "tenants", what: "drain of jobs spread evenly over 100 tenants", figure: "jobs/s",
			contenders: []contender{
				drain("100 tenants", "notifyq drain", func(t *task) { t.Tenants = 100 }),
				drain("1 tenant", "notifyq drain", func(t *task) { t.Tenants = 1 }),
			},
			yardstick: "1 tenant",
			targets:   []target{{to: "1 tenant", atLeast: 0.8}},
		},
		{
			name: "payload", what: "drain with 2 KB payloads", figure: "jobs/s",
			contenders: []contender{
				drain("notifyq", "notifyq drain", func(t *task) { t.PayloadBytes = 2048 }),
				drain("river", "river drain", func(t *task) { t.PayloadBytes = 2048 }),
			},
			targets: []target{{to: "river", atLeast: 2.5}},
		},
	}
}

// gated measures the cost of the pre-send gate.
func gated(o options) measurement {
	drain := drainer(o.n(200_000, 2_000))
	return measurement{
		name: "gated", what: "drain of jobs with a group and a category that has quiet hours", figure: "jobs/s",
		contenders: []contender{
			drain("gated", "notifyq drain", func(t *task) { t.Gated = true }),
			drain("with a category limit", "notifyq drain", func(t *task) { t.Gated, t.CategoryMax = true, 5 }),
			drain("plain", "notifyq drain", nil),
		},
		yardstick: "plain",
		targets:   []target{{to: "plain", atLeast: 0.7}},
	}
}

// bigDrains returns the large drain measurements, which compare notifyq with itself.
func bigDrains(o options) []measurement {
	drain := drainer(o.n(200_000, 2_000))
	many, history := o.n(1_000_000, 4_000), o.n(5_000_000, 5_000)
	return []measurement{
		{
			name: "held", what: "drain while another transaction's snapshot is held open", figure: "jobs/s", atMost: 2,
			contenders: []contender{
				drain("notifyq, held", "notifyq drain", func(t *task) { t.Jobs, t.Held = many, true }),
				drain("notifyq", "notifyq drain", func(t *task) { t.Jobs = many }),
			},
			yardstick: "notifyq",
			targets:   []target{{to: "notifyq", atLeast: 0.9}, {of: "notifyq", figure: "client peak MB", atMost: 80}},
		},
		{
			name: "history", what: "drain with many finished jobs, and with many scheduled jobs", figure: "jobs/s",
			contenders: []contender{
				drain("notifyq, many finished", "notifyq drain", func(t *task) { t.Finished = history }),
				drain("notifyq, many due tomorrow", "notifyq drain", func(t *task) { t.Tomorrow = history }),
				drain("notifyq, empty tables", "notifyq drain", nil),
			},
			yardstick: "notifyq, empty tables",
			targets: []target{
				{to: "notifyq, empty tables", atLeast: 0.9},
				{of: "notifyq, many due tomorrow", to: "notifyq, empty tables", atLeast: 0.9},
			},
		},
		{
			name: "processes", what: "drain by several processes on one database", figure: "jobs/s", atMost: 2,
			contenders: []contender{
				drain("1", "notifyq drain", func(t *task) { t.Jobs, t.Workers = many, 1 }),
				drain("4", "notifyq drain", func(t *task) { t.Jobs, t.Workers = many, 4 }),
				drain("16", "notifyq drain", func(t *task) { t.Jobs, t.Workers = many, 16 }),
			},
			targets: []target{
				{to: "4", atLeast: 0.85},
				{to: "16", atLeast: 0.85},
				{of: "4", to: "1", atLeast: 0.85},
				{of: "4", to: "16", atLeast: 0.85},
				{of: "16", to: "1", atLeast: 0.85},
				{of: "16", to: "4", atLeast: 0.85},
			},
		},
	}
}

// schedules returns the measurements of scheduling throughput.
func schedules(o options) []measurement {
	var all []measurement
	for _, clients := range []int{16, 64} {
		one := func(name, do string) contender {
			return contender{name, task{Do: do, Jobs: o.n(20_000, 500), Clients: clients}}
		}
		all = append(all, measurement{
			name: "schedule" + strconv.Itoa(clients), what: "single Schedule calls from " + strconv.Itoa(clients) + " goroutines", figure: "scheduled/s",
			contenders: []contender{one("notifyq", "notifyq schedule"), one("river", "river schedule")},
			targets:    []target{{to: "river", atLeast: 3}},
		})
	}
	drain := drainer(o.n(200_000, 2_000))
	return append(all, []measurement{
		{
			name: "bulk", what: "ScheduleMany compared with River's COPY insert", figure: "scheduled/s",
			contenders: []contender{
				drain("notifyq", "notifyq schedule", nil),
				drain("river", "river schedule", nil),
			},
			targets: []target{{to: "river", atLeast: 1}},
		},
	}...)
}

// lives returns the measurements of a running system: latency, sustained load, idle cost, per-call cost and the HTTP API.
func lives(o options) []measurement {
	return []measurement{
		{
			name: "latency", what: "time from Schedule to the provider call, at 100 jobs/s", figure: "p99 ms", least: true,
			contenders: []contender{
				{"notifyq", task{Do: "notifyq latency", Jobs: o.n(1500, 50), PerSecond: 100}},
				{"river", task{Do: "river latency", Jobs: o.n(1500, 50), PerSecond: 100}},
			},
			targets: []target{{to: "river", atLeast: 2}, {to: "river", figure: "p50 ms", atLeast: 1}},
		},
		{
			name: "sustained", what: "concurrent scheduling and delivery at 70% of the drain rate", figure: "p99 ms", least: true,
			relative: "drain", share: 0.7, atMost: 1,
			contenders: []contender{{"notifyq", task{Do: "notifyq sustained", PerSecond: 5000, Lasting: o.lasting(5*time.Minute, 3*time.Second)}}},
			targets:    []target{{figure: "p99 ms", atMost: 250}, {figure: "left", atMost: 5000}, {figure: "% below target rate", atMost: 1}},
		},
		{
			// Scheduling uses as much CPU as delivery, so two cores cannot sustain the 70% above.
			name: "steady", what: "concurrent scheduling and delivery at 40% of the drain rate", figure: "p99 ms", least: true,
			relative: "drain", share: 0.4, atMost: 1,
			contenders: []contender{{"notifyq", task{Do: "notifyq sustained", PerSecond: 5000, Lasting: o.lasting(time.Minute, time.Second)}}},
			targets:    []target{{figure: "p99 ms", atMost: 250}, {figure: "left", atMost: 5000}, {figure: "% below target rate", atMost: 1}},
		},
		{
			name: "idle", what: "resources used by an idle worker in one minute", figure: "CPU %", least: true, atMost: 1,
			contenders: []contender{{"notifyq", task{Do: "notifyq idle", Lasting: o.lasting(time.Minute, 3*time.Second)}}},
			targets:    []target{{figure: "CPU %", atMost: 1}, {figure: "WAL bytes", atMost: 0}, {figure: "transaction ids", atMost: 0}},
		},
		{
			name: "costs", what: "milliseconds per call by table size; the calling tenant owns 10,000 jobs", figure: "read one by id", least: true, table: true,
			atMost: 1,
			contenders: []contender{
				{"100,000", task{Do: "notifyq costs", Jobs: o.n(100_000, 20_000)}}, {"1,000,000", task{Do: "notifyq costs", Jobs: o.n(1_000_000, 20_000)}},
			},
		},
		{
			name: "http", what: "HTTP API with 64 connections, sharing the CPU with the load generator and the database", figure: "POST/s", atMost: 1,
			contenders: []contender{{"notifyq-api", task{Do: "notifyq http", Clients: 64, Jobs: o.n(1_000_000, 3000), Lasting: o.lasting(10*time.Second, time.Second)}}},
			targets:    []target{{figure: "POST p99 ms", atMost: 50}},
		},
	}
}
