package diagnose

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/policy/breaker"
	"github.com/notifyq/notifyq/internal/policy/tenant"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// Channel is a channel's state. Its Lag ignores jobs that wait for their tenant's limits. The operator's also ignores those that
// wait for their tenant's own account.
type Channel struct {
	store.ChannelRow
	Workers    int
	ReadyLag   time.Duration // also ignores held jobs
	BudgetUsed int64

	AccountOutage AccountOutage // only for the operator

	waitsForAccount bool // only in a tenant's report: some due jobs wait for its own account
}

// Channels returns the state of each channel. A tenant gets its own backlog on the channels that have its pending jobs.
func (r Reader) Channels(ctx context.Context) ([]notifyqtype.ChannelState, error) {
	channels, _, err := r.loadChannels(ctx, false)
	if err != nil {
		return nil, err
	}
	return channelStates(channels), nil
}

func channelStates(channels []Channel) []notifyqtype.ChannelState {
	states := make([]notifyqtype.ChannelState, len(channels))
	for i := range channels {
		c := &channels[i]
		states[i] = notifyqtype.ChannelState{
			Channel:    notifyqtype.Channel(c.Name),
			PausedAt:   c.PausedAt.UTC(),
			PausedBy:   c.PausedBy.Actor,
			PausedFor:  c.PausedBy.Reason,
			DoubtedAt:  c.CircuitOpenedAt.UTC(),
			ProbeAt:    c.ProbeAt.UTC(),
			Workers:    c.Workers,
			Due:        c.Due,
			Lag:        c.Lag,
			ReadyLag:   c.ReadyLag,
			Limited:    c.Limited,
			Reports:    c.Reports,
			PausedWith: notifyqtype.Channel(c.PausedWith),
			Budget:     notifyqtype.Budget{Daily: c.Budget.Daily, Reserve: c.Budget.Reserve},
			BudgetUsed: c.BudgetUsed,

			AccountReports: c.AccountReports,
			AccountsDown:   c.AccountOutage.Accounts,
		}
	}

	return states
}

// loadChannels implements Channels. It can also return the waits for tenants' limits that it left out of the lag.
func (r Reader) loadChannels(ctx context.Context, withWaits bool) ([]Channel, []tenant.Wait, error) {
	rows, err := r.Store.ChannelStates(ctx, r.Pool, r.Tenant == nil)
	if err != nil {
		return nil, nil, err
	}
	if r.Tenant != nil {
		return r.tenantChannels(ctx, rows)
	}

	workers, err := r.Store.Workers(ctx, r.Pool)
	if err != nil {
		return nil, nil, err
	}

	channels := make([]Channel, len(rows))
	for i := range rows {
		channels[i] = Channel{
			ChannelRow: rows[i],
			Workers:    workersOf(rows[i].Name, workers).running,
			ReadyLag:   rows[i].Lag,
		}
	}

	waits, err := r.excludeHeld(ctx, channels, withWaits)
	if err != nil {
		return nil, nil, err
	}

	if err := r.loadAccountOutages(ctx, channels, workers); err != nil {
		return nil, nil, err
	}

	if err := r.loadBudgetUse(ctx, channels); err != nil {
		return nil, nil, err
	}
	return channels, waits, nil
}

// tenantChannels copies only the name, and the time and channel of a pause. The rest of a row describes other tenants and operators.
func (r Reader) tenantChannels(ctx context.Context, rows []store.ChannelRow) ([]Channel, []tenant.Wait, error) {
	names := make([]string, len(rows))
	for i := range rows {
		names[i] = rows[i].Name
	}
	partitions, waits, err := r.Backlogs(ctx, names)
	if err != nil {
		return nil, nil, err
	}

	var holds []store.HoldRow
	if slices.ContainsFunc(partitions, func(backlog store.Backlog) bool { return backlog.Lag > 0 && backlog.Subqueue != "" }) {
		holds, err = r.Store.HoldsFor(ctx, r.Pool, r.Tenant)
		if err != nil {
			return nil, nil, err
		}
	}

	var accounts store.AccountWaits
	if slices.ContainsFunc(partitions, func(backlog store.Backlog) bool { return backlog.Lag > 0 }) {
		accounts, err = r.Store.AccountWaits(ctx, r.Pool, r.Tenant)
		if err != nil {
			return nil, nil, err
		}
	}
	delayedByAccount := func(backlog store.Backlog) bool { return backlog.Lag > 0 && waitsForAccount(backlog, accounts) }

	held := fewHeldRecipients(holds, *r.Tenant)
	own := byChannel(partitions)

	var channels []Channel
	for i, name := range names {
		c := store.ChannelRow{Name: name, PausedAt: rows[i].PausedAt, PausedWith: rows[i].PausedWith}
		for _, backlog := range own[name] {
			c.Due = min(c.Due+backlog.Due, store.AheadCap+1)
			c.Lag = max(c.Lag, backlog.Lag)
		}

		if len(own[name]) > 0 {
			channels = append(channels, Channel{
				ChannelRow:      c,
				ReadyLag:        ReadyLag(own[name], held[name], c.Lag),
				waitsForAccount: slices.ContainsFunc(own[name], delayedByAccount),
			})
		}
	}
	return channels, waits, nil
}

