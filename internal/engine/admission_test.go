package engine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestAdmissionExpiresAfterSlack(t *testing.T) {
	t.Parallel()
	j := jobOf("A", 2)
	j.channel = &channelState{slack: 40 * time.Millisecond}
	now := time.Now()
	require.True(t, j.needsStarterLocked(now))
	j.admittedAt = now
	require.False(t, j.needsStarterLocked(now.Add(40*time.Millisecond)))
	require.True(t, j.needsStarterLocked(now.Add(41*time.Millisecond)))
}

// rateLimitedJobs has one slot and, in each channel, waiting jobs of each priority. startsPerWindow sets the recent
// throughput.
func rateLimitedJobs(now time.Time, startsPerWindow int, channels ...string) (cj *claimedJobs, waiting []*Job) {
	var configs []ChannelConfig
	for _, c := range channels {
		configs = append(configs, ChannelConfig{Channel: c})
	}
	cj = newTestJobs(1, 100, configs...)
	for p := int16(3); p > 0; p-- {
		for _, ch := range cj.channels {
			ch.slack = 40 * time.Millisecond
			ch.deliveries = rateCounter{since: now, previous: startsPerWindow}
			j := jobOf(ch.Channel, p)
			j.AttemptCount = 1
			waiting = append(waiting, j)
		}
	}
	cj.put(waiting, now)
	return cj, waiting
}

// With a slack of 40 ms and a window of 100 ms, a fifth of a window's jobs start within half of the slack.
func TestAdmissionsAheadFollowChannelThroughput(t *testing.T) {
	t.Parallel()
	now := time.Now()
	cj, waiting := rateLimitedJobs(now, 10, "A")
	require.Equal(t, waiting[:2], cj.startingSoon(9, now))
	require.Equal(t, waiting[:1], cj.startingSoon(1, now))
	cj.setAdmitted(waiting[:1], now)
	require.Equal(t, waiting[1:2], cj.startingSoon(9, now), "the first has been admitted, and still comes before")

	cj, waiting = rateLimitedJobs(now, 10, "A", "B")
	require.ElementsMatch(t, waiting[:4], cj.startingSoon(9, now))
	require.Equal(t, int16(3), cj.startingSoon(9, now)[1].Priority, "a recipient's HIGH job is checked first")
}

func TestJobsThatWouldStartTooLateAreNotAdmittedAhead(t *testing.T) {
	t.Parallel()
	now := time.Now()
	cj, _ := rateLimitedJobs(now, 4, "A")
	require.Empty(t, cj.startingSoon(9, now), "20 ms are less than one delivery takes")
	cj, _ = rateLimitedJobs(now, 5, "A")
	require.Len(t, cj.startingSoon(9, now), 1)
	cj.channels[0].slots = make([]*Job, 2)
	require.Empty(t, cj.startingSoon(9, now), "and so they are with two that run")
}

// A retry may still have a valid rate limit slot, and an at-most-once job must be marked as started first.
func TestOnlyFirstAttemptsAreAdmittedEarly(t *testing.T) {
	t.Parallel()
	now := time.Now()
	cj, waiting := rateLimitedJobs(now, 100, "A")
	waiting[0].AttemptCount = 2
	waiting[1].RedriveCount = 1
	waiting[2].Park = true
	require.Empty(t, cj.startingSoon(9, now))
}
