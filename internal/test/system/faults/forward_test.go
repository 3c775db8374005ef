//go:build linux

package main

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func cleanForwardLedger() *forwardLedger {
	l := &forwardLedger{
		quota:    1,
		refusals: map[string]string{"conflict": "key reused", "late": "expired"},
		sent:     map[string]bool{"plain": true, "north": true, "south": true},
		kept:     map[string]bool{},
	}
	add := func(database string, class tenantClass, key, payload string, c condition) forwardedJob {
		job := forwardedJob{Database: database, Tenant: class.in(database), Key: key, Payload: payload}
		l.requests = append(l.requests, forwardedRequest{job: job, class: class, condition: c, body: payload, committed: true})
		return job
	}

	l.jobs = []forwardedJob{
		add("north", unlimitedClass, "a", "plain", validRequest),
		add("north", quotaClass, "b", "north", validRequest),
		add("south", quotaClass, "c", "south", validRequest),
		add("south", quotaClass, "d", "excess", validRequest),
	}
	add("north", unlimitedClass, "a", "conflict", validRequest)
	add("north", unlimitedClass, "e", "late", expiredRequest)
	return l
}

func TestForwardLedgerFindsViolations(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		corrupt func(*forwardLedger)
		want    string
	}{
		"clean":               {func(*forwardLedger) {}, ""},
		"missing job":         {func(l *forwardLedger) { l.jobs = l.jobs[:3] }, "lost"},
		"missing refusal":     {func(l *forwardLedger) { delete(l.refusals, "conflict") }, "lost"},
		"two jobs":            {func(l *forwardLedger) { l.jobs = append(l.jobs, l.jobs[0]) }, "duplicate"},
		"wrong database":      {func(l *forwardLedger) { l.jobs[0].Database = "south" }, "lost unrequested"},
		"rolled-back job":     {func(l *forwardLedger) { l.requests[0].committed = false }, "unrequested"},
		"rolled-back refusal": {func(l *forwardLedger) { l.requests[5].committed = false }, "unrequested"},
		"valid but refused":   {func(l *forwardLedger) { l.requests[5].condition = validRequest }, "refused"},
		"stored and refused":  {func(l *forwardLedger) { l.refusals["plain"] = "key reused" }, "refused"},
		"no reason":           {func(l *forwardLedger) { l.refusals["late"] = "" }, "refused"},
		"expired but stored":  {func(l *forwardLedger) { l.requests[0].condition = expiredRequest }, "accepted"},
		"not sent":            {func(l *forwardLedger) { delete(l.sent, "plain") }, "unsent"},
		"above the quota":     {func(l *forwardLedger) { l.sent["excess"] = true }, "quota"},
		"below the quota":     {func(l *forwardLedger) { delete(l.sent, "south") }, "quota"},
		"still in the broker": {func(l *forwardLedger) { l.inBroker = 1 }, "kept"},
		"still in the source": {func(l *forwardLedger) { l.kept["plain"] = true }, "kept"},
	} {
		l := cleanForwardLedger()
		tc.corrupt(l)

		r := &report{}
		l.check(r)
		require.Equal(t, tc.want, strings.Join(slices.Sorted(maps.Keys(r.Violations)), " "), name)
	}
}