// fewHeldRecipients is like heldScopes for a tenant's single recipients. It omits a channel with many, which is an incident for
// that tenant.
func fewHeldRecipients(holds []store.HoldRow, name string) map[string]map[store.Scope]bool {
	holds = slices.DeleteFunc(holds, func(hold store.HoldRow) bool {
		return hold.Kind != store.ScopeRecipient || hold.Tenant != name
	})

	held := heldScopes(holds)
	for channel, scopes := range held {
		if len(scopes) >= store.ManyUsers {
			delete(held, channel)
		}
	}
	return held
}

// excludeHeld lowers the ReadyLag of channels on which only some jobs are held back. Jobs that wait for their tenant's
// limits or own account do not count toward Lag either.
func (r Reader) excludeHeld(ctx context.Context, channels []Channel, withWaits bool) ([]tenant.Wait, error) {
	if !slices.ContainsFunc(channels, func(c Channel) bool { return c.Due > 0 }) {
		return nil, nil
	}

	holds, err := r.Store.HoldsFor(ctx, r.Pool, nil)
	if err != nil {
		return nil, err
	}

	rules, err := r.Store.Rules(ctx, r.Pool)
	if err != nil {
		return nil, err
	}

	accounts, err := r.Store.AccountWaits(ctx, r.Pool, nil)
	if err != nil {
		return nil, err
	}

	// Read the partitions of only those channels on which a hold, an account or a limit may delay due jobs.
	var names []string
	held := heldScopes(holds)
	for i := range channels {
		c := &channels[i]
		mayBeHeld := len(held[c.Name]) > 0 || len(accounts[c.Name]) > 0 || rules.Has(store.RuleTenantLimits)
		if c.Due > 0 && mayBeHeld {
			names = append(names, c.Name)
		}
	}

	var partitions []store.Backlog
	var waits []tenant.Wait
	if withWaits {
		partitions, waits, err = r.Backlogs(ctx, names)
	} else {
		partitions, err = r.LongestBacklogs(ctx, names, held)
	}
	if err != nil {
		return nil, err
	}

	partitionsOf := byChannel(partitions)
	for i := range channels {
		c := &channels[i]
		if slices.Contains(names, c.Name) {
			totalLag := c.Lag
			c.Lag = ReadyLag(partitionsOf[c.Name], nil, totalLag)
			c.ReadyLag = ReadyLag(partitionsOf[c.Name], held[c.Name], totalLag)
		}
	}
	return waits, nil
}

// heldScopes returns, by channel, the scopes whose holds delay only part of the channel.
func heldScopes(holds []store.HoldRow) map[string]map[store.Scope]bool {
	held := map[string]map[store.Scope]bool{}
	for i := range holds {
		hold := &holds[i]
		if hold.FailedOver || holdsChannel(hold) {
			continue
		}

		if held[hold.Channel] == nil {
			held[hold.Channel] = map[store.Scope]bool{}
		}
		held[hold.Channel][hold.Scope] = true
	}
	return held
}

// Backlogs returns the partitions that the reader may see. A partition that waits for its tenant's limits has no lag, and is
// returned as a wait too. For the operator, one that waits for its tenant's own account has no lag either.
func (r Reader) Backlogs(ctx context.Context, channels []string) ([]store.Backlog, []tenant.Wait, error) {
	partitions, err := r.Store.Backlogs(ctx, r.Pool, channels, r.Tenant)
	if err != nil {
		return nil, nil, err
	}

	waits, err := tenant.ClearHeldLag(ctx, r.Store, r.Pool, partitions)
	if err != nil {
		return nil, nil, err
	}

	if err := r.clearAccountLag(ctx, partitions); err != nil {
		return nil, nil, err
	}
	return partitions, waits, nil
}

