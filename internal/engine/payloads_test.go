package engine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/wire/content"
)

const testBudget = 32 << 20

func newPackedTestJobs() *claimedJobs {
	cj := newTestJobs(50, 1000, ChannelConfig{Channel: "A", Batching: Batching{Max: 100}})
	cj.memory = newPayloadMemory(testBudget)
	return cj
}

// putPacked adds a job whose payload is one content of the largest small size.
func (cj *claimedJobs) putPacked(hash string, changes ...func(*Job)) *Job {
	j := jobOf("A", normal)
	j.Packed, j.packed = true, &packedPayload{manifest: content.Manifest{Bytes: maxSmallPayload, Contents: []string{hash}}}
	for _, change := range changes {
		change(j)
	}
	cj.put([]*Job{j}, time.Now())
	return j
}

func (cj *claimedJobs) servesFromCache(j *Job) bool {
	found, usable := cj.cachedContents(j)
	return usable && len(found) > 0
}

func TestCachedContentServesOnlyEarlierClaimsOfItsTenant(t *testing.T) {
	t.Parallel()
	cj, read := newPackedTestJobs(), time.Now().Add(time.Hour)
	first := cj.putPacked("a")
	second := cj.putPacked("a")
	single := cj.putPacked("b")
	foreign := cj.putPacked("a", func(j *Job) { j.Tenant = "other" })
	sensitive := cj.putPacked("a", func(j *Job) { j.Sensitive = true })
	later := cj.putPacked("a", func(j *Job) { j.claimedAt = read })
	cj.cacheContents(first, content.Set{"a": []byte("text")}, read)
	cj.cacheContents(single, content.Set{"b": []byte("text")}, read)
	require.True(t, cj.servesFromCache(second))
	for i, j := range []*Job{single, foreign, sensitive, later} {
		require.False(t, cj.servesFromCache(j), i)
	}
	for j := range cj.all {
		cj.drop(j)
	}
	require.Equal(t, newPayloadMemory(testBudget), cj.memory, "an idle worker holds nothing")
}

func TestCacheAndBatchesLeaveMemoryForALoginCode(t *testing.T) {
	t.Parallel()
	cj, data := newPackedTestJobs(), make([]byte, maxSmallPayload)
	for i, hash := range []string{"a", "b", "c", "d", "e"} {
		first, second := cj.putPacked(hash), cj.putPacked(hash)
		cj.cacheContents(first, content.Set{hash: data}, time.Now().Add(time.Hour))
		require.Equal(t, i < 4, cj.servesFromCache(second), "the cache gets half of 8 MiB")
	}
	j, _ := cj.takeNext(time.Now())
	require.Len(t, j.batch.jobs, 2)
	j, _ = cj.takeNext(time.Now())
	require.Nil(t, j)
	code := cj.putPacked("logo", func(j *Job) { j.Priority = high })
	j, _ = cj.takeNext(time.Now())
	require.Same(t, code, j)
}

func TestAHangingBatchLeavesMemoryForOtherChannelsAndTenants(t *testing.T) {
	t.Parallel()
	cj := newTestJobs(50, 1000, ChannelConfig{Channel: "A", Batching: Batching{Max: 200}}, ChannelConfig{Channel: "B"})
	cj.memory = newPayloadMemory(testBudget)
	newsletter := func(j *Job) { j.packed.manifest.Bytes = 40 << 10 }
	for range 200 {
		cj.putPacked("a", newsletter)
	}
	j, _ := cj.takeNext(time.Now())
	require.NotNil(t, j.batch)
	for _, change := range []func(*Job){func(j *Job) { j.Channel = "B" }, func(j *Job) { j.Tenant = "other" }} {
		j, _ = cj.takeNext(time.Now())
		require.Nil(t, j, "the rest waits for the next batch")
		other := cj.putPacked("b", newsletter, change)
		j, _ = cj.takeNext(time.Now())
		require.Same(t, other, j)
	}
}

func TestABatchOfPackedJobsIsNoLargerThanOneOfPlainJobs(t *testing.T) {
	t.Parallel()
	cj := newTestJobs(50, 1000, ChannelConfig{Channel: "A", Batching: Batching{Max: 10}})
	cj.memory = newPayloadMemory(testBudget)
	for range 10 {
		cj.putPacked("a", func(j *Job) { j.packed.manifest.Bytes = 128 << 10 })
	}
	j, _ := cj.takeNext(time.Now())
	require.Len(t, j.batch.jobs, 5)
}

func TestTheHooksCacheTakesItsMemoryFromLargePayloads(t *testing.T) {
	t.Parallel()
	cj := newPackedTestJobs()
	const share = testBudget / derivedShare
	m, free := &derivedMemory{cj, share}, cj.memory[largePayloads].free
	require.True(t, m.Reserve(share))
	require.False(t, m.Reserve(1))
	require.Equal(t, free-share, cj.memory[largePayloads].free)
	require.Greater(t, cj.memory[largePayloads].free, cj.memory[largePayloads].cacheCapacity, "caches alone never stop a job")
	m.Release(share)
	require.Equal(t, newPayloadMemory(testBudget), cj.memory)
}
