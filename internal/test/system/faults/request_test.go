//go:build linux

package main

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestRequestsAreDeterminedBySeed(t *testing.T) {
	t.Parallel()
	timeless := func(r request) request {
		r.SendAt, r.ExpiresAt = time.Time{}, time.Time{}
		return r
	}
	one, other := requests{seed: 1, rate: 500}, requests{seed: 2, rate: 500}
	for i := range 100 {
		require.Equal(t, timeless(one.at(i)), timeless(one.at(i)))
		require.NotEqual(t, one.at(i).content(), other.at(i).content())
	}
}

// The load must reach the limit to test it, but must not exceed it constantly, or the queue would never drain.
func TestHotRecipientsGetAboutTheirLimit(t *testing.T) {
	t.Parallel()
	q := requests{seed: 1, rate: 500}
	wishes := int(q.rate * (3 * spell).Seconds())
	got := map[string]int{}
	for i := range wishes {
		if r := q.at(i); strings.HasPrefix(r.Recipient, hotPrefix) {
			got[r.Recipient]++
		}
	}
	allowed := limitMax * spell.Seconds() / limitWindow.Seconds()
	all := 0
	for recipient, n := range got {
		all += n
		require.InDelta(t, (coolest+hottest)/2, float64(n)/allowed, (hottest-coolest)/2+0.4, recipient)
	}
	require.Greater(t, len(got), 10)
	require.InDelta(t, hotShare, float64(all)/float64(wishes), 0.02)
	require.Empty(t, hotRecipient(0, 10, 0), "where there is too little to do")
}