// LongestBacklogs is like Backlogs, but omits partitions that cannot change a channel's ReadyLag, with or without its held scopes.
// It reads the limits of only the tenants that it returns.
func (r Reader) LongestBacklogs(ctx context.Context, channels []string, held map[string]map[store.Scope]bool) ([]store.Backlog, error) {
	partitions, err := r.Store.Backlogs(ctx, r.Pool, channels, r.Tenant)
	if err != nil {
		return nil, err
	}

	if err := r.clearAccountLag(ctx, partitions); err != nil {
		return nil, err
	}

	return longestPartitions(partitions, held, func(batch []store.Backlog) error {
		_, err := tenant.ClearHeldLag(ctx, r.Store, r.Pool, batch)
		return err
	})
}

// firstPartitions is how many partitions longestPartitions examines first.
const firstPartitions = 100

// longestPartitions passes partitions to lowerLag, longest wait first, until the rest have waited no longer than a ready
// partition of their channel.
func longestPartitions(
	rest []store.Backlog,
	held map[string]map[store.Scope]bool,
	lowerLag func([]store.Backlog) error,
) ([]store.Backlog, error) {
	slices.SortFunc(rest, func(a, b store.Backlog) int { return cmp.Compare(b.Lag, a.Lag) })

	var partitions []store.Backlog
	ready := map[string]time.Duration{}
	for len(rest) > 0 {
		// The batches grow, so that few queries are needed even if most partitions are held.
		n := min(len(rest), max(firstPartitions, 2*len(partitions)))
		if err := lowerLag(rest[:n]); err != nil {
			return nil, err
		}

		for channel, own := range byChannel(rest[:n]) {
			ready[channel] = max(ready[channel], ReadyLag(own, held[channel], math.MaxInt64))
		}

		partitions = append(partitions, rest[:n]...)

		// Drop the partitions that can no longer raise their channel's lag. A truncated one stays, because it tells ReadyLag
		// that some partitions are unknown.
		rest = slices.DeleteFunc(rest[n:], func(backlog store.Backlog) bool {
			return backlog.Lag <= ready[backlog.Channel] && !backlog.Truncated
		})
	}

	return partitions, nil
}

func byChannel(partitions []store.Backlog) map[string][]store.Backlog {
	groups := map[string][]store.Backlog{}
	for _, backlog := range partitions {
		groups[backlog.Channel] = append(groups[backlog.Channel], backlog)
	}
	return groups
}

// ReadyLag returns the longest lag of the partitions that are not held, or the channel's lag if some partitions are unknown.
func ReadyLag(partitions []store.Backlog, held map[store.Scope]bool, channelLag time.Duration) time.Duration {
	var lag time.Duration
	for _, backlog := range partitions {
		if backlog.Truncated {
			return channelLag
		}

		ready := true
		for scope := range breaker.TraitsOfPartition(backlog.Partition).Scopes {
			ready = ready && !held[scope]
		}

		if ready {
			lag = max(lag, backlog.Lag)
		}
	}

	return min(lag, channelLag)
}

// channelWorkers summarizes the workers that claim a channel's jobs.
type channelWorkers struct {
	running int

	// openCircuits counts the workers that report an open circuit. failedJob shows its error.
	openCircuits int
	failedJob    uuid.UUID
}

func workersOf(channel string, workers []store.KnownWorker) channelWorkers {
	var sum channelWorkers
	for i := range workers {
		worker := &workers[i]
		if !claimsFrom(worker, channel) {
			continue
		}

		sum.running++
		for _, circuit := range worker.OpenCircuits {
			if circuit.Channel == channel {
				sum.openCircuits++
				sum.failedJob = cmp.Or(sum.failedJob, circuit.Job)
			}
		}
	}

	return sum
}

// claimsFrom reports whether a worker currently claims a channel's jobs.
func claimsFrom(worker *store.KnownWorker, channel string) bool {
	return worker.Alive && !worker.Draining && slices.Contains(worker.Channels, channel)
}
