// Package sender provides tenants' stored lists of allowed senders to clients and workers.
//
// A tenant can have a list of allowed sender addresses. Only a provider knows its configured senders and sees the final
// payload. A pre-send check therefore only attaches the list to the job, and the provider decides. Each claim reports
// whether any list exists, so the check reads nothing until one does.
package sender

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/policy/presend"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/wire/mailsyntax"
)

// MaxEntries limits a list, which workers read for each claim.
const MaxEntries = 100

// Normalize returns a list as it is stored: not nil, in lower case, sorted and without duplicates. For an invalid list, it
// returns the field and the rule instead.
func Normalize(entries []string) (list []string, field, rule string) {
	if len(entries) > MaxEntries {
		return nil, "Senders", fmt.Sprintf("must have at most %d entries", MaxEntries)
	}

	list = make([]string, len(entries))
	for i, entry := range entries {
		parsed, err := parseEntry(entry)
		if err != nil {
			return nil, fmt.Sprintf("Senders[%d]", i), "must be a domain, or an email address without a name; write an international domain in its xn-- form"
		}
		list[i] = strings.ToLower(parsed)
	}

	slices.Sort(list)
	return slices.Compact(list), "", ""
}

// parseEntry parses an address, or a domain such as shop.example, @shop.example or *@shop.example.
func parseEntry(entry string) (string, error) {
	entry = strings.TrimSpace(entry)
	entry = strings.TrimPrefix(entry, "*@")
	entry = strings.TrimPrefix(entry, "@")

	if strings.Contains(entry, "@") {
		return mailsyntax.Parse(entry, mailsyntax.Domain)
	}
	return mailsyntax.Domain(entry)
}

// MayName reports whether a payload may name a sender. It misses an escaped member name, which is left to the worker.
func MayName(payload []byte) bool { return bytes.Contains(payload, []byte(`"from"`)) }

// Cache keeps the lists that scheduling has read for presend.CacheFor, so that a burst of requests shares one read.
type Cache struct {
	Store *store.Store

	// Disabled is for a pool on which one caller may not see the list that another needs.
	Disabled bool

	current atomic.Pointer[generation]
}

type generation struct {
	began time.Time
	lists sync.Map // tenant to []string
}

// Clear forgets the lists, including those that are being read.
func (c *Cache) Clear() { c.current.Store(nil) }

// Lists returns the tenants' lists. A tenant without one has nil.
func (c *Cache) Lists(ctx context.Context, q store.Querier, tenants []string) (map[string][]string, error) {
	g := c.current.Load()
	if g == nil || time.Since(g.began) >= presend.CacheFor {
		g = &generation{began: time.Now()}
		c.current.Store(g)
	}

	// Bypass the cache in a transaction. Its snapshot may be old, and other callers must not get what it reads.
	if _, own := q.(*pgxpool.Pool); !own || c.Disabled {
		return c.Store.SendersOfTenants(ctx, q, tenants)
	}

	lists := make(map[string][]string, len(tenants))
	for _, tenant := range tenants {
		if list, ok := g.lists.Load(tenant); ok {
			lists[tenant] = list.([]string)
		}
	}

	if len(lists) == len(tenants) {
		return lists, nil
	}

	lists, err := c.Store.SendersOfTenants(ctx, q, tenants)
	if err != nil {
		return nil, err
	}

	for _, tenant := range tenants {
		g.lists.Store(tenant, lists[tenant])
	}
	return lists, nil
}

// Check attaches each job's list in the pre-send checks. It stops no job, because only the provider knows its configured list
// and sees the final payload.
type Check struct {
	Store *store.Store
	Pool  *pgxpool.Pool
}

// Applies implements presend.Check.
func (Check) Applies(job *store.Claimed) bool {
	return job.Rules.Has(store.RuleSenders) && job.Tenant != ""
}

// Decide implements presend.Check.
func (c Check) Decide(ctx context.Context, _ time.Time, jobs []*presend.Job) error {
	tenants := make([]string, len(jobs))
	for i, j := range jobs {
		tenants[i] = j.Tenant
	}

	lists, err := c.Store.SendersOfTenants(ctx, c.Pool, slices.Compact(tenants))
	if err != nil {
		return err
	}

	for _, j := range jobs {
		j.Senders = lists[j.Tenant]
	}
	return nil
}
