// Command shards distributes tenants across four databases, each with its own worker. It stops and restarts one
// database to show that tenants on the others are unaffected. It starts four temporary PostgreSQL servers and takes up
// to a minute.
//
//	go run ./examples/shards
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/notifyq/notifyq"
)

// clients maps each tenant to its shard. Keep this mapping in your configuration and update it when a tenant moves.
type clients map[string]*notifyq.Client

// of returns a client scoped to the tenant.
func (c clients) of(tenant string) (*notifyq.Client, error) {
	client, ok := c[tenant]
	if !ok {
		return nil, fmt.Errorf("no database is configured for tenant %q", tenant)
	}
	return client.ForTenant(tenant), nil
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	ctx, cancel := context.WithTimeout(ctx, 3*time.Minute) // allows for a busy machine
	err := run(ctx)
	interrupted := errors.Is(ctx.Err(), context.Canceled)
	cancel()
	stop()

	switch {
	case interrupted:
		os.Exit(130)
	case err != nil:
		log.Fatal(err)
	}
}

func run(ctx context.Context) (err error) {
	fmt.Println("Starting four databases.")
	shards := []*shard{
		{name: "north", tenants: []string{"acme", "bolt"}},
		{name: "east", tenants: []string{"core", "dune"}},
		{name: "south", tenants: []string{"echo", "flux"}},
		{name: "west", tenants: []string{"gale", "hive"}},
	}
	defer func() {
		for _, s := range shards {
			err = errors.Join(err, s.stop())
		}
	}()

	var starts errgroup.Group
	for _, s := range shards {
		starts.Go(func() error { return s.start(ctx) })
	}

	if err := starts.Wait(); err != nil {
		return err
	}

	byTenant := clients{}
	for _, s := range shards {
		for _, tenant := range s.tenants {
			byTenant[tenant] = s.client
		}
	}

	// Each tenant schedules continuously and retries failed calls with the same idempotency key.
	scheduleCtx, cancel := context.WithCancel(ctx)
	var tenants errgroup.Group
	stopTenants := func() error {
		cancel()
		return tenants.Wait()
	}
	defer func() { err = errors.Join(err, stopTenants()) }()

	for _, s := range shards {
		for _, tenant := range s.tenants {
			client, err := byTenant.of(tenant)
			if err != nil {
				return err
			}
			tenants.Go(func() error { return s.schedule(scheduleCtx, client, tenant) })
		}
	}

	return play(ctx, shards, stopTenants)
}

// play stops and restarts the south shard.
func play(ctx context.Context, shards []*shard, stopTenants func() error) error {
	const perShard = 200
	south := shards[2]

	printHeader(shards)
	if err := deliver(ctx, "all shards up", shards, perShard, nil); err != nil {
		return err
	}

	if err := south.server.Shutdown(); err != nil {
		return err
	}
	if err := deliver(ctx, "south down", shards, perShard, south); err != nil {
		return err
	}

	if err := south.server.Start(ctx); err != nil {
		return err
	}
	if err := deliver(ctx, "south restarted", shards, perShard, nil); err != nil {
		return err
	}

	if err := stopTenants(); err != nil {
		return err
	}

	fmt.Printf("%-32s", "total accepted and delivered")
	for _, s := range shards {
		if err := await(ctx, func() bool { return s.delivered.Load() >= s.accepted.Load() }); err != nil {
			return fmt.Errorf("%s: %d accepted, %d delivered: %w", s.name, s.accepted.Load(), s.delivered.Load(), err)
		}
		fmt.Printf("%12d", s.accepted.Load())
	}

	failedElsewhere := shards[0].failed.Load() + shards[1].failed.Load() + shards[3].failed.Load()
	fmt.Printf("\n\n%d Schedule calls failed on south and were retried. %d failed on the other shards.\n",
		south.failed.Load(), failedElsewhere)
	return nil
}

func printHeader(shards []*shard) {
	fmt.Printf("\n%-32s", "deliveries by shard")
	for _, s := range shards {
		fmt.Printf("%12s", s.name)
	}

	fmt.Printf("\n%-32s", "")
	for _, s := range shards {
		fmt.Printf("%12s", strings.Join(s.tenants, ","))
	}
	fmt.Println()
}

// deliver waits for a number of further deliveries on every shard except skip, and prints the counts.
func deliver(ctx context.Context, when string, shards []*shard, each int64, skip *shard) error {
	before := make([]int64, len(shards))
	for i, s := range shards {
		before[i] = s.delivered.Load()
	}

	for i, s := range shards {
		if s == skip {
			continue
		}
		if err := await(ctx, func() bool { return s.delivered.Load() >= before[i]+each }); err != nil {
			return fmt.Errorf("%s, shard %s: %w", when, s.name, err)
		}
	}

	fmt.Printf("%-32s", when)
	for i, s := range shards {
		fmt.Printf("%12d", s.delivered.Load()-before[i])
	}

	fmt.Println()
	return nil
}

func await(ctx context.Context, done func() bool) error {
	for !done() {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(20 * time.Millisecond):
		}
	}
	return nil
}
